//! A drop or a restore ends the history of a prefix, so that its next tenant learns nothing about the former one.

use std::assert_matches;

use kuorum_proto::Prefix;
use kuorum_proto::prefix::INCOMPLETE_KEY;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::inspect_client::InspectClient;
use kuorum_proto::v1::restore_prefix_request::{End, Request as Step};
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::{self, Record};
use kuorum_storage_testing::{Client, SessionMessage, compare, delete, put};
use tonic::Code;

use super::cluster::Cluster;
use super::prefixes::{Fixture, NAMESPACE, begin, chunk, range};
use crate::mvcc::PrefixEnds;

const SECRET: &str = "core/secrets/former/db";

/// Creates a cluster with a Secret, and returns the revision before it.
async fn create(fixture: &Fixture, prefix: &str) -> u64 {
    fixture
        .put([format!("{prefix}/{NAMESPACE}"), format!("{prefix}/{SECRET}")])
        .await
        - 2
}

/// Returns the Secrets that `client` finds under `prefix`, with every kind of read at every revision from `since` on.
async fn secrets_found(fixture: &Fixture, client: &Client, prefix: &str, since: u64) -> Vec<String> {
    let newest = fixture.status("kuorum:operator").await.revision;
    let (start, end) = (format!("{prefix}/"), format!("{prefix}0"));
    let mut keys = Vec::new();

    // A restore skips revisions.
    for revision in (since..newest).take(20).chain(newest.saturating_sub(20).max(since)..=newest) {
        match client.range(0, v1::RangeRequest { revision, ..range(&start, &end) }).await {
            Ok((_, kvs, ..)) => keys.extend(kvs.into_iter().map(|kv| kv.key)),
            Err(status) => assert_eq!(status.code(), Code::OutOfRange, "{status}"),
        }

        let request = v1::HistoryRequest {
            prefix: start.clone().into(),
            after_revision: revision,
            up_to_revision: newest,
            ..Default::default()
        };
        match client.history(0, request).await {
            Ok(events) => keys.extend(events.into_iter().map(|event| event.key)),
            Err(status) => assert_eq!(status.code(), Code::OutOfRange, "{status}"),
        }

        let mut session = client.session(0, &start, revision).await.unwrap();
        // The fence of a session whose revision has expired fails.
        let _ = session.fence().await;
        keys.extend(session.events.into_iter().map(|event| event.key));
    }

    let mut secrets = Vec::from_iter(keys.iter().map(|key| key.escape_ascii().to_string()));
    secrets.retain(|key| key.ends_with(SECRET));
    secrets.sort();
    secrets.dedup();
    secrets
}

/// Returns whether the usage of `/a`, as `role` is told it, names the former tenant's namespace.
async fn usage_names_former(fixture: &Fixture, role: &str) -> bool {
    let request = v1::UsageRequest { prefix: "/a".into(), limit: 10, recursive: true };
    let mut responses = InspectClient::new(fixture.channel(role)).usage(request).await.unwrap();
    format!("{:?}", responses.get_mut().message().await.unwrap()).contains("former")
}

#[tokio::test(start_paused = true)]
async fn the_next_tenant_finds_nothing_of_a_dropped_one_also_after_a_restart() {
    let mut fixture = Fixture::start(1 << 30).await;
    let since = create(&fixture, "/a").await;
    create(&fixture, "/ab").await;
    assert_eq!(secrets_found(&fixture, &fixture.confined("/a"), "/a", since).await, [format!("/a/{SECRET}")]);
    assert!(usage_names_former(&fixture, "kuorum:front-end:/a").await);

    fixture.remove("/a").await.unwrap();
    let dropped = fixture.status("kuorum:operator").await.revision;
    fixture.put([format!("/a/{NAMESPACE}")]).await;

    for _ in 0..2 {
        let next = fixture.confined("/a");
        assert_eq!(secrets_found(&fixture, &next, "/a", since).await, [""; 0]);
        assert!(!usage_names_former(&fixture, "kuorum:front-end:/a").await);
        assert!(usage_names_former(&fixture, "kuorum:operator").await, "its changes still fill the quota");
        let operator = Client::new(vec![fixture.channel("kuorum:operator")]);
        let old = v1::RangeRequest { revision: dropped - 1, ..range("/a/", "/a0") };
        assert_eq!(operator.range(0, old).await.unwrap_err().code(), Code::OutOfRange);

        let mut expired = next.session(0, "/a/", dropped - 1).await.unwrap();
        assert_eq!(expired.next().await, Ok(SessionMessage::Compacted(dropped)));
        let mut own = next.session(0, "/a/", dropped).await.unwrap();
        own.fence().await.unwrap();
        assert_eq!(own.events.len(), 1, "the next tenant has all of its own history");
        assert_eq!(secrets_found(&fixture, &fixture.confined("/ab"), "/ab", since).await, [format!("/ab/{SECRET}")]);

        fixture.cluster.stop("m1").await;
        fixture.cluster.launch("m1").await;
        fixture.confined("/b").commit(vec![], vec![put("/b/x", "")]).await.unwrap();
    }
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_drop_ends_the_history_of_exactly_the_clusters_that_it_deletes() {
    let fixture = Fixture::start(1 << 30).await;
    let since = create(&fixture, "/a").await;
    for prefix in ["/a/kept", "/b", "/b/dropped", "/c", "/c/inner"] {
        create(&fixture, prefix).await;
    }

    fixture.remove("/a").await.unwrap();
    fixture.remove("/b/dropped").await.unwrap();
    let mut reports = fixture
        .prefixes()
        .remove_all(v1::PrefixRequest { prefix: "/c".into() })
        .await
        .unwrap();
    while reports.get_mut().message().await.unwrap().is_some() {}

    for (tenant, owner) in [("/a", Some("/a/kept")), ("/b", Some("/b")), ("/b/dropped", None), ("/c/inner", None)] {
        let found = secrets_found(&fixture, &fixture.confined(tenant), tenant, since).await;
        assert_eq!(found, Vec::from_iter(owner.map(|owner| format!("{owner}/{SECRET}"))), "{tenant}");
    }
    for running in ["/a/kept", "/b"] {
        let mut session = fixture
            .confined(running)
            .session(0, &format!("{running}/"), since)
            .await
            .unwrap();
        session.fence().await.unwrap();
        assert!(session.events.iter().any(|event| event.key == format!("{running}/{SECRET}")), "{running}");
    }
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_restore_ends_the_history_of_the_cluster_that_it_replaces() {
    let fixture = Fixture::start(1 << 30).await;
    let since = create(&fixture, "/a").await;
    let report = v1::FrontEndReport {
        prefix: "/a".into(),
        id: "former".into(),
        ..Default::default()
    };
    let mut status = ClusterClient::new(fixture.channel("kuorum:front-end:/a"));
    status.report(report).await.unwrap();
    let mut reports = async || {
        let status = status.status(v1::StatusRequest { reports_of: "/a".into() }).await.unwrap();
        status.into_inner().diagnosis.unwrap().reports.len()
    };
    assert_eq!(reports().await, 1);

    let records = [Record { key: format!("/a/{NAMESPACE}").into(), ..Default::default() }];
    fixture
        .restore(vec![begin("/a", true), chunk(&records), Step::End(End {})])
        .await
        .unwrap();

    let next = fixture.confined("/a");
    assert_eq!(secrets_found(&fixture, &next, "/a", since).await, [""; 0]);
    assert_eq!(next.range(0, range("/a/core/", "/a/core0")).await.unwrap().2, 1);
    assert_eq!(reports().await, 0);
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn what_an_interrupted_drop_has_left_is_out_of_reach() {
    let fixture = Fixture::start(1 << 30).await;
    let since = create(&fixture, "/a").await;
    create(&fixture, "/a/inner").await;
    // This is the first transaction of a recursive drop.
    let notice = PrefixEnds::notice_key(&"/a".parse::<Prefix>().unwrap())
        .escape_ascii()
        .to_string();
    let mark = format!("/a/{INCOMPLETE_KEY}");
    fixture
        .all
        .commit(vec![], vec![put(&notice, ""), put(&mark, "")])
        .await
        .unwrap();

    for prefix in ["/a", "/a/inner"] {
        let next = fixture.confined(prefix);
        assert_eq!(secrets_found(&fixture, &next, prefix, since).await, [""; 0]);
        let guess = next
            .write(vec![compare(&format!("{prefix}/{SECRET}"), 0)], vec![])
            .await
            .unwrap();
        assert_matches!(guess, Outcome::Rejected(rejected) if rejected.message.contains("unfinished"));
    }
    assert!(!usage_names_former(&fixture, "kuorum:front-end:/a").await);

    let next = fixture.confined("/a");
    assert_matches!(next.write(vec![], vec![delete(&mark)]).await.unwrap(), Outcome::Rejected(_));
    let (_, from_mark_on, ..) = next.range(0, range(&mark, "/a0")).await.unwrap();
    assert_eq!(Vec::from_iter(from_mark_on.iter().map(|kv| &kv.key)), [&mark], "a front-end can tell why");

    fixture.remove("/a").await.unwrap();
    next.commit(vec![], vec![put("/a/x", "")]).await.unwrap();
    fixture.cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_member_that_may_have_missed_a_drop_serves_no_new_tenant() {
    let mut cluster = Cluster::start(3).await;
    cluster.leader().await;
    cluster.stop("m2").await;
    cluster.stop("m3").await;

    let url = &cluster.configs["m1"].listen_client_urls[0];
    let read = async |organization| {
        let client = Client::new(vec![cluster.pki.channel(url, "client", organization)]);
        client
            .range(0, range("/a/", "/a0"))
            .await
            .map(drop)
            .map_err(|status| status.code())
    };
    assert_eq!(read("kuorum:front-end:/a").await, Err(Code::Unavailable));
    assert_eq!(read("kuorum:front-end").await, Ok(()));
    cluster.shutdown().await;
}
