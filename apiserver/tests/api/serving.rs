//! Serving options over TLS on loopback: cipher suites, SNI certificates, GOAWAY, headers, limits and graceful
//! shutdown.

use std::assert_matches;
use std::net::SocketAddr;
use std::sync::Arc;

use http_body_util::{BodyExt, Empty};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kuorum_apiserver::server::run_embedded;
use kuorum_apiserver_options::{Config, ServingOptions};
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_test_support::wait::Deadline;
use rustls::{AlertDescription, ProtocolVersion, SupportedProtocolVersion};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::CancellationToken;

use crate::tls::{Pki, RunningServer, config, get, send, start_ready, start_with};

const TLS12: &[&SupportedProtocolVersion] = &[&rustls::version::TLS12];
pub const TLS12_AND_13: &[&SupportedProtocolVersion] = &[&rustls::version::TLS13, &rustls::version::TLS12];

pub async fn connect(
    pki: &Pki,
    address: SocketAddr,
    name: &str,
    versions: &[&'static SupportedProtocolVersion],
    protocol: &[u8],
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut tls = pki.client_config(versions);
    tls.alpn_protocols = vec![protocol.to_vec()];
    let socket = TcpStream::connect(address).await?;
    let name = rustls::pki_types::ServerName::try_from(name.to_owned()).unwrap();
    tokio_rustls::TlsConnector::from(Arc::new(tls)).connect(name, socket).await
}

/// Returns the TLS error with which a handshake has failed.
fn tls_error(connected: std::io::Result<TlsStream<TcpStream>>) -> rustls::Error {
    connected.expect_err("the handshake fails").downcast().expect("a TLS error")
}

fn serving(pki: &Pki, serving: ServingOptions) -> Config {
    Config { serving, ..config(pki) }
}

pub fn without_http2_dos_mitigation(config: Config) -> Config {
    Config {
        feature_gates: vec!["UnauthenticatedHTTP2DOSMitigation=false".to_owned()],
        ..config
    }
}

pub async fn stop(running: RunningServer) {
    running.shutdown.cancel();
    running.task.await.unwrap().unwrap();
}

#[tokio::test]
async fn only_configured_cipher_suites_are_negotiated() {
    let pki = Pki::new();
    // HTTP/2 requires the second suite, which does not match the ECDSA certificate.
    let suites = ["TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256", "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256"];
    let options = ServingOptions {
        tls_cipher_suites: suites.map(str::to_owned).into(),
        ..ServingOptions::default()
    };
    let running = start_with(serving(&pki, options)).await;
    let stream = connect(&pki, running.address, "localhost", TLS12, b"h2").await.unwrap();
    let negotiated = stream.get_ref().1.negotiated_cipher_suite().unwrap().suite();
    assert_eq!(negotiated, rustls::CipherSuite::TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256);

    // Close the connection, because shutdown waits for connections that have started a request.
    drop(stream);
    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"h2").await.unwrap();
    assert_eq!(stream.get_ref().1.protocol_version(), Some(ProtocolVersion::TLSv1_3));
    drop(stream);
    stop(running).await;

    // An RSA-only suite does not match the ECDSA certificate, so TLS 1.2 fails.
    let suite = "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256".to_owned();
    let running =
        start_with(serving(&pki, ServingOptions { tls_cipher_suites: vec![suite], ..ServingOptions::default() })).await;
    let error = tls_error(connect(&pki, running.address, "localhost", TLS12, b"h2").await);
    assert_eq!(error, rustls::Error::AlertReceived(AlertDescription::HandshakeFailure));
    assert!(connect(&pki, running.address, "localhost", TLS12_AND_13, b"h2").await.is_ok());
    stop(running).await;

    let running = start_with(Config { tls_min_version: "VersionTLS13".to_owned(), ..config(&pki) }).await;
    let error = tls_error(connect(&pki, running.address, "localhost", TLS12, b"h2").await);
    assert_eq!(error, rustls::Error::AlertReceived(AlertDescription::ProtocolVersion));
    stop(running).await;
}

#[tokio::test]
async fn only_configured_curves_are_negotiated() {
    use rustls::crypto::aws_lc_rs::kx_group::{SECP256R1, SECP256R1MLKEM768, SECP384R1, X25519, X25519MLKEM768};

    let pki = Pki::new();
    let options = ServingOptions {
        tls_curve_preferences: vec![24, 4587],
        ..ServingOptions::default()
    };
    let running = start_with(serving(&pki, options)).await;
    let connect_with = async |kx_groups| {
        let provider = rustls::crypto::CryptoProvider { kx_groups, ..kuorum_certificates::provider() };
        let connector = tokio_rustls::TlsConnector::from(Arc::new(pki.client_config_with(provider, TLS12_AND_13)));
        let socket = TcpStream::connect(running.address).await.unwrap();
        connector.connect("localhost".try_into().unwrap(), socket).await
    };

    for listed in [SECP384R1, SECP256R1MLKEM768] {
        let stream = connect_with(vec![X25519, listed]).await.unwrap();
        assert_eq!(stream.get_ref().1.negotiated_key_exchange_group().unwrap().name(), listed.name());
    }

    let error = tls_error(connect_with(vec![X25519MLKEM768, X25519, SECP256R1]).await);
    assert_eq!(error, rustls::Error::AlertReceived(AlertDescription::HandshakeFailure));
    stop(running).await;
}

#[tokio::test]
async fn http2_can_be_disabled() {
    let pki = Pki::new();
    let options = ServingOptions { disable_http2_serving: true, ..ServingOptions::default() };
    let running = start_with(serving(&pki, options)).await;

    let error = tls_error(connect(&pki, running.address, "localhost", TLS12_AND_13, b"h2").await);
    assert_eq!(error, rustls::Error::AlertReceived(AlertDescription::NoApplicationProtocol));
    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
        .await
        .unwrap();
    assert_eq!(stream.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));

    drop(stream);
    stop(running).await;
}

#[tokio::test]
async fn aes_128_is_chosen_unless_the_client_prefers_chacha() {
    use rustls::crypto::aws_lc_rs::cipher_suite::{
        TLS13_AES_128_GCM_SHA256 as AES_128, TLS13_AES_256_GCM_SHA384 as AES_256,
        TLS13_CHACHA20_POLY1305_SHA256 as CHACHA,
    };

    let pki = Pki::new();
    let running = start_with(config(&pki)).await;
    for (cipher_suites, expected) in
        [(vec![AES_256, CHACHA, AES_128], AES_128), (vec![CHACHA, AES_128], CHACHA), (vec![AES_256], AES_256)]
    {
        let provider = rustls::crypto::CryptoProvider {
            cipher_suites,
            ..rustls::crypto::aws_lc_rs::default_provider()
        };
        let connector =
            tokio_rustls::TlsConnector::from(Arc::new(pki.client_config_with(provider, &[&rustls::version::TLS13])));
        let socket = TcpStream::connect(running.address).await.unwrap();
        let stream = connector.connect("localhost".try_into().unwrap(), socket).await.unwrap();
        assert_eq!(stream.get_ref().1.negotiated_cipher_suite(), Some(expected));
    }
    stop(running).await;
}

#[tokio::test]
async fn sni_selects_the_certificate() {
    let pki = Pki::new();
    pki.serving("exact", "api.example.com");
    pki.serving("own", "own.example.org");
    pki.serving("wild", "*.example.com");

    let pair = |file: &str, names: &str| {
        format!("{},{}{names}", pki.path(&format!("{file}.pem")).display(), pki.path(&format!("{file}.key")).display())
    };
    let pairs = vec![pair("exact", ":api.example.com"), pair("own", ""), pair("wild", ":*.example.com")];
    let options = ServingOptions { tls_sni_cert_key: pairs, ..ServingOptions::default() };
    let running = start_with(serving(&pki, options)).await;

    // The client verifies that the certificate matches the name.
    for name in ["localhost", "api.example.com", "own.example.org", "other.example.com"] {
        connect(&pki, running.address, name, TLS12_AND_13, b"h2")
            .await
            .unwrap_or_else(|e| panic!("{name}: {e}"));
    }

    for name in ["a.b.example.com", "example.org"] {
        let error = tls_error(connect(&pki, running.address, name, TLS12_AND_13, b"h2").await);
        assert_matches!(error, rustls::Error::InvalidCertificate(_), "{name}: {error}");
    }
    stop(running).await;

    let bad = serving(
        &pki,
        ServingOptions {
            tls_sni_cert_key: vec![pair("absent", "")],
            ..ServingOptions::default()
        },
    );
    let error = run_embedded(bad, Cache::memory(), CancellationToken::new(), Box::new(drop))
        .await
        .unwrap_err();
    assert!(error.to_string().contains("absent.key: No such file"), "{error}");
}

#[tokio::test]
async fn goaway_chance_closes_connections_gracefully() {
    let pki = Pki::new();
    let options = ServingOptions { goaway_chance: 0.02, ..ServingOptions::default() };
    let running = start_ready(&pki, without_http2_dos_mitigation(serving(&pki, options))).await;
    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"h2").await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .unwrap();
    let connection = tokio::spawn(connection);
    let mut served = 0;

    // At a 2% chance per request, 10,000 requests without a GOAWAY are practically impossible.
    while served < 10_000 && sender.ready().await.is_ok() {
        let request = http::Request::builder()
            .uri("https://localhost/version")
            .body(Empty::<bytes::Bytes>::new())
            .unwrap();
        // A request that started before the GOAWAY gets a response. A later one is never started.
        let Ok(response) = sender.send_request(request).await else { break };
        assert_eq!(response.status(), 200);

        response.into_body().collect().await.unwrap();
        served += 1;
    }
    assert!((1..10_000).contains(&served), "{served} requests on one connection");

    connection.await.unwrap().unwrap();
    stop(running).await;
}

#[tokio::test]
async fn responses_carry_hsts_and_cors_settings() {
    let pki = Pki::new();
    let options = ServingOptions {
        strict_transport_security_directives: vec!["max-age=31536000".to_owned(), "includeSubDomains".to_owned()],
        cors_allowed_origins: vec!["//example\\.com(:|$)".to_owned()],
        ..ServingOptions::default()
    };
    let running = start_with(serving(&pki, options)).await;
    for http2 in [true, false] {
        let response = send(&pki, running.address, http2, None, "/version").await;
        assert_eq!(response.headers()["strict-transport-security"], "max-age=31536000; includeSubDomains");
        assert!(response.headers().get("access-control-allow-origin").is_none());
    }
    stop(running).await;
}

#[tokio::test]
async fn the_uri_limit_is_as_documented() {
    let pki = Pki::new();
    let running = start_ready(&pki, config(&pki)).await;
    for (length, status) in [(65_534, "HTTP/1.1 200"), (65_535, "HTTP/1.1 414")] {
        let mut stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
            .await
            .unwrap();
        let uri = format!("/version?{}", "x".repeat(length - "/version?".len()));
        stream
            .write_all(format!("GET {uri} HTTP/1.1\r\nhost: localhost\r\n\r\n").as_bytes())
            .await
            .unwrap();
        stream.flush().await.unwrap();

        let mut response = [0; 12];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&response), status, "{length} bytes");
    }
    stop(running).await;
}

#[tokio::test]
async fn a_request_may_have_16384_headers() {
    let pki = Pki::new();
    let running = start_ready(&pki, config(&pki)).await;
    for (count, status) in [(16_384, "HTTP/1.1 200"), (16_385, "HTTP/1.1 431")] {
        let mut stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
            .await
            .unwrap();
        let headers = Vec::from_iter((1..count).map(|number| format!("x-{number}: a\r\n"))).concat();
        let request = format!("GET /version HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        stream.flush().await.unwrap();

        let mut response = [0; 12];
        stream.read_exact(&mut response).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&response), status, "{count} headers");
    }
    stop(running).await;
}

#[tokio::test]
async fn headers_beyond_the_limit_are_431() {
    let pki = Pki::new();
    let running = start_ready(&pki, config(&pki)).await;
    let request = || {
        http::Request::builder()
            .uri("https://localhost/version")
            .header("host", "localhost")
            .header("x-large", "x".repeat(1_200_000))
            .body(Empty::<bytes::Bytes>::new())
            .unwrap()
    };

    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
        .await
        .unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    assert_eq!(sender.send_request(request()).await.unwrap().status(), 431);

    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"h2").await.unwrap();
    let builder = hyper::client::conn::http2::Builder::new(TokioExecutor::new());
    let (mut sender, connection) = builder.handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    match sender.send_request(request()).await {
        Ok(response) => assert_eq!(response.status(), 431),
        // The client may enforce the server's advertised limit and not send the request.
        Err(error) => assert!(error.is_user() || error.to_string().contains("http2"), "{error}"),
    }

    // The server keeps serving.
    assert_eq!(get(&pki, running.address, true, None, "/version").await.0, 200);
    stop(running).await;
}

#[tokio::test]
async fn a_request_may_have_thousands_of_headers() {
    let pki = Pki::new();
    let running = start_ready(&pki, config(&pki)).await;
    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
        .await
        .unwrap();
    let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);

    let mut request = http::Request::builder().uri("/version").header("host", "localhost");
    for group in 0..2000 {
        request = request.header("x-group", group);
    }

    let response = sender
        .send_request(request.body(Empty::<bytes::Bytes>::new()).unwrap())
        .await
        .unwrap();
    assert_eq!(response.status(), 200);

    drop((response, sender));
    stop(running).await;
}

#[tokio::test]
async fn plain_http_gets_a_400_explaining_https() {
    let pki = Pki::new();
    let running = start_with(config(&pki)).await;
    let mut socket = TcpStream::connect(running.address).await.unwrap();
    socket.write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").await.unwrap();

    let mut response = String::new();
    socket.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.0 400 Bad Request\r\n"), "{response}");
    assert!(response.ends_with("\r\n\r\nClient sent an HTTP request to an HTTPS server.\n"), "{response}");
    stop(running).await;
}

#[tokio::test]
async fn rejected_request_may_finish_its_body() {
    let pki = Pki::new();
    let running = start_with(without_http2_dos_mitigation(config(&pki))).await;
    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"h2").await.unwrap();
    let (mut sender, connection) = hyper::client::conn::http2::handshake(TokioExecutor::new(), TokioIo::new(stream))
        .await
        .unwrap();
    tokio::spawn(connection);

    let post = || {
        let (tx, body) =
            tokio::sync::mpsc::channel::<Result<http_body::Frame<bytes::Bytes>, std::convert::Infallible>>(1);
        let body = http_body_util::StreamBody::new(tokio_stream::wrappers::ReceiverStream::new(body));
        (
            tx,
            http::Request::builder()
                .method("POST")
                .uri("https://localhost/nowhere")
                .body(body)
                .unwrap(),
        )
    };

    let (rest, request) = post();
    let response = sender.send_request(request).await.unwrap();
    assert!(response.status().is_client_error(), "{}", response.status());

    response.into_body().collect().await.unwrap();
    // A reset of the first stream would arrive before the response on a second one.
    let (none, request) = post();
    drop(none);
    sender.send_request(request).await.unwrap().into_body().collect().await.unwrap();
    assert!(!rest.is_closed(), "the stream was reset while its client was sending");

    drop((rest, sender));
    stop(running).await;
}

#[tokio::test]
async fn draining_server_responds_429_with_retry_after() {
    let pki = Pki::new();
    let options = ServingOptions { shutdown_send_retry_after: true, ..ServingOptions::default() };
    let running = start_ready(&pki, serving(&pki, options)).await;

    // A request with an unfinished body keeps the server from exiting.
    let path = "/api/v1/namespaces?watch=true";
    let admin = pki.client("root", "system:masters");
    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
        .await
        .unwrap();
    let (mut open, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);

    let (tx, body) = tokio::sync::mpsc::channel::<Result<http_body::Frame<bytes::Bytes>, std::convert::Infallible>>(1);
    let body = http_body_util::StreamBody::new(tokio_stream::wrappers::ReceiverStream::new(body));
    let request = http::Request::builder()
        .method("POST")
        .uri("/version")
        .header("host", "localhost")
        .body(body)
        .unwrap();
    let waiting = tokio::spawn(async move { open.send_request(request).await });
    let watch = send(&pki, running.address, true, Some(admin), path).await;
    assert_eq!(watch.status(), 200);

    running.shutdown.cancel();
    // Watches end when the drain starts.
    watch.into_body().collect().await.unwrap();
    drop((tx, waiting));

    let deadline = Deadline::start("the listener to close");
    while let Ok(stream) = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1").await {
        deadline.check();
        let Ok((mut sender, connection)) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await else {
            break;
        };

        tokio::spawn(connection);
        let request = http::Request::builder()
            .uri("/api")
            .header("host", "localhost")
            .body(Empty::<bytes::Bytes>::new())
            .unwrap();
        let Ok(response) = sender.send_request(request).await else { break };
        assert_eq!((response.status().as_u16(), response.headers()["retry-after"].to_str().unwrap()), (429, "5"));
    }
    running.task.await.unwrap().unwrap();
}
