//! A member of this release under a mock leader of a later one.

use std::fs;

use anyhow::{Context, Result};
use kuorum_proto::release::{Release, SUPPORTED_LEVEL};
use kuorum_proto::v1::raft_client::RaftClient;
use kuorum_proto::v1::{self, log_entry::Payload};
use kuorum_tests::cluster::Cluster;
use kuorum_tests::{lock_machine, wait};
use serde_json::Value;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

/// A `Command` with only field 1000, which is empty.
const UNKNOWN_COMMAND: &[u8] = &[0xc2, 0x3e, 0];
/// Above any term that the real members reach.
const TERM: u64 = 1000;

/// Takes the place of `storage-2`, and replicates to `storage-1`.
struct MockLeader {
    endpoint: Endpoint,
    cluster_id: u64,
    from: u64,
    to: u64,
}

impl MockLeader {
    fn new(cluster: &Cluster) -> Result<Self> {
        let read = |path: &str| fs::read(cluster.dir().join(path));
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(read("pki/store/ca.crt")?))
            .identity(Identity::from_pem(read("pki/store/storage-2.crt")?, read("pki/store/storage-2.key")?));
        let id = |member: &str, key: &str| {
            let identity: Value = serde_json::from_slice(&read(&format!("{member}/MEMBER"))?)?;
            identity[key].as_u64().with_context(|| format!("{key} of {member}"))
        };

        let statuses = cluster.statuses();
        let url = statuses["storage-1"]["member"]["peerURLs"][0].as_str().context("a peer URL")?;
        Ok(Self {
            endpoint: Endpoint::from_shared(url.to_owned())?.tls_config(tls)?,
            cluster_id: id("storage-1", "cluster_id")?,
            from: id("storage-2", "member_id")?,
            to: id("storage-1", "member_id")?,
        })
    }

    fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        for (key, id) in [("kuorum-cluster", self.cluster_id), ("kuorum-from", self.from), ("kuorum-to", self.to)] {
            request.metadata_mut().insert(key, id.into());
        }
        Release::new(SUPPORTED_LEVEL + 1, "later").announce(request.metadata_mut());
        request
    }

    /// Appends an unknown command to the member's log, and commits it.
    async fn commit_unknown_command(&self) -> Result<()> {
        let mut member = RaftClient::new(self.endpoint.connect().await?);
        let vote = v1::VoteState { term: TERM, node_id: self.from, committed: false };
        let pre_vote = v1::VoteRequest { vote: Some(vote), pre: true, ..Default::default() };
        let last = member
            .vote(self.request(pre_vote))
            .await?
            .into_inner()
            .last
            .context("an empty log")?;

        let id = Some(v1::LogId { term: TERM, node_id: self.from, index: last.index + 1 });
        let append = v1::AppendRequest {
            vote: Some(v1::VoteState { committed: true, ..vote }),
            prev: Some(last),
            entries: vec![v1::LogEntry { id, payload: Some(Payload::Command(UNKNOWN_COMMAND.into())) }],
            commit: id,
            ..Default::default()
        };

        member
            .append(self.request(futures_util::stream::iter([append])))
            .await?
            .into_inner()
            .message()
            .await?;
        Ok(())
    }
}

#[test]
fn member_exits_before_an_unknown_command_at_every_start() -> Result<()> {
    let _machine = lock_machine();
    let cluster = Cluster::start(3, 1)?;
    let runtime = tokio::runtime::Runtime::new()?;
    let leader = MockLeader::new(&cluster)?;
    let member = cluster.crash("storage-1")?;
    cluster.crash("storage-2")?;
    cluster.crash("storage-3")?;

    let mut messages = Vec::new();
    for _ in 0..2 {
        fs::write(cluster.log("storage-1"), "")?;
        member.spawn()?;
        let process = format!("/proc/{}", cluster.pid("storage-1")?);
        wait::until("the member to exit", || {
            // This fails while the member starts or stops.
            let _ = runtime.block_on(leader.commit_unknown_command());
            Ok((!fs::exists(&process)?).then_some(()))
        })?;

        let log = fs::read_to_string(cluster.log("storage-1"))?;
        let last_line = log.lines().last().unwrap_or_default();
        println!("{last_line}");
        let (_, message) = last_line.rsplit_once("log entry ").with_context(|| log.clone())?;
        let (entry, _) = message.split_once(": upgrade this member").with_context(|| log.clone())?;
        messages.push(entry.to_owned());
    }

    assert!(messages[0].contains("holds an unknown command, which kuorum"), "{messages:?}");
    assert_eq!(messages[0], messages[1], "it stops at the same entry");
    cluster.check_logs()
}
