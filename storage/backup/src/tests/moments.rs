//! The leader's times: in the store, and as moments of a backup.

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
        let (revision, after) = (expiring(key).await, now_ms());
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
        let found = BackupClient::new(fixture.store.channel()).revision_at(request).await.unwrap().into_inner();
        assert_eq!((found.revision, found.time_ms), (revision, event.time_ms));
        let point = backup.resolve(When::Time(event.time_ms + 1)).await.unwrap();
        assert_eq!(point.moment, Moment { revision, time_ms: event.time_ms });
    }
    let oldest = BackupClient::new(fixture.store.channel()).revision_at(RevisionAtRequest { time_ms: 1 }).await;
    assert_eq!(oldest.unwrap().into_inner().revision, after_revision);
    let records = records(&backup, &backup.ranges()[0].end(), |key| key.len() != 2 || key == b"/b").await;
    let [changed, in_base, permanent] = &records[..] else { panic!("{records:?}") };
    assert!([changed, in_base].iter().all(|record| (3000..4200).contains(&record.ttl_seconds)), "{records:?}");
    assert_eq!(permanent.ttl_seconds, 0);
}

#[tokio::test]
async fn a_clock_that_leaps_misplaces_only_the_changes_that_it_has_stamped() {
    let root = tempfile::tempdir().unwrap();
    let location = Location::directory(root.path());
    let put = async |content, bytes| location.put(Name { chain: 1, content }, bytes).await.unwrap();
    let mut start = Moment { revision: 1, time_ms: 1000 };
    put(Content::Base(start), "".into()).await;
    for (revision, time_ms) in (2..).zip([1010, 1500, 1030, 1040, 5, 1060, 1070]) {
        let position = Some(Position { revision, ..Position::default() });
        let changes = vec![Change { revision, time_ms, ..Change::default() }];
        let end = Moment { revision, time_ms };
        let batch = ChangeBatch { after_revision: start.revision, position, time_ms, changes };
        put(Content::Segment(Segment { start, end }), frame::encode(&batch)).await;
        start = end;
    }
    let backup = Backup::open(location.clone()).await.unwrap();
    for (time_ms, revision) in [(1000, 1), (1009, 1), (1010, 2), (1030, 4), (1039, 4), (1065, 7)] {
        let resolved = backup.resolve(When::Time(time_ms)).await.unwrap().moment.revision;
        assert_eq!(resolved, revision, "{time_ms}");
    }
    let error = backup.resolve(When::Time(10_000)).await.unwrap_err();
    assert!(matches!(error, Error::Outside { nearest, .. } if nearest == start));
    assert!(error.to_string().ends_with("revision 8 at 1970-01-01T00:00:01.070Z: use --revision 8"), "{error}");
}
