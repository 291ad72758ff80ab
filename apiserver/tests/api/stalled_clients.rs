//! Clients that stop reading or sending, over TLS on loopback: their requests end, and their memory is released.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kuorum_apiserver::server::run_embedded;
use kuorum_apiserver_options::Config;
use kuorum_cache::{Cache, Txn, value};
use kuorum_cache_testing::InMemory;
use kuorum_schema::Value;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpSocket, TcpStream};
use tokio::time::Instant;
use tokio_rustls::client::TlsStream;
use tokio_util::sync::{CancellationToken, DropGuard};

use crate::serving::TLS12_AND_13;
use crate::tls::{Pki, config};

const LIST: &str = "/api/v1/namespaces/big/configmaps";
const OBJECT_BYTES: usize = 900_000;
/// Enough objects to exceed a connection's socket buffers.
const OBJECTS: usize = 12;
const WAIT_MAX: Duration = Duration::from_secs(50);

struct Fixture {
    pki: Pki,
    cache: Cache,
    address: SocketAddr,
    _shutdown: DropGuard,
}

impl Fixture {
    async fn start() -> Self {
        Self::with_request_timeout(Config::default().request_timeout).await
    }

    async fn with_request_timeout(request_timeout: Duration) -> Self {
        let pki = Pki::new();
        let cache = Cache::memory();
        let shutdown = CancellationToken::new();
        std::fs::write(pki.path("tokens.csv"), "admin-token,admin,admin,system:masters\n").unwrap();

        let config = Config {
            token_auth_file: Some(pki.path("tokens.csv")),
            request_timeout,
            ..config(&pki)
        };
        let (address_tx, address_rx) = tokio::sync::oneshot::channel();
        let started = Box::new(move |address| address_tx.send(address).unwrap());
        tokio::spawn(run_embedded(config, cache.clone(), shutdown.clone(), started));

        let fixture = Fixture {
            pki,
            cache,
            address: address_rx.await.unwrap(),
            _shutdown: shutdown.drop_guard(),
        };
        fixture.rewrite().await;
        fixture
    }

    /// Replaces all objects, directly in the store.
    async fn rewrite(&self) {
        let head = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"#;
        let data = "x".repeat(OBJECT_BYTES);
        for index in 0..OBJECTS {
            let json = format!(r#"{head}"name":"c{index}","namespace":"big"}},"data":{{"k":"{data}"}}}}"#);
            let stored = value::pack(json.as_bytes(), head.len() as u32);
            let txn = Txn::new().put(format!("/registry/core/configmaps/big/c{index}"), stored);
            self.cache.commit(txn, Instant::now() + WAIT_MAX).await.unwrap();
        }
    }

    async fn connect(&self, protocol: &[u8]) -> TlsStream<TcpStream> {
        let socket = TcpSocket::new_v4().unwrap();
        socket.set_recv_buffer_size(256 << 10).unwrap();
        let mut tls = self.pki.client_config(TLS12_AND_13);
        tls.alpn_protocols = vec![protocol.to_vec()];

        let socket = socket.connect(self.address).await.unwrap();
        tokio_rustls::TlsConnector::from(Arc::new(tls))
            .connect("localhost".try_into().unwrap(), socket)
            .await
            .unwrap()
    }

    /// Sends an HTTP/1.1 request and reads only the status code.
    async fn http1(&self, request_line: &str, headers: &str, code: &str) -> TlsStream<TcpStream> {
        let mut stream = self.connect(b"http/1.1").await;
        let head = format!("{request_line} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer admin-token\r\n{headers}\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 12];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(String::from_utf8_lossy(&status), format!("HTTP/1.1 {code}"));
        stream
    }

    /// Opens an HTTP/2 connection whose streams stall independently.
    async fn http2(&self) -> Http2 {
        let mut builder = http2::Builder::new(TokioExecutor::new());
        builder
            .initial_stream_window_size(64 << 10)
            .initial_connection_window_size(64 << 20);
        let (sender, connection) = builder.handshake(TokioIo::new(self.connect(b"h2").await)).await.unwrap();
        tokio::spawn(connection);
        Http2(sender)
    }

    async fn until_aborted(&self, cause: &str, count: usize) {
        let client = self.http2().await;
        let sample = format!("kuorum_aborted_responses_total{{cause=\"{cause}\"}} {count}\n");
        let deadline = Instant::now() + WAIT_MAX;
        while !String::from_utf8_lossy(&client.get("/metrics").await).contains(&sample) {
            assert!(Instant::now() < deadline, "never saw {sample}");
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}

/// Checks that the server has reset an HTTP/2 stream, because a partial body must not look complete.
async fn assert_reset(body: Incoming) {
    let error = body.collect().await.map(drop).expect_err("the body is incomplete");
    assert!(format!("{error:?}").contains("Reset("), "{error:?}");
}

struct Http2(http2::SendRequest<Empty<Bytes>>);

impl Http2 {
    async fn open(&self, path: &str) -> Incoming {
        let request =
            http::Request::get(format!("https://localhost{path}")).header("authorization", "Bearer admin-token");
        let response = self.0.clone().send_request(request.body(Empty::new()).unwrap()).await.unwrap();
        assert_eq!(response.status(), 200, "{path}");
        response.into_body()
    }

    async fn get(&self, path: &str) -> Bytes {
        self.open(path).await.collect().await.unwrap().to_bytes()
    }
}

/// Reads until the server closes the connection, which it must do before it has sent all objects.
async fn assert_closed_early(mut stream: TlsStream<TcpStream>) {
    let mut rest = Vec::new();
    let _ = tokio::time::timeout(WAIT_MAX, stream.read_to_end(&mut rest)).await.unwrap();
    assert!(rest.len() < OBJECTS * OBJECT_BYTES, "{} bytes", rest.len());
}

#[tokio::test]
async fn timeouts_end_responses_that_are_not_read() {
    let server = Fixture::with_request_timeout(Duration::from_secs(10)).await;
    let list = format!("{LIST}?timeout=2s");
    let watch = format!("{LIST}?watch=1&timeoutSeconds=1");
    let websocket = "Connection: Upgrade\r\nUpgrade: websocket\r\nOrigin: https://a\r\nSec-WebSocket-Version: 13\r\n\
                     Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n";
    let connections = [
        server.http1(&format!("GET {list}"), "", "200").await,
        server.http1(&format!("GET {watch}"), "", "200").await,
        server.http1(&format!("GET {watch}"), websocket, "101").await,
    ];

    let client = server.http2().await;
    let streams =
        [client.open(&list).await, client.open(&watch).await, client.open(&format!("{LIST}/c0?timeout=2s")).await];
    let mut long_watch = client.open(&format!("{LIST}?watch=1&timeoutSeconds=600")).await;

    server.until_aborted("timeout", connections.len() + streams.len()).await;
    join_all(connections.map(assert_closed_early)).await;
    for stream in streams {
        assert_reset(stream).await;
    }

    // The other streams of the HTTP/2 connection are unaffected.
    assert!(long_watch.frame().await.unwrap().is_ok());
    assert!(client.get(&format!("{LIST}/c0")).await.len() > OBJECT_BYTES);
}

#[tokio::test]
async fn a_watch_that_is_behind_at_its_timeout_ends_after_a_whole_event() {
    let server = Fixture::start().await;
    let mut watch = server.http2().await.open(&format!("{LIST}?watch=1&timeoutSeconds=1")).await;
    let mut events = Vec::new();
    let slow_until = Instant::now() + Duration::from_secs(4);
    while let Some(frame) = watch.frame().await {
        events.extend_from_slice(frame.unwrap().data_ref().unwrap());
        if Instant::now() < slow_until {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    assert!(events.ends_with(b"}\n"));
    assert!(
        serde_json::Deserializer::from_slice(&events)
            .into_iter::<Value>()
            .all(|event| event.is_ok())
    );
}

#[tokio::test]
async fn an_early_rejection_keeps_an_http1_connection_or_announces_its_end() {
    let server = Fixture::start().await;
    let post = |headers: &str| {
        format!(
            "POST {LIST} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer wrong\r\nContent-Length: 500000\r\n{headers}\r\n"
        )
    };
    let requests = [post(""), "x".repeat(500_000), post("Expect: 100-continue\r\n")].concat();
    let mut stream = server.connect(b"http/1.1").await;
    let mut responses = Vec::new();
    stream.write_all(requests.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();

    let _ = stream.read_to_end(&mut responses).await;
    let responses = String::from_utf8(responses).unwrap();
    let closes: Vec<_> = responses
        .split("HTTP/1.1 401")
        .skip(1)
        .map(|text| text.contains("connection: close"))
        .collect();
    assert_eq!(closes, [false, true], "{responses}");
}

#[tokio::test]
async fn a_body_that_was_read_in_part_ends_an_http1_connection_with_notice() {
    let server = Fixture::start().await;
    let post = |query: &str, chunks: &str| {
        format!(
            "POST {LIST}{query} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer admin-token\r\n\
             Content-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n{chunks}"
        )
    };
    let requests = [post("", "2\r\n{}\r\n0\r\n\r\n"), post("?timeout=200ms", "2\r\n{")].concat();
    let mut stream = server.connect(b"http/1.1").await;
    let mut responses = Vec::new();
    stream.write_all(requests.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();

    let _ = stream.read_to_end(&mut responses).await;
    let responses = String::from_utf8(responses).unwrap();
    let ends: Vec<_> = responses
        .split("HTTP/1.1 ")
        .skip(1)
        .map(|text| (&text[..3], text.contains("connection: close")))
        .collect();
    assert_eq!(ends, [("404", false), ("504", true)], "{responses}");
    assert!(responses.contains("Timeout: request did not complete within the allotted timeout"));
}

#[tokio::test]
async fn a_request_body_that_never_ends_times_out() {
    let server = Fixture::start().await;
    let headers = "Content-Type: application/json\r\nContent-Length: 100\r\n";
    assert_closed_early(server.http1(&format!("POST {LIST}?timeout=100ms"), headers, "504").await).await;
}

#[tokio::test]
async fn stalled_lists_and_initial_events_lose_their_snapshots_beyond_the_budget() {
    let server = Fixture::start().await;
    server.cache.memory_backend().unwrap().set_pinned_budget(OBJECT_BYTES / 2);
    let client = server.http2().await;
    let list = server.http1(&format!("GET {LIST}"), "", "200").await;
    server.rewrite().await;

    let watch_list = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
    let initial_events = client.open(&format!("{LIST}?{watch_list}")).await;
    server.rewrite().await;
    let newest = client.open(LIST).await;
    server.rewrite().await;

    server.until_aborted("pinned_budget", 2).await;
    assert_closed_early(list).await;
    assert_reset(initial_events).await;
    assert!(server.cache.pinned().bytes > OBJECTS * OBJECT_BYTES);
    assert!(newest.collect().await.unwrap().to_bytes().len() > OBJECTS * OBJECT_BYTES);
    assert_eq!(server.cache.pinned().bytes, 0);
}

#[tokio::test]
async fn a_continue_token_outlives_its_snapshot() {
    let server = Fixture::start().await;
    server.cache.memory_backend().unwrap().set_pinned_budget(OBJECT_BYTES / 2);
    let client = server.http2().await;
    let page = async |query: &str| {
        serde_json::from_slice::<Value>(&client.get(&format!("{LIST}?limit=1{query}")).await).unwrap()
    };
    let first = page("").await;
    for _ in 0..2 {
        server.rewrite().await;
        page("").await;
    }
    assert_eq!(server.cache.pinned().aborts, 1);

    let second = page(&format!("&continue={}", first["metadata"]["continue"].as_str().unwrap())).await;
    let revision = |object: &Value| object["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
    assert_eq!(second["items"][0]["metadata"]["name"], "c1");
    assert!(revision(&second) == revision(&first) && revision(&second["items"][0]) <= revision(&first));
}
