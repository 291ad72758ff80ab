//! A TCP connection through a Konnectivity server, in its gRPC mode.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use self::wire::packet::Kind;
use self::wire::proxy_service_client::ProxyServiceClient;
use self::wire::{Close, Data, Dial, Packet};
use crate::connector::BoxError;

pub(crate) mod wire {
    tonic::include_proto!("_");
}

const BUFFER_BYTES: usize = 32 * 1024;
const PACKETS_QUEUED_MAX: usize = 4;
/// How long the server may take to confirm the end of a connection.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Has the server at `socket` connect to `address` (`host:port`).
pub async fn dial(socket: &str, address: String) -> Result<DuplexStream, BoxError> {
    let (sender, queued) = mpsc::channel(PACKETS_QUEUED_MAX);
    let dial = Dial { protocol: "tcp".to_owned(), address, attempt: rand::random_range(1..i64::MAX) };
    sender.send(Packet { kind: Kind::Dial.into(), dial: Some(dial), ..Packet::default() }).await?;
    let mut server = ProxyServiceClient::new(crate::unix::channel(socket));
    let mut received = server.proxy(ReceiverStream::new(queued)).await?.into_inner();
    let dialed =
        received.message().await?.and_then(|packet| packet.dialed).ok_or("the Konnectivity server gave up dialing")?;
    if !dialed.error.is_empty() {
        return Err(dialed.error.into());
    }
    let (ours, callers) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(relay(ours, dialed.connection, sender, received));
    Ok(callers)
}

async fn relay(stream: DuplexStream, connection: i64, sender: mpsc::Sender<Packet>, mut received: Streaming<Packet>) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let outgoing = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            let data = Some(Data { connection, bytes: buffer[..count].to_vec() });
            sender.send(Packet { kind: Kind::Data.into(), data, ..Packet::default() }).await.ok()?;
        }
        sender
            .send(Packet { kind: Kind::Close.into(), close: Some(Close { connection }), ..Packet::default() })
            .await
            .ok()?;
        tokio::time::sleep(CLOSE_TIMEOUT).await;
        Some(())
    };
    let incoming = async {
        while let Some(packet) = received.message().await.ok()?.filter(|packet| packet.kind() != Kind::Closed) {
            writer.write_all(&packet.data.unwrap_or_default().bytes).await.ok()?;
        }
        Some(())
    };
    tokio::select! {
        _ = outgoing => {}
        _ = incoming => {}
    }
}
