//! Tests of EgressSelectorConfiguration parsing.

use futures_util::stream::{BoxStream, StreamExt};
use kuorum_schema::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, UnixListener};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status, Streaming};

use super::*;
use crate::konnectivity::wire::packet::Kind;
use crate::konnectivity::wire::proxy_service_server::{ProxyService, ProxyServiceServer};
use crate::konnectivity::wire::{Dialed, Packet};

fn tunnels(name: &str, connection: Value) -> Result<Vec<(Network, Tunnel)>, String> {
    let selection = json!({"name": name, "connection": connection});
    let file = json!({"apiVersion": "apiserver.k8s.io/v1beta1", "kind": "EgressSelectorConfiguration", "egressSelections": [selection]});
    parse(file.to_string().as_bytes())
}

async fn assert_echoes(protocol: &str, transport: Value) {
    let (_, tunnel) = tunnels("cluster", json!({"proxyProtocol": protocol, "transport": transport})).unwrap().remove(0);
    let mut stream = TokioIo::new(tunnel.dial(Uri::from_static("https://node.invalid:10250")).await.unwrap());
    stream.write_u32(42).await.unwrap();
    assert_eq!(stream.read_u32().await.unwrap(), 42);
}

async fn echo_after_connect(stream: impl AsyncReadExt + AsyncWriteExt + Unpin) {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        stream.read_line(&mut head).await.unwrap();
    }
    assert!(head.starts_with("CONNECT node.invalid:10250 "), "{head}");
    stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
    let number = stream.read_u32().await.unwrap();
    stream.write_u32(number).await.unwrap();
}

#[tokio::test]
async fn http_connect_works_over_tcp_and_unix_socket() {
    let dir = tempfile::tempdir().unwrap();
    let (tcp, path) = (TcpListener::bind("127.0.0.1:0").await.unwrap(), dir.path().join("proxy"));
    let (url, socket) = (format!("http://{}", tcp.local_addr().unwrap()), UnixListener::bind(&path).unwrap());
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
    assert!(tunnels("etcd", grpc.clone()).is_err());
    assert!(tunnels("nodes", grpc).is_err());
    assert!(tunnels("cluster", json!({"proxyProtocol": "GRPC"})).is_err());
}
