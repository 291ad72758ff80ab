//! `--prefix-quota-bytes`: a prefix at its quota can only delete, and the others go on.

use kuorum_proto::v1::prefixes_client::PrefixesClient;
use kuorum_proto::v1::txn_result::Outcome;
use kuorum_proto::v1::txn_result::rejected::Code;
use kuorum_proto::v1::{CompactRequest, ListPrefixesRequest, PrefixQuota};
use kuorum_storage_testing::{Client, delete, put};
use kuorum_test_support::wait::until_true;

use super::cluster::Cluster;

/// Ten values fit into the quota, with their overhead.
const QUOTA: u64 = 210_000;
const VALUE_BYTES: usize = 20_000;

async fn start(members: usize) -> Cluster {
    let rules = vec![format!("/*={QUOTA}").parse().unwrap()];
    let cluster = Cluster::start_with(members, |config| config.prefix_quota_bytes.clone_from(&rules)).await;
    client(&cluster)
        .commit(vec![], vec![put("/a/core/namespaces/kube-system", "")])
        .await
        .unwrap();
    cluster
}

fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.front_end())
}

/// Writes to `key(0)`, `key(1)` and so on. Returns how many puts were accepted, and why the next one was not.
async fn fill(client: &Client, key: impl Fn(usize) -> String) -> (usize, String) {
    for written in 0..100 {
        if let Outcome::Rejected(rejected) = client
            .write(vec![], vec![put(&key(written), vec![0; VALUE_BYTES])])
            .await
            .unwrap()
        {
            assert_eq!(rejected.code(), Code::NoSpace);
            assert!(rejected.is_prefix_quota);
            return (written, rejected.message);
        }
    }
    panic!("no put was rejected");
}

/// Returns what a member reports for `/a`.
async fn quota(cluster: &Cluster, name: &str) -> Option<PrefixQuota> {
    let channel = cluster
        .pki
        .channel(&cluster.configs[name].listen_client_urls[0], "operator", "kuorum:operator");
    PrefixesClient::new(channel)
        .list(ListPrefixesRequest {})
        .await
        .ok()?
        .into_inner()
        .prefixes[0]
        .quota
}

#[tokio::test(start_paused = true)]
async fn quota_holds_under_a_new_leader_and_after_a_restart() {
    let mut cluster = start(3).await;
    let client = client(&cluster);
    let (written, message) = fill(&client, |number| format!("/a/{number}")).await;
    assert_eq!(written, 10);
    assert!(message.starts_with("prefix quota exceeded: the objects under /a take 2011"), "{message}");
    assert_eq!(fill(&client, |number| format!("/b/{number}")).await.0, 10);

    let leader = cluster.leader().await;
    cluster.stop(&leader).await;
    assert_eq!(fill(&client, |number| format!("/a/more/{number}")).await.0, 0);
    client.commit(vec![], vec![delete("/a/0"), delete("/a/1")]).await.unwrap();
    assert_eq!(fill(&client, |number| format!("/a/more/{number}")).await.0, 2);

    cluster.launch(&leader).await;
    let other = cluster.names().into_iter().find(|name| *name != leader).unwrap();
    until_true("a recount agrees with the running count", async || {
        let recounted = quota(&cluster, &leader).await;
        recounted.is_some() && recounted == quota(&cluster, &other).await
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn change_log_of_one_key_is_limited_until_it_is_compacted() {
    let mut cluster = start(1).await;
    let client = client(&cluster);
    let (written, message) = fill(&client, |_| "/a/one".into()).await;
    assert_eq!(written, 20);
    assert!(message.contains("/a and their history"), "{message}");
    let revision = client.commit(vec![], vec![put("/b/x", "")]).await.unwrap();

    // Five values become free, whether the member has counted them as they came or after a restart.
    for (compacted, restarts) in [(revision - 15, false), (revision - 10, true)] {
        if restarts {
            cluster.stop("m1").await;
            cluster.launch("m1").await;
            assert_eq!(fill(&client, |_| "/a/one".into()).await.0, 0);
        }

        cluster
            .operator("m1")
            .compact(CompactRequest { revision: compacted })
            .await
            .unwrap();
        assert_eq!(fill(&client, |_| "/a/one".into()).await.0, 5);
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn events_leave_room_for_the_other_objects_of_their_prefix() {
    let cluster = start(1).await;
    let client = client(&cluster);

    let (events, reason) = fill(&client, |number| format!("/a/core/events/default/{number}")).await;
    assert_eq!(events, 8);
    assert!(reason.contains("Events are rejected to leave room for other objects, because /a has"), "{reason}");

    let (others, _) = fill(&client, |number| format!("/a/core/secrets/default/{number}")).await;
    assert_eq!(others, 2);
}
