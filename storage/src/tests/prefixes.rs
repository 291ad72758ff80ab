//! Clusters that share a store: confined certificates, and the `Prefixes` service.

use std::assert_matches;

use kuorum_proto::prefix::{INCOMPLETE_KEY, OWNS_NESTED_KEY, RESTORED_KEY};
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::inspect_client::InspectClient;
use kuorum_proto::v1::prefixes_client::PrefixesClient;
use kuorum_proto::v1::restore_prefix_request::{Begin, End, Request as Step};
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::{self, Fingerprint, Position, RangeRequest, Record, RestorePrefixRequest};
use kuorum_storage_testing::{Client, compare, delete, put, put_with_ttl};
use kuorum_test_support::wait::until_true;
use tonic::transport::Channel;
use tonic::{Code, Status};

use super::cluster::Cluster;
use crate::mvcc::TXN_OPS_MAX;

pub const NAMESPACE: &str = "core/namespaces/kube-system";

/// One member at the newest feature level.
pub struct Fixture {
    pub cluster: Cluster,
    /// A front-end that is not confined.
    pub all: Client,
}

impl Fixture {
    pub async fn start(quota_bytes: u64) -> Self {
        let cluster = Cluster::start_with(1, |config| {
            config.require_certificate_roles = false;
            config.quota_backend_bytes = quota_bytes;
        })
        .await;
        cluster.leader().await;

        let fixture = Self { all: Client::new(cluster.front_end()), cluster };
        let is_settled = |status: v1::StatusResponse| status.feature_level >= 2 && status.history.unwrap().id != 0;
        until_true("the level and the ID are set", async || is_settled(fixture.status("kuorum:operator").await)).await;
        fixture
    }

    pub fn channel(&self, organization: &str) -> Channel {
        self.cluster
            .pki
            .channel(&self.cluster.configs["m1"].listen_client_urls[0], "client", organization)
    }

    pub fn confined(&self, prefix: &str) -> Client {
        Client::new(vec![self.channel(&format!("kuorum:front-end:{prefix}"))])
    }

    pub fn prefixes(&self) -> PrefixesClient<Channel> {
        PrefixesClient::new(self.channel("kuorum:operator"))
    }

    pub async fn status(&self, organization: &str) -> v1::StatusResponse {
        ClusterClient::new(self.channel(organization))
            .status(v1::StatusRequest::default())
            .await
            .unwrap()
            .into_inner()
    }

    pub async fn put(&self, keys: impl IntoIterator<Item = String>) -> u64 {
        self.all
            .commit(vec![], keys.into_iter().map(|key| put(&key, "value")).collect())
            .await
            .unwrap()
    }

    async fn keys(&self) -> Vec<String> {
        let (_, kvs, ..) = self.all.range(0, range("/", "0")).await.unwrap();
        kvs.iter().map(|kv| kv.key.escape_ascii().to_string()).collect()
    }

    /// Returns each cluster's prefix, its number of keys, and whether it is incomplete.
    async fn list(&self) -> Vec<(String, u64, bool)> {
        let listed = self
            .prefixes()
            .list(v1::ListPrefixesRequest {})
            .await
            .unwrap()
            .into_inner()
            .prefixes;
        listed
            .into_iter()
            .map(|usage| (usage.prefix, usage.keys, usage.incomplete))
            .collect()
    }

    async fn save(&self, prefix: &str) -> Result<Vec<Record>, Status> {
        let mut chunks = self
            .prefixes()
            .save(v1::PrefixRequest { prefix: prefix.into() })
            .await?
            .into_inner();
        let mut records = Vec::new();
        while let Some(chunk) = chunks.message().await? {
            records.extend(chunk.records);
        }
        Ok(records)
    }

    pub async fn restore(&self, steps: Vec<Step>) -> Result<v1::PrefixProgress, Status> {
        let requests = steps.into_iter().map(|step| RestorePrefixRequest { request: Some(step) });
        Ok(self.prefixes().restore(tokio_stream::iter(requests)).await?.into_inner())
    }

    pub async fn remove(&self, prefix: &str) -> Result<u64, Status> {
        let mut reports = self
            .prefixes()
            .remove(v1::PrefixRequest { prefix: prefix.into() })
            .await?
            .into_inner();
        let mut keys = 0;
        while let Some(report) = reports.message().await? {
            keys = report.keys;
        }
        Ok(keys)
    }
}

pub fn range(start: &str, end: &str) -> RangeRequest {
    RangeRequest {
        start: start.to_owned().into(),
        end: end.to_owned().into(),
        ..Default::default()
    }
}

pub fn begin(prefix: &str, overwrite: bool) -> Step {
    Step::Begin(Begin { prefix: prefix.into(), source_revision: 1 << 40, overwrite })
}

pub fn chunk(records: &[Record]) -> Step {
    Step::Chunk(v1::RecordChunk { records: records.to_vec(), revision: 0 })
}

#[tokio::test(start_paused = true)]
async fn confined_certificate_reaches_only_its_prefix() {
    let fixture = Fixture::start(1 << 30).await;
    let revision = fixture.put(["/a/x", "/ab/x", "/b/x"].map(String::from)).await;
    let a = fixture.confined("/a");

    assert_eq!(a.range(0, range("/a/", "/a0")).await.unwrap().2, 1);
    for (start, end) in [("/b/x", ""), ("/a", "/a0"), ("/a/", "/a1"), ("/ab/", "/ab0"), ("", "/a0")] {
        assert_eq!(a.range(0, range(start, end)).await.unwrap_err().code(), Code::PermissionDenied, "{start} {end}");
    }

    for (prefix, is_allowed) in [("/a/", true), ("/a", false), ("/b/", false), ("", false)] {
        let request = v1::HistoryRequest {
            prefix: prefix.into(),
            after_revision: revision - 3,
            up_to_revision: revision,
            ..Default::default()
        };
        let events = a
            .history(0, request)
            .await
            .map(|events| events.len())
            .map_err(|status| status.code());
        assert_eq!(events, if is_allowed { Ok(1) } else { Err(Code::PermissionDenied) }, "{prefix}");

        let mut session = a.session(0, prefix, revision - 3).await.unwrap();
        assert_eq!(session.fence().await.is_ok(), is_allowed, "{prefix}");
        assert_eq!(session.events.len(), usize::from(is_allowed));
    }

    let strays = [
        (vec![compare("/b/x", 0)], vec![]),
        (vec![], vec![put("/a/y", ""), put("/ab/y", "")]),
        (vec![], vec![delete("/b/x")]),
    ];
    for (compares, ops) in strays {
        let Outcome::Rejected(rejected) = a.write(compares, ops).await.unwrap() else {
            panic!("not rejected")
        };
        assert_eq!(rejected.message, "the certificate is confined to the prefix /a");
    }

    a.commit(vec![compare("/a/x", revision - 2)], vec![delete("/a/x")])
        .await
        .unwrap();
    assert_eq!(fixture.keys().await, ["/ab/x", "/b/x"]);

    // Certificates without a role would have all permissions on this member.
    for organization in ["kuorum:front-end:/a", "kuorum:front-end:", "kuorum:frontend:/a"] {
        let channel = fixture.channel(organization);
        let snapshot = ClusterClient::new(channel.clone())
            .snapshot(v1::SnapshotRequest::default())
            .await;
        assert_eq!(snapshot.unwrap_err().code(), Code::PermissionDenied, "{organization}");

        let list = PrefixesClient::new(channel.clone()).list(v1::ListPrefixesRequest {}).await;
        assert_eq!(list.unwrap_err().code(), Code::PermissionDenied, "{organization}");
        let read = Client::new(vec![channel]).range(0, range("/b/x", "")).await;
        assert_eq!(read.unwrap_err().code(), Code::PermissionDenied, "{organization}");
    }

    let mut other = fixture.all.session(0, "/b/", revision).await.unwrap();
    other.fence().await.unwrap();
    let sees_other = |status: v1::StatusResponse| status.front_ends.iter().any(|front_end| front_end.prefix == "/b/");
    assert!(sees_other(fixture.status("kuorum:operator").await));
    assert!(!sees_other(fixture.status("kuorum:front-end:/a").await));
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn confined_claims_do_not_affect_other_prefixes() {
    let fixture = Fixture::start(1 << 30).await;
    let revision = fixture.put(["/a/x", "/b/x"].map(String::from)).await;
    let a = fixture.confined("/a");
    let history = fixture.status("kuorum:operator").await.history;

    // A right guess of another prefix's event is refused like a revision that does not exist.
    let claim = async |revision, key: &str| {
        let fingerprints = vec![Fingerprint::new(revision, key.as_bytes(), b"value")];
        let request = RangeRequest {
            position: Some(Position { history, revision, fingerprints }),
            ..range("/a/x", "")
        };
        a.range(0, request).await.map(drop).map_err(|status| status.code())
    };
    assert_eq!(claim(revision - 1, "/a/x").await, Ok(()));
    assert_eq!(claim(revision, "/b/x").await, Err(Code::Aborted));
    assert_eq!(claim(revision + 1000, "/a/x").await, Err(Code::Aborted));
    assert_eq!(fixture.status("kuorum:operator").await.history, history);

    // With the id of another client, this would make all its transactions stale.
    let txns = vec![v1::Txn { seq: 1000, compares: vec![], ops: vec![put("/a/y", "")] }];
    let request = v1::WriteRequest {
        client_id: fixture.all.id(),
        acked_below: 1000,
        txns,
        position: None,
    };
    let mut results = a.member(0).write(tokio_stream::once(request)).await.unwrap().into_inner();
    assert_eq!(results.message().await.unwrap().unwrap().results[0].outcome, Some(Outcome::Committed(revision + 1)));
    assert_eq!(fixture.put(["/b/y".to_owned()]).await, revision + 2);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn nested_clusters_are_listed_saved_and_dropped_apart() {
    let fixture = Fixture::start(1 << 30).await;
    let others = [format!("/a/inner/{NAMESPACE}"), format!("/ab/{NAMESPACE}")];
    fixture.put(others.clone()).await;

    // The second key is a custom resource that looks like a cluster.
    fixture
        .put([format!("/a/{NAMESPACE}"), format!("/a/example.com/{NAMESPACE}")])
        .await;
    fixture
        .put((0..TXN_OPS_MAX).map(|number| format!("/a/core/pods/default/{number}")))
        .await;

    let keys = TXN_OPS_MAX as u64 + 2;
    assert_eq!(
        fixture.list().await,
        [("/a".into(), keys, false), ("/a/inner".into(), 1, false), ("/ab".into(), 1, false)]
    );
    assert_eq!(fixture.save("/a").await.unwrap().len() as u64, keys);

    for (no_cluster, code) in [("/a/core", Code::NotFound), ("/", Code::NotFound), ("", Code::InvalidArgument)] {
        assert_eq!(fixture.remove(no_cluster).await.unwrap_err().code(), code, "{no_cluster}");
    }

    let part_of_a = fixture.restore(vec![begin("/a/core", true), Step::End(End {})]).await;
    assert_eq!(part_of_a.unwrap_err().code(), Code::AlreadyExists);
    assert_eq!(fixture.remove("/a").await.unwrap(), keys);
    assert_eq!(fixture.keys().await, others);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn interrupted_restore_is_marked_and_can_be_repeated() {
    let fixture = Fixture::start(1 << 30).await;
    let start = fixture.put([format!("/a/{NAMESPACE}"), format!("/b/{NAMESPACE}")]).await;
    fixture
        .all
        .commit(vec![], vec![put_with_ttl("/a/core/events/default/e", "value", 3600)])
        .await
        .unwrap();

    let mut other = fixture.all.session(0, "/b/", start).await.unwrap();
    let saved = fixture.save("/a").await.unwrap();
    fixture.put(["/a/core/pods/default/later".to_owned()]).await;

    assert_eq!(fixture.restore(vec![begin("/a", false)]).await.unwrap_err().code(), Code::AlreadyExists);
    let stray = Record { key: "/b/x".into(), ..Default::default() };
    for end in [vec![], vec![chunk(&[stray]), Step::End(End {})]] {
        let steps = [vec![begin("/a", true), chunk(&saved[..1])], end].concat();
        assert_eq!(fixture.restore(steps).await.unwrap_err().code(), Code::InvalidArgument);
        assert_eq!(fixture.list().await[0], ("/a".into(), 2, true));
        assert!(fixture.keys().await.contains(&format!("/a/{INCOMPLETE_KEY}")));
        assert_eq!(fixture.save("/a").await.unwrap_err().code(), Code::FailedPrecondition);
    }

    let done = fixture
        .restore(vec![begin("/a", false), chunk(&saved), Step::End(End {})])
        .await
        .unwrap();

    let restored = fixture.save("/a").await.unwrap();
    assert!(
        restored
            .iter()
            .map(|r| (&r.key, &r.value))
            .eq(saved.iter().map(|r| (&r.key, &r.value)))
    );
    assert!(restored.iter().all(|record| record.mod_revision > 1 << 40), "above the revisions of the source");
    assert!((1..=3600).contains(&restored[0].ttl_seconds) && restored[1].ttl_seconds == 0, "{restored:?}");

    let (_, floor, ..) = fixture.all.range(0, range(&format!("/a/{RESTORED_KEY}"), "")).await.unwrap();
    assert_eq!(floor[0].mod_revision, done.revision);

    let revision = fixture.put(["/b/x".to_owned()]).await;
    assert_eq!(other.fence().await, Ok(revision), "the other cluster's session continues");
    assert_eq!(other.events.len(), 1);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn drop_makes_room_in_a_full_store() {
    let fixture = Fixture::start(4 << 20).await;
    fixture.put([format!("/a/{NAMESPACE}"), format!("/small/{NAMESPACE}")]).await;
    for number in 0.. {
        let ops = vec![put(&format!("/a/core/secrets/default/{number}"), vec![0; 200 << 10])];
        if let Outcome::Rejected(_) = fixture.all.write(vec![], ops).await.unwrap() {
            break;
        }
    }
    assert_eq!(fixture.status("kuorum:operator").await.alarms.len(), 1);

    let keys = fixture.keys().await;
    let revision = fixture.status("kuorum:operator").await.revision;
    let refused = fixture.restore(vec![begin("/a", true), Step::End(End {})]).await.unwrap_err();
    assert!(refused.code() == Code::FailedPrecondition && refused.message().contains("nothing was changed"));
    assert_eq!((fixture.keys().await, fixture.status("kuorum:operator").await.revision), (keys, revision));

    for (prefix, alarms) in [("/small", 1), ("/a", 0)] {
        let after_revision = fixture.status("kuorum:operator").await.revision;
        fixture.remove(prefix).await.unwrap();
        let request = v1::HistoryRequest {
            after_revision,
            up_to_revision: after_revision + 2,
            ..Default::default()
        };
        let first = fixture.all.history(0, request).await.unwrap().remove(1);
        assert_eq!(first.key, format!("{prefix}/{INCOMPLETE_KEY}"), "the mark precedes the deletes");

        let has_alarms = async || fixture.status("kuorum:operator").await.alarms.len() == alarms;
        until_true("the alarm shows whether the store is full", has_alarms).await;
    }
    assert_eq!(fixture.keys().await, [""; 0]);

    fixture.put(["/b/x".to_owned()]).await;
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn nested_clusters_of_a_confined_certificate_belong_to_its_prefix() {
    let fixture = Fixture::start(1 << 30).await;
    fixture
        .put([format!("/ab/{NAMESPACE}"), format!("/ab/inner/{NAMESPACE}")])
        .await;

    let a = fixture.confined("/a");
    a.commit(vec![], (0..300).map(|number| put(&format!("/a/{number}/{NAMESPACE}"), "")).collect())
        .await
        .unwrap();
    let disowned = a.write(vec![], vec![delete(&format!("/a/{OWNS_NESTED_KEY}"))]).await.unwrap();
    assert_matches!(disowned, Outcome::Rejected(_));

    let usage = async |prefix: &str, recursive| {
        let request = v1::UsageRequest { prefix: prefix.into(), limit: 1, recursive };
        let mut responses = InspectClient::new(fixture.channel("kuorum:operator"))
            .usage(request)
            .await
            .unwrap();
        let report = responses.get_mut().message().await.unwrap().unwrap().report.unwrap();
        let nested = report.nested.unwrap();
        (report.total.unwrap().objects, nested.count, nested.prefixes.concat())
    };
    assert_eq!(usage("/a", false).await, (300, 300, "/a/0".into()));
    assert_eq!(usage("/ab", false).await, (1, 1, "/ab/inner".into()));
    assert_eq!(usage("/ab", true).await, (2, 1, "/ab/inner".into()));

    let listed = fixture.list().await;
    assert_eq!((listed.len(), &listed[0]), (103, &("/a".into(), 200, false)), "the list stays short");

    let mut reports = fixture
        .prefixes()
        .remove_all(v1::PrefixRequest { prefix: "/a".into() })
        .await
        .unwrap();
    while reports.get_mut().message().await.unwrap().is_some() {}
    assert_eq!(fixture.keys().await, [format!("/ab/{NAMESPACE}"), format!("/ab/inner/{NAMESPACE}")]);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn overwrite_deletes_only_the_nested_clusters_that_the_prefix_owns() {
    let fixture = Fixture::start(1 << 30).await;
    let keys = |prefix| [format!("{prefix}/{NAMESPACE}"), format!("{prefix}/inner/{NAMESPACE}")];
    fixture
        .confined("/a")
        .commit(vec![], keys("/a").map(|key| put(&key, "")).to_vec())
        .await
        .unwrap();
    fixture.put(keys("/b")).await;
    for prefix in ["/a", "/b"] {
        fixture.restore(vec![begin(prefix, true), Step::End(End {})]).await.unwrap();
    }

    let expected = [format!("/a/{RESTORED_KEY}"), format!("/b/inner/{NAMESPACE}"), format!("/b/{RESTORED_KEY}")];
    assert_eq!(fixture.keys().await, expected);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn confined_session_without_open_is_not_listed_and_ends() {
    let fixture = Fixture::start(1 << 30).await;
    let mut silent = fixture.confined("/a").member(0).session(tokio_stream::pending()).await.unwrap();
    assert_eq!(fixture.status("kuorum:operator").await.front_ends, []);

    let mut opened = fixture.confined("/a").session(0, "/a/", 1).await.unwrap();
    opened.fence().await.unwrap();
    assert_eq!(silent.get_mut().message().await.unwrap_err().code(), Code::DeadlineExceeded);
    let listed = fixture.status("kuorum:operator").await.front_ends;
    assert_eq!(Vec::from_iter(listed.iter().map(|front_end| &front_end.prefix)), ["/a/"]);
    fixture.cluster.shutdown().await;
}
