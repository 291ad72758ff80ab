//! Tests of the outbound client against local servers.

mod http2;
mod small_servers;

use std::assert_matches;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use kuorum_schema::{Value, json};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

use super::Pem;
use super::*;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};

const TIMEOUT: Duration = Duration::from_secs(30);

const FILE: &str = r#"
apiVersion: v1
kind: Config
clusters:
- name: hook
  cluster: {server: "https://hook.example:8443/review", tls-server-name: hook, insecure-skip-tls-verify: true}
users:
- name: me
  user: {token: abc}
contexts:
- name: c
  context: {cluster: hook, user: me}
current-context: c
"#;

#[test]
fn parses_the_current_context() {
    let config = Kubeconfig::parse(FILE.as_bytes(), Path::new("/")).unwrap();
    assert_eq!(config.server, "https://hook.example:8443/review");
    assert_eq!(config.tls_server_name.as_deref(), Some("hook"));
    assert!(config.insecure_skip_tls_verify);
    assert!(!format!("{config:?}").contains("abc"), "a token must not be printed");
    Client::from_kubeconfig(&config).unwrap();
}

#[test]
fn invalid_kubeconfigs_report_the_cause() {
    for (from, to, expected) in [
        ("current-context: c", "", "current-context is not set"),
        ("current-context: c", "current-context: d", "context \"d\" does not exist"),
        ("cluster: hook", "cluster: other", "cluster \"other\" does not exist"),
        ("token: abc", "exec: {command: x}", "exec plugin: invalid apiVersion \"\""),
        ("token: abc", "auth-provider: {name: gcp}", "user auth-provider is not supported; use exec"),
        ("token: abc", "client-key-data: eA==", "client-certificate and client-key must be given together"),
        ("token: abc", "client-key-data: '!'", "client-key-data: Invalid symbol 33, offset 0."),
    ] {
        let error = Kubeconfig::parse(FILE.replace(from, to).as_bytes(), Path::new("/")).unwrap_err();
        assert_eq!(format!("{error:#}"), expected);
    }
}

#[test]
fn credentials_require_an_existing_user_and_https() {
    let impersonating = FILE.replace("{token: abc}", "{token: abc, as: root}");
    for (text, has_token, impersonates) in [
        (impersonating.clone(), true, true),
        (impersonating.replace("https://", "http://"), false, true),
        (impersonating.replace("user: me", "user: you"), false, false),
    ] {
        let config = Kubeconfig::parse(text.as_bytes(), Path::new("/")).unwrap();
        assert_eq!((config.token.is_some(), !config.impersonation.is_empty()), (has_token, impersonates), "{text}");
    }
}

#[test]
fn user_extra_becomes_impersonation_headers() {
    let user = r#"{as: root, as-groups: [dev], as-user-extra: {"example.com/100% é": [a, b]}}"#;
    let config = Kubeconfig::parse(FILE.replace("{token: abc}", user).as_bytes(), Path::new("/")).unwrap();
    let headers: Vec<_> = config
        .impersonation
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let extra = "impersonate-extra-example.com%2F100%25%20%C3%A9";
    assert_eq!(headers, [("impersonate-user", "root"), ("impersonate-group", "dev"), (extra, "a"), (extra, "b")]);
    assert!(http::HeaderName::try_from(extra).is_ok());
}

/// Posts a review to the client's server.
async fn post(client: &Client) -> Result<Value, CallError> {
    client
        .post(&Endpoint::new(client.base.clone(), TIMEOUT), r#"{"b": 2}"#.into())
        .await
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.unwrap());
    }
    String::from_utf8(head).unwrap()
}

fn kubeconfig(server: &TestServer) -> Kubeconfig {
    Kubeconfig {
        server: format!("{}/review", server.url),
        certificate_authority: Some(Pem::Text(server.ca_pem.clone().into_bytes())),
        ..Kubeconfig::default()
    }
}

#[tokio::test]
async fn self_signed_certificate_is_trusted_when_configured_as_ca() {
    let server = TestServer::start_self_signed(MockResponses::default()).await;
    server.responses.set("/review", 200, json!({"a": 1}));
    assert_eq!(post(&Client::from_kubeconfig(&kubeconfig(&server)).unwrap()).await.unwrap(), json!({"a": 1}));

    let other = TestServer::start_self_signed(MockResponses::default()).await;
    let wrong = Kubeconfig {
        certificate_authority: Some(Pem::Text(other.ca_pem.clone().into_bytes())),
        ..kubeconfig(&server)
    };
    let error = post(&Client::from_kubeconfig(&wrong).unwrap()).await.unwrap_err();
    assert!(error.to_string().contains("certificate"), "{error}");
}

#[tokio::test]
async fn damaged_certificates_beside_the_ca_are_skipped() {
    let server = TestServer::start_self_signed(MockResponses::default()).await;
    server.responses.set("/review", 200, json!({}));
    let client = |pem: String| {
        Client::from_kubeconfig(&Kubeconfig {
            certificate_authority: Some(Pem::Text(pem.into())),
            ..kubeconfig(&server)
        })
    };

    let damaged = ["\n!\n", "\nAAAA\n"].map(|line| server.ca_pem.replacen('\n', line, 1)).concat();
    post(&client(format!("{damaged}{}", server.ca_pem)).unwrap()).await.unwrap();
    assert!(matches!(client(damaged), Err(crate::TrustError::Load(crate::LoadError::Ca { .. }))));
}

/// Starts a proxy on loopback. Returns its URL and the request heads that it receives.
async fn start_proxy() -> (String, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let url = format!("http://user:secret@{}", listener.local_addr().unwrap());
    let heads = Arc::new(Mutex::new(Vec::new()));
    let recorded = heads.clone();
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let head = read_head(&mut client).await.to_lowercase();
            recorded.lock().push(head.clone());
            match head.strip_prefix("connect ").and_then(|rest| rest.split(' ').next()) {
                Some(to) => {
                    let mut server = TcpStream::connect(to).await.unwrap();
                    client.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
                    tokio::spawn(async move { copy_bidirectional(&mut client, &mut server).await });
                }
                None => client
                    .write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}")
                    .await
                    .unwrap(),
            }
        }
    });
    (url, heads)
}

#[tokio::test]
async fn requests_go_through_the_configured_proxy() {
    let (url, heads) = start_proxy().await;
    let server = TestServer::start(MockResponses::default()).await;
    server.responses.set("/review", 200, json!({}));
    let secure = Kubeconfig { proxy_url: Some(url.clone()), ..kubeconfig(&server) };
    post(&Client::from_kubeconfig(&secure).unwrap()).await.unwrap();

    let plain = Kubeconfig {
        server: "http://hook.example/x".to_owned(),
        proxy_url: Some(url),
        ..Kubeconfig::default()
    };
    post(&Client::from_kubeconfig(&plain).unwrap()).await.unwrap();

    let heads = heads.lock().clone();
    let port = server.url.rsplit(':').next().unwrap();
    assert!(heads[0].starts_with(&format!("connect localhost:{port} http/1.1")), "{heads:?}");
    assert!(heads[1].starts_with("post http://hook.example/x http/1.1"), "{heads:?}");
    assert!(
        heads
            .iter()
            .all(|head| head.contains("proxy-authorization: basic dxnlcjpzzwnyzxq=")),
        "{heads:?}"
    );

    let unknown = Kubeconfig { proxy_url: Some("ftp://x".to_owned()), ..kubeconfig(&server) };
    assert!(
        Client::from_kubeconfig(&unknown)
            .err()
            .unwrap()
            .to_string()
            .contains("must be http, https, or socks5")
    );
}

#[tokio::test]
async fn exec_plugin_provides_a_token() {
    let server = TestServer::start(MockResponses::default()).await;
    server.responses.set("/review", 200, json!({}));
    let credential =
        r#"{"apiVersion":"client.authentication.k8s.io/v1","kind":"ExecCredential","status":{"token":"abc"}}"#;
    let file = json!({
        "current-context": "c", "contexts": [{"name": "c", "context": {"cluster": "s", "user": "u"}}],
        "clusters": [{"name": "s", "cluster": {
            "server": format!("{}/review", server.url),
            "certificate-authority-data": base64::Engine::encode(&base64::prelude::BASE64_STANDARD, &server.ca_pem),
        }}],
        "users": [{"name": "u", "user": {"as": "root", "exec": {
            "apiVersion": "client.authentication.k8s.io/v1", "command": "echo", "args": [credential], "interactiveMode": "Never",
        }}}],
    });
    let kubeconfig = Kubeconfig::parse(file.to_string().as_bytes(), Path::new("/")).unwrap();
    assert_eq!(kubeconfig.impersonation.len(), 1);

    post(&Client::from_kubeconfig(&kubeconfig).unwrap()).await.unwrap();
    assert_eq!(server.responses.requests()[0].authorization, "Bearer abc");
}

#[test]
fn parses_crlf_and_utf16_files() {
    // The form used in audit webhook guides: no users, and an empty user in the context.
    let text = "apiVersion: v1\r\nclusters:\r\n- cluster: {server: 'http://127.0.0.1:1/k8s'}\r\n  name: s\r\ncontexts:\r\n- context:\r\n    cluster: s\r\n    user:\r\n  name: c\r\ncurrent-context: c\r\nusers:\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for text in [text.as_bytes(), &utf16] {
        assert_eq!(Kubeconfig::parse(text, Path::new("/")).unwrap().server, "http://127.0.0.1:1/k8s");
    }
}

#[test]
fn credentials_are_chosen_by_host() {
    let users =
        ["a.ns.svc", "*.ns.svc", "a.ns.svc:8443", "*"].map(|name| json!({"name": name, "user": {"username": name}}));
    let users = HostCredentials::parse(json!({"users": users}).to_string().as_bytes(), Path::new("")).unwrap();
    for (host, port, name) in [
        ("a.ns.svc", 443, "a.ns.svc"),
        ("b.ns.svc", 443, "*.ns.svc"),
        ("a.ns.svc", 8443, "a.ns.svc:8443"),
        ("b.ns.svc", 1, "*"),
    ] {
        assert_eq!(users.for_host(host, port).basic.unwrap().0, name);
    }
}

/// Returns a client for a server that responds with `head` followed by an endless body of spaces.
async fn endless_response_client(head: String) -> Client {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(&format!("http://{}/", listener.local_addr().unwrap()), None).unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            assert!(stream.read(&mut [0; 4096]).await.unwrap() > 0);
            stream
                .write_all(format!("HTTP/1.1 {head}\r\nConnection: close\r\n\r\n").as_bytes())
                .await
                .unwrap();
            while stream.write_all(&[b' '; 4096]).await.is_ok() {}
        }
    });
    client
}

#[tokio::test]
async fn bad_responses_are_not_retryable() {
    for (head, expected) in [
        ("200 OK", "longer than"),
        ("200 OK\r\nContent-Length: 0", "0-length response"),
        ("200 OK\r\nContent-Encoding: gzip\r\nContent-Length: 99", "gzip: invalid"),
        ("307 Moved\r\nLocation: https://127.0.0.1:1/\r\nContent-Length: 0", "another host"),
    ] {
        let error = post(&endless_response_client(head.to_owned()).await).await.unwrap_err();
        assert!(error.to_string().contains(expected) && !error.is_retryable(), "{head}: {error}");
    }
}

#[tokio::test]
async fn refused_connection_is_not_retryable() {
    let not_listening = tokio::net::TcpSocket::new_v4().unwrap();
    not_listening.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let client = Client::new(&format!("https://{}/", not_listening.local_addr().unwrap()), None).unwrap();
    let error = client.get(Duration::from_secs(30)).await.unwrap_err();
    assert!(error.to_string().ends_with("connect: connection refused") && !error.is_retryable(), "{error}");
}

#[tokio::test]
async fn pending_calls_to_a_silent_server_are_bounded() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(&format!("http://{}/", silent.local_addr().unwrap()), None).unwrap();
    let calls = (0..1025).map(|_| Box::pin(client.get(Duration::from_secs(600))));
    let (result, position, _) = futures_util::future::select_all(calls).await;
    assert_matches!((position, result), (1024, Err(CallError::NotSent(_))));
}

#[tokio::test]
async fn the_timeout_starts_when_the_call_is_sent() {
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = Client::new(&format!("http://{}/", silent.local_addr().unwrap()), None).unwrap();
    let long = Duration::from_secs(10);
    let short = Duration::from_secs(1);
    tokio::time::pause();

    let started = tokio::time::Instant::now();
    let ahead = futures_util::future::join_all((0..128).map(|_| client.get(long)));
    let queued = async {
        tokio::time::sleep(short).await;
        client.get(short).await
    };
    assert_matches!(tokio::join!(ahead, queued).1, Err(CallError::Timeout(_)));
    assert!(started.elapsed() >= long + short);
}

#[test]
fn a_lack_of_file_descriptors_is_no_failure_of_the_server() {
    let error = CallError::from_connection_error(&std::io::Error::from_raw_os_error(24), &http::Uri::default());
    let failure = kuorum_schema::request::GuardError::<CallError>::from(error).into_failure();
    assert_matches!(failure, Err(kuorum_schema::request::Undecided::Busy { .. }));
}

#[tokio::test]
async fn http2_is_used_if_the_route_allows_it() {
    for (protocols, version) in [(Protocols::Any, http::Version::HTTP_2), (Protocols::Http1, http::Version::HTTP_11)] {
        let server = TestServer::start(MockResponses::default()).await;
        server.responses.set("/review", 200, json!({"a": 1}));
        let client = Client::with_route(Route { protocols, ..Route::DIRECT }, &kubeconfig(&server)).unwrap();
        assert_eq!(post(&client).await.unwrap(), json!({"a": 1}));
        let request = server.responses.requests().remove(0);
        assert_eq!((request.version, request.body), (version, json!({"b": 2})));
    }
}
