//! Damaged, truncated and missing files are found, and never restore as other data.

use super::*;
use crate::name::{Content, Name};
use crate::{Error, catalog, frame};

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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damage_to_any_file_is_found_and_the_named_moment_restores() {
    let (fixture, names) = two_bases().await;
    let range = fixture.open().await.ranges()[0].clone();
    let (mut directories, mut failed, mut avoided) = ((0..).map(|number| format!("restored-{number}")), 0, 0);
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

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn verify_finds_a_lost_change_and_a_lost_segment() {
    let (fixture, names) = two_bases().await;
    let first_change = fixture.open().await.ranges()[0].first.revision + 1;
    let has_it = |content: Content| match content {
        Content::Segment(segment) => (segment.start.revision + 1..=segment.end.revision).contains(&first_change),
        _ => false,
    };
    let name = names.into_iter().find(|name| has_it(name.content)).unwrap();

    // The checksums are right, as after a bug in the writer.
    let (mut intact, mut rewritten) = (fixture.location.get(name).await.unwrap().unwrap(), Vec::new());
    while !intact.is_empty() {
        let mut batch = frame::decode(&mut intact).unwrap();
        batch.changes.retain(|change| change.revision != first_change);
        rewritten.extend(frame::encode(&batch));
    }
    fixture.location.put(name, rewritten.into()).await.unwrap();
    assert!(problems(&fixture.open().await).await[0].contains("differs from the previous base"));

    let all = fixture.location.list().await.unwrap().into_iter().map(|(name, _)| name);
    fixture.location.delete(&Vec::from_iter(all.filter(|name| has_it(name.content)))).await.unwrap();
    let backup = fixture.open().await;
    assert!(problems(&backup).await[0].contains("is missing"));
    assert_eq!(backup.ranges()[1].gap.as_deref(), Some("segments are missing"));
    assert!(matches!(backup.resolve(When::Revision(first_change)).await, Err(Error::Outside { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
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
