//! Limits on the connections that an unauthenticated client can hold, over TLS on loopback.

use kuorum_apiserver_options::Config;
use kuorum_test_support::wait::until_true;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_rustls::client::TlsStream;

use crate::connections::frame;
use crate::serving::{TLS12_AND_13, connect, stop, without_http2_dos_mitigation};
use crate::tls::{Pki, RunningServer, config, start_with};

const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A raw HTTP/2 client that sends no acknowledgements and ignores GOAWAY.
struct Client {
    stream: TlsStream<TcpStream>,
    next_id: u32,
    got_goaway: bool,
}

impl Client {
    async fn connect(pki: &Pki, running: &RunningServer) -> Self {
        let mut stream = connect(pki, running.address, "localhost", TLS12_AND_13, b"h2").await.unwrap();
        stream.get_ref().0.set_nodelay(true).unwrap();
        let preface = [b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n".to_vec(), frame(SETTINGS, 0, 0, &[])].concat();
        stream.write_all(&preface).await.unwrap();
        Client { stream, next_id: 1, got_goaway: false }
    }

    /// Sends `GET /` with additional header fields and waits for the response headers.
    async fn get(&mut self, fields: &[u8]) -> std::io::Result<()> {
        let id = self.next_id;
        self.next_id += 2;
        let block = [&[0x82, 0x87, 0x84, 0x01, 9][..], b"localhost", fields].concat();
        self.stream
            .write_all(&frame(HEADERS, END_STREAM | END_HEADERS, id, &block))
            .await?;
        self.stream.flush().await?;

        loop {
            let mut head = [0; 9];
            self.stream.read_exact(&mut head).await?;
            let mut payload = vec![0; u32::from_be_bytes([0, head[0], head[1], head[2]]) as usize];
            self.stream.read_exact(&mut payload).await?;
            self.got_goaway |= head[3] == GOAWAY;
            if head[3] == HEADERS && head[5..] == id.to_be_bytes() {
                return Ok(());
            }
        }
    }
}

/// Encodes a header field as an HPACK literal.
fn field(name: &str, value: &str) -> Vec<u8> {
    [&[0, name.len() as u8], name.as_bytes(), &[value.len() as u8], value.as_bytes()].concat()
}

fn with_token(pki: &Pki) -> Config {
    std::fs::write(pki.path("tokens.csv"), "secret,alice,1\n").unwrap();
    Config {
        token_auth_file: Some(pki.path("tokens.csv")),
        http2_max_streams_per_connection: 5,
        ..config(pki)
    }
}

#[tokio::test]
async fn an_unauthenticated_request_ends_its_http2_connection() {
    let pki = Pki::new();
    let running = start_with(with_token(&pki)).await;
    for fields in [Vec::new(), field("authorization", "Bearer wrong")] {
        let mut client = Client::connect(&pki, &running).await;
        client.get(&fields).await.expect("the request itself is served");
        let mut served = 0;
        while client.get(&fields).await.is_ok() {
            served += 1;
            assert!(served < 50, "a client that ignores the GOAWAY is still served");
        }
        assert!(client.got_goaway);
    }
    stop(running).await;
}

#[tokio::test]
async fn credentials_or_the_feature_gate_keep_the_connection() {
    let pki = Pki::new();
    let token = field("authorization", "Bearer secret");
    for (config, fields) in [(with_token(&pki), token), (without_http2_dos_mitigation(with_token(&pki)), Vec::new())] {
        let running = start_with(config).await;
        let mut client = Client::connect(&pki, &running).await;
        for _ in 0..30 {
            client.get(&fields).await.unwrap();
        }
        assert!(!client.got_goaway);

        drop(client);
        stop(running).await;
    }
}

#[tokio::test]
async fn accepted_sockets_have_tcp_keepalive() {
    let pki = Pki::new();
    let running = start_with(config(&pki)).await;
    let stream = connect(&pki, running.address, "localhost", TLS12_AND_13, b"http/1.1")
        .await
        .unwrap();

    let server = running.address.port();
    let client = stream.get_ref().0.local_addr().unwrap().port();
    // Find the server's socket in the kernel's table. Timer 2 is keepalive, which is only listed while no data is
    // unacknowledged.
    let timer = || {
        let table = std::fs::read_to_string("/proc/net/tcp").unwrap();
        let line = table
            .lines()
            .find(|line| line.contains(&format!(":{server:04X} 0100007F:{client:04X} ")))?;
        Some(line.split_whitespace().nth(5)?.split_once(':')?.0.to_owned())
    };

    until_true("the keep-alive timer", async || timer().as_deref() == Some("02")).await;
    drop(stream);
    stop(running).await;
}
