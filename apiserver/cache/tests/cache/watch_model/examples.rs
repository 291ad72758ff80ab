//! Fixed histories on the model's fixture: those that are longer than the ring, and what the model does not observe.

use kuorum_cache::SnapshotError;
use kuorum_cache::watch::{ChunkLimits, JsonLines, Scope, WatchError, WatchStart};
use kuorum_cache_testing::InMemory;

use super::{Fixture, Selection, Thing, deadline};

#[tokio::test]
async fn slow_watcher_catches_up_without_delaying_others() {
    let mut fixture = Fixture::new();
    fixture.watch(Selection::default(), None).await;
    fixture.watchers[0].read(1);

    // More old versions than the ring may hold.
    let thing = Thing::on('y');
    for _ in 0..20_000 {
        fixture.write(vec![("ns0/o0".into(), Some(thing.clone()))]).await;
    }

    let mut slow = fixture.watchers.pop().unwrap();
    slow.catch_up(1000).await;
    // A new watcher that starts before the ring reads everything from the store.
    fixture.watch(Selection::default(), Some(20_000)).await;
    let mut late = fixture.watchers.pop().unwrap();
    late.catch_up(1000).await;
    assert_eq!(late.seen.len(), 20_000);
    assert!(slow.seen == late.expected && late.seen == late.expected);
}

#[tokio::test]
async fn narrow_watchers_resume_from_before_the_ring() {
    let mut fixture = Fixture::new();
    let on = |field| Some(Thing::on(field));
    for (key, thing) in [("ns0/o1", on('x')), ("ns0/o2", on('z')), ("ns0/o1", on('z')), ("ns0/o2", None)] {
        fixture.write(vec![(key.into(), thing)]).await;
    }
    for _ in 0..20_000 {
        fixture.write(vec![("ns0/o0".into(), on('y'))]).await;
    }

    for field in ['x', 'z'] {
        fixture
            .watch(Selection { field: Some(field), ..Selection::default() }, Some(u64::MAX))
            .await;
    }

    let named = Selection {
        namespace: Some("ns0".into()),
        name: Some("o2".into()),
        ..Selection::default()
    };

    fixture.watch(named, Some(u64::MAX)).await;
    assert_eq!(
        fixture
            .watchers
            .iter()
            .map(|watcher| watcher.expected.len())
            .collect::<Vec<_>>(),
        [2, 3, 2]
    );
    fixture.finish().await;
}

#[tokio::test]
async fn the_node_index_serves_only_the_current_snapshot() {
    let mut fixture = Fixture::new();
    let on = |field| Some(Thing::on(field));
    fixture
        .write(vec![("ns0/o0".into(), on('x')), ("ns0/o1".into(), on('y')), ("ns1/o0".into(), on('x'))])
        .await;
    let scope = Scope { field: Some((0, "x".into())), ..Scope::default() };
    let old = fixture.resource.view().unwrap().snapshot();
    assert_eq!(
        fixture
            .resource
            .view()
            .unwrap()
            .node_cursor(&old, &scope, "")
            .unwrap()
            .remaining(),
        2
    );

    fixture.write(vec![("ns0/o0".into(), on('y'))]).await;
    assert!(fixture.resource.view().unwrap().node_cursor(&old, &scope, "").is_none());
    assert_eq!(
        fixture
            .resource
            .view()
            .unwrap()
            .node_cursor(&fixture.resource.view().unwrap().snapshot(), &scope, "")
            .unwrap()
            .remaining(),
        1
    );
}

#[tokio::test]
async fn compacted_revisions_are_rejected() {
    let mut fixture = Fixture::new();
    let thing = Thing::on('y');
    for _ in 0..20_000 {
        fixture.write(vec![("ns0/o0".into(), Some(thing.clone()))]).await;
    }

    fixture.cache.memory_backend().unwrap().compact(100);
    let watch = |after| {
        fixture
            .resource
            .watch(WatchStart::After(after), Scope::default(), None, deadline())
    };
    assert_eq!(watch(99).await.err(), Some(WatchError::Expired { requested: 99, oldest: 100 }));
    assert!(watch(100).await.is_ok());
    assert_eq!(
        fixture.resource.snapshot_at(99, deadline()).await.err(),
        Some(SnapshotError::Compacted { requested: 99, oldest: 100 })
    );
    assert!(fixture.resource.snapshot_at(100, deadline()).await.is_ok());
    assert_eq!(
        fixture.resource.snapshot_at(20_001, deadline()).await.err(),
        Some(SnapshotError::Future { requested: 20_001, current: 20_000 })
    );
}

#[tokio::test]
async fn lagging_watcher_reuses_encoded_chunks() {
    let mut fixture = Fixture::new();
    let watch = || {
        fixture
            .resource
            .watch(WatchStart::After(fixture.cache.revision()), Scope::default(), None, deadline())
    };

    let mut first = watch().await.unwrap();
    let mut second = watch().await.unwrap();
    let mut encoded = Vec::new();
    for _ in 0..3 {
        fixture.write(vec![("ns0/o0".into(), Some(Thing::on('y')))]).await;
        encoded.push(first.chunk(&JsonLines, ChunkLimits::default()).await.unwrap());
    }

    for chunk in &encoded {
        assert_eq!(
            second.chunk(&JsonLines, ChunkLimits::default()).await.unwrap().bytes.as_ptr(),
            chunk.bytes.as_ptr()
        );
    }
}
