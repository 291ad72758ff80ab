//! `kuorum-floor`: a member that only passes messages and syncs them, for `benches/lone`.
//!
//! It has no TLS, no database, no second thread and no timer. What it costs is the kernel's part of a Raft round.

use std::fs::File;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::FileExt;

const USAGE: &str = "usage: kuorum-floor LOG PORT [FOLLOWER_PORT]";
/// About the size of a Lease with its key and headers. `benches/quiet/floor.py` has the same.
const MESSAGE_BYTES: usize = 700;
/// The first byte of a message that must be durable before its reply.
const WRITE: u8 = b'w';
const PAGE_BYTES: usize = 4096;
const LOG_PAGES: usize = 1024;

type Message = [u8; MESSAGE_BYTES];

/// A file that is overwritten in a circle, so that a sync never has to change its metadata.
struct Log {
    file: File,
    offset: usize,
}

impl Log {
    fn create(path: &str) -> io::Result<Log> {
        let mut file = File::create_new(path)?;
        // One large write could get large folios, which make each small write more expensive.
        for _ in 0..LOG_PAGES {
            file.write_all(&[0; PAGE_BYTES])?;
        }
        file.sync_all()?;
        Ok(Log { file, offset: 0 })
    }

    fn append(&mut self, message: &Message) -> io::Result<()> {
        if self.offset + MESSAGE_BYTES > LOG_PAGES * PAGE_BYTES {
            self.offset = 0;
        }
        self.file.write_all_at(message, self.offset as u64)?;
        self.offset += MESSAGE_BYTES;
        self.file.sync_data()
    }
}

fn loopback(port: &str) -> io::Result<(Ipv4Addr, u16)> {
    let port = port.parse().map_err(io::Error::other)?;
    Ok((Ipv4Addr::LOCALHOST, port))
}

fn connect(port: &str) -> io::Result<TcpStream> {
    let stream = TcpStream::connect(loopback(port)?)?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

fn accept(port: &str) -> io::Result<TcpStream> {
    let listener = TcpListener::bind(loopback(port)?)?;
    println!("listening");

    let (stream, _) = listener.accept()?;
    stream.set_nodelay(true)?;
    Ok(stream)
}

/// Answers requests until the client disconnects. A leader syncs while its follower does, as in Raft.
fn serve(mut client: TcpStream, mut follower: Option<TcpStream>, mut log: Log) -> io::Result<()> {
    let mut message = [0; MESSAGE_BYTES];
    loop {
        match client.read_exact(&mut message) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            result => result?,
        }

        if let Some(follower) = &mut follower {
            follower.write_all(&message)?;
        }
        if message[0] == WRITE {
            log.append(&message)?;
        }
        if let Some(follower) = &mut follower {
            follower.read_exact(&mut message)?;
        }
        client.write_all(&message)?;
    }
}

fn main() -> io::Result<()> {
    let mut arguments = std::env::args().skip(1);
    let path = arguments.next().ok_or_else(|| io::Error::other(USAGE))?;
    let port = arguments.next().ok_or_else(|| io::Error::other(USAGE))?;
    let follower = arguments.next().as_deref().map(connect).transpose()?;

    let log = Log::create(&path)?;
    serve(accept(&port)?, follower, log)
}
