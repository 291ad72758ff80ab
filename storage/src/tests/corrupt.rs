//! A member with silently corrupted data is detected and stops serving.

use std::time::Duration;

use kuorum_proto::v1;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_storage_testing::{Client, put};
use kuorum_test_support::wait::{until_some, until_true};
use tonic::Code;

use super::cluster::Cluster;
use crate::engine::{Batch, StateLocation};
use crate::mvcc::{Alarm, key};

/// Flips a bit of a value on a stopped member. The write goes through RocksDB, so block checksums cannot detect it.
fn damage(cluster: &Cluster, name: &str, user_key: &str) {
    let engine = StateLocation::Disk(cluster.configs[name].data_dir.join("state"))
        .open()
        .unwrap();
    let row_key = key::current(user_key.as_bytes());
    let mut row = engine.get(&row_key).unwrap().expect("the key is there");
    *row.last_mut().unwrap() ^= 1;

    let mut batch = Batch::default();
    batch.put(&row_key, &row);
    engine.write(batch).unwrap();
    engine.flush().unwrap();
}

async fn alarms(cluster: &Cluster, name: &str) -> Vec<v1::ActiveAlarm> {
    let result = cluster.operator(name).alarm(v1::AlarmRequest::default()).await;
    result.map(|response| response.into_inner().alarms).unwrap_or_default()
}

async fn wait_for_alarms(cluster: &Cluster, name: &str) -> Vec<v1::ActiveAlarm> {
    until_some("an alarm", async || Some(alarms(cluster, name).await).filter(|alarms| !alarms.is_empty())).await
}

#[tokio::test(start_paused = true)]
async fn corrupt_member_is_detected_and_stops_serving() {
    let check = |config: &mut crate::Config| config.corrupt_check_time = Duration::from_millis(300);
    let mut cluster = Cluster::start_with(3, check).await;
    let leader = cluster.leader().await;
    let client = Client::new(cluster.front_end());
    for i in 0..20 {
        client
            .commit(vec![], vec![put(&format!("/corrupt/{i}"), "right")])
            .await
            .unwrap();
    }

    cluster.assert_same_hash().await;
    assert_eq!(alarms(&cluster, &leader).await, []);

    let (bad, position) = match leader.as_str() {
        "m3" => ("m2", 1),
        _ => ("m3", 2),
    };
    cluster.stop(bad).await;
    damage(&cluster, bad, "/corrupt/7");
    cluster.launch(bad).await;

    let active = wait_for_alarms(&cluster, &leader).await;
    let members = cluster
        .operator(&leader)
        .member_list(v1::MemberListRequest {})
        .await
        .unwrap()
        .into_inner()
        .members;
    let id = members.iter().find(|member| member.name == bad).unwrap().id;
    assert_eq!(active, [v1::ActiveAlarm { member_id: id, kind: Alarm::CORRUPT.into() }]);

    // The member rejects clients but still reports its status to operators.
    let channels = cluster.front_end();
    let mut corrupt_client = StoreClient::new(channels[position].clone());
    let range = || v1::RangeRequest { start: "/corrupt/7".into(), ..Default::default() };
    let is_rejected = async || {
        corrupt_client
            .range(range())
            .await
            .is_err_and(|status| status.code() == Code::DataLoss)
    };
    until_true("the alarm reaches the member", is_rejected).await;
    let open = v1::SessionRequest { request: None };
    assert_eq!(corrupt_client.session(tokio_stream::iter([open])).await.unwrap_err().code(), Code::DataLoss);

    let write = v1::WriteRequest::default();
    assert_eq!(corrupt_client.write(tokio_stream::iter([write])).await.unwrap_err().code(), Code::DataLoss);
    let history = v1::HistoryRequest::default();
    assert_eq!(corrupt_client.history(history).await.unwrap_err().code(), Code::DataLoss);

    let snapshot = cluster.operator(bad).snapshot(v1::SnapshotRequest::default()).await;
    assert_eq!(snapshot.unwrap_err().code(), Code::DataLoss);
    let status = cluster
        .operator(bad)
        .status(v1::StatusRequest::default())
        .await
        .unwrap()
        .into_inner();
    assert_eq!(status.alarms, [format!("{id}:CORRUPT")]);

    // The others go on, also with writes.
    let healthy: Vec<_> = (0..3)
        .filter(|index| *index != position)
        .map(|index| channels[index].clone())
        .collect();
    let client = Client::new(healthy);
    client.commit(vec![], vec![put("/corrupt/other", "right")]).await.unwrap();
    client.commit(vec![], vec![put("/corrupt/new", "")]).await.unwrap();

    // The member gives up leadership if it is made leader.
    let _ = cluster.operator(&leader).move_leader(v1::MemberIdRequest { id }).await;
    until_true("another member leads", async || cluster.leader().await != bad).await;
    client.commit(vec![], vec![put("/corrupt/after", "")]).await.unwrap();

    // The alarm returns if it is disarmed without a repair. After the key is rewritten, the member serves again.
    let disarm = || v1::AlarmRequest { disarm: true, member_id: id, kind: Alarm::CORRUPT.into() };
    assert_eq!(cluster.operator(&leader).alarm(disarm()).await.unwrap().into_inner().alarms, []);
    assert_eq!(wait_for_alarms(&cluster, &leader).await, active);

    client.commit(vec![], vec![put("/corrupt/7", "right again")]).await.unwrap();
    until_true("the member serves again", async || {
        let serves = alarms(&cluster, &leader).await.is_empty() && corrupt_client.range(range()).await.is_ok();
        // A check that started before the repair can raise the alarm once more.
        if !serves {
            cluster.operator(&leader).alarm(disarm()).await.unwrap();
        }
        serves
    })
    .await;
    cluster.assert_same_hash().await;
    assert_eq!(alarms(&cluster, &leader).await, []);
    cluster.shutdown().await;
}
