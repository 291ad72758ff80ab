//! Connection behavior over TLS on loopback: the CAs in the certificate request, isolation of canceled requests, and
//! watch timeouts.

use std::sync::Arc;
use std::time::{Duration, Instant};

use http::StatusCode;
use http_body_util::BodyExt;
use kuorum_apiserver_options::Config;
use parking_lot::Mutex;
use rustls::SignatureScheme;
use rustls::client::ResolvesClientCert;
use rustls::sign::CertifiedKey;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::serving::{TLS12_AND_13, connect, without_http2_dos_mitigation};
use crate::tls::{Pki, config, send, start_with};

/// A certificate resolver that has no certificate and records the CA names that the server accepts.
#[derive(Debug, Default)]
struct CaRecorder(Mutex<Vec<Vec<u8>>>);

impl ResolvesClientCert for CaRecorder {
    fn resolve(&self, ca_names: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        *self.0.lock() = ca_names.iter().map(|name| name.to_vec()).collect();
        None
    }

    fn has_certs(&self) -> bool {
        true
    }
}

#[tokio::test]
async fn certificate_request_lists_the_client_cas() {
    let pki = Pki::new();
    let running = start_with(config(&pki)).await;
    for version in TLS12_AND_13 {
        let recorder = Arc::new(CaRecorder::default());
        let mut tls = pki.client_config(&[version]);
        tls.client_auth_cert_resolver = recorder.clone();

        let socket = tokio::net::TcpStream::connect(running.address).await.unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(tls));
        connector.connect("localhost".try_into().unwrap(), socket).await.unwrap();
        let names = recorder.0.lock().clone();
        assert_eq!(names.len(), 1, "{version:?}");
        assert!(String::from_utf8_lossy(&names[0]).contains("rcgen"), "{names:?}");
    }

    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();

    // Without a client CA, the server requests no certificate.
    let running = start_with(Config { client_ca_file: None, ..config(&pki) }).await;
    let recorder = Arc::new(CaRecorder::default());
    let mut tls = pki.client_config(TLS12_AND_13);
    tls.client_auth_cert_resolver = recorder.clone();

    let socket = tokio::net::TcpStream::connect(running.address).await.unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(tls))
        .connect("localhost".try_into().unwrap(), socket)
        .await
        .unwrap();
    assert_eq!(recorder.0.lock().len(), 0);

    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}

/// Encodes an HTTP/2 frame.
pub fn frame(kind: u8, flags: u8, stream: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
    [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat()
}

#[tokio::test]
async fn canceled_streams_do_not_close_the_connection() {
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;

    let pki = Pki::new();
    let running = start_with(without_http2_dos_mitigation(config(&pki))).await;
    let mut stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"h2").await.unwrap();

    // GET https://localhost/, encoded with HPACK's static table.
    let request = [&[0x82, 0x87, 0x84, 0x01, 9][..], b"localhost"].concat();
    let mut burst = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])].concat();
    let last = 401;
    for id in (1..last).step_by(2) {
        burst.extend(frame(HEADERS, 5, id, &request));
        burst.extend(frame(RESET, 0, id, &8_u32.to_be_bytes()));
    }
    burst.extend(frame(HEADERS, 5, last, &request));

    // Send everything in one write, so that the server receives all frames before it handles any.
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
async fn watches_end_after_the_min_request_timeout() {
    let pki = Pki::new();
    let running = start_with(Config { min_request_timeout: 1, ..config(&pki) }).await;
    let started = Instant::now();
    let path = "/api/v1/namespaces?watch=true&resourceVersion=0";
    let watch = send(&pki, running.address, true, Some(pki.client("root", "system:masters")), path).await;
    assert_eq!(watch.status(), StatusCode::OK);

    watch.into_body().collect().await.unwrap();
    assert!(started.elapsed() >= Duration::from_secs(1));
    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}
