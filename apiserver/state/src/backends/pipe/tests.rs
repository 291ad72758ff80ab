//! Tests of a pipe with a slow client, on a paused clock.

use tokio::io::{DuplexStream, duplex};
use tokio::time::sleep;

use super::*;

const WEBSOCKET_PING: [u8; 6] = [0x89, 0x80, 1, 2, 3, 4];
const SPDY_PING: [u8; 12] = [0x80, 3, 0, 6, 0, 0, 0, 4, 0, 0, 0, 1];
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Returns the ends of the client and the backend. The client's connection buffers 100 bytes.
fn start(pings: PingProtocol) -> (DuplexStream, DuplexStream) {
    let (client, of_client) = duplex(100);
    let (backend, of_backend) = duplex(1 << 20);
    let pipe = Pipe::new(Throttle { bytes_per_second: 0, free_at: Instant::now() }, Some(pings));
    tokio::spawn(async move { pipe.run(of_client, of_backend).await });
    (client, backend)
}

async fn send(to: &mut DuplexStream, bytes: &[u8]) {
    to.write_all(bytes).await.unwrap();
    sleep(PING_INTERVAL).await;
}

async fn received(from: &mut DuplexStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    let _ = timeout(PING_INTERVAL, from.read_to_end(&mut bytes)).await;
    bytes
}

fn frame() -> Vec<u8> {
    [&[0x82, 126, 1, 0][..], &[7; 256]].concat()
}

#[tokio::test(start_paused = true)]
async fn a_ping_waits_for_the_output_and_gets_a_pong_between_two_frames() {
    let (mut client, mut backend) = start(PingProtocol::WebSocket);
    let output = frame().repeat(2);

    send(&mut backend, &output[..200]).await;
    send(&mut client, &WEBSOCKET_PING).await;
    send(&mut backend, &output[200..]).await;
    assert_eq!(received(&mut backend).await, b"");

    assert_eq!(received(&mut client).await, [frame(), pings::PONG.into(), frame()].concat());
    assert_eq!(received(&mut backend).await, WEBSOCKET_PING);
}

#[tokio::test(start_paused = true)]
async fn other_input_is_not_held() {
    let (mut client, mut backend) = start(PingProtocol::Spdy);
    send(&mut backend, &[0; 200]).await;

    for piece in SPDY_PING.chunks(2) {
        send(&mut client, piece).await;
    }
    assert_eq!(received(&mut backend).await, b"");

    send(&mut client, b"input").await;
    assert_eq!(received(&mut backend).await, [&SPDY_PING[..], b"input"].concat());
}

#[tokio::test(start_paused = true)]
async fn the_connection_stays_open_after_the_output_until_the_client_is_silent() {
    let (mut client, mut backend) = start(PingProtocol::Spdy);
    send(&mut backend, b"output").await;
    drop(backend);

    for _ in 0..100 {
        send(&mut client, &SPDY_PING).await;
    }
    sleep(SILENCE).await;
    assert_eq!(client.write(&SPDY_PING).await.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
}

#[test]
fn frames_are_found_in_chunks_of_any_size() {
    let stream = [frame(), vec![0x82, 0], frame()].concat();
    let mut cursor = FrameCursor::default();
    let starts: Vec<_> = (0..stream.len())
        .filter(|at| cursor.advance(&stream[*at..=*at]).is_some())
        .collect();
    assert_eq!(starts, [0, 260, 262]);
}
