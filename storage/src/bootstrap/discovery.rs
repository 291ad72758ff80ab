//! Queries the other initial members in rounds, until their responses tell whether this member joins or founds a
//! cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use kuorum_platform::shell;
use kuorum_proto::error::root_cause;
use kuorum_proto::release::SUPPORTED_LEVEL;
use kuorum_proto::v1::bootstrap_client::BootstrapClient;
use kuorum_proto::v1::meet_response::Place;
use kuorum_proto::v1::{Founder, MeetRequest, MeetResponse};
use tokio::time::Instant;
use tonic::transport::Channel;

use crate::config::Config;
use crate::engine::data_dir::{self, DataDir, Identity};
use crate::error::{Error, Result};
use crate::transport::connect::PeerConnector;

/// Timeout for a peer's response. Connection failures are detected sooner.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between discovery rounds.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// A majority without data treats members that are unreachable for this long as not yet installed.
const MISSING_AFTER: Duration = Duration::from_secs(5);
/// Interval between log lines that list the awaited members.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// Discovery state of a member without data.
pub(super) struct Discovery {
    pub founder: Founder,
    peer_urls: Vec<String>,
    pub cluster_id: u64,
    /// Whether the member joins an existing cluster and must never create one.
    joins: bool,
    /// Whether a cluster may be created without the unreachable members, which may hold the only copy of its data.
    majority_suffices: bool,
    /// The names in `--initial-cluster`.
    pub names: Vec<String>,
}

type PeerResult = Result<MeetResponse, PeerFailure>;
type Founders = BTreeMap<String, data_dir::Founder>;

/// Why a peer gave no usable response.
#[derive(Debug)]
enum PeerFailure {
    /// The peer cannot be reached.
    Unreachable(String),
    /// The peer is running and may have data.
    Inconclusive(String),
}

/// The decision after one discovery round.
#[derive(Debug, PartialEq)]
enum BootstrapDecision {
    /// This member was assigned `id`. `founders` is set while the initial membership is unchanged.
    Member { id: u64, cluster_id: u64, founders: Founders },
    /// No responding member has data. This member can create a cluster, if necessary without the unreachable members.
    New { founders: Founders, unreachable: Vec<String> },
    /// Member `by` reports that the id is bound to another directory.
    Taken { id: u64, by: String },
    /// Member `by` reports that the cluster has no member of this name.
    UnknownMember { by: String },
    /// No decision is possible yet, for the given reason.
    Wait(String),
}

impl Discovery {
    pub fn new(config: &Config, directory: &DataDir) -> Result<Self> {
        let names = config.initial_members()?.into_keys().collect();
        Ok(Self {
            founder: Founder {
                name: config.name.clone(),
                directory_id: directory.id()?,
                client_urls: config.advertised_client_urls(),
            },
            peer_urls: config.advertised_peer_urls(),
            cluster_id: kuorum_raft::cluster_id(&config.initial_cluster_token),
            joins: config.initial_cluster_state == "existing",
            majority_suffices: config.bootstrap_with_majority,
            names,
        })
    }

    /// Returns the identity for a single-member cluster.
    pub fn single_member(&self) -> Result<Identity> {
        if self.joins {
            return Err(Error::Join(
                "the data directory is empty, --initial-cluster-state is existing, and --initial-cluster names no other \
                 member. If it has lost its data and was the only member, restore a backup or a snapshot. If other \
                 members have a quorum, run `kuorum ctl member replace` and use the flags that it prints"
                    .into(),
            ));
        }
        Ok(self.identity(self.first_id(), founders_by_name(std::slice::from_ref(&self.founder))))
    }

    fn first_id(&self) -> u64 {
        kuorum_raft::member_id(self.cluster_id, &self.founder.name, 0)
    }

    fn identity(&self, member_id: u64, founders: Founders) -> Identity {
        Identity {
            founders,
            ..Identity::new(&self.founder.name, member_id, self.cluster_id)
        }
    }

    pub async fn discover(&self, config: &Config, connector: &PeerConnector, directory: &DataDir) -> Result<Identity> {
        let mut others: Vec<(String, BootstrapClient<Channel>)> = Vec::new();
        let initial = config.initial_members()?.into_iter();
        for (name, urls) in initial.filter(|(name, _)| *name != self.founder.name) {
            let channel = connector.open(&urls, Some(&name)).map_err(|e| Error::Join(e.to_string()))?;
            others.push((name, BootstrapClient::new(channel)));
        }

        tracing::info!(
            "{} holds no data: querying the other members for an existing cluster",
            directory.root().display()
        );

        let started = Instant::now();
        let mut previous = None;
        let mut reported = started;

        loop {
            let responses = join_all(others.iter().map(|(name, client)| self.query_peer(name, client.clone()))).await;
            match self.decide(&responses) {
                BootstrapDecision::Member { id, cluster_id, founders } => {
                    tracing::info!("this member joins an existing cluster as {id:016x}");
                    return Ok(Identity { cluster_id, ..self.identity(id, founders) });
                }
                BootstrapDecision::New { founders, unreachable }
                    if unreachable.is_empty() || started.elapsed() >= MISSING_AFTER =>
                {
                    // Two identical rounds prove that all these members were without data at the same moment.
                    if previous.as_ref() == Some(&founders) {
                        self.report_new(&unreachable);
                        return Ok(self.identity(self.first_id(), founders));
                    }
                    previous = Some(founders);
                    continue;
                }
                BootstrapDecision::New { .. } => {}
                BootstrapDecision::Taken { id, by } => {
                    let name = self.founder.name.clone();
                    let directory = directory.root().to_path_buf();
                    return Err(Error::DataLost { name, id, directory, by });
                }
                BootstrapDecision::UnknownMember { by } => {
                    let name = &self.founder.name;
                    let add = shell::command(&[
                        "kuorum",
                        "ctl",
                        "member",
                        "add",
                        name,
                        "--peer-urls",
                        &self.peer_urls.join(","),
                    ]);
                    return Err(Error::Join(format!(
                        "{by} has no member named {name:?}: add it with `{add}`. After `etcdctl member add`, it needs \
                         that peer URL and --initial-cluster-state=existing"
                    )));
                }
                BootstrapDecision::Wait(reason) => {
                    previous = None;
                    if reported.elapsed() >= REPORT_INTERVAL {
                        reported = Instant::now();
                        tracing::warn!("this member has no data and is waiting for its peers: {reason}");
                    }
                }
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    fn report_new(&self, unreachable: &[String]) {
        tracing::info!("no member has data: bootstrapping a new cluster of {}", self.names.join(", "));
        if !unreachable.is_empty() {
            let unreachable = unreachable.join("; ");
            tracing::warn!("bootstrapping without the unreachable members and any data they hold: {unreachable}");
        }
    }

    async fn query_peer(&self, name: &str, mut client: BootstrapClient<Channel>) -> (String, PeerResult) {
        let request = MeetRequest {
            cluster_id: self.cluster_id,
            founder: Some(self.founder.clone()),
            peer_urls: if self.joins { self.peer_urls.clone() } else { Vec::new() },
            supported_feature_level: SUPPORTED_LEVEL,
        };

        let response = match tokio::time::timeout(RESPONSE_TIMEOUT, client.meet(request)).await {
            Ok(Ok(response)) => Ok(response.into_inner()),
            Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
                Err(PeerFailure::Inconclusive("version does not support bootstrap discovery; upgrade it first".into()))
            }
            // Only transport errors have a source.
            Ok(Err(status)) => Err(match std::error::Error::source(&status) {
                Some(cause) => PeerFailure::Unreachable(root_cause(cause)),
                None => PeerFailure::Inconclusive(status.message().into()),
            }),
            Err(_) => Err(PeerFailure::Inconclusive("accepts connections but does not respond".into())),
        };
        (name.to_string(), response)
    }

    fn decide(&self, responses: &[(String, PeerResult)]) -> BootstrapDecision {
        let find_response = |place: Place| {
            let mut responses = responses
                .iter()
                .filter_map(|(name, response)| Some((name, response.as_ref().ok()?)));
            responses.find(|(_, response)| response.place() == place)
        };

        if let Some((_, response)) = find_response(Place::Yours) {
            return BootstrapDecision::Member {
                id: response.member_id,
                cluster_id: if response.cluster_id == 0 {
                    self.cluster_id
                } else {
                    response.cluster_id
                },
                founders: founders_by_name(&response.founders),
            };
        }

        if let Some((name, response)) = find_response(Place::Taken) {
            return BootstrapDecision::Taken { id: response.member_id, by: name.clone() };
        }
        if let Some((name, _)) = find_response(Place::None) {
            return BootstrapDecision::UnknownMember { by: name.clone() };
        }

        self.decide_founding(responses)
    }

    /// Decides whether this member founds a cluster, given that no peer has reported one.
    fn decide_founding(&self, responses: &[(String, PeerResult)]) -> BootstrapDecision {
        let mut founders = founders_by_name(std::slice::from_ref(&self.founder));
        let mut reasons = Vec::new();
        let mut unreachable = Vec::new();

        for (name, response) in responses {
            match response {
                Ok(response)
                    if response.place() != Place::NoData || response.founders.iter().all(|f| f.name != *name) =>
                {
                    reasons.push(format!("{name}: sent an inconclusive response"));
                }
                Ok(response) if response.initial_cluster != self.names => {
                    let others = response.initial_cluster.join(",");
                    reasons.push(format!("{name}: has another --initial-cluster ({others})"));
                }
                Ok(response) => founders.extend(founders_by_name(&response.founders)),
                Err(PeerFailure::Inconclusive(reason)) => reasons.push(format!("{name}: {reason}")),
                Err(PeerFailure::Unreachable(reason)) => unreachable.push(format!("{name}: {reason}")),
            }
        }

        if self.joins && unreachable.is_empty() {
            reasons.push("no member has data, and --initial-cluster-state is existing".into());
        }

        if reasons.is_empty() && !self.joins && 2 * founders.len() > self.names.len() {
            match founders.keys().next() {
                _ if !unreachable.is_empty() && !self.majority_suffices => reasons.push(
                    "a new cluster needs all its members, because an unreachable one may have data (see \
                     --bootstrap-with-majority)"
                        .into(),
                ),
                Some(first) if *first != self.founder.name => {
                    reasons.push(format!("{first}: is expected to bootstrap the cluster"))
                }
                _ => return BootstrapDecision::New { founders, unreachable },
            }
        }

        reasons.extend(unreachable);
        BootstrapDecision::Wait(reasons.join("; "))
    }
}

fn founders_by_name(founders: &[Founder]) -> Founders {
    let to_stored = |founder: &Founder| data_dir::Founder {
        directory_id: founder.directory_id,
        client_urls: founder.client_urls.clone(),
    };
    founders
        .iter()
        .map(|founder| (founder.name.clone(), to_stored(founder)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn founder(name: &str, directory_id: u64) -> Founder {
        Founder { name: name.into(), directory_id, client_urls: Vec::new() }
    }

    /// Returns the discovery state of member "a" or "b".
    fn discovery(joins: bool, name: &str) -> Discovery {
        let names = ["a", "b", "c"].map(str::to_string).to_vec();
        let founder = founder(name, if name == "a" { 1 } else { 2 });
        Discovery {
            founder,
            peer_urls: Vec::new(),
            cluster_id: 1,
            joins,
            majority_suffices: true,
            names,
        }
    }

    fn response(place: Place, member_id: u64, founders: Vec<Founder>) -> PeerResult {
        let initial_cluster = discovery(false, "a").names;
        Ok(MeetResponse {
            place: place as i32,
            member_id,
            founders,
            initial_cluster,
            cluster_id: 0,
        })
    }

    fn new(name: &str, directory_id: u64) -> PeerResult {
        response(Place::NoData, 0, vec![founder(name, directory_id)])
    }

    /// Returns member "a"'s decision for the responses of "b" and "c".
    fn decide(joins: bool, b: PeerResult, c: PeerResult) -> BootstrapDecision {
        discovery(joins, "a").decide(&[("b".into(), b), ("c".into(), c)])
    }

    fn unreachable() -> PeerResult {
        Err(PeerFailure::Unreachable("connection refused".into()))
    }

    fn reason(decision: BootstrapDecision) -> String {
        if let BootstrapDecision::Wait(reason) = decision {
            reason
        } else {
            panic!("{decision:?}")
        }
    }

    #[test]
    fn cluster_is_created_when_no_member_has_data() {
        let founders = founders_by_name(&[founder("a", 1), founder("b", 2), founder("c", 3)]);
        let missing = Vec::new();
        assert_eq!(decide(false, new("b", 2), new("c", 3)), BootstrapDecision::New { founders, unreachable: missing });

        let founders = founders_by_name(&[founder("a", 1), founder("c", 3)]);
        let missing = vec!["b: connection refused".into()];
        assert_eq!(
            decide(false, unreachable(), new("c", 3)),
            BootstrapDecision::New { founders, unreachable: missing }
        );

        assert_eq!(reason(decide(false, unreachable(), unreachable())), "b: connection refused; c: connection refused");
        let old = Err(PeerFailure::Inconclusive("an old version".into()));
        assert_eq!(reason(decide(false, new("b", 2), old)), "c: an old version", "it may have data");
        assert!(reason(decide(true, new("b", 2), new("c", 3))).contains("existing"));
        assert!(reason(decide(false, new("b", 2), new("b", 2))).starts_with("c: "), "a member can only report itself");

        let mut other = new("c", 3).unwrap();
        other.initial_cluster.pop();
        assert_matches!(decide(false, new("b", 2), Ok(other)), BootstrapDecision::Wait(_));
        assert_matches!(decide(false, new("b", 2), Ok(MeetResponse::default())), BootstrapDecision::Wait(_));
    }

    #[test]
    fn majority_does_not_create_a_cluster_by_default() {
        let discovery = Discovery { majority_suffices: false, ..discovery(false, "a") };
        let decide = |b| discovery.decide(&[("b".into(), b), ("c".into(), new("c", 3))]);
        let reason = reason(decide(unreachable()));
        assert!(reason.contains("--bootstrap-with-majority") && reason.ends_with("b: connection refused"), "{reason}");
        assert_matches!(decide(new("b", 2)), BootstrapDecision::New { .. });
    }

    #[test]
    fn first_member_by_name_creates_the_cluster() {
        let decide = |a, c| discovery(false, "b").decide(&[("a".into(), a), ("c".into(), c)]);
        assert_eq!(reason(decide(new("a", 1), new("c", 3))), "a: is expected to bootstrap the cluster");
        assert_eq!(
            reason(decide(new("a", 1), unreachable())),
            "a: is expected to bootstrap the cluster; c: connection refused"
        );
        assert_matches!(decide(unreachable(), new("c", 3)), BootstrapDecision::New { .. }, "the first one is missing");
    }

    #[test]
    fn one_response_from_an_existing_cluster_decides() {
        let taken = decide(false, new("b", 2), response(Place::Taken, 9, vec![]));
        assert_eq!(taken, BootstrapDecision::Taken { id: 9, by: "c".into() });

        let member = decide(false, response(Place::Taken, 9, vec![]), response(Place::Yours, 10, vec![]));
        assert_eq!(
            member,
            BootstrapDecision::Member { id: 10, cluster_id: 1, founders: BTreeMap::new() },
            "a lagging member reports the old id"
        );
        assert_eq!(
            decide(true, unreachable(), response(Place::None, 0, vec![])),
            BootstrapDecision::UnknownMember { by: "c".into() }
        );
    }
}
