//! Plays the server for each kind of client. A client has accepted a certificate once it sends data.

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use kuorum_certificates::tls::AnyClient;
use kuorum_tests::process::Process;
use kuorum_tests::{lock_machine, wait};
use rustls::sign::SingleCertAndKey;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;

use super::TABLE;
use super::connection::Outcome::{self, Accepted, Closed};
use super::connection::{HTTP2_PREFACE, SETTINGS, frame, is_resumed, peer_certificate, ping};
use super::pki::{NAME, State};
use super::site::{Site, unique_name};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    FrontEndToStore,
    MemberToPeer,
    Ctl,
    Backup,
    FrontEndToWebhook,
}

#[test]
fn clients_decide_as_the_table_says() -> Result<()> {
    let _machine = lock_machine();
    let site = Site::new()?;
    site.revoke()?;

    for kind in [Kind::FrontEndToStore, Kind::MemberToPeer, Kind::Ctl, Kind::Backup, Kind::FrontEndToWebhook] {
        let mut mock = Mock::new(&site, kind)?;
        let _servers = (kind == Kind::FrontEndToWebhook)
            .then(|| site.start_servers(&mock.configure_webhook()?))
            .transpose()?;

        for row in TABLE {
            let expected = match kind {
                Kind::MemberToPeer => row.member_as_client,
                Kind::FrontEndToStore | Kind::Ctl | Kind::Backup => row.store_clients,
                Kind::FrontEndToWebhook => row.webhook_client,
            };
            let config = server_config(&site, row.state)?;
            mock.expect(&config, expected)
                .with_context(|| format!("{kind:?} meets {:?}", row.state))?;
            mock.stop_client();
        }
        check_reconnections(&mut mock).with_context(|| format!("{kind:?} reconnects"))?;
    }
    Ok(())
}

/// A running client presents its renewed certificate, and never resumes, so the table holds for all its connections.
fn check_reconnections(mock: &mut Mock<'_>) -> Result<()> {
    let config = server_config(mock.site, State::Valid)?;
    let old = peer_certificate(&mock.expect(&config, Accepted)?.conn)?;

    mock.site.renew()?;
    wait::until("the renewed certificate", || {
        let stream = mock.expect(&config, Accepted)?;
        ensure!(!is_resumed(&stream.conn), "the client has resumed a session");
        Ok((peer_certificate(&stream.conn)? != old).then_some(()))
    })
}

#[test]
fn servers_close_their_connections_to_a_revoked_member() -> Result<()> {
    let _machine = lock_machine();
    [Kind::MemberToPeer, Kind::FrontEndToStore]
        .into_iter()
        .try_for_each(check_open_connection)
}

fn check_open_connection(kind: Kind) -> Result<()> {
    let site = Site::new()?;
    let mut mock = Mock::new(&site, kind)?;
    let config = server_config(&site, State::RevokedIntermediateInCaFile)?;
    let mut stream = mock.expect(&config, Accepted)?;
    stream.write_all(&frame(SETTINGS, 0, &[]))?;
    ensure!(ping(&mut stream)? == Accepted);

    site.revoke()?;
    wait::until("the end of the connection", || Ok((ping(&mut stream)? == Closed).then_some(())))?;
    wait::until("the reason in the log", || Ok(mock.client_output().contains("closing its connection").then_some(())))
}

fn server_config(site: &Site, state: State) -> Result<Arc<ServerConfig>> {
    let identity = site.pki.credentials[&state].identity()?;
    let mut config = ServerConfig::builder_with_provider(Arc::new(kuorum_certificates::provider()))
        .with_safe_default_protocol_versions()?
        .with_client_cert_verifier(Arc::new(AnyClient::default()))
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(Arc::new(config))
}

/// A server, and the process that connects to it.
struct Mock<'a> {
    site: &'a Site,
    kind: Kind,
    client: Option<Process>,
    listener: TcpListener,
    url: String,
}

impl<'a> Mock<'a> {
    fn new(site: &'a Site, kind: Kind) -> Result<Self> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        listener.set_nonblocking(true)?;
        let url = format!("https://{}", listener.local_addr()?);
        Ok(Mock { site, kind, client: None, listener, url })
    }

    /// Returns the flag with which a front-end sends its tokens here.
    fn configure_webhook(&self) -> Result<String> {
        let kubeconfig = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "mock", "cluster": {"server": self.url, "certificate-authority": "ca.crt"}}],
            "users": [{"name": "mock", "user": {"client-certificate": "front-end.pem", "client-key": "front-end.pem"}}],
            "contexts": [{"name": "mock", "context": {"cluster": "mock", "user": "mock"}}],
            "current-context": "mock",
        });
        self.site.write("webhook.json", &kubeconfig.to_string())?;
        Ok("--authentication-token-webhook-config-file=webhook.json".to_owned())
    }

    /// Serves handshakes until the client has decided, and returns the last connection.
    fn expect(
        &mut self,
        config: &Arc<ServerConfig>,
        expected: Outcome,
    ) -> Result<StreamOwned<ServerConnection, TcpStream>> {
        let decided = wait::until(format!("the outcome {expected:?}"), || {
            let Some(socket) = self.accept()? else { return Ok(None) };
            let mut stream = StreamOwned::new(ServerConnection::new(config.clone())?, socket);
            let outcome = match stream.read_exact(&mut [0; HTTP2_PREFACE.len()]) {
                Ok(()) => Accepted,
                Err(error) => Outcome::from_error(error)?,
            };

            // A client also closes a connection when it has waited too long, and then opens another.
            if outcome == Closed && (expected != Closed || stream.conn.is_handshaking()) {
                return Ok(None);
            }
            ensure!(outcome == expected, "expected {expected:?}, got {outcome:?}");
            Ok(Some(stream))
        });
        decided.with_context(|| format!("the client's output: {}", self.client_output()))
    }

    fn accept(&mut self) -> Result<Option<TcpStream>> {
        let socket = match self.listener.accept() {
            Ok((socket, _)) => socket,
            Err(error) if error.kind() == ErrorKind::WouldBlock => return self.keep_client_running().map(|()| None),
            Err(error) => return Err(error.into()),
        };
        socket.set_nonblocking(false)?;
        socket.set_read_timeout(Some(wait::TIMEOUT))?;
        Ok(Some(socket))
    }

    fn keep_client_running(&mut self) -> Result<()> {
        let reconnects = !matches!(self.kind, Kind::Ctl | Kind::FrontEndToWebhook);
        match self.client.as_mut().map(Process::check_alive) {
            Some(Ok(())) => {}
            Some(Err(error)) if reconnects => return Err(error),
            _ => self.client = Some(self.start_client()?),
        }
        Ok(())
    }

    fn start_client(&self) -> Result<Process> {
        let Mock { site, url, .. } = self;
        let ctl = |owner: &str, command: &str| {
            site.start_kuorum(&format!(
                "ctl --endpoints={url} --cacert=ca.crt --cert={owner}.pem --key={owner}.pem {command}"
            ))
        };
        match self.kind {
            Kind::FrontEndToStore => site.start_front_end(url, ""),
            Kind::MemberToPeer => site.start_member(&format!(",{NAME}={url}")),
            Kind::Ctl => ctl("operator", "member list"),
            Kind::Backup => ctl("backup", &format!("backup run {}", unique_name())),
            Kind::FrontEndToWebhook => site.send_token(&unique_name()),
        }
    }

    /// A new process connects sooner than one that is backing off.
    fn stop_client(&mut self) {
        self.client = None;
    }

    fn client_output(&self) -> String {
        self.client.as_ref().map(Process::output).unwrap_or_default()
    }
}
