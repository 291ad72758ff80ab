//! A relay in front of a dependency, which fails for all processes that call it or for some.

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::watch;

use crate::caller_id;

const SLOW_DELAY: Duration = Duration::from_millis(500);
/// Neither TLS nor HTTP.
const OTHER_PROTOCOL: &[u8] = b"220 mail.example.com ESMTP ready\r\n";

/// Where a server listens.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Address {
    Tcp(SocketAddr),
    Unix(PathBuf),
}

/// What a relay does with a connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Behavior {
    Forward,
    /// Closes it at once.
    Refuse,
    /// Keeps it open, and holds back its data.
    Hang,
    /// Delays each part of a message.
    Slow,
    /// Closes it if it is open already, and forwards new ones.
    Restart,
    /// Answers in another protocol.
    Garble,
    /// Forwards it to another server.
    Divert(Address),
}

/// The processes that a [`Behavior`] applies to. The others are forwarded.
#[derive(Clone, Debug)]
pub enum Callers {
    All,
    /// By process ID. Over TCP, they need a [`CallerId`](caller_id::CallerId).
    Only(Vec<u32>),
}

struct Rule {
    behavior: Behavior,
    callers: Callers,
}

impl Rule {
    fn behavior_for(&self, caller: Option<u32>) -> Behavior {
        let applies = match &self.callers {
            Callers::All => true,
            Callers::Only(pids) => caller.is_some_and(|pid| pids.contains(&pid)),
        };
        if applies { self.behavior.clone() } else { Behavior::Forward }
    }
}

/// A relay that runs as long as the runtime on which it was started.
pub struct FaultyRelay {
    port: u16,
    rule: watch::Sender<Rule>,
}

impl FaultyRelay {
    /// Listens on `address`, and forwards to `target`.
    pub async fn start(address: Address, target: Address) -> Result<Self> {
        let (rule, rules) = watch::channel(Rule { behavior: Behavior::Forward, callers: Callers::All });
        let listener = Listener::bind(address).await?;
        let port = listener.port()?;
        tokio::spawn(async move {
            while let Ok((client, caller)) = listener.accept().await {
                tokio::spawn(serve(client, target.clone(), RuleWatch { rules: rules.clone(), caller }));
            }
        });
        Ok(FaultyRelay { port, rule })
    }

    /// Returns the TCP port, or 0 for a Unix socket.
    pub fn port(&self) -> u16 {
        self.port
    }

    /// Applies to open connections too.
    pub fn set(&self, behavior: Behavior, callers: Callers) {
        self.rule.send_replace(Rule { behavior, callers });
    }

    /// Forwards for all callers again.
    pub fn repair(&self) {
        self.set(Behavior::Forward, Callers::All);
    }
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

enum Listener {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Listener {
    async fn bind(address: Address) -> io::Result<Self> {
        Ok(match address {
            Address::Tcp(address) => Listener::Tcp(TcpListener::bind(address).await?),
            Address::Unix(path) => Listener::Unix(UnixListener::bind(path)?),
        })
    }

    fn port(&self) -> io::Result<u16> {
        match self {
            Listener::Tcp(listener) => Ok(listener.local_addr()?.port()),
            Listener::Unix(_) => Ok(0),
        }
    }

    /// Returns a connection, and the process at its other end.
    async fn accept(&self) -> io::Result<(Box<dyn Stream>, Option<u32>)> {
        match self {
            Listener::Tcp(listener) => {
                let (stream, source) = listener.accept().await?;
                // The caller may have gone already, which must not end the relay.
                let _ = stream.set_nodelay(true);
                Ok((Box::new(stream), caller_id::process_at(source.ip())))
            }
            Listener::Unix(listener) => {
                let (stream, _) = listener.accept().await?;
                let pid = stream.peer_cred()?.pid().map(i32::unsigned_abs);
                Ok((Box::new(stream), pid))
            }
        }
    }
}

async fn connect(address: &Address) -> io::Result<Box<dyn Stream>> {
    match address {
        Address::Tcp(address) => {
            let stream = TcpStream::connect(address).await?;
            stream.set_nodelay(true)?;
            Ok(Box::new(stream))
        }
        Address::Unix(path) => Ok(Box::new(UnixStream::connect(path).await?)),
    }
}

/// Follows the behavior for one caller.
#[derive(Clone)]
struct RuleWatch {
    rules: watch::Receiver<Rule>,
    caller: Option<u32>,
}

impl RuleWatch {
    fn current(&mut self) -> Behavior {
        self.rules.borrow_and_update().behavior_for(self.caller)
    }

    async fn after_hang(&mut self) -> Result<Behavior> {
        let caller = self.caller;
        let rule = self.rules.wait_for(|rule| rule.behavior_for(caller) != Behavior::Hang).await?;
        Ok(rule.behavior_for(caller))
    }

    /// Returns when a connection that was opened under `initial` must be closed.
    async fn closes(&mut self, initial: &Behavior) {
        let was_diverted = matches!(initial, Behavior::Divert(_));
        while self.rules.changed().await.is_ok() {
            let goes_on = matches!(self.current(), Behavior::Forward | Behavior::Hang | Behavior::Slow);
            if was_diverted || !goes_on {
                return;
            }
        }
    }
}

async fn serve(mut client: Box<dyn Stream>, target: Address, mut rule: RuleWatch) -> Result<()> {
    let initial = rule.current();
    let server = match &initial {
        Behavior::Refuse => return Ok(()),
        Behavior::Garble => return garble(&mut client).await,
        Behavior::Divert(other) => connect(other).await?,
        Behavior::Forward | Behavior::Hang | Behavior::Slow | Behavior::Restart => connect(&target).await?,
    };

    let (from_client, to_client) = tokio::io::split(client);
    let (from_server, to_server) = tokio::io::split(server);
    let up = copy(from_client, to_server, rule.clone());
    let down = copy(from_server, to_client, rule.clone());
    tokio::select! {
        ended = up => ended,
        ended = down => ended,
        () = rule.closes(&initial) => Ok(()),
    }
}

async fn garble(client: &mut Box<dyn Stream>) -> Result<()> {
    client.write_all(OTHER_PROTOCOL).await?;
    client.shutdown().await?;

    // Closing with unread data would reset the connection, perhaps before the caller has read the answer.
    tokio::io::copy(client, &mut tokio::io::sink()).await?;
    Ok(())
}

async fn copy(mut from: impl AsyncRead + Unpin, mut to: impl AsyncWrite + Unpin, mut rule: RuleWatch) -> Result<()> {
    let mut buffer = vec![0; 16 << 10];
    while let count @ 1.. = from.read(&mut buffer).await? {
        if rule.after_hang().await? == Behavior::Slow {
            tokio::time::sleep(SLOW_DELAY).await;
        }
        to.write_all(&buffer[..count]).await?;
    }
    Ok(())
}
