//! Tests of EgressSelectorConfiguration parsing.

use futures_util::stream::{BoxStream, StreamExt};
use kuorum_schema::{Value, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixListener};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status, Streaming};

use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

use super::*;
use crate::konnectivity::wire::packet::Kind;
use crate::konnectivity::wire::proxy_service_server::{ProxyService, ProxyServiceServer};
use crate::konnectivity::wire::{Dialed, Packet};

fn tunnels(name: &str, connection: Value) -> anyhow::Result<Vec<(Network, Tunnel)>> {
    let selection = json!({"name": name, "connection": connection});
    let file = json!({"apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration", "egressSelections": [selection]});
    parse(file.to_string().as_bytes())
}

async fn assert_echoes(protocol: &str, transport: Value) {
    let (_, tunnel) = tunnels("cluster", json!({"proxyProtocol": protocol, "transport": transport}))
        .unwrap()
        .remove(0);
    let mut stream = TokioIo::new(tunnel.dial(Uri::from_static("https://node.invalid:10250")).await.unwrap());
    stream.write_u32(42).await.unwrap();
    assert_eq!(stream.read_u32().await.unwrap(), 42);
}

async fn echo_after_connect(stream: impl AsyncReadExt + AsyncWriteExt + Unpin) {
    let mut stream = BufReader::new(stream);
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") {
        let len = stream.read_line(&mut head).await.unwrap();
        assert_ne!(len, 0, "the client closed the connection after {head:?}");
    }
    assert!(head.starts_with("CONNECT node.invalid:10250 "), "{head}");

    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    let number = stream.read_u32().await.unwrap();
    stream.write_u32(number).await.unwrap();
}

#[tokio::test]
async fn http_connect_works_over_tcp_and_unix_socket() {
    let dir = tempfile::tempdir().unwrap();
    let tcp = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let path = dir.path().join("proxy");
    let url = format!("http://{}", tcp.local_addr().unwrap());
    let socket = UnixListener::bind(&path).unwrap();
    tokio::spawn(async move {
        echo_after_connect(tcp.accept().await.unwrap().0).await;
        echo_after_connect(socket.accept().await.unwrap().0).await;
    });
    assert_echoes("HTTPConnect", json!({"tcp": {"url": url}})).await;
    assert_echoes("HTTPConnect", json!({"uds": {"udsName": path.to_str()}})).await;
}

struct Echo;

#[tonic::async_trait]
impl ProxyService for Echo {
    type ProxyStream = BoxStream<'static, Result<Packet, Status>>;

    async fn proxy(&self, packets: Request<Streaming<Packet>>) -> Result<Response<Self::ProxyStream>, Status> {
        let respond = |packet: Packet| {
            assert!(packet.data.iter().all(|data| data.connection == 7));
            let Some(dial) = &packet.dial else { return packet };
            assert_eq!(dial.address, "node.invalid:10250");

            Packet {
                kind: Kind::Dialed.into(),
                dialed: Some(Dialed { error: String::new(), connection: 7 }),
                ..Packet::default()
            }
        };
        Ok(Response::new(packets.into_inner().map(move |packet| packet.map(respond)).boxed()))
    }
}

#[tokio::test]
async fn konnectivity_tunnels_a_connection() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("konnectivity");
    let incoming = UnixListenerStream::new(UnixListener::bind(&path).unwrap());
    tokio::spawn(tonic::transport::Server::builder().serve_with_incoming(ProxyServiceServer::new(Echo), incoming));
    assert_echoes("GRPC", json!({"uds": {"udsName": path.to_str()}})).await;
}

#[test]
fn unsupported_configurations_are_rejected() {
    let grpc = json!({"proxyProtocol": "GRPC", "transport": {"uds": {"udsName": "/s"}}});
    assert!(tunnels("etcd", json!({"proxyProtocol": "Direct"})).unwrap().is_empty());
    let error = tunnels("etcd", grpc.clone()).map(drop).unwrap_err().to_string();
    assert!(error.contains("always dialed directly"), "{error}");
    let error = tunnels("nodes", grpc).map(drop).unwrap_err().to_string();
    assert!(error.contains("is not one of"), "{error}");
    let error = tunnels("cluster", json!({"proxyProtocol": "GRPC"})).map(drop).unwrap_err();
    assert!(error.root_cause().to_string().contains("GRPC with uds"), "{error:#}");
}

#[test]
fn every_field_has_an_effect() {
    let dir = tempfile::tempdir().unwrap();
    let issued = rcgen::generate_simple_self_signed(Vec::new()).unwrap();
    let cert = dir.path().join("crt");
    let key = dir.path().join("key");
    std::fs::write(&cert, issued.cert.pem()).unwrap();
    std::fs::write(&key, issued.signing_key.serialize_pem()).unwrap();

    let example = format!(
        "apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
- {{name: cluster, connection: {{proxyProtocol: GRPC, transport: {{uds: {{udsName: /a}}}}}}}}
- name: controlplane
  connection:
    proxyProtocol: HTTPConnect
    transport:
      tcp:
        url: https://a
        tlsConfig: {{caBundle: {cert:?}, clientCert: {cert:?}, clientKey: {key:?}, tlsServerName: b}}"
    );

    let describe = |(network, tunnel): (Network, Tunnel)| match tunnel {
        Tunnel::Connect(proxy) => {
            format!("{network:?} {} {:?} {:?}", proxy.url, proxy.server_name, proxy.certificates.current())
        }
        Tunnel::ConnectOverSocket(socket) => format!("{network:?} CONNECT {socket}"),
        Tunnel::Konnectivity(socket) => format!("{network:?} gRPC {socket}"),
        Tunnel::Closed => unreachable!("no file configures this"),
    };
    assert_fields_have_effects(&shape::<file::Configuration>(), &[&example], |document| {
        Some(parse(document.to_string().as_bytes()).ok()?.into_iter().map(describe).collect())
    });
}

#[test]
fn invalid_connections_are_refused() {
    for (protocol, transport, reason) in [
        ("Direct", json!({}), "Direct without a transport"),
        ("GRPC", json!({"uds": {"udsName": ""}}), "udsName is empty"),
        ("GRPC", json!({"uds": {"udsName": "/a", "udsname": "/b"}}), "uds.udsname"),
        ("HTTPConnect", json!({"uds": {"udsName": "/a"}, "tcp": {}}), "with uds or tcp"),
        ("HTTPConnect", json!({"tcp": {"url": "http://a", "tlsConfig": {}}}), "tlsConfig cannot be used"),
        ("HTTPConnect", json!({"tcp": {"url": "https://a"}}), "needs clientCert"),
        ("HTTPConnect", json!({"tcp": {"url": "a:1"}}), "must start with"),
    ] {
        let connection = json!({"proxyProtocol": protocol, "transport": transport});
        let error = tunnels("cluster", connection).map(drop).unwrap_err();
        assert!(format!("{error:#}").contains(reason), "{error:#}");
    }
}
