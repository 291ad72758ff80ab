//! Damaged, truncated and missing files are found, and never restore as other data.

use std::assert_matches;

use kuorum_proto::v1::CompactRequest;

use super::*;
use crate::name::{Content, Segment};
use crate::{Moment, frame};

/// Returns a backup with two bases, and changes after each.
async fn two_bases() -> (Fixture, Vec<Name>) {
    let fixture = Fixture::in_memory().await;
    for keys in [["/a", "/b"], ["/a", "/c"]] {
        let body = async {
            fixture.base().await;
            for key in keys {
                fixture.put_durably(key).await;
            }
        };
        fixture.with_writer(Options { new_base: true, ..options() }, body).await;
    }

    let chain = catalog::load(&fixture.location).await.unwrap().remove(0);
    let is_used = |content: &&Content| match content {
        Content::Segment(segment) => segment.end > chain.bases[0] && chain.segments.contains(segment),
        _ => true,
    };
    let names = chain.files.iter().filter(is_used).map(|content| chain.name(*content)).collect();
    (fixture, names)
}

#[tokio::test(start_paused = true)]
async fn damage_to_any_file_is_found_and_the_named_moment_restores() {
    let (fixture, names) = two_bases().await;
    let range = fixture.open().await.ranges()[0].clone();
    let mut directories = (0..).map(|number| format!("restored-{number}"));
    let mut failed = 0;
    let mut avoided = 0;

    for name in names {
        let intact = fixture.location.get(name).await.unwrap().unwrap();
        let mut flipped = intact.to_vec();
        flipped[2] ^= 1;
        for damaged in [intact[..intact.len() - 1].to_vec(), flipped] {
            fixture.location.put(name, damaged.into()).await.unwrap();
            let problems = problems(&fixture.open().await).await;
            assert!(problems.iter().any(|problem| problem.contains(&name.to_string())), "{name}: {problems:?}");
        }

        for revision in [range.bases[1].revision - 1, range.last.revision] {
            let directory = directories.next().unwrap();
            match fixture.restore(When::Revision(revision), &directory).await {
                Ok(restored) => avoided += restored.avoided.len(),
                Err(Error::Damaged { nearest: Some(nearest), .. }) => {
                    assert!(!fixture.path(&directory).exists());
                    fixture.restore(When::Revision(nearest.revision), &directory).await.unwrap();
                    failed += 1;
                }
                Err(error) => panic!("{name}: {error}"),
            }
        }
        fixture.location.put(name, intact).await.unwrap();
    }
    assert!(failed >= 3, "{failed}");
    assert_eq!(avoided, 2, "the second base's manifest and part");
}

#[tokio::test(start_paused = true)]
async fn verify_finds_a_lost_change_and_a_lost_segment() {
    let (fixture, names) = two_bases().await;
    let first_change = fixture.open().await.ranges()[0].first.revision + 1;
    let has_it = |content: Content| match content {
        Content::Segment(segment) => (segment.start.revision + 1..=segment.end.revision).contains(&first_change),
        _ => false,
    };
    let name = names.into_iter().find(|name| has_it(name.content)).unwrap();

    // The checksums are right, as after a bug in the writer.
    let mut intact = fixture.location.get(name).await.unwrap().unwrap();
    let mut rewritten = Vec::new();
    while !intact.is_empty() {
        let mut batch = frame::decode(&mut intact).unwrap();
        batch.changes.retain(|change| change.revision != first_change);
        rewritten.extend(frame::encode(&batch));
    }

    fixture.location.put(name, rewritten.into()).await.unwrap();
    assert!(problems(&fixture.open().await).await[0].contains("differs from the previous base"));

    let all = fixture.files().await.into_iter();
    fixture
        .location
        .delete(&Vec::from_iter(all.filter(|name| has_it(name.content))))
        .await
        .unwrap();

    let backup = fixture.open().await;
    assert!(problems(&backup).await[0].contains("is missing"));
    assert_eq!(backup.ranges()[1].gap.as_deref(), Some("segments are missing"));
    assert_eq!(backup.ranges()[0].unreachable, Some(backup.ranges()[1].first));
    assert_matches!(backup.resolve(When::Revision(first_change)).await, Err(Error::Outside { .. }));
}

#[tokio::test(start_paused = true)]
async fn a_writer_does_not_continue_a_damaged_segment() {
    let fixture = Fixture::in_memory().await;
    fixture.with_writer(options(), fixture.base()).await;
    let chain = catalog::load(&fixture.location).await.unwrap().remove(0);
    let name = chain.name(Content::Segment(*chain.segments.last().unwrap()));
    fixture.location.put(name, "KUORUM".into()).await.unwrap();
    fixture.put("/a").await;
    fixture.with_writer(options(), fixture.caught_up()).await;
    let backup = fixture.open().await;
    assert!(backup.ranges()[1].gap.as_ref().unwrap().ends_with("is truncated"));
}

#[tokio::test(start_paused = true)]
async fn the_last_range_names_the_changes_that_it_does_not_reach() {
    let (fixture, _) = two_bases().await;
    let range = fixture.open().await.ranges()[0].clone();
    range.check_complete().unwrap();
    let lost = range.last.revision - 1;
    let end = Moment { time_ms: range.last.time_ms + 1, ..range.last };
    // The lost segment may have been merged with all later ones.
    let heartbeat = range.name(Content::Segment(Segment { start: range.last, end }));
    fixture.location.put(heartbeat, "".into()).await.unwrap();

    let has_it =
        |name: &Name| matches!(name.content, Content::Segment(s) if s.start.revision < lost && lost <= s.end.revision);
    fixture
        .location
        .delete(&Vec::from_iter(fixture.files().await.into_iter().filter(has_it)))
        .await
        .unwrap();
    let error = fixture.open().await.ranges()[0].check_complete().unwrap_err();
    assert_matches!(error, Error::CutShort { last, unreachable } if last.revision == lost - 1 && unreachable == end);

    // A new chain whose base is missing.
    let (fixture, _) = two_bases().await;
    let _ = fixture.put("/missed").await;
    let revision = fixture.put("/d").await;
    ClusterClient::new(fixture.store.channel())
        .compact(CompactRequest { revision })
        .await
        .unwrap();

    let base = fixture.with_writer(options(), fixture.caught_up()).await.ranges()[1].first;
    fixture
        .location
        .delete(&[Name { chain: 2, content: Content::Base(base) }])
        .await
        .unwrap();
    assert_eq!(fixture.open().await.ranges()[0].unreachable.unwrap().revision, revision);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_writer_notices_missing_files_and_becomes_restorable_again() {
    let fixture = Fixture::in_memory().await;
    let delete = async |is_lost: &dyn Fn(Content) -> bool| {
        let names = Vec::from_iter(fixture.files().await.into_iter().filter(|name| is_lost(name.content)));
        fixture.location.delete(&names).await.unwrap();
    };

    let body = async {
        fixture.base().await;
        let lost = fixture.put_durably("/a").await;
        // Merging would write the lost change again.
        let is_merged =
            |backup: &Backup| backup.ranges()[0].segments.iter().filter(|s| s.start.revision >= lost).count() > 3;
        until(async || Some(fixture.open().await).filter(is_merged)).await;
        delete(&|content| matches!(content, Content::Segment(s) if s.start.revision < lost)).await;
        fixture
            .event(|event| *event == Event::SegmentMissing { after_revision: lost - 1 })
            .await;
        fixture.base().await;
        fixture.assert_state(&fixture.caught_up().await, lost).await;

        delete(&|content| matches!(content, Content::Part(..))).await;
        fixture.event(|event| *event == Event::Unrestorable).await;
        fixture.base().await;

        let everything = fixture.location.0.list().await.unwrap().into_iter().map(|(name, _)| name);
        fixture.location.0.delete(everything.collect()).await.unwrap();
        fixture
            .event(|event| matches!(event, Event::Retrying { error } if error.contains("deleted")))
            .await;
        fixture.base().await;

        let revision = fixture.put_durably("/b").await;
        let backup = fixture.open().await;
        fixture.assert_state(&backup, revision).await;
        assert_eq!(backup.ranges()[0].gap.as_deref(), Some("files of the backup were deleted"));
        assert_eq!(problems(&backup).await, [""; 0]);
    };

    // The files are listed at least once per retention.
    fixture
        .with_writer(Options { retention: Duration::from_secs(3), ..options() }, body)
        .await;
}
