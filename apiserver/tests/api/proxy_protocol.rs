//! The PROXY protocol over TLS on loopback: whose header counts, and which address the audit log gets.

use std::io::{self, ErrorKind};
use std::sync::Arc;

use kuorum_schema::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use crate::serving::{TLS12_AND_13, stop};
use crate::tls::{Pki, RunningServer, config, start_ready};

const V1: &[u8] = b"PROXY TCP4 192.0.2.1 192.0.2.9 257 443\r\n";
/// From 192.0.2.2, with an empty extension.
const V2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x21\x11\0\x0f\xc0\0\x02\x02\xc0\0\x02\x09\x01\x01\x01\xbb\x04\0\0";
const V2_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";
/// A request's only event is written before its response.
const POLICY: &str = "apiVersion: audit.k8s.io/v1\nkind: Policy\nomitStages: [ResponseComplete]\n\
                      rules: [{level: Metadata, nonResourceURLs: [/version]}]";

struct FrontEnd {
    pki: Pki,
    running: RunningServer,
}

impl FrontEnd {
    async fn trusting(sources: &[&str]) -> Self {
        let pki = Pki::new();
        std::fs::write(pki.path("policy.yaml"), POLICY).unwrap();

        let mut config = config(&pki);
        config.audit.audit_policy_file = Some(pki.path("policy.yaml"));
        config.audit.audit_log_path = Some(pki.path("audit.log"));
        config.serving.proxy_protocol_trusted_sources = sources.iter().map(|source| source.parse().unwrap()).collect();

        let running = start_ready(&pki, config).await;
        FrontEnd { pki, running }
    }

    async fn send(&self, bytes: &[u8]) -> TcpStream {
        let mut socket = TcpStream::connect(self.running.address).await.unwrap();
        socket.write_all(bytes).await.unwrap();
        socket
    }

    /// Returns the status code of an anonymous request that follows `header`.
    async fn get(&self, header: &[u8], path: &str) -> io::Result<u16> {
        let socket = self.send(header).await;
        let connector = TlsConnector::from(Arc::new(self.pki.client_config(TLS12_AND_13)));
        let mut stream = connector.connect("localhost".try_into().unwrap(), socket).await?;
        stream
            .write_all(format!("GET {path} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())
            .await?;
        stream.flush().await?;

        let mut status = [0; "HTTP/1.1 200".len()];
        stream.read_exact(&mut status).await?;
        Ok(String::from_utf8_lossy(&status["HTTP/1.1 ".len()..]).parse().unwrap())
    }

    async fn audited_address(&self, header: &[u8]) -> String {
        assert_eq!(self.get(header, "/version").await.unwrap(), 200);
        let log = std::fs::read_to_string(self.pki.path("audit.log")).unwrap();
        let event: Value = serde_json::from_str(log.lines().next_back().unwrap()).unwrap();
        event["sourceIPs"][0].as_str().unwrap().to_owned()
    }

    async fn assert_closes(&self, header: &[u8]) {
        let error = self.get(header, "/version").await.unwrap_err();
        let closed = [ErrorKind::UnexpectedEof, ErrorKind::ConnectionReset, ErrorKind::BrokenPipe];
        assert!(closed.contains(&error.kind()), "{}: {error}", header.escape_ascii());
    }
}

#[tokio::test]
async fn audit_events_have_the_address_that_a_trusted_source_tells() {
    for source in ["127.0.0.1", "127.0.0.0/30", "localhost"] {
        let front_end = FrontEnd::trusting(&["127.0.0.9", source]).await;
        assert_eq!(front_end.audited_address(V1).await, "192.0.2.1");
        assert_eq!(front_end.audited_address(V2_LOCAL).await, "127.0.0.1");
        assert_eq!(front_end.audited_address(V2).await, "192.0.2.2");
        assert_eq!(front_end.audited_address(b"PROXY UNKNOWN\r\n").await, "127.0.0.1");
        assert_eq!(front_end.audited_address(b"PROXY TCP6 2001:db8::1 ::1 257 443\r\n").await, "2001:db8::1");
        assert_eq!(front_end.audited_address(b"").await, "127.0.0.1");
        stop(front_end.running).await;
    }
}

#[tokio::test]
async fn other_sources_connect_only_without_a_header() {
    for sources in [Vec::new(), vec!["127.0.0.2"]] {
        let front_end = FrontEnd::trusting(&sources).await;
        for header in [V1, V2, V2_LOCAL] {
            front_end.assert_closes(header).await;
        }
        assert_eq!(front_end.audited_address(b"").await, "127.0.0.1");
        stop(front_end.running).await;
    }
}

#[tokio::test]
async fn a_malformed_oversized_or_slow_header_closes_the_connection() {
    let front_end = FrontEnd::trusting(&["127.0.0.1"]).await;
    let mut slow = front_end.send(&V1[..20]).await;

    front_end.assert_closes(b"PROXY TCP4 192.0.2.256 192.0.2.9 257 443\r\n").await;
    front_end
        .assert_closes(format!("PROXY UNKNOWN {}\r\n", "x".repeat(100)).as_bytes())
        .await;
    front_end
        .assert_closes(&[&V2[..14], [0x10; 2 + 0x1010].as_slice()].concat())
        .await;
    assert_eq!(slow.read_u8().await.unwrap_err().kind(), ErrorKind::UnexpectedEof);
    stop(front_end.running).await;
}

#[tokio::test]
async fn a_second_header_is_refused_like_plain_http() {
    let front_end = FrontEnd::trusting(&["127.0.0.1"]).await;
    for bytes in [[V2, V1].concat(), b"POST / HTTP/1.1\r\n\r\n".to_vec()] {
        let mut response = String::new();
        front_end.send(&bytes).await.read_to_string(&mut response).await.unwrap();
        assert!(response.starts_with("HTTP/1.0 400"), "{response}");
    }
    stop(front_end.running).await;
}

#[tokio::test]
async fn the_address_of_the_loopback_client_grants_nothing() {
    let front_end = FrontEnd::trusting(&["127.0.0.1"]).await;
    let status = front_end
        .get(b"PROXY TCP4 127.0.0.1 127.0.0.1 0 443\r\n", "/api/v1/secrets")
        .await;
    assert_eq!(status.unwrap(), 403);
    stop(front_end.running).await;
}
