//! A cluster on the network in memory, with generated certificates.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_proto::v1;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_raft::threads::run_workers_as_tasks;
use kuorum_test_support::wait::{TIMEOUT, until_some};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use super::network::{self, Host};
use super::pki::Pki;
use crate::config::Config;
use crate::error::Result;
use crate::member::serve;
use crate::transport::listen::Socket;

struct RunningMember {
    task: JoinHandle<Result<()>>,
    stop: CancellationToken,
    /// Kept, so that polling does not cost a certificate and a handshake each time.
    operator: ClusterClient<Channel>,
}

/// Members by name. Each keeps its ports and its directory when it is started again.
pub struct Cluster {
    pub root: tempfile::TempDir,
    pub pki: Pki,
    pub configs: BTreeMap<String, Config>,
    running: BTreeMap<String, RunningMember>,
}

impl Cluster {
    /// Starts `members` members.
    pub async fn start(members: usize) -> Self {
        Self::start_with(members, |_| {}).await
    }

    pub async fn start_with(members: usize, adjust: impl Fn(&mut Config)) -> Self {
        run_workers_as_tasks();
        let root = tempfile::tempdir().unwrap();
        let pki = Pki::new(&root.path().join("pki"));
        let mut cluster = Self {
            root,
            pki,
            configs: BTreeMap::new(),
            running: BTreeMap::new(),
        };
        for i in 1..=members {
            cluster.configure(&format!("m{i}"));
        }

        let initial: Vec<_> = cluster
            .configs
            .values()
            .map(|c| format!("{}={}", c.name, c.listen_peer_urls[0]))
            .collect();
        for config in cluster.configs.values_mut() {
            config.initial_cluster = initial.join(",");
            adjust(config);
        }

        let names: Vec<_> = cluster.configs.keys().cloned().collect();
        for name in &names {
            cluster.launch(name).await;
        }
        cluster
    }

    /// Settings for a new member, not started.
    pub fn configure(&mut self, name: &str) {
        let (crt, key) = self.pki.issue(name, "kuorum:peer");
        let ca_file = Some(self.pki.ca_file());
        let config = Config {
            name: name.to_string(),
            data_dir: self.root.path().join(name),
            listen_peer_urls: vec![network::new_url()],
            listen_client_urls: vec![network::new_url()],
            cert_file: Some(crt.clone()),
            key_file: Some(key.clone()),
            trusted_ca_file: ca_file.clone(),
            peer_cert_file: Some(crt),
            peer_key_file: Some(key),
            peer_trusted_ca_file: ca_file,
            heartbeat_interval: 50,
            election_timeout: 500,
            ..Config::defaults()
        };
        self.configs.insert(name.to_string(), config);
    }

    /// Starts a member that is not running.
    pub async fn launch(&mut self, name: &str) {
        let config = self.configs[name].clone();
        let sockets = Socket::bind_all(&Host, &config).await.unwrap();
        let operator = self.new_operator(name);
        let stop = CancellationToken::new();
        let task =
            tokio::spawn(serve(Arc::new(Host), config, sockets, stop.clone().cancelled_owned(), Box::new(|_| {})));
        self.running.insert(name.to_string(), RunningMember { task, stop, operator });
    }

    /// Stops a member gracefully.
    pub async fn stop(&mut self, name: &str) {
        let running = self.running.remove(name).expect("running");
        running.stop.cancel();
        running.task.await.unwrap().unwrap();
    }

    /// Waits for a member to exit by itself, and returns its error.
    pub async fn wait_for_exit(&mut self, name: &str) -> String {
        let running = self.running.remove(name).expect("running");
        let ended = tokio::time::timeout(TIMEOUT, running.task).await.expect("it ends by itself");
        ended.unwrap().expect_err("the member exits with an error").to_string()
    }

    pub fn names(&self) -> Vec<String> {
        self.configs.keys().cloned().collect()
    }

    /// Channels of a front-end, in the order of names.
    pub fn front_end(&self) -> Vec<Channel> {
        let url = |config: &Config| config.listen_client_urls[0].clone();
        self.configs
            .values()
            .map(|c| self.pki.channel(&url(c), "front-end", "kuorum:front-end"))
            .collect()
    }

    pub fn operator(&self, name: &str) -> ClusterClient<Channel> {
        self.running
            .get(name)
            .map_or_else(|| self.new_operator(name), |running| running.operator.clone())
    }

    fn new_operator(&self, name: &str) -> ClusterClient<Channel> {
        let url = &self.configs[name].listen_client_urls[0];
        ClusterClient::new(self.pki.channel(url, "operator", "kuorum:operator"))
    }

    /// Waits until all running members agree on a leader and have published their client URLs. Returns the leader's
    /// name.
    pub async fn leader(&self) -> String {
        until_some("a leader", async || self.agreed_leader().await).await
    }

    async fn agreed_leader(&self) -> Option<String> {
        let mut leaders = Vec::new();
        for name in self.running.keys() {
            let status = self
                .operator(name)
                .status(v1::StatusRequest::default())
                .await
                .ok()?
                .into_inner();
            leaders.push(status.leader_id);
        }

        let id = *leaders.first().filter(|id| **id != 0)?;
        if leaders.iter().any(|other| *other != id) {
            return None;
        }

        let mut lists = Vec::new();
        for name in self.running.keys() {
            lists.push(
                self.operator(name)
                    .member_list(v1::MemberListRequest {})
                    .await
                    .ok()?
                    .into_inner()
                    .members,
            );
        }

        let members = lists.first().filter(|first| lists.iter().all(|list| list == *first))?;
        let leader = members.iter().find(|m| m.id == id && self.running.contains_key(&m.name))?;
        members
            .iter()
            .all(|m| !m.client_urls.is_empty() || !self.running.contains_key(&m.name))
            .then(|| leader.name.clone())
    }

    /// All running members have the same hash at the newest revision of the leader.
    pub async fn assert_same_hash(&self) {
        let leader = self.leader().await;
        let newest = self
            .operator(&leader)
            .status(v1::StatusRequest::default())
            .await
            .unwrap()
            .into_inner()
            .revision;

        let mut hashes = BTreeMap::new();
        for name in self.running.keys() {
            let request = v1::HashKvRequest { revision: newest };
            let hash = self.operator(name).hash_kv(request).await.unwrap().into_inner();
            hashes.insert(name.clone(), (hash.revision, hash.hash));
        }

        let first = hashes.values().next().unwrap();
        assert!(hashes.values().all(|h| h == first), "{hashes:?}");
    }

    pub async fn shutdown(mut self) {
        let names: Vec<_> = self.running.keys().cloned().collect();
        for name in names {
            self.stop(&name).await;
        }
    }
}
