//! Tunnels a TCP connection through a Konnectivity server in gRPC mode.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use self::wire::packet::Kind;
use self::wire::proxy_service_client::ProxyServiceClient;
use self::wire::{Close, Data, Dial, Packet};
use crate::error::BoxError;

pub(crate) mod wire {
    tonic::include_proto!("_");
}

const BUFFER_BYTES: usize = 32 * 1024;
const PACKETS_QUEUED_MAX: usize = 4;
/// How long to wait for the server to confirm that a connection is closed.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Opens a connection to `address` (`host:port`) through the server at `socket`.
pub async fn dial(socket: &str, address: String) -> Result<DuplexStream, BoxError> {
    let (sender, queued) = mpsc::channel(PACKETS_QUEUED_MAX);
    let dial = Dial {
        protocol: "tcp".to_owned(),
        address,
        attempt: rand::random_range(1..i64::MAX),
    };
    sender
        .send(Packet {
            kind: Kind::Dial.into(),
            dial: Some(dial),
            ..Packet::default()
        })
        .await?;

    let mut server = ProxyServiceClient::new(crate::unix::channel(socket));
    let mut received = server.proxy(ReceiverStream::new(queued)).await?.into_inner();
    let dialed = received
        .message()
        .await?
        .and_then(|packet| packet.dialed)
        .ok_or("Konnectivity server sent no dial response")?;
    if !dialed.error.is_empty() {
        return Err(dialed.error.into());
    }

    let (relay_end, caller_end) = tokio::io::duplex(BUFFER_BYTES);
    tokio::spawn(relay(relay_end, dialed.connection, sender, received));
    Ok(caller_end)
}

async fn relay(stream: DuplexStream, connection: i64, sender: mpsc::Sender<Packet>, mut received: Streaming<Packet>) {
    let (mut reader, mut writer) = tokio::io::split(stream);
    let outgoing = async {
        let mut buffer = vec![0; BUFFER_BYTES];
        while let Ok(count @ 1..) = reader.read(&mut buffer).await {
            let data = Some(Data { connection, bytes: buffer[..count].to_vec() });
            sender
                .send(Packet { kind: Kind::Data.into(), data, ..Packet::default() })
                .await
                .ok()?;
        }

        sender
            .send(Packet {
                kind: Kind::Close.into(),
                close: Some(Close { connection }),
                ..Packet::default()
            })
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
