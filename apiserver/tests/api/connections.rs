//! What clients rely on in connections, over TLS on loopback: which certificates they are asked for, that requests which
//! are given up do not take others along, how long watches last.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::StatusCode;
use http_body_util::BodyExt;
use kuorum_apiserver::options::Config;
use parking_lot::Mutex;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::serving::{BOTH, connect, keeping_anonymous_http2};
use crate::tls::{Pki, config, send, start_with};

/// A client that has no certificate, and notes which ones it is asked for.
#[derive(Debug, Default)]
struct Asked(Mutex<Vec<Vec<u8>>>);

impl ResolvesClientCert for Asked {
    fn resolve(&self, authorities: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        *self.0.lock() = authorities.iter().map(|name| name.to_vec()).collect();
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn clients_are_told_whose_certificates_count() {
    let pki = Pki::new();
    let running = start_with(config(&pki)).await;
    for version in BOTH {
        let asked = Arc::new(Asked::default());
        let mut tls = pki.trusting(&[version]);
        tls.client_auth_cert_resolver = asked.clone();
        let socket = tokio::net::TcpStream::connect(running.address).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
        connector.connect("localhost".try_into().unwrap(), socket).await.unwrap();
        let names = asked.0.lock().clone();
        assert_eq!(names.len(), 1, "{version:?}");
        assert!(String::from_utf8_lossy(&names[0]).contains("rcgen"), "{names:?}");
    }
    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
    // Who recognises nobody by a certificate asks for none.
    let running = start_with(Config { client_ca_file: None, ..config(&pki) }).await;
    let asked = Arc::new(Asked::default());
    let mut tls = pki.trusting(BOTH);
    tls.client_auth_cert_resolver = asked.clone();
    let socket = tokio::net::TcpStream::connect(running.address).await.unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(tls)).connect("localhost".try_into().unwrap(), socket).await.unwrap();
    assert_eq!(asked.0.lock().len(), 0);
    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}

/// A frame of HTTP/2.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test]
async fn requests_that_are_given_up_end_no_others() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    let pki = Pki::new();
    let running = start_with(keeping_anonymous_http2(config(&pki))).await;
    let mut stream = connect(&pki, running.address, "localhost", BOTH, b"h2").await.unwrap();
    // GET https://localhost/, with the fields that HPACK knows by number.
    let request = [&[0x82, 0x87, 0x84, 0x01, 9][..], b"localhost"].concat();
    let mut burst = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])].concat();
    let last = 401;
    for id in (1..last).step_by(2) {
        burst.extend(frame(HEADERS, 5, id, &request));
        burst.extend(frame(RESET, 0, id, &8_u32.to_be_bytes()));
    }
    burst.extend(frame(HEADERS, 5, last, &request));
    // In one piece, so that the server sees all of it before it begins with any.
    stream.write_all(&burst).await.unwrap();
    stream.flush().await.unwrap();
    loop {
        let mut head = [0; 9];
        stream.read_exact(&mut head).await.unwrap();
        let length = u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize;
        let mut payload = vec![0; length];
        stream.read_exact(&mut payload).await.unwrap();
        assert_ne!(head[3], GOAWAY, "{}", String::from_utf8_lossy(&payload));
        if head[3] == HEADERS && head[5..] == last.to_be_bytes() {
            break;
        }
    }
    drop(stream);
    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}

#[tokio::test]
async fn watches_last_as_long_as_the_server_says() {
    let pki = Pki::new();
    let running = start_with(Config { min_request_timeout: 1, ..config(&pki) }).await;
    let begun = Instant::now();
    let path = "/api/v1/namespaces?watch=true&resourceVersion=0";
    let watch = send(&pki, running.address, true, Some(pki.client("root", "system:masters")), path).await;
    assert_eq!(watch.status(), StatusCode::OK);
    watch.into_body().collect().await.unwrap();
    assert!(begun.elapsed() >= Duration::from_secs(1));
    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}
