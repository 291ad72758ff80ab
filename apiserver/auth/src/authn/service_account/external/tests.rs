//! Tests of the external JWT signer.

use std::sync::atomic::{AtomicUsize, Ordering};

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair};
use kuorum_schema::json;
use parking_lot::Mutex as Lock;
use tokio::net::{UnixListener, UnixStream};
use tokio_stream::wrappers::UnixListenerStream;
use tonic::transport::{Endpoint, Uri};
use tonic::{Request, Response, Status};

use super::proto::external_jwt_signer_server::{ExternalJwtSigner, ExternalJwtSignerServer};
use super::*;
use crate::jwt::Jwt;

#[test]
fn headers_are_checked() {
    let read = |header: Value| key_id(&base64url(header.to_string().as_bytes())).map_err(|e| e.to_string());
    assert_eq!(read(json!({"alg": "ES256", "kid": "a", "typ": "JWT"})), Ok("a".to_owned()));

    for (header, reason) in [
        (json!({"alg": "ES256", "kid": "a"}), "bad type"),
        (json!({"alg": "ES256", "typ": "JWT"}), "key id missing"),
        (json!({"alg": "none", "kid": "a", "typ": "JWT"}), "bad signing algorithm \"none\""),
        (json!({"alg": "ES256", "kid": "a", "typ": "JWT", "crit": []}), "unknown field"),
        (json!({"alg": "ES256", "kid": "a".repeat(1025), "typ": "JWT"}), "longer than 1 kb"),
    ] {
        assert!(read(header.clone()).unwrap_err().contains(reason), "{header}");
    }
}

/// A mock signer with in-memory keys. The last key signs.
#[derive(Clone, Default)]
struct MockSigner(Arc<MockSignerState>);

#[derive(Default)]
struct MockSignerState {
    keys: Lock<Vec<(proto::Key, Vec<u8>)>>,
    fetches: AtomicUsize,
}

impl MockSigner {
    fn rotate(&self, id: &str, exclude_from_oidc_discovery: bool) {
        let pair = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let key = rcgen::PublicKeyData::subject_public_key_info(&pair);
        let key = proto::Key { key_id: id.to_owned(), key, exclude_from_oidc_discovery };
        self.0.keys.lock().push((key, pair.serialize_der()));
    }
}

#[tonic::async_trait]
impl ExternalJwtSigner for MockSigner {
    async fn sign(&self, request: Request<proto::SignJwtRequest>) -> Result<Response<proto::SignJwtResponse>, Status> {
        let (key, private) = self.0.keys.lock().last().cloned().unwrap();
        let header = json!({"alg": "ES256", "kid": key.key_id, "typ": "JWT"});
        let header = base64url(header.to_string().as_bytes());
        let signed = format!("{header}.{}", request.into_inner().claims);
        let random = SystemRandom::new();
        let pair = EcdsaKeyPair::from_pkcs8(&ECDSA_P256_SHA256_FIXED_SIGNING, &private).unwrap();
        let signature = base64url(pair.sign(&random, signed.as_bytes()).unwrap().as_ref());
        Ok(Response::new(proto::SignJwtResponse { header, signature }))
    }

    async fn fetch_keys(
        &self,
        _: Request<proto::FetchKeysRequest>,
    ) -> Result<Response<proto::FetchKeysResponse>, Status> {
        self.0.fetches.fetch_add(1, Ordering::Relaxed);
        let keys = self.0.keys.lock().iter().map(|(key, _)| key.clone()).collect();
        let data_timestamp = Some(proto::Timestamp { seconds: 7, nanos: 500_000_000 });
        Ok(Response::new(proto::FetchKeysResponse { keys, data_timestamp, refresh_hint_seconds: 3600 }))
    }

    async fn metadata(&self, _: Request<proto::MetadataRequest>) -> Result<Response<proto::MetadataResponse>, Status> {
        Ok(Response::new(proto::MetadataResponse { max_token_expiration_seconds: 7200 }))
    }
}

#[tokio::test]
async fn externally_signed_tokens_verify_locally() {
    let recorder = metrics_exporter_prometheus::PrometheusBuilder::new().build_recorder();
    let _recording = metrics::set_default_local_recorder(&recorder);
    let signer = MockSigner::default();
    let directory = tempfile::tempdir().unwrap();
    signer.rotate("one", false);

    let socket = directory.path().join("signer.sock");
    let path = socket.clone();
    let connect = tower::service_fn(move |_: Uri| {
        let socket = path.clone();
        async move { UnixStream::connect(socket).await.map(hyper_util::rt::TokioIo::new) }
    });
    let channel = Endpoint::from_static("http://localhost").connect_with_connector_lazy(connect);

    let keys = Arc::new(Keys::fixed(Vec::new()));
    // The signer starts only after the first connection attempt.
    let external = ExternalSigner::new(channel, keys.clone());
    let (expiration_seconds_max, ()) = tokio::join!(external.connect(), async {
        let incoming = UnixListenerStream::new(UnixListener::bind(&socket).unwrap());
        let service = ExternalJwtSignerServer::new(signer.clone());
        tokio::spawn(
            tonic::transport::Server::builder()
                .add_service(service)
                .serve_with_incoming(incoming),
        );
    });
    assert_eq!(expiration_seconds_max.unwrap(), 7200);

    let verifies = |token: &str| {
        let jwt = Jwt::parse(token).unwrap();
        keys.all()
            .iter()
            .any(|key| jwt.matches_key_id(key.key.id()) && jwt.verify(&key.key).is_ok())
    };
    let token = external.sign(&json!({"sub": "a"})).await.unwrap();
    assert!(verifies(&token));

    // A new signing key is fetched, however recent the last fetch is.
    signer.rotate("two", false);
    assert!(verifies(&external.sign(&json!({"sub": "b"})).await.unwrap()) && verifies(&token));

    // A key that is excluded from discovery must not be used for signing.
    signer.rotate("three", true);
    let error = external.sign(&json!({})).await.unwrap_err().to_string();
    let reason = "while validating header: key used for signing JWT (kid: three) is excluded from OIDC discovery docs";
    assert_eq!(error, reason);
    assert_eq!(keys.published().len(), 2);

    // Tokens with unknown key IDs share a fetch, which finds the key that another front-end has signed with.
    signer.rotate("four", false);
    let fetches = signer.0.fetches.load(Ordering::Relaxed);
    tokio::join!(external.ensure_key("made"), external.ensure_key("up"), external.ensure_key("four"));
    assert!(external.is_known("four"));
    assert!(signer.0.fetches.load(Ordering::Relaxed) < fetches + 3);

    // No token is issued with a key that cannot be checked.
    signer.rotate("five", true);
    signer.0.keys.lock()[0].0.key.clear();
    let error = external.sign(&json!({})).await.unwrap_err().to_string();
    assert!(error.contains("while parsing external public keys"), "{error}");

    let text = recorder.handle().render();
    for sample in [
        "fetch_keys_data_timestamp 7.5",
        r#"fetch_keys_request_total{code="unknown-non-grpc"} 1"#,
        r#"sign_request_total{code="OK"} 2"#,
        r#"request_duration_seconds_count{method="/v1.ExternalJWTSigner/Sign",code="OK"} 4"#,
    ] {
        assert!(text.contains(&format!("apiserver_externaljwt_{sample}\n")), "{sample} in {text}");
    }
}
