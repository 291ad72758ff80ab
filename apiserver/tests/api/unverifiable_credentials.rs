//! Credentials and signatures that cannot be read or verified are rejected.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderValue, Request};
use kuorum_apiserver_http::body::Payload;
use kuorum_schema::json;

use crate::harness::{CONFIG_MAPS, MERGE, Server, TestResponse};

const CSRS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";

/// Returns the CSR with this label from the test data of kuorum-certificates.
fn csr_pem(label: &str) -> &'static str {
    const ALL: &str = concat!(
        include_str!("../../../proto/certificates/tests/requests/supported.pem"),
        include_str!("../../../proto/certificates/tests/requests/unsupported.pem")
    );

    ALL.split("# ")
        .find(|entry| entry.starts_with(label))
        .unwrap()
        .split_once('\n')
        .unwrap()
        .1
}

async fn create(server: &Server, pem: &str) -> TestResponse {
    let spec = json!({"request": STANDARD.encode(pem), "signerName": "example.org/s", "usages": ["client auth"]});
    server.post(CSRS, &json!({"metadata": {"name": "r"}, "spec": spec})).await
}

#[tokio::test]
async fn a_signing_request_must_prove_possession_of_its_key() {
    let server = Server::start().await;
    let p521 = csr_pem("P-521 with SHA-512");
    // The subject is CN=a; this makes it CN=b.
    let mut der = STANDARD
        .decode(p521.lines().filter(|line| !line.starts_with('-')).collect::<String>())
        .unwrap();
    let name = der.windows(3).position(|part| part == b"\x0c\x01a").unwrap();
    der[name + 2] = b'b';

    let forged =
        format!("-----BEGIN CERTIFICATE REQUEST-----\n{}\n-----END CERTIFICATE REQUEST-----\n", STANDARD.encode(der));
    // Go skips a block that does not follow a line feed, so its signers would use the second request.
    let hidden = format!("x\r{p521}{forged}");
    for (pem, expected) in [
        (forged.as_str(), "x509: ECDSA verification failure"),
        (csr_pem("secp256k1"), "x509: cannot verify signature: algorithm unimplemented"),
        (hidden.as_str(), "must contain only one CERTIFICATE REQUEST PEM block"),
    ] {
        let message = create(&server, pem).await.is(422).message();
        assert!(message.ends_with(expected), "{message}");
    }
    create(&server, p521).await.is(201);

    // A CSR has the same outer structure as a certificate.
    let issue = async |pem: &str| {
        let status = json!({"status": {"certificate": STANDARD.encode(pem)}});
        server.patch(&format!("{CSRS}/r/status"), MERGE, &status).await
    };
    let message = issue(&p521.replace(" REQUEST", "")).await.is(422).message();
    assert!(message.ends_with("x509: malformed certificate"), "{message}");

    issue(&rcgen::generate_simple_self_signed(["a".to_owned()]).unwrap().cert.pem())
        .await
        .is(200);
}

#[tokio::test]
async fn a_header_that_is_not_utf_8_does_not_count_as_absent() {
    let server = Server::start().await;
    let get = async |path: &str, headers: &[(&'static str, &[u8])]| {
        let mut request = Request::builder().uri(path);
        for (name, value) in headers {
            request = request.header(*name, HeaderValue::from_bytes(value).unwrap());
        }
        server.send(request.body(Payload::from(bytes::Bytes::new())).unwrap()).await
    };
    get(CONFIG_MAPS, &[("authorization", b"Bearer admin-token"), ("impersonate-user", b"j\xf6rg")])
        .await
        .is(403);
    get("/version", &[]).await.is(200);
    get("/version", &[("authorization", b"Bearer t\xf6ken")]).await.is(401);
}
