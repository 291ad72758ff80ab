//! etcd's API: members that are added without a name, etcd's errors, roles and maintenance.

use aws_lc_rs::digest::{SHA256, digest};
use kuorum_etcd::api::alarm_request::Action;
use kuorum_etcd::api::cluster_client::ClusterClient;
use kuorum_etcd::api::kv_client::KvClient;
use kuorum_etcd::api::maintenance_client::MaintenanceClient;
use kuorum_etcd::api::{
    AlarmRequest, AlarmType, Empty, HashKvRequest, Member, MemberAddRequest, MemberIdRequest, MemberListRequest,
    MemberUpdateRequest, RangeRequest,
};
use kuorum_proto::release::SUPPORTED_LEVEL;
use kuorum_proto::v1;
use kuorum_proto::v1::meet_response::Place;
use kuorum_storage_testing::{Client, delete, put};
use kuorum_test_support::wait::{until_some, until_true};
use tonic::transport::Channel;
use tonic::{Code, Request, Status};

use super::cluster::Cluster;
use crate::config::Config;
use crate::snapshot;

/// Long enough that a loaded machine causes no election, whose errors would differ from the expected ones.
const ELECTION_TIMEOUT_MS: u64 = 5000;

async fn start(adjust: impl Fn(&mut Config)) -> Cluster {
    let cluster = Cluster::start_with(1, |config| {
        config.election_timeout = ELECTION_TIMEOUT_MS;
        config.initial_cluster_token = "a token that joining members are not given".into();
        adjust(config);
    })
    .await;
    cluster.leader().await;

    let has_level = async || {
        cluster
            .operator("m1")
            .status(v1::StatusRequest::default())
            .await
            .unwrap()
            .into_inner()
            .feature_level
    };
    until_true("the feature level is committed", async || has_level().await > 1).await;
    cluster
}

fn channel_as(cluster: &Cluster, name: &str, organization: &str) -> Channel {
    cluster
        .pki
        .channel(&cluster.configs[name].listen_client_urls[0], "client", organization)
}

fn members_api(cluster: &Cluster, name: &str) -> ClusterClient<Channel> {
    ClusterClient::new(channel_as(cluster, name, "kuorum:operator"))
}

fn maintenance(cluster: &Cluster) -> MaintenanceClient<Channel> {
    MaintenanceClient::new(channel_as(cluster, "m1", "kuorum:operator"))
}

/// Lists the members as a Go client does, which repeats the call while it is unavailable.
async fn list(cluster: &Cluster, via: &str) -> Vec<Member> {
    let call = async || {
        members_api(cluster, via)
            .member_list(MemberListRequest { linearizable: true })
            .await
    };
    until_some("the list of members", async || call().await.ok())
        .await
        .into_inner()
        .members
}

/// Adds a member by its peer URL, and configures it with `others` as the rest of its `--initial-cluster`.
async fn add(cluster: &mut Cluster, via: &str, name: &str, others: &str, is_learner: bool) -> Member {
    cluster.configure(name);
    let first = cluster.configs["m1"].initial_cluster.clone();
    let config = cluster.configs.get_mut(name).unwrap();
    let peer_urls = config.listen_peer_urls.clone();
    config.initial_cluster = format!("{first},{others},{name}={}", peer_urls[0]);
    config.initial_cluster_state = "existing".into();
    config.election_timeout = ELECTION_TIMEOUT_MS;

    let added = members_api(cluster, via)
        .member_add(MemberAddRequest { peer_urls, is_learner })
        .await;
    added.unwrap().into_inner().member.unwrap()
}

async fn join_as_voter(cluster: &mut Cluster, name: &str) -> u64 {
    let id = add(cluster, "m1", name, "", false).await.id;
    cluster.launch(name).await;
    let is_voter = |member: &Member| member.id == id && !member.is_learner;
    until_true("it is a voter", async || list(cluster, "m1").await.iter().any(is_voter)).await;
    id
}

#[track_caller]
fn assert_error<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.unwrap_err();
    assert_eq!((status.code(), status.message()), (code, format!("etcdserver: {text}").as_str()));
}

fn health_read() -> RangeRequest {
    RangeRequest { key: "health".into(), ..Default::default() }
}

#[tokio::test(start_paused = true)]
async fn members_without_names_join_at_the_same_time() {
    let mut cluster = start(|_| {}).await;
    let second = add(&mut cluster, "m1", "m2", "", true).await;
    // etcdctl leaves the name of another such member empty, and kubeadm uses its id.
    let others = format!("={0},{1:x}={0}", second.peer_urls[0], second.id);
    let third = add(&mut cluster, "m1", "m3", &others, false).await;
    assert!(second.name.is_empty() && second.client_urls.is_empty() && second.is_learner, "{second:?}");
    assert!(list(&cluster, "m1").await.contains(&third));

    let promote =
        async |cluster: &Cluster, via, id| members_api(cluster, via).member_promote(MemberIdRequest { id }).await;
    let not_ready = "can only promote a learner member which is in sync with leader";
    assert_error(promote(&cluster, "m1", second.id).await, Code::FailedPrecondition, not_ready);

    cluster.launch("m3").await;
    cluster.launch("m2").await;
    let is_third_voter = |member: &Member| (member.id, &*member.name, member.is_learner) == (third.id, "m3", false);
    until_true("the voter is promoted", async || list(&cluster, "m2").await.iter().any(is_third_voter)).await;
    let client_urls = cluster.configs["m2"].listen_client_urls.clone();
    let started = Member { name: "m2".into(), client_urls, ..second.clone() };
    assert!(list(&cluster, "m3").await.contains(&started), "the learner is not promoted");

    until_true("the learner is promoted", async || promote(&cluster, "m3", second.id).await.is_ok()).await;
    assert!(list(&cluster, "m2").await.contains(&Member { is_learner: false, ..started }));
    assert_error(
        promote(&cluster, "m3", second.id).await,
        Code::FailedPrecondition,
        "can only promote a learner member",
    );

    // Its id is bound to its directory like any other.
    cluster.stop("m2").await;
    std::fs::remove_dir_all(&cluster.configs["m2"].data_dir).unwrap();
    let token = cluster.configs["m1"].initial_cluster_token.clone();
    cluster.configs.get_mut("m2").unwrap().initial_cluster_token = token;
    cluster.launch("m2").await;
    assert!(cluster.wait_for_exit("m2").await.contains("kuorum ctl member replace m2"));

    // The last leader would wait for its stopped peers to take over.
    for id in [second.id, third.id] {
        members_api(&cluster, "m1").member_remove(MemberIdRequest { id }).await.unwrap();
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_nameless_member_is_claimed_only_with_its_url_and_a_free_certified_name() {
    let mut cluster = start(|_| {}).await;
    let added = add(&mut cluster, "m1", "m2", "", true).await;
    let config = &cluster.configs["m1"];
    let meet = async |certificate: &str, name: &str, directory_id, peer_urls: &[String]| {
        let founder = Some(v1::Founder { name: name.into(), directory_id, client_urls: Vec::new() });
        let request = v1::MeetRequest {
            cluster_id: 1,
            founder,
            peer_urls: peer_urls.to_vec(),
            supported_feature_level: SUPPORTED_LEVEL,
        };

        let channel = cluster.pki.channel(&config.listen_peer_urls[0], certificate, "kuorum:peer");
        let response = v1::bootstrap_client::BootstrapClient::new(channel).meet(request).await;
        response
            .map(|response| response.into_inner().place())
            .map_err(|status| status.code())
    };
    assert_eq!(meet("a", "a", 7, &["https://127.0.0.1:1".into()]).await, Err(Code::PermissionDenied));
    assert_eq!(meet("a", "b", 7, &added.peer_urls).await, Err(Code::PermissionDenied));
    assert_eq!(meet("m1", "m1", 7, &added.peer_urls).await, Ok(Place::Taken));
    assert!(list(&cluster, "m1").await.contains(&added));

    assert_eq!(meet("a", "a", 7, &added.peer_urls).await, Ok(Place::Yours));
    assert_eq!(meet("a", "a", 7, &added.peer_urls).await, Ok(Place::Yours), "the response may have been lost");
    assert_eq!(meet("b", "b", 8, &added.peer_urls).await, Err(Code::PermissionDenied));
    assert!(list(&cluster, "m1").await.contains(&Member { name: "a".into(), ..added }));
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn members_remove_themselves_down_to_one() {
    let mut cluster = start(|_| {}).await;
    let first = list(&cluster, "m1").await[0].id;
    let second = join_as_voter(&mut cluster, "m2").await;
    let third = join_as_voter(&mut cluster, "m3").await;
    let remove = async |via, id| members_api(&cluster, via).member_remove(MemberIdRequest { id }).await;
    list(&cluster, "m3").await;
    assert_eq!(remove("m3", third).await.unwrap().into_inner().members.len(), 2, "a follower");
    assert_eq!(remove("m1", first).await.unwrap().into_inner().members.len(), 1, "the leader");
    assert_eq!(list(&cluster, "m2").await.iter().map(|member| member.id).collect::<Vec<_>>(), [second]);
    assert_error(remove("m2", first).await, Code::NotFound, "member not found");
    assert_eq!(remove("m2", second).await.unwrap_err().message(), "the last voter cannot be removed");

    // A removed member turns clients away, so that they try their next endpoint.
    let mut removed = MaintenanceClient::new(channel_as(&cluster, "m1", "kuorum:operator"));
    let errors = async || removed.clone().status(Empty {}).await.unwrap().into_inner().errors;
    until_true("it has no leader", async || errors().await.contains(&"etcdserver: no leader".into())).await;
    let listed = members_api(&cluster, "m1")
        .member_list(MemberListRequest { linearizable: true })
        .await;
    assert_error(listed, Code::Unavailable, "no leader");

    let mut request = Request::new(Empty {});
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    assert_error(removed.status(request).await, Code::Unavailable, "no leader");

    let mut kv = KvClient::new(channel_as(&cluster, "m1", "kuorum:operator"));
    kv.range(RangeRequest { serializable: true, ..health_read() }).await.unwrap();
    let (read, saved) = tokio::join!(kv.range(health_read()), removed.snapshot(Empty {}));
    assert_error(read, Code::Unavailable, "no leader");
    assert_eq!(saved.unwrap_err().code(), Code::FailedPrecondition, "its data may lack acknowledged writes");

    // The follower never got its removal, and learns of it when it asks for votes.
    assert!(cluster.wait_for_exit("m3").await.contains("it was removed from the cluster"));
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn invalid_requests_get_the_errors_of_etcd() {
    let mut cluster = start(|_| {}).await;
    let id = add(&mut cluster, "m1", "m2", "", true).await.id;
    let mut members = members_api(&cluster, "m1");
    let mut maintenance = maintenance(&cluster);
    let bad_urls = "given member URLs are invalid";
    let url_exists = "Peer URLs already exists";

    for (peer_urls, code, text) in [
        (vec![], Code::InvalidArgument, bad_urls),
        (vec!["nonsense".to_owned()], Code::InvalidArgument, bad_urls),
        (cluster.configs["m1"].listen_peer_urls.clone(), Code::FailedPrecondition, url_exists),
    ] {
        let add = MemberAddRequest { peer_urls: peer_urls.clone(), is_learner: true };
        assert_error(members.member_add(add).await, code, text);
        assert_error(members.member_update(MemberUpdateRequest { id, peer_urls }).await, code, text);
    }

    let unknown = MemberUpdateRequest { id: 9, peer_urls: vec!["https://127.0.0.1:1".into()] };
    assert_error(members.member_update(unknown).await, Code::NotFound, "member not found");
    assert_error(members.member_promote(MemberIdRequest { id: 9 }).await, Code::NotFound, "member not found");

    for id in [0, 9, id] {
        let moved = maintenance.move_leader(MemberIdRequest { id }).await;
        assert_error(moved, Code::FailedPrecondition, "bad leader transferee");
    }

    let replaced = cluster
        .operator("m1")
        .member_replace(v1::MemberIdRequest { id })
        .await
        .unwrap_err();
    assert!(replaced.message().contains("has never started"), "{replaced}");

    let client = Client::new(cluster.front_end());
    let old = client.commit(vec![], vec![put("/a", "1")]).await.unwrap() as i64;
    let before = maintenance.hash(Empty {}).await.unwrap().into_inner().hash;
    let revision = client.commit(vec![], vec![put("/a", "2")]).await.unwrap();
    assert_ne!(maintenance.hash(Empty {}).await.unwrap().into_inner().hash, before);
    assert_eq!(
        maintenance
            .hash_kv(HashKvRequest { revision: old })
            .await
            .unwrap()
            .into_inner()
            .hash,
        before
    );

    cluster.operator("m1").compact(v1::CompactRequest { revision }).await.unwrap();
    for (revision, text) in [(old, "has been compacted"), (i64::MAX, "is a future revision")] {
        let hashed = maintenance.hash_kv(HashKvRequest { revision }).await;
        assert_error(hashed, Code::OutOfRange, &format!("mvcc: required revision {text}"));
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn roles_apply_and_other_methods_are_explained() {
    let cluster = start(|_| {}).await;
    let call = async |organization: &str, path: &str| {
        let mut grpc = tonic::client::Grpc::new(channel_as(&cluster, "m1", organization));
        grpc.ready().await.unwrap();
        let codec = kuorum_proto::codec::Codec::<RangeRequest, Empty>::default();
        let request = if path.contains(".KV/") {
            health_read()
        } else {
            RangeRequest::default()
        };
        let response = grpc
            .server_streaming(Request::new(request), format!("/{path}").parse().unwrap(), codec)
            .await;
        response.err().unwrap_or(Status::ok(""))
    };

    let anyone = ["front-end", "peer", "operator"];
    let members = ["peer", "operator"];
    let operators = ["operator"];
    let methods: [(&[&str], &[&str]); 4] = [
        (&anyone, &["KV/Range", "Cluster/MemberList", "Maintenance/Status"]),
        (&members, &["Cluster/MemberAdd", "Cluster/MemberPromote", "Cluster/MemberUpdate", "Cluster/MemberRemove"]),
        (&members, &["Maintenance/Alarm", "Maintenance/Hash", "Maintenance/HashKV", "Maintenance/MoveLeader"]),
        (&operators, &["Maintenance/Snapshot", "Maintenance/Defragment"]),
    ];

    for (allowed, method) in methods
        .iter()
        .flat_map(|(roles, methods)| methods.iter().map(move |m| (roles, m)))
    {
        for role in ["front-end", "peer", "operator", "other"] {
            let status = call(&format!("kuorum:{role}"), &format!("etcdserverpb.{method}")).await;
            assert_eq!(status.code() != Code::PermissionDenied, allowed.contains(&role), "{role} {method}: {status}");
        }
    }

    for (path, advice) in [
        ("etcdserverpb.KV/Txn", "kuorum apiserver"),
        ("etcdserverpb.Watch/Watch", "kuorum apiserver"),
        ("etcdserverpb.Lease/LeaseTimeToLive", "kuorum apiserver"),
        ("v3lockpb.Lock/Lock", "kuorum apiserver"),
        ("v3electionpb.Election/Campaign", "kuorum apiserver"),
        ("etcdserverpb.Auth/UserAdd", "kuorum pki"),
        ("etcdserverpb.Maintenance/Downgrade", "kuorum ctl feature-level"),
        ("etcdserverpb.Maintenance/Unknown", ""),
        ("unknown.Service/Unknown", ""),
    ] {
        let status = call("kuorum:operator", path).await;
        assert!(status.code() == Code::Unimplemented && status.message().contains(advice), "{path}: {status}");
    }

    let mut kv = KvClient::new(channel_as(&cluster, "m1", "kuorum:operator"));
    let from_health = RangeRequest { range_end: "\0".into(), ..health_read() };
    for range in [RangeRequest { key: "/a".into(), ..Default::default() }, from_health] {
        assert_eq!(kv.range(range).await.unwrap_err().code(), Code::Unimplemented);
    }
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn an_alarm_is_listed_and_disarmed() {
    let cluster = start(|config| config.quota_backend_bytes = 100_000).await;
    let client = Client::new(cluster.front_end());
    client.commit(vec![], vec![put("/a", vec![0; 95_000])]).await.unwrap();
    client.write(vec![], vec![put("/b", vec![0; 10_000])]).await.unwrap();
    let status = maintenance(&cluster).status(Empty {}).await.unwrap().into_inner();
    let member_id = status.leader;
    assert_eq!(status.errors, [format!("memberID:{member_id} alarm:NOSPACE")]);
    assert!(status.db_size_quota == 100_000 && status.db_size >= status.db_size_in_use, "{status:?}");

    let alarms = async |action: Action, kind: AlarmType| {
        let request = AlarmRequest { action: action.into(), member_id, alarm: kind.into() };
        let alarms = maintenance(&cluster)
            .alarm(request)
            .await
            .map_err(|status| status.code())?
            .into_inner()
            .alarms;
        Ok(alarms.iter().map(|alarm| (alarm.member_id, alarm.alarm())).collect::<Vec<_>>())
    };

    let no_space = Ok(vec![(member_id, AlarmType::Nospace)]);
    assert_eq!(alarms(Action::Get, AlarmType::Corrupt).await, Ok(vec![]));
    assert_eq!(alarms(Action::Deactivate, AlarmType::Corrupt).await, Ok(vec![]));
    assert_eq!(alarms(Action::Get, AlarmType::None).await, no_space);
    assert_eq!(alarms(Action::Deactivate, AlarmType::Nospace).await, no_space);
    assert_eq!(alarms(Action::Activate, AlarmType::Nospace).await, Err(Code::Unimplemented));
    assert_eq!(alarms(Action::Get, AlarmType::None).await, Ok(vec![]));
    cluster.shutdown().await;
}

/// Returns the bytes of the database's tables below `directory`, including those of Raft snapshots.
fn table_bytes(directory: &std::path::Path) -> u64 {
    let entries = std::fs::read_dir(directory)
        .into_iter()
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let bytes = |path: std::path::PathBuf| match path.extension().is_some_and(|extension| extension == "sst") {
        true => path.metadata().map_or(0, |metadata| metadata.len()),
        false => table_bytes(&path),
    };
    entries.map(bytes).sum()
}

#[tokio::test(start_paused = true)]
async fn defragmentation_frees_the_disk() {
    let cluster = start(|_| {}).await;
    let client = Client::new(cluster.front_end());
    let directory = &cluster.configs["m1"].data_dir;
    let mut value = vec![0; 500_000];
    rand::fill(&mut value[..]);
    client.commit(vec![], vec![put("/large", value)]).await.unwrap();
    maintenance(&cluster).defragment(Empty {}).await.unwrap();
    assert!(table_bytes(directory) > 500_000);

    let revision = client.commit(vec![], vec![delete("/large")]).await.unwrap();
    cluster.operator("m1").compact(v1::CompactRequest { revision }).await.unwrap();
    until_true("the space is free", async || {
        maintenance(&cluster).defragment(Empty {}).await.unwrap();
        table_bytes(directory) < 50_000
    })
    .await;
    cluster.shutdown().await;
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_has_the_trailer_of_etcd() {
    let cluster = start(|_| {}).await;
    let mut value = vec![0; 700_000];
    rand::fill(&mut value[..]);

    let revision = Client::new(cluster.front_end())
        .commit(vec![], vec![put("/a", value)])
        .await
        .unwrap();

    let mut stream = maintenance(&cluster).snapshot(Empty {}).await.unwrap().into_inner();
    let mut bytes = Vec::new();
    let mut announced = Vec::new();
    while let Some(response) = stream.message().await.unwrap() {
        bytes.extend_from_slice(&response.blob);
        announced.push(bytes.len() + response.remaining_bytes as usize);
    }
    assert!(announced.iter().all(|length| *length == bytes.len()), "{announced:?}");

    let (content, hash) = bytes.split_at(bytes.len() - 32);
    assert_eq!((content.len() % 512, hash), (0, digest(&SHA256, content).as_ref()));

    let status = |bytes: &[u8]| {
        let file = cluster.root.path().join("snapshot.db");
        std::fs::write(&file, bytes).unwrap();
        snapshot::status(&file).ok().map(|info| info.revision)
    };
    assert_eq!(status(&bytes), Some(revision));
    assert_eq!(status(&bytes[..bytes.len() - 1]), None);
    assert_eq!(status(&[&bytes[..], &[0]].concat()), None);

    for from_end in [1, 33] {
        let mut damaged = bytes.clone();
        damaged[bytes.len() - from_end] ^= 1;
        assert_eq!(status(&damaged), None);
    }
    cluster.shutdown().await;
}
