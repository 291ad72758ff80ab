//! The leader's times: in the store, and as moments of a backup.

use std::assert_matches;

use kuorum_proto::v1::backup_client::BackupClient;
use kuorum_proto::v1::{Change, ChangeBatch, HistoryRequest, Position, RevisionAtRequest};
use kuorum_storage_testing::put_with_ttl;

use super::*;
use crate::name::{Content, Segment};
use crate::{Moment, frame, now_ms};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn changes_keep_the_time_at_which_they_were_made_and_keys_their_expiry() {
    let fixture = Fixture::start().await;
    let expiring = async |key| fixture.client.commit(vec![], vec![put_with_ttl(key, "", 3600)]).await.unwrap();
    let after_revision = expiring("/in-the-base").await;
    fixture.with_writer(options(), fixture.base()).await;

    // The backup gets these changes later, from the history on disk.
    let mut made = Vec::new();
    for key in ["/a", "/b", "/c"] {
        let before = now_ms();
        let revision = expiring(key).await;
        let after = now_ms();
        made.push((revision, before..=after));
        until(async || (now_ms() > after + 1).then_some(())).await;
    }

    let fixture = fixture.switch_to("store", |_| ()).await;
    let up_to_revision = fixture.put("/last").await;
    let backup = fixture.with_writer(options(), fixture.caught_up()).await;

    let request = HistoryRequest { after_revision, up_to_revision, ..Default::default() };
    for (event, (revision, span)) in fixture.client.history(0, request).await.unwrap().iter().zip(made) {
        assert!(event.revision == revision && span.contains(&event.time_ms), "{event:?} {span:?}");
        let request = RevisionAtRequest { time_ms: event.time_ms };
        let found = BackupClient::new(fixture.store.channel())
            .revision_at(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!((found.revision, found.time_ms), (revision, event.time_ms));

        let point = backup.resolve(When::Time(event.time_ms + 1)).await.unwrap();
        assert_eq!(point.moment, Moment { revision, time_ms: event.time_ms });
    }

    let oldest = BackupClient::new(fixture.store.channel())
        .revision_at(RevisionAtRequest { time_ms: 1 })
        .await;
    assert_eq!(oldest.unwrap().into_inner().revision, after_revision);

    let records = records(&backup, &backup.ranges()[0].end(), |key| key.len() != 2 || key == b"/b").await;
    let [changed, in_base, permanent] = &records[..] else {
        panic!("{records:?}")
    };
    assert!(
        [changed, in_base]
            .iter()
            .all(|record| (3000..4200).contains(&record.ttl_seconds)),
        "{records:?}"
    );
    assert_eq!(permanent.ttl_seconds, 0);
}

/// Writes a backup with a base of revision 1 at 100 s, and a frame with one change at each of `seconds`.
async fn backup_with_times(location: Location, seconds: &[u64], frames_per_segment: usize) -> Backup {
    let name = |content| Name { chain: 1, content };
    let mut end = Moment { revision: 1, time_ms: 100_000 };
    location.put(name(Content::Base(end)), "".into()).await.unwrap();

    for segment in seconds.chunks(frames_per_segment) {
        let start = end;
        let mut frames: Vec<u8> = Vec::new();
        for second in segment {
            let revision = end.revision + 1;
            let time_ms = second * 1000;
            let position = Some(Position { revision, ..Position::default() });
            let changes = vec![Change { revision, time_ms, ..Change::default() }];
            let batch = ChangeBatch { after_revision: end.revision, position, time_ms, changes };
            frames.extend_from_slice(&frame::encode(&batch));
            end = Moment { revision, time_ms };
        }

        location
            .put(name(Content::Segment(Segment { start, end })), frames.into())
            .await
            .unwrap();
    }
    Backup::open(location).await.unwrap()
}

#[tokio::test]
async fn an_ambiguous_time_names_its_candidates_before_and_after_a_merge() {
    for frames_per_segment in [1, 2, 6] {
        let root = tempfile::tempdir().unwrap();
        let seconds = [110, 150, 130, 140, 160, 170];
        let backup = backup_with_times(Location::directory(root.path()), &seconds, frames_per_segment).await;

        for (time_ms, revision) in [(100_000, 1), (109_999, 1), (165_000, 6), (170_000, 7)] {
            assert_eq!(backup.resolve(When::Time(time_ms)).await.unwrap().moment.revision, revision, "{time_ms}");
        }

        let message = backup.resolve(When::Time(135_000)).await.unwrap_err().to_string();
        let expected = [
            "  --revision 2: from 1970-01-01T00:01:50.000Z until 1970-01-01T00:02:30.000Z",
            "  --revision 4: from 1970-01-01T00:02:10.000Z until 1970-01-01T00:02:20.000Z",
        ];
        assert!(message.contains("clock") && message.lines().skip(1).eq(expected), "{message}");

        let error = backup.resolve(When::Time(900_000)).await.unwrap_err();
        assert_matches!(error, Error::Outside { .. }, "{error}");
        assert!(
            error
                .to_string()
                .ends_with("revision 7 at 1970-01-01T00:02:50.000Z: use --revision 7"),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_leader_that_is_behind_does_not_extend_the_backup_into_the_past() {
    let root = tempfile::tempdir().unwrap();
    let backup = backup_with_times(Location::directory(root.path()), &[110, 20, 130], 1).await;
    let error = backup.resolve(When::Time(50_000)).await.unwrap_err();
    assert!(
        error
            .to_string()
            .contains("none: the history begins at 1970-01-01T00:01:40.000Z"),
        "{error}"
    );
}

#[tokio::test]
async fn the_base_of_an_empty_store_has_a_time() {
    let root = tempfile::tempdir().unwrap();
    let location = Location::directory(root.path());
    let base = Moment { revision: 0, time_ms: 100_000 };
    location
        .put(Name { chain: 1, content: Content::Base(base) }, "".into())
        .await
        .unwrap();

    let backup = Backup::open(location).await.unwrap();
    assert_eq!(backup.resolve(When::Time(100_000)).await.unwrap().moment, base);
    assert_matches!(backup.resolve(When::Time(99_999)).await, Err(Error::Outside { .. }));
}
