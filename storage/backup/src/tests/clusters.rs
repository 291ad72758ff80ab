//! A location belongs to one cluster and one writer, and a reader never chooses among several.

use std::assert_matches;
use std::path::Path;
use std::process::Command;

use super::*;
use crate::Range;

fn taking_over() -> Options {
    Options { take_over: true, ..options() }
}

/// Returns a store with an object that no other store has.
async fn cluster(uid: &str) -> Fixture {
    let fixture = Fixture::in_memory().await;
    fixture
        .client
        .commit(vec![], vec![put("/registry/core/namespaces/kube-system", uid.to_owned())])
        .await
        .unwrap();
    fixture
}

async fn backed_up(uid: &str) -> Fixture {
    let fixture = cluster(uid).await;
    fixture.with_writer(options(), fixture.base()).await;
    fixture
}

/// Starts a store that is restored from the backup, and has the same location.
async fn copy_of(original: &Fixture) -> Fixture {
    original.restore(When::Latest, "copy").await.unwrap();
    let path = original.path("copy");
    let copy = Fixture {
        location: original.location.clone(),
        ..Fixture::start().await
    };
    copy.switch_to("copy", |root| std::fs::rename(path, root.join("copy")).unwrap())
        .await
}

fn chains_in(resolved: Result<Point>) -> Vec<u32> {
    match resolved {
        Ok(point) => vec![point.range.chain],
        Err(Error::Ambiguous { choices, .. }) => {
            let number = |choice: &str| choice.split(':').next().unwrap().parse().unwrap();
            choices.split("--chain ").skip(1).map(number).collect()
        }
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_is_refused_whether_it_is_new_or_restored() {
    let own = backed_up("own").await;
    let other = backed_up("other").await;
    let before = own.files().await;
    let restored = copy_of(&other).await;
    for foreign in [other, restored, Fixture::start().await] {
        let error = Fixture { location: own.location.clone(), ..foreign }.refusal(options()).await;
        assert_matches!(error, Error::OtherCluster { .. }, "{error}");
        assert_eq!(own.files().await, before);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn following_restores_admits_a_store_that_was_restored_from_elsewhere_but_no_empty_one() {
    let following = || Options { follow_restores: true, ..options() };
    let own = backed_up("own").await;
    let before = own.files().await;
    let empty = Fixture { location: own.location.clone(), ..Fixture::start().await };
    let error = empty.refusal(following()).await.to_string();
    assert!(error.contains("If the store has lost its data, restore it from there"), "{error}");

    let restored = Fixture {
        location: own.location.clone(),
        ..copy_of(&backed_up("lost").await).await
    };
    let error = restored.refusal(options()).await.to_string();
    assert!(error.contains("was not restored. Choose another location"), "{error}");

    restored.with_writer(following(), restored.base()).await;
    assert!(own.files().await.starts_with(&before));
    assert_eq!(chains_in(own.open().await.resolve(When::Latest).await), [2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_that_takes_over_deletes_nothing_and_must_be_named() {
    let first = backed_up("first").await;
    let before = first.files().await;
    let second = Fixture { location: first.location.clone(), ..cluster("second").await };
    let period = Duration::from_secs(1);
    let expires = second.event(|event| matches!(event, Event::Expired { .. }));
    second
        .with_writer(Options { retention: period, base_interval: period, ..taking_over() }, expires)
        .await;
    assert!(second.files().await.starts_with(&before));

    let backup = first.open().await;
    let histories = [first.status().await, second.status().await].map(|status| status.history.unwrap().id);
    assert_eq!(Vec::from_iter(backup.ranges().iter().map(|range| range.identity.cluster.0)), histories);
    assert_eq!(chains_in(backup.resolve(When::Latest).await), [1, 2]);
    assert_eq!(chains_in(backup.resolve(When::Time(backup.ranges()[0].last.time_ms)).await), [1]);
    assert_eq!(backup.lineage(&backup.ranges()[0]).len(), 1);
    assert_eq!(chains_in(backup.choose(1).unwrap().resolve(When::Latest).await), [1]);
    assert!(matches!(first.open().await.choose(3), Err(Error::NoChain(3))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restored_cluster_succeeds_its_original_unless_that_returns() {
    let original = backed_up("original").await;
    let copy = copy_of(&original).await;
    copy.with_writer(options(), copy.base()).await;

    let backup = copy.open().await;
    let [old, new] = backup.ranges() else {
        panic!("{:?}", backup.ranges())
    };
    assert!(old.identity.cluster == new.identity.cluster && old.identity.history != new.identity.history);
    assert_eq!(chains_in(backup.resolve(When::Latest).await), [2]);
    assert_eq!(backup.lineage(new).len(), 2);

    // The copy was a drill. The original continues its own chain, without a gap.
    let during_the_drill = new.first.time_ms;
    let revision = original.put("/later").await;
    let is_current = |backup: &Backup| {
        let Range { last, .. } = backup.ranges()[0];
        last.revision == revision && last.time_ms > during_the_drill
    };
    let backup = original
        .with_writer(options(), until(async || Some(original.open().await).filter(is_current)))
        .await;
    assert_eq!(backup.ranges().len(), 2);

    for when in [When::Latest, When::Time(during_the_drill)] {
        assert_eq!(chains_in(backup.resolve(when).await), [1, 2], "{when}");
    }
    assert_eq!(chains_in(backup.resolve(When::Revision(revision)).await), [1]);
    assert_eq!(backup.lineage(&backup.ranges()[0]).len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_does_not_get_the_location_when_the_writer_of_its_original_pauses() {
    let original = backed_up("original").await;
    let copy = copy_of(&original).await;
    let begun = until(async || copy.status().await.history.filter(|history| history.id != 0)).await;
    let has_outlived = |backup: &Backup| backup.ranges()[0].last.time_ms > begun.first_revision / 1000 + 6000;
    original
        .with_writer(options(), until(async || Some(original.open().await).filter(has_outlived)))
        .await;

    let before = original.files().await;
    let error = copy.refusal(options()).await;
    assert_matches!(error, Error::Copy { .. }, "{error}");
    assert_eq!(original.files().await, before);

    // Once it has replaced the original, it needs no flag to start again.
    copy.with_writer(taking_over(), copy.base()).await;
    copy.with_writer(options(), copy.put_durably("/a")).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_second_writer_is_refused_unless_it_takes_over() {
    let original = backed_up("original").await;
    let copy = copy_of(&original).await;
    let named = |name: &str| Options { name: name.into(), ..options() };
    let is_following = |event: &Event| matches!(event, Event::Following { .. });
    original.events.take();

    let (refused, were_refused) = tokio::sync::oneshot::channel();
    let others = async {
        original.event(is_following).await;
        let errors = tokio::join!(original.refusal(named("second")), copy.refusal(options()));
        for error in [errors.0, errors.1] {
            assert!(error.to_string().starts_with("another backup, named \"test\", is writing"), "{error}");
        }
        assert_eq!(original.open().await.ranges().len(), 1);
        copy.with_writer(taking_over(), were_refused).await.unwrap();
    };

    let first = async {
        let error = original
            .refusal(Options { retention: Duration::from_secs(2), ..options() })
            .await;
        assert_matches!(error, Error::OtherWriter { .. }, "{error}");
        refused.send(()).unwrap();
    };
    tokio::join!(first, others);
}

/// Unpacks what `tests/fixtures/generate-backup` has made with commit 3cfb3ef3, and starts its store.
async fn written_by_0_2_0(location: &str) -> Fixture {
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/fixtures/0.2-backup.tar.gz");
    let unpack = |root: &Path| {
        assert!(
            Command::new("tar")
                .args(["-xf", archive])
                .current_dir(root)
                .status()
                .unwrap()
                .success()
        )
    };

    let fixture = Fixture::start().await.switch_to("restored", unpack).await;
    Fixture {
        location: Location::directory(fixture.path(location)),
        ..fixture
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_of_release_0_2_0_is_restored_and_continued() {
    let fixture = written_by_0_2_0("one-cluster").await;
    let backup = fixture.open().await;
    let [original, restored] = backup.ranges() else {
        panic!("{:?}", backup.ranges())
    };
    assert_eq!(restored.identity.history.0, fixture.status().await.history.unwrap().id);
    assert_eq!([original.identity.cluster, restored.identity.cluster], [original.identity.history; 2]);
    assert_eq!(problems(&backup).await, [""; 0]);
    fixture.restore(When::Latest, "again").await.unwrap();

    // The fixture ages, and must not expire.
    let revision = fixture.put("/new").await;
    let backup = fixture
        .with_writer(Options { retention: 36_500 * DAY, ..options() }, fixture.caught_up())
        .await;
    assert_eq!(Vec::from_iter(backup.ranges().iter().map(|range| range.first)), [original.first, restored.first]);
    assert_eq!(problems(&backup).await, [""; 0]);

    fixture.assert_state(&backup, revision).await;
    assert!(backup.derived.is_empty(), "the writer has recorded the identities");
    assert_eq!((backup.ranges()[1].identity, &backup.ranges()[1].gap), (restored.identity, &restored.gap));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn clusters_that_release_0_2_0_has_mixed_are_told_apart() {
    let fixture = written_by_0_2_0("three-clusters").await;
    let backup = fixture.open().await;
    let histories = Vec::from_iter(backup.ranges().iter().map(|range| range.identity.history));
    let clusters = Vec::from_iter(backup.ranges().iter().map(|range| range.identity.cluster));
    assert_eq!(clusters, [0, 0, 2, 3].map(|index| histories[index]));
    assert_eq!(chains_in(backup.resolve(When::Latest).await), [1, 2, 3, 4]);

    let foreign = async || Vec::from_iter(fixture.files().await.into_iter().filter(|name| name.chain > 2));
    let before = foreign().await;
    let revision = fixture.put("/new").await;
    let period = Duration::from_secs(1);
    let bases = async {
        for _ in 0..3 {
            fixture.base().await;
        }
    };

    fixture
        .with_writer(Options { retention: period, base_interval: period, ..options() }, bases)
        .await;
    fixture.assert_state(&fixture.open().await.choose(2).unwrap(), revision).await;
    assert_eq!(foreign().await, before);
}
