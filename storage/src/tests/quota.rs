//! At the quota, the change log is compacted before puts are rejected, and the NOSPACE alarm clears itself.

use std::time::Duration;

use kuorum_proto::v1;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::txn_result::rejected::Code;
use kuorum_storage_testing::{Client, delete, put};
use kuorum_test_support::wait::until_true;

use super::embedded;
use crate::config::{Config, Retention};
use crate::member::embedded::Embedded;

const QUOTA: u64 = 1 << 20;
/// Twenty values fit into the quota.
const VALUE_BYTES: usize = 50_000;

struct Fixture {
    store: Embedded,
    client: Client,
    _directory: tempfile::TempDir,
}

impl Fixture {
    async fn start(retention: Duration) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let config = Config {
            data_dir: directory.path().into(),
            quota_backend_bytes: QUOTA,
            auto_compaction_retention: Retention::Period(retention),
            ..Config::defaults()
        };
        let store = embedded::with_config(config).await.unwrap();
        Self {
            client: Client::new(vec![store.channel()]),
            store,
            _directory: directory,
        }
    }

    async fn status(&self) -> v1::StatusResponse {
        ClusterClient::new(self.store.channel())
            .status(v1::StatusRequest::default())
            .await
            .unwrap()
            .into_inner()
    }

    /// Returns false if the put is rejected for lack of space.
    async fn put(&self, key: &str, bytes: usize) -> bool {
        match self.client.write(vec![], vec![put(key, vec![0; bytes])]).await.unwrap() {
            Outcome::Committed(_) => true,
            Outcome::Rejected(rejected) if rejected.code() == Code::NoSpace => false,
            other => panic!("{other:?}"),
        }
    }

    /// Writes to `key(0)`, `key(1)` and so on until a put is rejected, and returns how many were accepted.
    async fn fill(&self, key: impl Fn(usize) -> String) -> usize {
        let mut written = 0;
        while written < 100 && self.put(&key(written), VALUE_BYTES).await {
            written += 1;
        }
        written
    }

    async fn wait_for_no_alarm(&self) {
        until_true("the alarm is cleared", async || self.status().await.alarms.is_empty()).await;
    }
}

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true)]
async fn the_oldest_changes_make_room_for_puts() {
    let fixture = Fixture::start(HOUR).await;
    assert!(fixture.put("/one", VALUE_BYTES).await);

    let mut session = fixture.client.session(0, "/", fixture.status().await.revision).await.unwrap();
    for written in 1..=100 {
        assert!(fixture.put("/one", VALUE_BYTES).await, "put {written}");
        session.fence().await.unwrap();
        let status = fixture.status().await;
        assert!(status.alarms.is_empty() && status.db_in_use_bytes <= QUOTA, "{status:?}");
        assert!(status.revision - status.compact_revision >= written.min(8), "the newest changes stay: {status:?}");
    }
    assert_eq!(session.events.len(), 100);
    fixture.store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn concurrent_puts_are_not_rejected_for_each_others_changes() {
    let fixture = Fixture::start(HOUR).await;
    let writer = async |key: &str| {
        let client = Client::new(vec![fixture.store.channel()]);
        for _ in 0..30 {
            client.commit(vec![], vec![put(key, vec![0; 2 * VALUE_BYTES])]).await.unwrap();
        }
    };
    tokio::join!(writer("/a"), writer("/b"), writer("/c"), writer("/d"));
    fixture.store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn the_alarm_stays_until_deletes_have_freed_a_tenth() {
    let fixture = Fixture::start(HOUR).await;
    assert_eq!(fixture.fill(|i| format!("/quota/{i}")).await, 20);
    assert_eq!(fixture.status().await.alarms.len(), 1);

    let range = v1::RangeRequest {
        start: "/quota/".into(),
        end: "/quota0".into(),
        ..Default::default()
    };
    assert_eq!(fixture.client.range(0, range).await.unwrap().1.len(), 20);

    fixture.client.commit(vec![], vec![delete("/quota/0")]).await.unwrap();
    assert!(!fixture.put("/small", 0).await, "91% of the quota is in use");
    fixture.client.commit(vec![], vec![delete("/quota/1")]).await.unwrap();
    fixture.wait_for_no_alarm().await;
    assert_eq!(fixture.fill(|i| format!("/again/{i}")).await, 2);

    fixture
        .client
        .commit(vec![], vec![delete("/again/0"), delete("/again/1")])
        .await
        .unwrap();
    assert!(fixture.put("/at-once", VALUE_BYTES).await);
    fixture.store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_put_larger_than_the_free_space_does_not_block_others() {
    let fixture = Fixture::start(HOUR).await;
    assert!(!fixture.put("/huge", QUOTA as usize).await);
    assert_eq!(fixture.status().await.alarms, [""; 0]);
    assert!(fixture.put("/small", VALUE_BYTES).await);
    fixture.store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn without_automatic_compaction_only_the_operator_discards_changes() {
    let fixture = Fixture::start(Duration::ZERO).await;
    assert_eq!(fixture.fill(|_| "/one".into()).await, 20);
    let status = fixture.status().await;
    assert_eq!((status.compact_revision, status.alarms.len()), (0, 1));

    let mut operator = ClusterClient::new(fixture.store.channel());
    operator
        .compact(v1::CompactRequest { revision: status.revision })
        .await
        .unwrap();
    fixture.wait_for_no_alarm().await;
    assert!(fixture.put("/one", VALUE_BYTES).await);
    fixture.store.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn events_leave_room_for_other_objects() {
    for retention in [Duration::ZERO, Duration::from_secs(300)] {
        let fixture = Fixture::start(retention).await;
        let event = |number: usize| format!("/registry/core/events/default/{number}");

        assert_eq!(fixture.fill(event).await, 16, "eight tenths of the quota");
        let outcome = fixture.client.write(vec![], vec![put(&event(0), vec![0; VALUE_BYTES])]).await;
        let Ok(Outcome::Rejected(rejected)) = outcome else {
            panic!("{outcome:?}")
        };
        assert!(rejected.message.starts_with("Events are rejected to leave room"), "{rejected:?}");

        assert!(fixture.put("/registry/coordination.k8s.io/leases/default/a", VALUE_BYTES).await);
        assert!(fixture.put("/registry/example.com/core/events/a", VALUE_BYTES / 2).await);
        assert!(fixture.status().await.alarms.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn events_are_accepted_again_once_others_are_gone() {
    let fixture = Fixture::start(Duration::from_secs(300)).await;
    let event = |number: usize| format!("/registry/core/events/default/{number}");
    let written = fixture.fill(event).await;

    fixture.client.commit(vec![], vec![delete(&event(0))]).await.unwrap();
    assert!(fixture.put(&event(written), VALUE_BYTES).await);
}
