//! The `Inspect` service: usage and deleted keys.

use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::inspect_client::InspectClient;
use kuorum_proto::v1::{CompactRequest, DeletionsRequest, UsageReport, UsageRequest};
use kuorum_storage_testing::{Client, delete, put};
use tonic::Code;
use tonic::transport::Channel;

use super::cluster::Cluster;

const OPERATOR: &str = "kuorum:operator";

async fn start() -> (Cluster, Client) {
    let cluster = Cluster::start(1).await;
    cluster.leader().await;
    let client = Client::new(cluster.front_end());
    (cluster, client)
}

fn channel(cluster: &Cluster, organization: &str) -> Channel {
    cluster
        .pki
        .channel(&cluster.configs["m1"].listen_client_urls[0], "client", organization)
}

async fn usage(cluster: &Cluster, organization: &str, prefix: &str) -> Result<UsageReport, Code> {
    let mut client = InspectClient::new(channel(cluster, organization));
    let response = client
        .usage(UsageRequest { prefix: prefix.into(), limit: 10, recursive: false })
        .await
        .map_err(|s| s.code())?;
    Ok(response.into_inner().message().await.unwrap().unwrap().report.unwrap())
}

async fn deletions(cluster: &Cluster, organization: &str, revision: u64) -> Result<Vec<bytes::Bytes>, Code> {
    let mut client = InspectClient::new(channel(cluster, organization));
    let response = client
        .deletions(DeletionsRequest { prefix: "/a/".into(), revision })
        .await
        .map_err(|s| s.code())?;
    Ok(response
        .into_inner()
        .message()
        .await
        .map_err(|status| status.code())?
        .unwrap()
        .keys)
}

async fn compact(cluster: &Cluster, revision: u64) {
    ClusterClient::new(channel(cluster, OPERATOR))
        .compact(CompactRequest { revision })
        .await
        .unwrap();
}

#[tokio::test(start_paused = true)]
async fn usage_adds_up_to_what_the_quota_counts() {
    let (cluster, client) = start().await;
    let kept = "/a/core/pods/x/kept";
    let gone = "/a/core/pods/y/gone";
    let mut revisions = Vec::new();
    for op in [put(kept, "1"), put(gone, "22"), put(kept, "333"), delete(gone), put(gone, "4"), delete(gone)] {
        revisions.push(client.commit(vec![], vec![op]).await.unwrap());
    }

    for compacted in [None].into_iter().chain(revisions.into_iter().map(Some)) {
        if let Some(revision) = compacted {
            compact(&cluster, revision).await;
        }
        let report = usage(&cluster, OPERATOR, "/a").await.unwrap();
        let total = report.total.unwrap();
        assert_eq!((total.objects, total.bytes), (1, kept.len() as u64 + 3));
        assert_eq!(total.bytes + total.history_bytes, report.store_bytes, "compacted at {compacted:?}");

        // The window holds all writes, unless the machine has taken a minute for them.
        if compacted.is_none() && report.window_ms < 50_000 {
            let writes: Vec<_> = report.most_written.iter().map(|row| (row.name.as_str(), row.writes)).collect();
            assert_eq!(writes, [("gone", 4), ("kept", 2)]);
        }
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn usage_is_of_one_cluster_and_for_those_who_may_read_it() {
    let (cluster, client) = start().await;
    let keys = ["/a", "/a/nested", "/b"].map(|prefix| put(&format!("{prefix}/core/namespaces/kube-system"), "v"));
    client.commit(vec![], keys.into()).await.unwrap();
    for organization in [OPERATOR, "kuorum:front-end", "kuorum:front-end:/a"] {
        assert_eq!(usage(&cluster, organization, "/a").await.unwrap().total.unwrap().objects, 1, "{organization}");
    }

    for (organization, prefix) in [("kuorum:front-end:/a", "/b"), ("kuorum:front-end:/a", "/"), ("kuorum:peer", "/a")] {
        assert_eq!(usage(&cluster, organization, prefix).await, Err(Code::PermissionDenied), "{organization}");
    }
    assert_eq!(usage(&cluster, OPERATOR, "").await, Err(Code::InvalidArgument));
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn deletions_are_of_keys_that_existed_at_the_revision() {
    let (cluster, client) = start().await;
    let before = client
        .commit(vec![], vec![put("/a/kept", ""), put("/a/old", ""), put("/b/old", "")])
        .await
        .unwrap();
    client
        .commit(vec![], vec![put("/a/new", ""), put("/a/kept", "2")])
        .await
        .unwrap();

    let after = client
        .commit(vec![], ["/a/old", "/a/new", "/b/old"].map(delete).into())
        .await
        .unwrap();
    assert_eq!(deletions(&cluster, OPERATOR, before).await.unwrap(), ["/a/old"]);

    for revision in [after, u64::MAX] {
        assert_eq!(deletions(&cluster, OPERATOR, revision).await, Ok(vec![]));
    }
    assert_eq!(deletions(&cluster, "kuorum:front-end:/a", before).await, Err(Code::PermissionDenied));
    compact(&cluster, after).await;
    assert_eq!(deletions(&cluster, OPERATOR, before).await, Err(Code::OutOfRange));
    cluster.shutdown().await;
}
