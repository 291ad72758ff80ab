//! Tests when observers and event handlers are notified.

use std::sync::Arc;
use std::time::Duration;

use kuorum_cache::{Cache, Object, Observer, Resource, ResourceSpec, Txn, value};
use kuorum_cache_testing::InMemory;
use parking_lot::Mutex;
use tokio::time::Instant;

/// Records how many objects a reader sees at each notification.
struct CountingObserver(Resource, Mutex<Vec<usize>>);

impl Observer for CountingObserver {
    fn replaced(&self, _: &[Arc<Object>]) {}

    fn unloaded(&self) {}

    fn changed(&self, _: Option<&Arc<Object>>, _: Option<&Arc<Object>>) {
        self.1.lock().push(self.0.view().unwrap().snapshot().iter().count());
    }
}

#[tokio::test]
async fn observers_run_before_and_event_handlers_after_publication() {
    let cache = Cache::memory();
    let resource = cache.register(ResourceSpec {
        prefix: "/registry/g/things/".into(),
        namespaced: false,
        fields: vec![],
    });
    cache.start();

    let new_observer = || Arc::new(CountingObserver(resource.clone(), Mutex::default()));
    let before = new_observer();
    let after = new_observer();
    resource.observe(before.clone());
    resource.add_event_handler(after.clone());
    for name in ["a", "b"] {
        let json = format!(r#"{{"metadata":{{"name":"{name}"}}}}"#);
        let txn = Txn::new().put(resource.key("", name), value::pack(json.as_bytes(), r#"{"metadata":{"#.len() as u32));
        cache.commit(txn, Instant::now() + Duration::from_secs(10)).await.unwrap();
    }
    assert_eq!((&before.1.lock()[..], &after.1.lock()[..]), (&[0, 1][..], &[1, 2][..]));
}

#[derive(Default)]
struct RecordingObserver(Mutex<Vec<String>>);

impl Observer for RecordingObserver {
    fn replaced(&self, _: &[Arc<Object>]) {}

    fn unloaded(&self) {}

    fn changed(&self, _: Option<&Arc<Object>>, after: Option<&Arc<Object>>) {
        self.0.lock().extend(after.map(|object| object.key().to_owned()));
    }
}

#[tokio::test]
async fn resources_are_observed_whenever_they_are_registered() {
    let spec = |name: &str| ResourceSpec {
        prefix: format!("/registry/g/{name}/"),
        namespaced: false,
        fields: vec![],
    };
    let cache = Cache::memory();
    cache.register(spec("early"));

    let seen = Arc::new(RecordingObserver::default());
    let observer = seen.clone();
    cache.add_event_handlers(move |resource| {
        let wanted = !resource.spec().prefix.ends_with("/other/");
        wanted.then(|| observer.clone() as Arc<dyn Observer>)
    });
    for name in ["late", "other", "early"] {
        cache.register(spec(name));
    }

    for key in ["/registry/g/early/a", "/registry/g/late/b", "/registry/g/other/c"] {
        let value = value::pack(br#"{"metadata":{"name":"x"}}"#, 13);
        cache.commit(Txn::create(key, value), Instant::now()).await.unwrap();
    }
    assert_eq!(*seen.0.lock(), ["a", "b"]);
}
