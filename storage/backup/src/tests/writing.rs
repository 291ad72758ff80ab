//! What a writer leaves through crashes, gaps and retention.

use std::assert_matches;
use std::os::unix::fs::PermissionsExt;

use kuorum_proto::v1::{CompactRequest, HistoryRequest};
use kuorum_storage_testing::delete;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::frame;
use crate::name::Content;

async fn write_randomly(fixture: &Fixture, rng: &mut StdRng, transactions: usize) {
    for _ in 0..transactions {
        let first: usize = rng.random_range(0..12);
        let keys = (first..first + rng.random_range(1..4)).map(|number| format!("/key/{number}"));
        let ops = keys.map(|key| match rng.random_range(0..4) {
            0 => delete(&key),
            _ => put(&key, vec![rng.random::<u8>(); rng.random_range(0..300)]),
        });
        fixture.client.commit(vec![], ops.collect()).await.unwrap();
    }
}

async fn every_revision_survives_crashes(fixture: &Fixture) {
    let mut rng = StdRng::seed_from_u64(27);
    write_randomly(fixture, &mut rng, 10).await;
    fixture.with_writer(options(), fixture.base()).await;

    for round in 0..4 {
        write_randomly(fixture, &mut rng, 5).await;
        let new_base = round % 2 == 1;
        let body = async {
            // Enough segments for a merge, and changes that the crash finds unwritten.
            for _ in 0..4 {
                write_randomly(fixture, &mut rng, 3).await;
                fixture.caught_up().await;
            }
            if new_base {
                fixture.base().await;
            }
            write_randomly(fixture, &mut rng, 3).await;
        };
        fixture.with_writer(Options { new_base, ..options() }, body).await;
    }
    let backup = fixture.with_writer(options(), fixture.caught_up()).await;

    let [range] = backup.ranges() else {
        panic!("{:?}", backup.ranges())
    };
    assert_eq!((range.bases.len(), &range.gap), (3, &None));
    assert_eq!(problems(&backup).await, [""; 0]);

    let after_revision = range.first.revision + 1;
    let up_to_revision = range.last.revision - 1;
    for revision in range.first.revision..=range.last.revision {
        fixture.assert_state(&backup, revision).await;
    }

    let request = HistoryRequest {
        prefix: "/key/1".into(),
        after_revision,
        up_to_revision,
        ..Default::default()
    };

    let events = fixture.client.history(0, request).await.unwrap();
    let mut changes = backup.changes(range, after_revision, up_to_revision, |key| key.starts_with(b"/key/1"));
    let mut found = Vec::new();
    while let Some(batch) = changes.next().await.unwrap() {
        found.extend(batch.into_iter().map(|c| (c.key, c.value, c.revision, c.version, c.time_ms)));
    }
    assert_eq!(found, Vec::from_iter(events.into_iter().map(|e| (e.key, e.value, e.revision, e.version, e.time_ms))));
    fixture.restore(When::Revision(up_to_revision), "restored").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_revision_inside_a_transaction_restores_the_state_before_it() {
    let fixture = Fixture::start().await;
    let write_three = async || {
        fixture
            .client
            .commit(vec![], ["/a", "/b", "/c"].map(|key| put(key, "")).into())
            .await
    };

    let first = write_three().await.unwrap();
    let body = async {
        fixture.base().await;
        assert_eq!(write_three().await, Ok(first + 3));
        write_three().await.unwrap();
        fixture.caught_up().await
    };

    let backup = fixture.with_writer(options(), body).await;
    for (asked, reached) in [(0, 0), (1, 0), (2, 0), (3, 3), (4, 3), (5, 3), (6, 6)] {
        assert_eq!(backup.resolve(When::Revision(first + asked)).await.unwrap().moment.revision, first + reached);
    }
    assert_eq!(
        fixture
            .restore(When::Revision(first + 5), "restored")
            .await
            .unwrap()
            .info
            .revision,
        first + 3
    );
}

#[tokio::test(start_paused = true)]
async fn a_directory_has_every_revision_and_is_private() {
    let fixture = Fixture::start().await;
    every_revision_survives_crashes(&fixture).await;
    let mode = |path: PathBuf| path.metadata().map(|metadata| metadata.permissions().mode() & 0o777).ok();
    assert_eq!(mode(fixture.path("backup")), Some(0o700));
    let files = fixture.path("backup").read_dir().unwrap();
    assert!(files.filter_map(|file| mode(file.unwrap().path())).all(|mode| mode == 0o600));
}

#[tokio::test(start_paused = true)]
async fn a_bucket_has_every_revision() {
    every_revision_survives_crashes(&Fixture::in_memory().await).await;
}

#[tokio::test(start_paused = true)]
async fn large_bases_have_parts_and_a_reader_follows_merged_segments() {
    let fixture = Fixture::in_memory().await;
    for number in 0..6_u8 {
        fixture
            .client
            .commit(vec![], vec![put(&format!("/large/{number}"), vec![number; 1 << 20])])
            .await
            .unwrap();
    }

    let body = async {
        fixture.base().await;
        let in_unmerged_segment = async || {
            let revision = fixture.put("/small").await;
            let backup = fixture.caught_up().await;
            let segment = *backup.ranges()[0]
                .segments
                .iter()
                .find(|segment| segment.end.revision == revision)?;
            let name = backup.ranges()[0].name(Content::Segment(segment));
            let mut rest = fixture.location.get(name).await.unwrap()?;
            frame::decode(&mut rest).unwrap();
            rest.is_empty().then_some((revision, backup, name))
        };

        let (revision, backup, name) = until(in_unmerged_segment).await;
        until(async || fixture.location.get(name).await.unwrap().is_none().then_some(())).await;
        fixture.assert_state(&backup, revision).await;
        assert!(
            backup
                .state(&backup.ranges()[0].start(), |_| true)
                .await
                .unwrap()
                .progress()
                .total
                > 1
        );
    };
    fixture.with_writer(options(), body).await;
}

/// Lets a writer find a gap, and returns the reason that the new range records.
async fn gap(fixture: &Fixture) -> String {
    let body = async {
        fixture.base().await;
        fixture.put_durably("/after-the-gap").await
    };
    let revision = fixture.with_writer(options(), body).await;
    let backup = fixture.open().await;
    assert_eq!(problems(&backup).await, [""; 0]);

    let range = backup.ranges().last().unwrap();
    assert_eq!(records(&backup, &range.end(), |key| key == b"/after-the-gap").await[0].mod_revision, revision);
    range.gap.clone().unwrap()
}

#[tokio::test(start_paused = true)]
async fn compaction_and_a_restore_start_new_ranges() {
    let fixture = Fixture::start().await;
    let kept = fixture
        .with_writer(options(), async {
            fixture.base().await;
            fixture.put_durably("/a").await
        })
        .await;

    let missed = fixture.put("/b").await;
    let revision = fixture.put("/c").await;
    ClusterClient::new(fixture.store.channel())
        .compact(CompactRequest { revision })
        .await
        .unwrap();
    assert_eq!(gap(&fixture).await, "the backup fell behind compaction");

    let backup = fixture.open().await;
    let outside = backup.resolve(When::Revision(missed)).await;
    assert_matches!(outside, Err(Error::Outside { nearest, .. }) if nearest.revision == kept);

    fixture.restore(When::Latest, "restored").await.unwrap();
    let fixture = fixture.switch_to("restored", |_| ()).await;
    assert_eq!(gap(&fixture).await, "the cluster was restored or replaced");
    assert_eq!(fixture.open().await.ranges().len(), 3);
}

#[tokio::test(start_paused = true)]
async fn a_store_that_was_put_back_starts_a_new_range_and_is_left_alone() {
    for is_in_base in [false, true] {
        let (fixture, lost, new) = lose_a_write(Fixture::start().await, "store", is_in_base).await;
        assert!(new > lost, "the store has skipped the lost revision");
        assert_eq!(
            fixture
                .open()
                .await
                .resolve(When::Revision(lost))
                .await
                .unwrap()
                .moment
                .revision,
            lost
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_reuses_revisions_is_told_apart_by_their_contents() {
    // A store of this format is at feature level 1, and skips nothing.
    let archive = concat!(env!("CARGO_MANIFEST_DIR"), "/../src/tests/formats/2.tar.gz");
    for is_in_base in [false, true] {
        let fixture = Fixture::start().await;
        let fixture = fixture.switch_to("data", |root| run_in(root, "tar", &["-xzf", archive])).await;
        until(async || fixture.status().await.history.filter(|history| history.id != 0)).await;

        let (fixture, lost, new) = lose_a_write(fixture, "data", is_in_base).await;
        assert_eq!(new, lost);
        assert_matches!(fixture.open().await.resolve(When::Revision(lost)).await, Err(Error::Ambiguous { .. }));
    }
}

fn run_in(directory: &std::path::Path, program: &str, arguments: &[&str]) {
    let status = std::process::Command::new(program)
        .args(arguments)
        .current_dir(directory)
        .status();
    assert!(status.unwrap().success(), "{program}");
}

/// Puts the store in `directory` back to before a write, which is either among the backup's changes, or in a base that
/// no change follows. Returns the revisions of that write and of the next one.
async fn lose_a_write(fixture: Fixture, directory: &str, is_in_base: bool) -> (Fixture, u64, u64) {
    let fixture = fixture
        .switch_to(directory, |root| run_in(root, "cp", &["-a", directory, "copy"]))
        .await;
    let in_base = if is_in_base { Some(fixture.put("/lost").await) } else { None };
    let lost = fixture
        .with_writer(options(), async {
            fixture.base().await;
            match in_base {
                Some(revision) => revision,
                None => fixture.put_durably("/lost").await,
            }
        })
        .await;

    let history = fixture.status().await.history;
    let fixture = fixture.switch_to("copy", |_| ()).await;
    let new = fixture.put("/other").await;
    assert_eq!(gap(&fixture).await, "the store has gone back in time");
    assert_eq!(fixture.status().await.history, history, "a reader must not begin a new history");
    (fixture, lost, new)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_keeps_one_intact_range_and_foreign_files() {
    let fixture = Fixture::start().await;
    std::fs::create_dir(fixture.path("backup")).unwrap();
    std::fs::write(fixture.path("backup/notes.txt"), "").unwrap();

    let second = Duration::from_secs(1);
    let body = async {
        fixture.base().await;
        let first = fixture.put_durably("/a").await;
        let revision = fixture.put("/b").await;
        until(async || (fixture.caught_up().await.ranges()[0].first.revision > first).then_some(())).await;
        fixture.event(|event| matches!(event, Event::Expired { .. })).await;
        revision
    };

    let revision = fixture
        .with_writer(Options { base_interval: second, retention: second, ..options() }, body)
        .await;
    fixture.assert_state(&fixture.open().await, revision).await;
    assert_eq!(catalog::load(&fixture.location).await.unwrap().len(), 1);
    assert!(fixture.path("backup/notes.txt").exists());
}

#[tokio::test(start_paused = true)]
async fn a_second_writer_waits_for_the_first() {
    let fixture = Fixture::start().await;
    let waits = |event: &Event| matches!(event, Event::Retrying { error } if error.contains("is running"));
    let (started, is_started) = tokio::sync::oneshot::channel();
    let first = fixture.with_writer(options(), async {
        fixture.base().await;
        started.send(()).unwrap();
        fixture.event(waits).await;
        fixture.put("/a").await
    });

    let second = async {
        is_started.await.unwrap();
        let has_key = |backup: &Backup| backup.ranges()[0].last.revision > backup.ranges()[0].first.revision;
        fixture
            .with_writer(options(), until(async || Some(fixture.open().await).filter(has_key)))
            .await
    };
    let (revision, backup) = tokio::join!(first, second);
    assert_eq!(backup.ranges().len(), 1);
    fixture.assert_state(&backup, revision).await;
}

#[tokio::test(start_paused = true)]
async fn a_second_writer_of_a_name_keeps_waiting_only_at_the_location_of_the_first() {
    let fixture = Fixture::in_memory().await;
    let stop = CancellationToken::new();
    let second = async |location| {
        let writer = Writer::new(location, options(), &|_| ());
        let run = Box::pin(writer.run(async || Ok(fixture.store.channel()), &stop));
        tokio::time::timeout(Duration::from_secs(100), run).await.ok()
    };
    let body = async {
        fixture.base().await;
        tokio::join!(second(fixture.location.clone()), second(Location::directory(fixture.path("other"))))
    };

    let (standby, elsewhere) = fixture.with_writer(options(), body).await;
    assert!(standby.is_none(), "{standby:?}");
    assert!(matches!(elsewhere, Some(Err(Error::NameTaken { .. }))), "{elsewhere:?}");
}

#[tokio::test(start_paused = true)]
async fn a_long_segment_interval_collects_changes_and_heartbeats() {
    let fixture = Fixture::in_memory().await;
    let report = |event| fixture.events.borrow_mut().push(event);
    let writer = Writer::new(fixture.location.clone(), Options { segment_interval: DAY, ..options() }, &report);
    let stop = CancellationToken::new();
    let body = async {
        fixture.base().await;
        let before = fixture.files().await;
        fixture.put("/a").await;
        until(async || (fixture.status().await.backups[0].lag_ms > 3000).then_some(())).await;
        assert_eq!(fixture.files().await, before);
        stop.cancel();
    };

    let (ended, ()) = tokio::join!(Box::pin(writer.run(async || Ok(fixture.store.channel()), &stop)), body);
    ended.unwrap();
    fixture.with_writer(options(), fixture.caught_up()).await;
}
