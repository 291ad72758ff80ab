//! Reads, lists, watches and conflicts with encrypted values, including values that cannot be decrypted.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_cache::watch::{Scope, WatchError, WatchStart};
use kuorum_cache::{
    Cache, CachePolicy, CommitOutcome, Evictable, Expect, KeyTag, Namespaces, Resource, ResourceSpec, SnapshotError,
    StoreError, TransformerError, Txn, ValueTransformer, value,
};
use kuorum_cache_testing::InMemory;
use kuorum_test_support::wait;
use tokio::time::Instant;

const SECRETS: &str = "/registry/core/secrets/";

/// A fake cipher that adds the key number to every byte. It has one key for both reading and writing.
#[derive(Default)]
struct CaesarCipher {
    key: AtomicU8,
}

impl ValueTransformer for CaesarCipher {
    fn encrypt(&self, prefix: &str, _key: &[u8], value: &[u8]) -> Result<Option<Vec<u8>>, TransformerError> {
        let key = self.key.load(Ordering::SeqCst);
        if prefix != SECRETS || key == 0 {
            return Ok(None);
        }
        if key == u8::MAX {
            return Err("no key".into());
        }

        let mut ciphertext = b"k8s:enc:rotor:".to_vec();
        ciphertext.push(key);
        ciphertext.extend(value.iter().map(|byte| byte.wrapping_add(key)));
        Ok(Some(ciphertext))
    }

    fn decrypt(
        &self,
        _prefix: &str,
        _key: &[u8],
        stored: &Bytes,
    ) -> Result<(Option<Vec<u8>>, KeyTag), TransformerError> {
        let Some([key, ciphertext @ ..]) = stored.strip_prefix(b"k8s:enc:rotor:") else {
            return Ok((None, 0));
        };
        if *key != self.key.load(Ordering::SeqCst) {
            return Err("no matching key was found".into());
        }
        Ok((Some(ciphertext.iter().map(|byte| byte.wrapping_sub(*key)).collect()), *key))
    }

    fn is_stale(&self, _prefix: &str, key_tag: KeyTag) -> bool {
        key_tag != self.key.load(Ordering::SeqCst)
    }

    fn prepare(&self, _prefix: &str, _stored: &Bytes, _timeout: Duration) -> Option<BoxFuture<'static, ()>> {
        None
    }
}

struct Fixture {
    cache: Cache,
    secrets: Resource,
    cipher: Arc<CaesarCipher>,
}

fn fixture(key: u8) -> Fixture {
    let cache = Cache::memory();
    let cipher = Arc::new(CaesarCipher { key: AtomicU8::new(key) });
    cache.set_transformer(cipher.clone());

    let secrets = cache.register(ResourceSpec {
        prefix: SECRETS.to_owned(),
        namespaced: true,
        fields: Vec::new(),
    });
    cache.start();
    Fixture { cache, secrets, cipher }
}

fn deadline() -> Instant {
    Instant::now() + Duration::from_secs(5)
}

fn packed(name: &str) -> Bytes {
    let json = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
    value::pack(json.as_bytes(), 13)
}

impl Fixture {
    async fn create(&self, name: &str) -> u64 {
        self.commit(Txn::create(self.secrets.key("default", name), packed(name))).await
    }

    async fn commit(&self, txn: Txn) -> u64 {
        match self.cache.commit(txn, deadline()).await.unwrap() {
            CommitOutcome::Committed(revision) => revision,
            conflict => panic!("{conflict:?}"),
        }
    }
}

fn unreadable(outcome: Result<(), StoreError>) -> String {
    match outcome {
        Err(error @ StoreError::Unreadable { .. }) => error.to_string(),
        other => panic!("{other:?}"),
    }
}

const DECRYPT_ERROR: &str = "unable to transform key \"/registry/core/secrets/default/a\": no matching key was found";

#[tokio::test]
async fn encrypted_values_are_read_transparently() {
    let f = fixture(7);
    let first = f.create("a").await;
    let object = f.secrets.view().unwrap().get("default", "a").unwrap();
    assert_eq!(object.json(), format!(r#"{{"metadata":{{"resourceVersion":"{first}","name":"a"}}}}"#).as_bytes());
    assert_eq!(object.stored(), packed("a"), "compared with what would be written, in plaintext");
    assert!(!f.secrets.is_stale(&object));

    f.secrets.check_readable("default", "a").unwrap();
    f.secrets.check_all_readable(Namespaces::All).unwrap();

    // An old revision is read from the store and decrypted.
    let key = f.secrets.key("default", "a");
    f.commit(Txn::update(key.clone(), first, packed("a"))).await;
    f.commit(Txn::remove(key, f.secrets.view().unwrap().get("default", "a").unwrap().revision()))
        .await;
    let past = f.secrets.snapshot_at(first, deadline()).await.unwrap();
    assert_eq!(past.get("default/a").unwrap().revision(), first);

    // A conflict returns the current object, decrypted.
    f.create("b").await;
    let lost = f
        .cache
        .commit(Txn::update(f.secrets.key("default", "b"), 1, packed("b")), deadline())
        .await
        .unwrap();
    let CommitOutcome::Conflict { current: Some(current), .. } = lost else {
        panic!("{lost:?}")
    };
    assert_eq!(current.stored(), packed("b"));
}

#[tokio::test]
async fn another_key_makes_objects_stale_and_a_missing_one_unreadable() {
    let f = fixture(7);
    let first = f.create("a").await;
    let object = f.secrets.view().unwrap().get("default", "a").unwrap();
    f.cipher.key.store(8, Ordering::SeqCst);
    assert!(f.secrets.is_stale(&object));

    // Cached objects stay readable, but a new load cannot decrypt them.
    let key = f.secrets.key("default", "a");
    assert!(f.secrets.view().unwrap().get("default", "a").is_some());
    let fresh = reload(&f);
    assert_eq!(unreadable(fresh.check_readable("default", "a")), DECRYPT_ERROR);
    assert_eq!(unreadable(fresh.check_all_readable(Namespaces::All)), DECRYPT_ERROR);
    assert_eq!(unreadable(fresh.check_all_readable(Namespaces::Only("default"))), DECRYPT_ERROR);

    fresh.check_all_readable(Namespaces::Only("other")).unwrap();
    fresh.check_readable("default", "b").unwrap();
    assert_eq!(fresh.unreadable("default", "a").unwrap().revision, first);
    assert!(fresh.view().unwrap().get("default", "a").is_none());
    assert_eq!(unreadable(fresh.read("default", "a", deadline()).await.map(drop)), DECRYPT_ERROR);

    let watch = fresh.watch(WatchStart::State, Scope::default(), None, deadline()).await;
    assert!(matches!(watch, Err(WatchError::Store(StoreError::Unreadable { .. }))));
    let past = f.secrets.snapshot_at(first - 1, deadline()).await.err();
    assert!(past.is_none(), "nothing was there yet: {past:?}");

    // The key exists, so a create conflicts and an update reports the decryption error.
    let created = f.cache.commit(Txn::create(key.clone(), packed("a")), deadline()).await.unwrap();
    assert_matches!(created, CommitOutcome::Conflict { index: 0, current: None, .. });
    let raced = f.cache.commit(Txn::update(key.clone(), 999, packed("a")), deadline()).await;
    assert_matches!(raced, Err(StoreError::Unreadable { .. }));

    // Restore the encryption key.
    f.cipher.key.store(7, Ordering::SeqCst);
    f.cache.retry_unreadable();
    fresh.check_all_readable(Namespaces::All).unwrap();
    assert_eq!(fresh.view().unwrap().get("default", "a").unwrap().revision(), first);
}

/// Unregisters and registers the resource, which loads it from the store again.
fn reload(f: &Fixture) -> Resource {
    f.cache.unregister(SECRETS);
    f.cache.register(f.secrets.spec().clone())
}

#[tokio::test]
async fn undecryptable_change_ends_watches_without_a_deletion_event() {
    let f = fixture(7);
    let first = f.create("a").await;
    let mut watcher = f
        .secrets
        .watch(WatchStart::State, Scope::default(), None, deadline())
        .await
        .unwrap();

    let limits = Default::default();
    let lines = kuorum_cache::watch::JsonLines;
    let next = std::future::poll_fn(|cx| watcher.poll_chunk(cx, &lines, limits)).await.unwrap();
    assert!(next.bytes.starts_with(b"{\"type\":\"ADDED\""));

    // Simulate another front-end with an unknown key by writing a ciphertext directly.
    f.cipher.key.store(0, Ordering::SeqCst);
    let foreign = Bytes::from_static(b"k8s:enc:rotor:\x09xyz");
    let key = f.secrets.key("default", "a");
    let second = f
        .commit(
            Txn::new()
                .expect(key.clone(), Expect::ModRevision(first))
                .put(key.clone(), foreign),
        )
        .await;
    assert_eq!(watcher.chunk(&lines, limits).await, Err(WatchError::Closed));
    assert!(unreadable(f.secrets.check_readable("default", "a")).contains("no matching key"));
    assert!(f.secrets.view().unwrap().get("default", "a").is_none());

    let past = f.secrets.snapshot_at(second, deadline()).await;
    assert_matches!(past.err(), Some(SnapshotError::Store(StoreError::Unreadable { .. })));

    let after = f
        .secrets
        .watch(WatchStart::After(first - 1), Scope::default(), None, deadline())
        .await;
    let after = after.unwrap().chunk(&lines, limits).await;
    assert_matches!(after, Err(WatchError::Store(StoreError::Unreadable { .. })));

    // The unreadable value can be deleted by its revision.
    f.commit(Txn::remove(key, second)).await;
    f.secrets.check_all_readable(Namespaces::All).unwrap();
    assert!(f.secrets.snapshot_in_memory(second).unwrap().is_none());
    let past = f.secrets.snapshot_at(second, deadline()).await;
    assert!(matches!(past, Err(SnapshotError::Store(StoreError::Unreadable { .. }))), "{:?}", past.err());
}

#[tokio::test]
async fn nothing_is_written_when_encryption_fails() {
    let f = fixture(u8::MAX);
    let rejected = f
        .cache
        .commit(Txn::create(f.secrets.key("default", "a"), packed("a")), deadline())
        .await;
    assert_matches!(rejected, Err(StoreError::EncryptionFailed(_)));
    assert!(f.cache.memory_backend().unwrap().keys(SECRETS).is_empty());
}

#[tokio::test]
async fn an_unreadable_value_among_evicted_bodies_fails_alone_until_its_key_returns() {
    let f = fixture(0);
    for (name, key) in [("0", 0), ("a", 7), ("b", 0), ("c", 0)] {
        f.cipher.key.store(key, Ordering::SeqCst);
        f.create(name).await;
    }

    f.cache.unregister(SECRETS);
    let secrets = f
        .cache
        .register_with(f.secrets.spec().clone(), CachePolicy::Never(Evictable::Bodies));

    assert_eq!(unreadable(secrets.check_readable("default", "a")), DECRYPT_ERROR);
    assert_eq!(secrets.read_all(Namespaces::All, |_| true, deadline()).await.unwrap().len(), 3);

    f.cipher.key.store(7, Ordering::SeqCst);
    f.cache.retry_unreadable();
    wait::until_true("the repair", async || secrets.check_all_readable(Namespaces::All).is_ok()).await;
    assert_eq!(secrets.read_all(Namespaces::All, |_| true, deadline()).await.unwrap().len(), 4);
}
