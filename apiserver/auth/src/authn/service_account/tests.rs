//! Tests of issuing and authenticating service account tokens.

use std::sync::Arc;

use kuorum_cache::{Cache, ResourceSpec, Txn, value};
use kuorum_cache_testing::InMemory;
use kuorum_schema::{Value, json};

use super::*;
use crate::authn::{CREDENTIAL_ID, unix_now};
use crate::jwt::{SigningKey, base64url, keys_in_pem};

const RSA: &[u8] = include_bytes!("../../jwt/testdata/rsa.pem");
const P256: &[u8] = include_bytes!("../../jwt/testdata/p256.pem");
const ISSUER: &str = "https://issuer.example";
const API: &str = "https://api.example";

/// A store with the resources that tokens reference, a verifier and an issuer.
struct Fixture {
    cache: Cache,
    verifier: Verifier,
    issuer: Issuer,
}

impl Fixture {
    async fn new() -> Self {
        let cache = Cache::memory();
        for plural in ["serviceaccounts", "pods", "secrets", "nodes"] {
            cache.register(ResourceSpec {
                prefix: format!("/registry/core/{plural}/"),
                namespaced: plural != "nodes",
                fields: Vec::new(),
            });
        }

        cache.start();
        cache.wait_ready().await;
        let verifier = Verifier {
            issuers: vec![ISSUER.to_owned(), "https://old.example".to_owned()],
            keys: Arc::new(Keys::fixed([RSA, P256].into_iter().flat_map(|pem| keys_in_pem(pem).unwrap()).collect())),
            signer: None,
            audiences: vec![API.to_owned()],
            lookup: true,
            objects: Arc::new(Objects::new(cache.clone())),
            legacy_uses: None,
        };

        let issuer = Issuer::new(ISSUER.to_owned(), SigningKey::from_pem(RSA).unwrap());
        let fixture = Fixture { cache, verifier, issuer };
        fixture
            .put("serviceaccounts/ns/sa", json!({"metadata": {"name": "sa", "namespace": "ns", "uid": "sa-uid"}}))
            .await;
        fixture
    }

    async fn put(&self, key: &str, object: Value) {
        let json = object.to_string();
        let at = json.find("\"metadata\":{").map_or(1, |at| at + "\"metadata\":{".len());
        let key = format!("/registry/core/{key}");
        let result = self
            .cache
            .commit(Txn::new().put(key, value::pack(json.as_bytes(), at as u32)), deadline())
            .await;
        result.unwrap();
        self.cache.fence(deadline()).await.unwrap();
    }

    async fn remove(&self, key: &str) {
        self.cache
            .commit(Txn::new().delete(format!("/registry/core/{key}")), deadline())
            .await
            .unwrap();
        self.cache.fence(deadline()).await.unwrap();
    }

    fn spec(&self) -> TokenSpec {
        TokenSpec {
            namespace: "ns".to_owned(),
            service_account: reference("sa", "sa-uid"),
            audiences: vec![API.to_owned()],
            now: unix_now(),
            expiration_seconds: 3600,
            id: "the-id".to_owned(),
            ..TokenSpec::default()
        }
    }

    async fn verify(&self, token: &str) -> Result<Option<Authenticated>, String> {
        let verified = self.verifier.authenticate(token, &[API.to_owned()], unix_now()).await;
        verified
            .map(|verified| verified.map(|v| v.authenticated))
            .map_err(|e| e.to_string())
    }

    /// Returns the error with which a token of this spec is rejected.
    async fn rejection(&self, spec: &TokenSpec) -> String {
        self.verify(&self.issuer.token(spec).await.unwrap()).await.unwrap_err()
    }
}

fn deadline() -> tokio::time::Instant {
    tokio::time::Instant::now() + std::time::Duration::from_secs(10)
}

fn reference(name: &str, uid: &str) -> Reference {
    Reference { name: name.to_owned(), uid: uid.to_owned() }
}

fn object(name: &str, uid: &str) -> Value {
    json!({"metadata": {"name": name, "namespace": "ns", "uid": uid}})
}

/// Like `object`, but deleted `seconds` ago.
fn deleted(name: &str, uid: &str, seconds: i64) -> Value {
    let at = kuorum_schema::time::Timestamp { seconds: unix_now() - seconds, nanos: 0 }.to_rfc3339();
    json!({"metadata": {"deletionTimestamp": at, "name": name, "namespace": "ns", "uid": uid}})
}

#[tokio::test]
async fn a_token_authenticates_its_service_account() {
    let fixture = Fixture::new().await;
    let token = fixture.issuer.token(&fixture.spec()).await.unwrap();
    let identity = fixture.verify(&token).await.unwrap().unwrap();
    assert_eq!(identity.user.name, "system:serviceaccount:ns:sa");
    assert_eq!(identity.user.uid, "sa-uid");
    assert_eq!(identity.user.groups, ["system:serviceaccounts", "system:serviceaccounts:ns", "system:authenticated"]);
    assert_eq!(identity.user.extra[CREDENTIAL_ID], ["JTI=the-id"]);
    assert_eq!(identity.audiences, [API]);

    // During a rotation, the previous key and issuer are also accepted.
    let other = Issuer::new("https://old.example".to_owned(), SigningKey::from_pem(P256).unwrap());
    assert!(
        fixture
            .verify(&other.token(&fixture.spec()).await.unwrap())
            .await
            .unwrap()
            .is_some()
    );
}

#[tokio::test]
async fn tokens_for_other_audiences_are_rejected() {
    let fixture = Fixture::new().await;
    let spec = TokenSpec { audiences: vec!["vault".to_owned()], ..fixture.spec() };
    assert_eq!(
        fixture.rejection(&spec).await,
        r#"token audiences ["vault"] is invalid for the target audiences ["https://api.example"]"#
    );

    // A review returns only the requested audiences that the token has.
    let token = fixture
        .issuer
        .token(&TokenSpec {
            audiences: vec![API.into(), "vault".into()],
            ..fixture.spec()
        })
        .await
        .unwrap();

    let requested = ["vault".to_owned(), "x".to_owned()];
    let identity = fixture
        .verifier
        .authenticate(&token, &requested, unix_now())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(identity.authenticated.audiences, ["vault"]);

    // A token from another issuer is ignored, whichever key signed it.
    let other_issuer = Issuer::new("https://evil.example".to_owned(), SigningKey::from_pem(RSA).unwrap());
    assert!(
        fixture
            .verify(&other_issuer.token(&fixture.spec()).await.unwrap())
            .await
            .unwrap()
            .is_none()
    );
    assert!(fixture.verify("not a token").await.unwrap().is_none());
}

#[tokio::test]
async fn token_times_are_validated() {
    let fixture = Fixture::new().await;
    let now = unix_now();
    for (now, expiration_seconds, reason) in [
        (now - 7200, 3600, "service account token has expired"),
        (now + 3600, 3600, "service account token is not valid yet"),
    ] {
        assert_eq!(
            fixture
                .rejection(&TokenSpec { now, expiration_seconds, ..fixture.spec() })
                .await,
            reason
        );
    }

    let spec = TokenSpec {
        now: now - 120,
        warn_after_seconds: Some(60),
        ..fixture.spec()
    };

    let identity = fixture
        .verify(&fixture.issuer.token(&spec).await.unwrap())
        .await
        .unwrap()
        .unwrap();
    let [(key, text)] = identity.annotations.as_slice() else {
        panic!("one annotation")
    };
    assert_eq!(*key, "authentication.k8s.io/stale-token");
    assert!(text.starts_with("subject: system:serviceaccount:ns:sa, seconds after warning threshold: 6"), "{text}");
}

#[tokio::test]
async fn forged_tokens_are_rejected() {
    let fixture = Fixture::new().await;
    let good = fixture.issuer.token(&fixture.spec()).await.unwrap();
    let (signed, signature) = good.rsplit_once('.').unwrap();
    let payload = fixture.spec().claims(ISSUER);
    let part = |v: &Value| base64url(v.to_string().as_bytes());
    let key = SigningKey::from_pem(RSA).unwrap();
    let header = |alg: &str, kid: &str| part(&json!({"alg": alg, "kid": kid}));
    let unknown = "go-jose/go-jose: unknown/unsupported algorithm";
    let broken = "go-jose/go-jose: error in cryptographic primitive";

    for (token, reason) in [
        (format!("{}.{}.", header("none", key.public().id()), part(&payload)), unknown),
        (format!("{}.{}.{signature}", header("HS256", key.public().id()), part(&payload)), unknown),
        (
            format!("{}.{}.{signature}", header("RS256", "no-such-key"), part(&payload)),
            "invalid signature, no keys found",
        ),
        (format!("{signed}.{}", base64url(&[0; 256])), broken),
        (format!("{signed}.{}", base64url(b"short")), broken),
    ] {
        assert_eq!(fixture.verify(&token).await.unwrap_err(), reason);
    }

    let mut other = payload.clone();
    other["sub"] = json!("system:serviceaccount:kube-system:root");
    let forged = format!("{}.{}.{signature}", signed.split('.').next().unwrap(), part(&other));
    assert_eq!(fixture.verify(&forged).await.unwrap_err(), broken);

    // An oversized token is not parsed.
    assert!(
        fixture
            .verify(&format!("{good}{}", "A".repeat(crate::jwt::TOKEN_BYTES_MAX)))
            .await
            .unwrap()
            .is_none()
    );
}

#[tokio::test]
async fn deleting_the_service_account_invalidates_the_token() {
    let fixture = Fixture::new().await;
    let spec = fixture.spec();
    let good = async || {
        fixture
            .verify(&fixture.issuer.token(&spec).await.unwrap())
            .await
            .unwrap()
            .is_some()
    };
    assert!(good().await);

    fixture.put("serviceaccounts/ns/sa", deleted("sa", "sa-uid", 30)).await;
    assert!(good().await, "clocks may differ by a minute");
    fixture.put("serviceaccounts/ns/sa", deleted("sa", "sa-uid", 90)).await;
    assert_eq!(fixture.rejection(&spec).await, "service account ns/sa has been deleted");

    fixture.remove("serviceaccounts/ns/sa").await;
    assert_eq!(fixture.rejection(&spec).await, "serviceaccounts \"sa\" not found");
    fixture.put("serviceaccounts/ns/sa", object("sa", "another")).await;
    assert_eq!(fixture.rejection(&spec).await, "service account UID (another) does not match claim (sa-uid)");
}

#[tokio::test]
async fn deleting_the_bound_object_invalidates_the_token() {
    let fixture = Fixture::new().await;
    let bound = |bound_to| TokenSpec { bound_to, ..fixture.spec() };
    let gone = "service account token has been invalidated";

    for (key, kind, spec) in [
        ("pods/ns/x", "pod", bound(BoundTo::Pod(reference("x", "u1"), None))),
        ("secrets/ns/x", "secret", bound(BoundTo::Secret(reference("x", "u1")))),
        ("nodes/x", "node", bound(BoundTo::Node(reference("x", "u1")))),
    ] {
        assert_eq!(fixture.rejection(&spec).await, gone, "{kind}");
        fixture.put(key, object("x", "u1")).await;
        assert!(
            fixture
                .verify(&fixture.issuer.token(&spec).await.unwrap())
                .await
                .unwrap()
                .is_some(),
            "{kind}"
        );

        fixture.put(key, deleted("x", "u1", 30)).await;
        assert!(
            fixture
                .verify(&fixture.issuer.token(&spec).await.unwrap())
                .await
                .unwrap()
                .is_some(),
            "{kind}"
        );

        fixture.put(key, deleted("x", "u1", 90)).await;
        assert_eq!(fixture.rejection(&spec).await, gone, "{kind}");
        fixture.put(key, object("x", "u2")).await;
        let text = format!("{kind} UID (u2) does not match service account {kind} ref claim (u1)");
        assert_eq!(fixture.rejection(&spec).await, text);
    }
}

#[tokio::test]
async fn a_pods_token_names_pod_and_node() {
    let fixture = Fixture::new().await;
    fixture.put("pods/ns/p", object("p", "p-uid")).await;
    let node = Some(reference("n", "n-uid"));
    let spec = TokenSpec {
        bound_to: BoundTo::Pod(reference("p", "p-uid"), node),
        ..fixture.spec()
    };

    // The node of a pod-bound token need not exist.
    let identity = fixture
        .verify(&fixture.issuer.token(&spec).await.unwrap())
        .await
        .unwrap()
        .unwrap();
    let extra = |key: &str| identity.user.extra[&format!("authentication.kubernetes.io/{key}")].join(",");
    assert_eq!(
        (extra("pod-name"), extra("pod-uid"), extra("node-name"), extra("node-uid")),
        ("p".into(), "p-uid".into(), "n".into(), "n-uid".into())
    );
}

#[tokio::test]
async fn dependencies_are_current_until_an_object_changes() {
    let fixture = Fixture::new().await;
    let token = fixture.issuer.token(&fixture.spec()).await.unwrap();
    let dependencies = fixture
        .verifier
        .authenticate(&token, &[API.to_owned()], unix_now())
        .await
        .unwrap()
        .unwrap()
        .dependencies;
    assert!(dependencies.is_current(&fixture.verifier.objects));

    fixture.put("serviceaccounts/ns/other", object("other", "x")).await;
    assert!(dependencies.is_current(&fixture.verifier.objects));
    fixture.remove("serviceaccounts/ns/sa").await;
    assert!(!dependencies.is_current(&fixture.verifier.objects));
}

#[tokio::test]
async fn dependencies_do_not_keep_their_objects_in_memory() {
    let fixture = Fixture::new().await;
    let account = fixture.verifier.objects.get(Kind::ServiceAccount, "ns", "sa").unwrap();
    let references = Arc::strong_count(&account);

    let token = fixture.issuer.token(&fixture.spec()).await.unwrap();
    let verified = fixture
        .verifier
        .authenticate(&token, &[API.to_owned()], unix_now())
        .await
        .unwrap()
        .unwrap();

    assert_eq!(verified.dependencies.0.len(), 1);
    assert_eq!(Arc::strong_count(&account), references);
}

/// Stores a Secret with a legacy token and returns the token.
async fn legacy(fixture: &Fixture, labels: Value) -> String {
    let claims = json!({
        "iss": LEGACY_ISSUER, "sub": "system:serviceaccount:ns:sa", "kubernetes.io/serviceaccount/namespace": "ns",
        "kubernetes.io/serviceaccount/secret.name": "s", "kubernetes.io/serviceaccount/service-account.name": "sa",
        "kubernetes.io/serviceaccount/service-account.uid": "sa-uid",
    });
    let token = SigningKey::from_pem(RSA).unwrap().sign(&claims).unwrap();
    let mut secret = object("s", "s-uid");
    secret["metadata"]["labels"] = labels;
    use base64::Engine;

    secret["data"] = json!({"token": base64::engine::general_purpose::STANDARD.encode(&token)});
    fixture.put("secrets/ns/s", secret).await;
    token
}

#[tokio::test]
async fn a_legacy_token_is_valid_while_its_secret_holds_it() {
    let mut fixture = Fixture::new().await;
    let (uses, mut recorded) = tokio::sync::mpsc::channel(4);
    fixture.verifier.legacy_uses = Some(uses);
    let token = legacy(&fixture, json!({})).await;
    let identity = fixture.verify(&token).await.unwrap().unwrap();
    assert_eq!(identity.user.name, "system:serviceaccount:ns:sa");
    assert_eq!(identity.audiences, [API]);

    let used = LegacyTokenUse {
        namespace: "ns".into(),
        name: "s".into(),
        uid: "s-uid".into(),
    };
    assert_eq!(recorded.try_recv(), Ok(used));

    legacy(&fixture, json!({(legacy::LAST_USED_LABEL): legacy::format_date(unix_now())})).await;
    fixture.verify(&token).await.unwrap().unwrap();
    assert_eq!(
        recorded.try_recv(),
        Err(tokio::sync::mpsc::error::TryRecvError::Empty),
        "the label already has today's date"
    );
    legacy(&fixture, json!({"kubernetes.io/legacy-token-invalid-since": "2024-01-01"})).await;
    assert!(fixture.verify(&token).await.unwrap_err().contains("has been marked invalid"));

    fixture
        .put(
            "secrets/ns/s",
            json!({"data": {"token": "eA=="}, "metadata": {"name": "s", "namespace": "ns", "uid": "s-uid"}}),
        )
        .await;
    assert_eq!(fixture.verify(&token).await.unwrap_err(), "Token does not match server's copy");

    fixture.remove("secrets/ns/s").await;
    assert_eq!(fixture.verify(&token).await.unwrap_err(), "Token has been invalidated");
}

#[test]
fn service_account_user_names_are_recognized() {
    assert_eq!(split_username("system:serviceaccount:a:b.c-d"), Some(("a", "b.c-d")));
    for other in [
        "system:serviceaccount:a",
        "system:serviceaccount::b",
        "system:serviceaccount:a:",
        "system:serviceaccount:A:b",
        "system:serviceaccount:a:b:c",
        "a:b",
    ] {
        assert_eq!(split_username(other), None, "{other}");
    }
}
