//! A client that keeps to one TLS connection. An HTTP library would reconnect unnoticed, and hide whether it resumed.

use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use anyhow::{Context, Result, bail};
use kuorum_certificates::ciphers::Protocols;
use kuorum_tests::wait;
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{
    AlertDescription, ClientConfig, ClientConnection, CommonState, HandshakeKind, StreamOwned, SupportedProtocolVersion,
};

use super::pki::Credential;
use super::site::{Port, Site};

pub const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
pub const SETTINGS: u8 = 4;
const PING: u8 = 6;
const ACK: u8 = 1;

/// What the owner of a certificate observes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    Accepted,
    /// HTTP status 401.
    Unauthorized,
    Alert(AlertDescription),
    Closed,
}

impl Outcome {
    /// Fails for an error that is no decision of the other side, such as a timeout.
    pub fn from_error(error: io::Error) -> Result<Self> {
        let cause = error.get_ref().and_then(|cause| cause.downcast_ref::<rustls::Error>());
        if let Some(rustls::Error::AlertReceived(alert)) = cause {
            return Ok(Outcome::Alert(*alert));
        }

        match error.kind() {
            ErrorKind::UnexpectedEof | ErrorKind::ConnectionReset | ErrorKind::BrokenPipe => Ok(Outcome::Closed),
            _ => Err(error.into()),
        }
    }
}

pub struct Connection {
    pub port: Port,
    /// Holds the sessions that can be resumed.
    config: Arc<ClientConfig>,
    stream: StreamOwned<ClientConnection, TcpStream>,
}

impl Connection {
    /// The handshake runs with the first request.
    pub fn new(
        site: &Site,
        port: Port,
        version: &'static SupportedProtocolVersion,
        credential: &Credential,
    ) -> Result<Self> {
        let protocols = Protocols::select(&[version], &[]).map_err(anyhow::Error::msg)?;
        let mut config = kuorum_tls::client_config(&protocols, None, Some(credential.identity()?))?;
        config.resumption = Resumption::default();
        if port != Port::FrontEnd {
            config.alpn_protocols = vec![b"h2".to_vec()];
        }
        Self::connect(site, port, Arc::new(config))
    }

    /// Opens another connection, which offers the session of this one.
    pub fn resume(&self, site: &Site) -> Result<Self> {
        Self::connect(site, self.port, self.config.clone())
    }

    fn connect(site: &Site, port: Port, config: Arc<ClientConfig>) -> Result<Self> {
        let socket = TcpStream::connect(("127.0.0.1", site.port(port)))?;
        socket.set_read_timeout(Some(wait::TIMEOUT))?;
        socket.set_nodelay(true)?;

        let mut tls = ClientConnection::new(config.clone(), ServerName::try_from("127.0.0.1")?)?;
        if port != Port::FrontEnd {
            tls.writer().write_all(HTTP2_PREFACE)?;
            tls.writer().write_all(&frame(SETTINGS, 0, &[]))?;
        }
        Ok(Connection { port, config, stream: StreamOwned::new(tls, socket) })
    }

    /// The request is only buffered, and leaves with the end of the handshake. A later write could fail before the
    /// server's alert is read.
    pub fn request(&mut self) -> Result<Outcome> {
        if self.port != Port::FrontEnd {
            self.stream.conn.writer().write_all(&frame(PING, 0, &[0; 8]))?;
            return answer_until_pong(&mut self.stream);
        }

        self.stream
            .conn
            .writer()
            .write_all(b"GET /api HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")?;
        match read_response(&mut self.stream) {
            Ok(head) if head.starts_with("HTTP/1.1 200") => Ok(Outcome::Accepted),
            Ok(head) if head.starts_with("HTTP/1.1 401") => Ok(Outcome::Unauthorized),
            Ok(head) => bail!("unexpected response: {head}"),
            Err(error) => Outcome::from_error(error),
        }
    }

    pub fn tls(&self) -> &CommonState {
        &self.stream.conn
    }
}

pub fn is_resumed(tls: &CommonState) -> bool {
    tls.handshake_kind() == Some(HandshakeKind::Resumed)
}

pub fn peer_certificate(tls: &CommonState) -> Result<CertificateDer<'static>> {
    tls.peer_certificates()
        .and_then(|chain| chain.first())
        .cloned()
        .context("the other side has sent no certificate")
}

/// Reads an HTTP/1.1 response, and returns its head.
fn read_response(stream: impl Read) -> io::Result<String> {
    let mut reader = BufReader::new(stream);
    let head = read_through(&mut reader, "\r\n\r\n")?;
    match head
        .to_ascii_lowercase()
        .lines()
        .find_map(|line| line.strip_prefix("content-length: ")?.parse::<usize>().ok())
    {
        Some(length) => reader.read_exact(&mut vec![0; length])?,
        None => drop(read_through(&mut reader, "0\r\n\r\n")?),
    }
    Ok(head)
}

fn read_through(reader: &mut impl BufRead, end: &str) -> io::Result<String> {
    let mut text = String::new();
    while !text.ends_with(end) {
        if reader.read_line(&mut text)? == 0 {
            return Err(ErrorKind::UnexpectedEof.into());
        }
    }
    Ok(text)
}

/// Encodes a short HTTP/2 frame on stream 0.
pub fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
    [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, 0][..], payload].concat()
}

/// Finds out whether an HTTP/2 connection is still open.
pub fn ping(stream: &mut (impl Read + Write)) -> Result<Outcome> {
    match stream.write_all(&frame(PING, 0, &[0; 8])) {
        Ok(()) => answer_until_pong(stream),
        Err(error) => Outcome::from_error(error),
    }
}

fn answer_until_pong(stream: &mut (impl Read + Write)) -> Result<Outcome> {
    loop {
        match answer_frame(stream) {
            Ok(true) => return Ok(Outcome::Accepted),
            Ok(false) => {}
            Err(error) => return Outcome::from_error(error),
        }
    }
}

/// Reads a frame, acknowledges it if HTTP/2 requires that, and returns whether it answers a ping.
fn answer_frame(stream: &mut (impl Read + Write)) -> io::Result<bool> {
    let mut header = [0_u8; 9];
    stream.read_exact(&mut header)?;
    let [high, middle, low, kind, flags, ..] = header;
    let mut payload = vec![0; u32::from_be_bytes([0, high, middle, low]) as usize];
    stream.read_exact(&mut payload)?;

    match (kind, flags) {
        (SETTINGS, 0) => stream.write_all(&frame(SETTINGS, ACK, &[]))?,
        (PING, 0) => stream.write_all(&frame(PING, ACK, &payload))?,
        _ => {}
    }
    Ok(kind == PING && flags == ACK)
}
