//! Tests of the KMS v2 provider.

use std::assert_matches;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use kuorum_test_support::wait;
use parking_lot::Mutex as Lock;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Request, Response, Status};

use super::proto::key_management_service_server::{KeyManagementService, KeyManagementServiceServer};
use super::*;

/// A fake plugin that "encrypts" by reversing bytes, and counts its calls.
#[derive(Clone, Default)]
struct FakePlugin {
    key_id: Arc<Lock<String>>,
    broken: Arc<AtomicBool>,
    encrypted: Arc<AtomicUsize>,
    decrypted: Arc<AtomicUsize>,
}

#[tonic::async_trait]
impl KeyManagementService for FakePlugin {
    async fn status(&self, _: Request<proto::StatusRequest>) -> Result<Response<proto::StatusResponse>, Status> {
        let healthz = if self.broken.load(Ordering::SeqCst) { "no quorum" } else { "ok" };
        let key_id = self.key_id.lock().clone();
        Ok(Response::new(proto::StatusResponse {
            version: "v2".to_owned(),
            healthz: healthz.to_owned(),
            key_id,
        }))
    }

    async fn encrypt(
        &self,
        request: Request<proto::EncryptRequest>,
    ) -> Result<Response<proto::EncryptResponse>, Status> {
        self.encrypted.fetch_add(1, Ordering::SeqCst);
        let ciphertext: Vec<u8> = request.into_inner().plaintext.iter().rev().copied().collect();
        let annotations = [("version.kms.test".to_owned(), Bytes::from_static(b"1"))].into();
        let key_id = self.key_id.lock().clone();
        Ok(Response::new(proto::EncryptResponse { ciphertext: ciphertext.into(), key_id, annotations }))
    }

    async fn decrypt(
        &self,
        request: Request<proto::DecryptRequest>,
    ) -> Result<Response<proto::DecryptResponse>, Status> {
        self.decrypted.fetch_add(1, Ordering::SeqCst);
        let request = request.into_inner();
        if self.broken.load(Ordering::SeqCst) || !request.annotations.contains_key("version.kms.test") {
            return Err(Status::internal("sealed"));
        }
        let plaintext: Vec<u8> = request.ciphertext.iter().rev().copied().collect();
        Ok(Response::new(proto::DecryptResponse { plaintext: plaintext.into() }))
    }
}

struct Fixture {
    plugin: FakePlugin,
    config: KmsConfig,
    _dir: tempfile::TempDir,
}

async fn start() -> Fixture {
    let dir = tempfile::tempdir().unwrap();
    let socket = dir.path().join("kms.sock");
    let listener = UnixListener::bind(&socket).unwrap();
    let plugin = FakePlugin::default();
    *plugin.key_id.lock() = "key-1".to_owned();

    let service = KeyManagementServiceServer::new(plugin.clone());
    tokio::spawn(async move {
        tonic::transport::Server::builder()
            .add_service(service)
            .serve_with_incoming(UnixListenerStream::new(listener))
            .await
    });

    let socket = socket.to_string_lossy().into_owned();
    let config = KmsConfig {
        name: "test".to_owned(),
        socket,
        timeout: Duration::from_secs(3),
    };
    Fixture { plugin, config, _dir: dir }
}

async fn prepare(kms: &Kms, value: &Bytes) {
    if let Some(first_call) = kms.prepare(value, Duration::from_secs(60)) {
        first_call.await;
    }
}

fn encrypted_value(kms: &Kms) -> Bytes {
    let mut out = Vec::new();
    kms.encrypt(b"value", b"key", &mut out).unwrap();
    out.into()
}

#[tokio::test]
async fn one_seed_serves_many_writes_and_other_front_ends_decrypt_them() {
    let Fixture { plugin, config, _dir } = start().await;
    let key_tags = Arc::new(KeyTags::default());
    let kms = Kms::new(&config, key_tags.clone(), Default::default());
    assert_matches!(
        kms.encrypt(b"value", b"key", &mut Vec::new()),
        Err(TransformError::NotPolled),
        "encryption requires a seed"
    );

    kms.poll().await.unwrap();
    let values: Vec<Bytes> = (0..20).map(|_| encrypted_value(&kms)).collect();
    kms.poll().await.unwrap();
    assert_eq!(plugin.encrypted.load(Ordering::SeqCst), 1);
    assert_ne!(values[0], values[1]);

    let (plaintext, key_tag) = kms.decrypt(&values[0], b"key").unwrap();
    assert_eq!((plaintext.as_slice(), Some(key_tag)), (&b"value"[..], kms.write_key_tag()));
    assert!(
        kms.decrypt(&values[0], b"another key")
            .unwrap_err()
            .to_string()
            .contains("authentication failed")
    );
    assert_eq!(plugin.decrypted.load(Ordering::SeqCst), 0, "the provider's own seed is cached");

    let other = Kms::new(&config, key_tags, Default::default());
    other.poll().await.unwrap();
    assert!(
        other
            .decrypt(&values[0], b"key")
            .unwrap_err()
            .to_string()
            .starts_with("failed to decrypt DEK")
    );

    for value in &values {
        prepare(&other, value).await;
        assert_eq!(other.decrypt(value, b"key").unwrap().0, b"value");
    }
    assert_eq!(plugin.decrypted.load(Ordering::SeqCst), 1, "one Decrypt call per seed");
}

#[tokio::test]
async fn a_new_key_of_the_plugin_makes_old_values_stale() {
    let Fixture { plugin, config, _dir } = start().await;
    let kms = Kms::new(&config, Arc::default(), Default::default());
    kms.poll().await.unwrap();

    let old = encrypted_value(&kms);
    *plugin.key_id.lock() = "key-2".to_owned();
    kms.poll().await.unwrap();
    let (plaintext, key_tag) = kms.decrypt(&old, b"key").unwrap();
    assert_eq!(plaintext, b"value");
    assert_ne!(Some(key_tag), kms.write_key_tag());

    let (_, key_tag) = kms.decrypt(&encrypted_value(&kms), b"key").unwrap();
    assert_eq!(Some(key_tag), kms.write_key_tag());
}

#[tokio::test]
async fn unhealthy_plugin_is_reported_by_health_and_reads() {
    let Fixture { plugin, config, _dir } = start().await;
    let kms = Kms::new(&config, Arc::default(), Default::default());
    kms.poll().await.unwrap();
    assert_eq!(kms.health(), Ok(()));

    let value = encrypted_value(&kms);
    plugin.broken.store(true, Ordering::SeqCst);
    let error = kms.poll().await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "kmsv2 Provider test is not healthy, error: got unexpected healthz status: no quorum"
    );
    assert_eq!(kms.health(), Err(error));

    // The current seed stays valid for a while.
    assert_eq!(kms.decrypt(&encrypted_value(&kms), b"key").unwrap().0, b"value");

    let (arrivals, mut arrived) = watch::channel(());
    let other = Kms::new(&config, Arc::default(), arrivals);
    prepare(&other, &value).await;
    let error = other.decrypt(&value, b"key").unwrap_err().to_string();
    assert!(error.starts_with("failed to decrypt DEK, error: rpc error") && error.ends_with("sealed"), "{error}");
    assert!(other.prepare(&value, Duration::from_secs(60)).is_none(), "no reader waits for a retry");

    plugin.broken.store(false, Ordering::SeqCst);
    kms.poll().await.unwrap();
    assert_eq!(kms.health(), Ok(()));

    // The seed is retried without any reader.
    arrived.changed().await.unwrap();
    assert_eq!(other.decrypt(&value, b"key").unwrap().0, b"value");
}

#[tokio::test]
async fn a_call_waits_for_a_plugin_that_restarts_and_a_reader_only_for_its_timeout() {
    let Fixture { plugin, config, _dir } = start().await;
    let writer = Kms::new(&config, Arc::default(), Default::default());
    writer.poll().await.unwrap();
    let value = encrypted_value(&writer);
    let away = format!("{}.away", config.socket);
    std::fs::rename(&config.socket, &away).unwrap();

    let config = KmsConfig { timeout: Duration::from_secs(600), ..config };
    let reader = Kms::new(&config, Arc::default(), Default::default());
    reader.prepare(&value, Duration::from_millis(200)).unwrap().await;
    assert_eq!(reader.decrypt(&value, b"key").unwrap_err(), TransformError::DekPending);
    assert!(reader.prepare(&value, Duration::from_millis(200)).is_none(), "the next value under that seed waits again");

    std::fs::rename(&away, &config.socket).unwrap();
    prepare(&reader, &value).await;
    assert_eq!(reader.decrypt(&value, b"key").unwrap().0, b"value");
    assert_eq!(plugin.decrypted.load(Ordering::SeqCst), 1);
}

#[tokio::test]
async fn a_healthy_plugin_is_polled_every_minute() {
    let Fixture { plugin, config, _dir } = start().await;
    let kms = Arc::new(Kms::new(&config, Arc::default(), Default::default()));
    kms.poll().await.unwrap();

    let old_tag = kms.write_key_tag();
    let watching = kms.clone();
    let task = tokio::spawn(async move { watching.watch().await });
    // The clock runs during a call of the plugin, whose timeout a paused clock would skip to.
    let skip_to_next_poll = async || {
        tokio::task::yield_now().await;
        tokio::time::pause();
        tokio::time::advance(Duration::from_secs(60)).await;
        tokio::time::resume();
    };

    let soon = async |what: &str, condition: &dyn Fn() -> bool| {
        let polled = wait::until_true(what, async || condition());
        tokio::time::timeout(POLL_HEALTHY / 2, polled).await.expect(what);
    };

    *plugin.key_id.lock() = "key-2".to_owned();
    skip_to_next_poll().await;
    soon("a seed with the new key", &|| kms.write_key_tag() != old_tag).await;
    plugin.broken.store(true, Ordering::SeqCst);
    skip_to_next_poll().await;
    soon("a failing health check", &|| kms.health().is_err()).await;
    plugin.broken.store(false, Ordering::SeqCst);
    soon("health", &|| kms.health().is_ok()).await;
    task.abort();
}

#[tokio::test]
async fn invalid_envelopes_are_rejected_without_calling_the_plugin() {
    let Fixture { plugin, config, _dir } = start().await;
    let kms = Kms::new(&config, Arc::default(), Default::default());
    for garbage in [&b""[..], b"\xff\xff\xff", b"\x0a\x01x", b"\x0a\x01x\x12\x01k"] {
        let garbage = Bytes::from_static(garbage);
        prepare(&kms, &garbage).await;
        assert_matches!(
            kms.decrypt(&garbage, b"key"),
            Err(TransformError::Envelope(_) | TransformError::Invalid(_)),
            "{garbage:?}"
        );
    }
    assert_eq!(plugin.decrypted.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_reload_is_repeated_until_the_plugin_is_healthy() {
    let fixture = start().await;
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |provider: &str| {
        let head = "apiVersion: apiserver.config.k8s.io/v1\nkind: EncryptionConfiguration";
        std::fs::write(&file, format!("{head}\nresources: [{{resources: [secrets], providers: [{provider}]}}]"))
            .unwrap();
    };
    write("{identity: {}}");

    let encryption = crate::Encryption::load(file.path(), true).await.unwrap();
    write(&format!("{{kms: {{apiVersion: v2, name: test, endpoint: 'unix://{}'}}}}", fixture.config.socket));
    let text = std::fs::read(&file).unwrap();

    fixture.plugin.broken.store(true, Ordering::SeqCst);
    let result = encryption.reload(&text).await;
    assert_matches!(result, Err(kuorum_platform::reloading::ReloadError::Transient(_)));

    fixture.plugin.broken.store(false, Ordering::SeqCst);
    assert_eq!(encryption.reload(&text).await, Ok(()));
}
