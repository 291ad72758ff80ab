//! Tests against servers that write their responses by hand and then drop the connection.

use std::assert_matches;
use std::io::Write;

use kuorum_platform::backoff::RetryPolicy;
use rustls_pki_types::PrivateKeyDer;

use super::*;

const BODY: &str = r#"{"a":1}"#;

/// An HTTPS server that sends the given responses in turn, and repeats the last. It never sends `close_notify`.
struct SmallServer {
    client: Client,
    /// The head of each request, and whether its TLS session was resumed.
    requests: Arc<Mutex<Vec<(String, bool)>>>,
}

impl SmallServer {
    async fn start(path: &str, responses: Vec<impl Into<Vec<u8>>>) -> Self {
        let mut responses: Vec<Vec<u8>> = responses.into_iter().rev().map(Into::into).collect();
        let acceptor = acceptor();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(&format!("https://{}{path}", listener.local_addr().unwrap()), None).unwrap();
        let server = SmallServer { client, requests: Arc::default() };
        let requests = server.requests.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let mut stream = acceptor.accept(socket).await.unwrap();
                let head = read_head(&mut stream).await;
                let length = head
                    .lines()
                    .find_map(|line| line.strip_prefix("Content-Length: ")?.parse().ok());
                stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
                let is_resumed = stream.get_ref().1.handshake_kind() == Some(rustls::HandshakeKind::Resumed);
                requests.lock().push((head, is_resumed));

                let response = if responses.len() > 1 {
                    responses.pop().unwrap()
                } else {
                    responses[0].clone()
                };
                stream.write_all(&response).await.unwrap();
                stream.flush().await.unwrap();
            }
        });
        server
    }

    fn request_lines(&self) -> Vec<String> {
        self.requests
            .lock()
            .iter()
            .map(|(head, _)| head.split(" HTTP/").next().unwrap().to_owned())
            .collect()
    }
}

fn acceptor() -> tokio_rustls::TlsAcceptor {
    let certified = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let key = PrivateKeyDer::Pkcs8(certified.signing_key.serialize_der().into());
    let builder = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    Arc::new(builder.with_single_cert(vec![certified.cert.der().clone()], key).unwrap()).into()
}

/// Returns a response whose body ends with the connection.
fn response(head: &str, body: &str) -> String {
    format!("HTTP/1.1 {head}\r\nConnection: close\r\n\r\n{body}")
}

fn gzipped(body: &[u8]) -> Vec<u8> {
    let head = response("200 OK\r\nContent-Encoding: gzip", "").into_bytes();
    let mut encoder = flate2::write::GzEncoder::new(head, flate2::Compression::fast());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

#[tokio::test]
async fn responses_that_go_reads_are_read() {
    let texts = [
        format!("HTTP/1.0 200 OK\r\n\r\n{BODY}"),
        format!("HTTP/1.1 100 Continue\r\n\r\n{}", response("200", BODY)),
        response("200 OK", BODY).replace("\r\n", "\n"),
        response("200 OK\r\nX-Folded: a\r\n b", BODY),
        response("200 OK\r\nContent Type: application/json\r\nServer : small", BODY),
        response(&format!("200 OK{}", "\r\nSet-Cookie: a=b".repeat(200)), BODY),
    ];

    for text in texts.map(String::into_bytes).into_iter().chain([gzipped(BODY.as_bytes())]) {
        let server = SmallServer::start("/", vec![text.clone()]).await;
        assert_eq!(
            post(&server.client).await.map_err(|e| e.to_string()),
            Ok(json!({"a": 1})),
            "{}",
            text.escape_ascii()
        );
    }
}

#[tokio::test]
async fn truncated_and_oversized_responses_fail() {
    for (text, expected) in [
        (Vec::new(), "EOF"),
        (response("200 OK\r\nContent-Length: 99", BODY).into_bytes(), "EOF"),
        (response("200 OK\r\nTransfer-Encoding: chunked", &format!("7\r\n{BODY}\r\n")).into_bytes(), "EOF"),
        (response("200 OK", &BODY[..5]).into_bytes(), "unexpected end of JSON input"),
        (response("207 Multi-Status", BODY).into_bytes(), "status code 207"),
        (gzipped(&vec![b' '; 4 << 20]), "longer than"),
    ] {
        let error = post(&SmallServer::start("/", vec![text]).await.client).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{expected}: {error}");
    }
}

#[tokio::test]
async fn requests_look_like_those_of_client_go() {
    let server = SmallServer::start("/hook/", vec![response("200 OK", BODY)]).await;
    for _ in 0..2 {
        post(&server.client).await.unwrap();
    }
    assert_eq!(server.request_lines(), ["POST /hook"; 2]);

    let (head, is_resumed) = server.requests.lock().pop().unwrap();
    assert!(head.contains("\r\nContent-Type: application/json\r\n") && head.contains("*/*"), "{head}");
    assert!(!is_resumed);
}

#[tokio::test]
async fn deliveries_follow_only_redirects_that_keep_the_body() {
    for (code, expected) in [(307, &["POST /events", "POST /events/"][..]), (302, &["POST /events"])] {
        let responses = vec![response(&format!("{code} Moved\r\nLocation: events/"), ""), response("200 OK", "")];
        let server = SmallServer::start("/events", responses).await;
        assert_eq!(server.client.deliver(BODY.into(), TIMEOUT).await.is_ok(), code == 307);
        assert_eq!(server.request_lines(), expected);
    }
}

#[tokio::test]
async fn retry_after_and_backoff_share_one_limit() {
    let busy = response("429 Busy\r\nRetry-After: 0", "");
    let broken = response("500 Broken", "");
    let busy_then_broken = [vec![busy.clone(); 9], vec![broken.clone(), busy.clone()]].concat();

    for (responses, requests) in
        [(vec![busy], 11), (vec![broken], 5), (busy_then_broken, 11), (vec![response("403 Forbidden", "")], 1)]
    {
        let server = SmallServer::start("/", responses).await;
        let backoff = RetryPolicy {
            initial_delay: Duration::from_millis(1),
            ..RetryPolicy::default()
        };
        let result = server.client.review("user", &json!({}), TIMEOUT, backoff).await;
        assert_matches!(result, Err(kuorum_schema::request::GuardError::Failed(CallError::Status { .. })));
        assert_eq!(server.request_lines().len(), requests);
    }
}
