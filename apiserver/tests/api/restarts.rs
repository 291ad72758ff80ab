//! Restarts over TLS on loopback: the takeover of a port, the drain in steps, and the handshakes that follow.

use std::io::Write;
use std::net::{Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{join_all, select_all};
use futures_util::stream::FuturesUnordered;
use http_body_util::{BodyExt, Empty};
use hyper::body::Incoming;
use hyper::client::conn::http2::{self, SendRequest};
use hyper_util::rt::{TokioExecutor, TokioIo};
use kuorum_apiserver_controllers::bootstrap;
use kuorum_apiserver_options::Config;
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_schema::json;
use kuorum_test_support::wait;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::Server;
use crate::serving::{TLS12_AND_13, stop};
use crate::tls::{Pki, config, dial, get, start_on, start_ready};

const WATCH: &str = "https://localhost/api/v1/secrets?watch=true&allowWatchBookmarks=true";
/// The watches of a kubelet.
const WATCHES: usize = 18;

type Connection = SendRequest<Empty<Bytes>>;

fn sharing(pki: &Pki, secure_port: u16) -> Config {
    let mut config = Config {
        secure_port,
        advertise_address: Some([10, 1, 0, 1].into()),
        ..config(pki)
    };
    config.serving.permit_port_sharing = true;
    config
}

async fn connect(pki: &Pki, address: SocketAddr) -> Connection {
    let stream = dial(pki, address, true, Some(pki.client("root", "system:masters"))).await;
    let (sender, connection) = http2::handshake(TokioExecutor::new(), TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection);
    sender
}

/// Starts a watch, or returns `None` after a GOAWAY.
async fn watch(mut connection: Connection) -> Option<Incoming> {
    let response = connection
        .send_request(http::Request::get(WATCH).body(Empty::new()).unwrap())
        .await
        .ok()?;
    assert_eq!(response.status(), 200);
    Some(response.into_body())
}

#[tokio::test]
async fn one_watch_of_a_connection_ends_after_its_goaway_and_before_the_others() {
    let pki = Pki::new();
    let mut config = config(&pki);
    config.serving.shutdown_watch_termination_grace_period = Some(Duration::from_secs(60));
    let running = start_ready(&pki, config).await;
    let connection = connect(&pki, running.address).await;
    let watches = join_all((0..WATCHES).map(|_| watch(connection.clone()))).await;

    // A paused clock does not advance while a blocking task runs.
    let (release, released) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || released.recv());
    tokio::time::pause();
    running.shutdown.cancel();
    let deadline = wait::Deadline::start("the listener to close");
    while TcpStream::connect(running.address).await.is_ok() {
        deadline.check();
    }
    tokio::time::advance(Duration::from_millis(900)).await;
    let (first, _, others) = select_all(watches.into_iter().map(|body| body.unwrap().collect())).await;
    assert!(watch(connection).await.is_none(), "the client must dial for its next request");

    let mut others = FuturesUnordered::from_iter(others);
    assert!(futures_util::poll!(others.next()).is_pending(), "each watch that ends now would dial too");
    tokio::time::resume();
    drop(release);

    let bodies = others
        .collect::<Vec<_>>()
        .await
        .into_iter()
        .chain([first])
        .map(|body| body.unwrap().to_bytes());
    assert_eq!(bodies.filter(|body| body.starts_with(br#"{"type":"BOOKMARK""#)).count(), WATCHES);
    running.task.await.unwrap().unwrap();
}

#[tokio::test]
async fn a_stale_front_end_ends_its_watches_and_refuses_new_ones_until_it_is_current() {
    let pki = Pki::new();
    let cache = Cache::memory();
    let running = start_on(config(&pki), cache.clone()).await;
    wait::until_true("readiness", async || get(&pki, running.address, true, None, "/readyz").await.0 == 200).await;
    let connection = connect(&pki, running.address).await;
    let watches = join_all((0..WATCHES).map(|_| watch(connection.clone()))).await;

    cache.memory_backend().unwrap().set_stale(true);
    tokio::time::pause();
    let bodies = join_all(watches.into_iter().map(|body| body.unwrap().collect())).await;
    tokio::time::resume();
    for body in bodies {
        let events = String::from_utf8(body.unwrap().to_bytes().into()).unwrap();
        assert!(events.lines().all(|event| event.contains("initial-events-end")), "an error or a bookmark: {events}");
    }
    assert!(watch(connection).await.is_none(), "the client must dial for its next request");

    let watch_list = "&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=1";
    for query in ["", "&resourceVersion=0", "&resourceVersion=1", watch_list] {
        let request = http::Request::get(format!("{WATCH}{query}")).body(Empty::new()).unwrap();
        let refused = connect(&pki, running.address).await.send_request(request).await.unwrap();
        assert!(refused.status() == 429 && refused.headers().contains_key("retry-after"), "{query}: {refused:?}");
    }

    let mut http1 = dial(&pki, running.address, false, None).await;
    http1.write_all(b"GET /readyz HTTP/1.1\r\nHost: a\r\n\r\n").await.unwrap();
    let mut response = String::new();
    let _ = http1.read_to_string(&mut response).await;
    assert!(
        response.starts_with("HTTP/1.1 500") && response.to_lowercase().contains("connection: close"),
        "{response}"
    );

    cache.memory_backend().unwrap().set_stale(false);
    assert!(watch(connect(&pki, running.address).await).await.is_some());
    stop(running).await;
}

#[tokio::test]
async fn a_takeover_fails_no_health_check_and_keeps_the_registration() {
    let pki = Pki::new();
    let cache = Cache::memory();
    let other = Config {
        advertise_address: Some([10, 1, 0, 2].into()),
        ..Config::default()
    };
    let other = Server::on_store(other, cache.clone());
    let old = start_on(sharing(&pki, 0), cache.clone()).await;
    let address = old.address;
    wait::until_true("readiness", async || get(&pki, address, false, None, "/readyz").await.0 == 200).await;

    // With a store of its own, the successor cannot repair what its predecessor removes.
    let successor = start_on(sharing(&pki, address.port()), Cache::memory());
    let takeover = tokio::spawn(async move {
        let new = successor.await;
        stop(old).await;
        new
    });
    let deadline = wait::Deadline::start("the takeover");
    while !takeover.is_finished() {
        deadline.check();
        let checks = [true, false].map(|http2| get(&pki, address, http2, None, "/readyz"));
        assert_eq!(join_all(checks).await, [(200, "ok".to_owned()), (200, "ok".to_owned())]);
    }

    assert!(bootstrap::is_another_ready(&other.app, 6443).await);
    bootstrap::run(other.app.clone(), 6443).await;
    let endpoints = other
        .get("/api/v1/namespaces/default/endpoints/kubernetes")
        .await
        .is(200)
        .json();
    assert_eq!(endpoints["subsets"][0]["addresses"][0]["ip"], "10.1.0.1");
    stop(takeover.await.unwrap()).await;
}

#[tokio::test]
async fn only_a_running_front_end_at_another_address_can_take_clients() {
    let server = Server::start().await;
    let registration = tokio::spawn(bootstrap::reconcile_until_shutdown(server.app.clone(), 6443));
    wait::until_true("a ready Lease", async || bootstrap::is_another_ready(&server.app, 6444).await).await;
    assert!(!bootstrap::is_another_ready(&server.app, 6443).await);
    server.app.shutdown.cancel();
    registration.await.unwrap();
    assert!(!bootstrap::is_another_ready(&server.app, 6444).await);

    // An import from etcd brings along the Leases of kube-apiservers that no longer run.
    let labels = json!({"apiserver.kubernetes.io/identity": "kube-apiserver"});
    let imported = json!({"metadata": {"name": "apiserver-imported", "labels": labels}});
    let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
    server.post(leases, &imported).await.is(201);
    assert!(!bootstrap::is_another_ready(&server.app, 6444).await);
}

fn client_hello(pki: &Pki) -> Vec<u8> {
    let config = Arc::new(pki.client_config(TLS12_AND_13));
    let mut hello = Vec::new();
    rustls::ClientConnection::new(config, "localhost".try_into().unwrap())
        .unwrap()
        .write_tls(&mut hello)
        .unwrap();
    hello
}

#[tokio::test]
async fn stalled_handshakes_delay_no_other() {
    let pki = Pki::new();
    let running = start_ready(&pki, config(&pki)).await;
    let hello = client_hello(&pki);
    let mut stalled = Vec::new();
    for sent in [0, hello.len() / 2, hello.len()].repeat(20) {
        let mut socket = TcpStream::connect(running.address).await.unwrap();
        socket.write_all(&hello[..sent]).await.unwrap();
        if sent == hello.len() {
            socket.read_u8().await.expect("a ServerHello");
        }
        stalled.push(socket);
    }
    assert_eq!(get(&pki, running.address, true, None, "/readyz").await.0, 200);

    drop(stalled);
    stop(running).await;
}

#[tokio::test]
async fn no_handshake_is_computed_for_a_client_that_has_left() {
    let pki = Pki::new();
    let running = start_ready(&pki, config(&pki)).await;
    // The server shares this thread, so it sees nothing before the client has left.
    let mut socket = std::net::TcpStream::connect(running.address).unwrap();
    socket.write_all(&client_hello(&pki)).unwrap();
    socket.shutdown(Shutdown::Write).unwrap();
    socket.set_nonblocking(true).unwrap();
    assert_eq!(TcpStream::from_std(socket).unwrap().read_to_end(&mut Vec::new()).await.unwrap(), 0);
    stop(running).await;
}
