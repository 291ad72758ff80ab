//! Where a member belongs whose directory holds no data: a new cluster, one that waits for it, or none.
//!
//! A member that has lost its data has forgotten what it has voted for and acknowledged; under its old id it would help
//! to elect a leader that lacks acknowledged writes. Nothing on its own disk tells it from a new member. So it asks:
//! - where there is a cluster, an id is for one directory only, the first that has asked for it;
//! - a new cluster is made when all members of `--initial-cluster` answer, twice, that they have no data either, or when a
//!   majority does and the others have been silent for [`MISSING_AFTER`]. The first of them by name makes it, and the others
//!   hear from that one who the founders are: two who saw different ones would begin with different first entries.
//!
//! Else nobody can know, and the member waits.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use kuorum_proto::v1::bootstrap_client::BootstrapClient;
use kuorum_proto::v1::meet_response::Place;
use kuorum_proto::v1::{Founder, MeetRequest, MeetResponse};
use tonic::transport::Channel;

use crate::config::Config;
use crate::connect::PeerConnector;
use crate::data_dir::{self, DataDir, Identity};
use crate::error::{Error, Result};
use crate::lobby::{Host, Lobby};

/// How long a member may take to answer. One that cannot be connected to is found out sooner.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// Between two rounds of questions.
const ROUND_PAUSE: Duration = Duration::from_millis(100);
/// Members that do not answer for so long have not been installed yet, for all that a majority without data can know.
const MISSING_AFTER: Duration = Duration::from_secs(5);
/// How often the log says whom the member waits for.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// The member's identity: the one in its directory, or the one that it finds, which is then in its directory. `lobby`
/// serves the other members meanwhile.
///
/// # Errors
/// A directory of another member; an id that another directory has had; a cluster without a member of this name.
pub async fn identify(
    config: &Config,
    directory: &DataDir,
    connector: &PeerConnector,
    lobby: impl FnOnce(Host) -> Result<Lobby>,
) -> Result<Identity> {
    match directory.identity()? {
        Some(identity) if identity.name != config.name => {
            return Err(Error::WrongMember { found: identity.name, wanted: config.name.clone() });
        }
        Some(identity) => return Ok(identity),
        None => {}
    }
    let names: Vec<String> = config.initial_members()?.into_keys().collect();
    let cluster_id = kuorum_raft::cluster_id(&config.initial_cluster_token);
    let client_urls = config.advertised_client_urls();
    let founder = Founder { name: config.name.clone(), directory_id: directory.id()?, client_urls };
    let seeker = Seeker { founder, cluster_id, joins: config.initial_cluster_state == "existing", names };
    let found = if seeker.names.len() == 1 {
        seeker.alone()?
    } else {
        let host = Host { cluster_id, founder: seeker.founder.clone(), initial_cluster: seeker.names.clone() };
        let lobby = lobby(host)?;
        let found = seeker.search(config, connector, directory).await;
        lobby.close().await;
        found?
    };
    directory.set_identity(&found)?;
    Ok(found)
}

/// A member without data.
struct Seeker {
    founder: Founder,
    cluster_id: u64,
    /// It was added to a cluster, and makes none.
    joins: bool,
    /// The first members.
    names: Vec<String>,
}

type Answer = Result<MeetResponse, NoAnswer>;
type Founders = BTreeMap<String, data_dir::Founder>;

/// Why a member gives no answer.
#[derive(Debug)]
enum NoAnswer {
    /// It cannot be reached.
    Silent(String),
    /// It runs, and may have data.
    Unclear(String),
}

/// What follows from one round of answers.
#[derive(Debug, PartialEq)]
enum Verdict {
    /// The id is for this member; with the founders, while the cluster is as they have made it.
    Member { id: u64, founders: Founders },
    /// Nobody who answers has data: this member can make a cluster of these, without those who are silent if need be.
    New { founders: Founders, silent: Vec<String> },
    /// Another directory has had the id, says this member.
    Taken { id: u64, by: String },
    /// The cluster has no member of this name, says this member.
    Stranger { by: String },
    /// Why it is too early to say.
    Wait(String),
}

impl Seeker {
    /// The only member that there is to be.
    fn alone(&self) -> Result<Identity> {
        if self.joins {
            return Err(Error::Join("no other member in --initial-cluster".into()));
        }
        Ok(self.identity(self.first_id(), founders_of(std::slice::from_ref(&self.founder))))
    }

    fn first_id(&self) -> u64 {
        kuorum_raft::member_id(self.cluster_id, &self.founder.name, 0)
    }

    fn identity(&self, member_id: u64, founders: Founders) -> Identity {
        Identity { founders, ..Identity::new(&self.founder.name, member_id, self.cluster_id) }
    }

    async fn search(&self, config: &Config, connector: &PeerConnector, directory: &DataDir) -> Result<Identity> {
        let mut others: Vec<(String, BootstrapClient<Channel>)> = Vec::new();
        for (name, urls) in config.initial_members()?.into_iter().filter(|(name, _)| *name != self.founder.name) {
            let channel = connector.open(&urls, Some(&name)).map_err(|e| Error::Join(e.to_string()))?;
            others.push((name, BootstrapClient::new(channel)));
        }
        tracing::info!("{} holds no data: asking the other members where this one belongs", directory.root().display());
        let began = Instant::now();
        let (mut before, mut reported) = (None, began);
        loop {
            let answers = join_all(others.iter().map(|(name, client)| self.ask(name, client.clone()))).await;
            match self.judge(&answers) {
                Verdict::Member { id, founders } => {
                    tracing::info!("this member joins an existing cluster as {id:016x}");
                    return Ok(self.identity(id, founders));
                }
                Verdict::New { founders, silent } if silent.is_empty() || began.elapsed() >= MISSING_AFTER => {
                    // Between two such rounds there was a moment at which all of them were new.
                    if before.as_ref() == Some(&founders) {
                        self.report_new(&silent);
                        return Ok(self.identity(self.first_id(), founders));
                    }
                    before = Some(founders);
                    continue;
                }
                Verdict::New { .. } => {}
                Verdict::Taken { id, by } => {
                    let (name, directory) = (self.founder.name.clone(), directory.root().to_path_buf());
                    return Err(Error::Emptied { name, id, directory, by });
                }
                Verdict::Stranger { by } => {
                    return Err(Error::Join(format!(
                        "{by} knows no member {0:?}: add it with `kuorum ctl member add {0} --peer-urls …`",
                        self.founder.name
                    )));
                }
                Verdict::Wait(reason) => {
                    before = None;
                    if reported.elapsed() >= REPORT_INTERVAL {
                        reported = Instant::now();
                        tracing::warn!("without data this member cannot start alone; it waits: {reason}");
                    }
                }
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    fn report_new(&self, silent: &[String]) {
        tracing::info!("no member has data: making a new cluster of {}", self.names.join(", "));
        if !silent.is_empty() {
            let silent = silent.join("; ");
            tracing::warn!(
                "the new cluster begins without members that were not reached, and without their data: {silent}"
            );
        }
    }

    async fn ask(&self, name: &str, mut client: BootstrapClient<Channel>) -> (String, Answer) {
        let request = MeetRequest { cluster_id: self.cluster_id, founder: Some(self.founder.clone()) };
        let answer = match tokio::time::timeout(ANSWER_TIMEOUT, client.meet(request)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) if status.code() == tonic::Code::Unimplemented => {
                Err(NoAnswer::Unclear("runs a version that cannot tell; upgrade it first".into()))
            }
            // Only what goes wrong on the way has a cause.
            Ok(Err(status)) => Err(match std::error::Error::source(&status) {
                Some(cause) => NoAnswer::Silent(root_cause(cause)),
                None => NoAnswer::Unclear(status.message().into()),
            }),
            Err(_) => Err(NoAnswer::Unclear("takes connections, and does not answer".into())),
        };
        (name.to_string(), answer)
    }

    fn judge(&self, answers: &[(String, Answer)]) -> Verdict {
        let said = |place: Place| {
            let mut answers = answers.iter().filter_map(|(name, answer)| Some((name, answer.as_ref().ok()?)));
            answers.find(|(_, answer)| answer.place() == place)
        };
        if let Some((_, answer)) = said(Place::Yours) {
            return Verdict::Member { id: answer.member_id, founders: founders_of(&answer.founders) };
        }
        if let Some((name, answer)) = said(Place::Taken) {
            return Verdict::Taken { id: answer.member_id, by: name.clone() };
        }
        if let Some((name, _)) = said(Place::None) {
            return Verdict::Stranger { by: name.clone() };
        }
        let mut founders = founders_of(std::slice::from_ref(&self.founder));
        let (mut reasons, mut silent) = (Vec::new(), Vec::new());
        for (name, answer) in answers {
            match answer {
                Ok(answer) if answer.place() != Place::NoData || answer.founders.iter().all(|f| f.name != *name) => {
                    reasons.push(format!("{name}: gives no clear answer"));
                }
                Ok(answer) if answer.initial_cluster != self.names => {
                    let others = answer.initial_cluster.join(",");
                    reasons.push(format!("{name}: has another --initial-cluster ({others})"));
                }
                Ok(answer) => founders.extend(founders_of(&answer.founders)),
                Err(NoAnswer::Unclear(reason)) => reasons.push(format!("{name}: {reason}")),
                Err(NoAnswer::Silent(reason)) => silent.push(format!("{name}: {reason}")),
            }
        }
        if self.joins && silent.is_empty() {
            reasons.push("no member has data, and --initial-cluster-state is existing".into());
        }
        if reasons.is_empty() && !self.joins && 2 * founders.len() > self.names.len() {
            match founders.keys().next() {
                Some(first) if *first != self.founder.name => reasons.push(format!("{first}: is to make the cluster")),
                _ => return Verdict::New { founders, silent },
            }
        }
        reasons.extend(silent);
        Verdict::Wait(reasons.join("; "))
    }
}

/// The innermost message: the outer ones only say "transport error".
fn root_cause(mut error: &dyn std::error::Error) -> String {
    while let Some(source) = error.source() {
        error = source;
    }
    error.to_string()
}

fn founders_of(founders: &[Founder]) -> Founders {
    let known = |founder: &Founder| data_dir::Founder {
        directory_id: founder.directory_id,
        client_urls: founder.client_urls.clone(),
    };
    founders.iter().map(|founder| (founder.name.clone(), known(founder))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn founder(name: &str, directory_id: u64) -> Founder {
        Founder { name: name.into(), directory_id, client_urls: Vec::new() }
    }

    /// The first by name, or the second.
    fn seeker(joins: bool, own: &str) -> Seeker {
        let names = ["a", "b", "c"].map(str::to_string).to_vec();
        Seeker { founder: founder(own, if own == "a" { 1 } else { 2 }), cluster_id: 1, joins, names }
    }

    fn answer(place: Place, member_id: u64, founders: Vec<Founder>) -> Answer {
        let initial_cluster = seeker(false, "a").names;
        Ok(MeetResponse { place: place as i32, member_id, founders, initial_cluster })
    }

    fn new(name: &str, directory_id: u64) -> Answer {
        answer(Place::NoData, 0, vec![founder(name, directory_id)])
    }

    /// What the first member makes of the answers of the others.
    fn judge(joins: bool, b: Answer, c: Answer) -> Verdict {
        seeker(joins, "a").judge(&[("b".into(), b), ("c".into(), c)])
    }

    fn silent() -> Answer {
        Err(NoAnswer::Silent("connection refused".into()))
    }

    fn reason(verdict: Verdict) -> String {
        if let Verdict::Wait(reason) = verdict { reason } else { panic!("{verdict:?}") }
    }

    #[test]
    fn a_cluster_is_made_when_nobody_has_data() {
        let (founders, silent_ones) = (founders_of(&[founder("a", 1), founder("b", 2), founder("c", 3)]), Vec::new());
        assert_eq!(judge(false, new("b", 2), new("c", 3)), Verdict::New { founders, silent: silent_ones });
        let (founders, silent_ones) =
            (founders_of(&[founder("a", 1), founder("c", 3)]), vec!["b: connection refused".into()]);
        assert_eq!(judge(false, silent(), new("c", 3)), Verdict::New { founders, silent: silent_ones });

        assert_eq!(reason(judge(false, silent(), silent())), "b: connection refused; c: connection refused");
        let old = Err(NoAnswer::Unclear("an old version".into()));
        assert_eq!(reason(judge(false, new("b", 2), old)), "c: an old version", "it may have data");
        assert!(reason(judge(true, new("b", 2), new("c", 3))).contains("existing"));
        assert!(reason(judge(false, new("b", 2), new("b", 2))).starts_with("c: "), "it speaks for itself only");
        let mut other = new("c", 3).unwrap();
        other.initial_cluster.pop();
        assert!(matches!(judge(false, new("b", 2), Ok(other)), Verdict::Wait(_)));
        assert!(matches!(judge(false, new("b", 2), Ok(MeetResponse::default())), Verdict::Wait(_)));
    }

    #[test]
    fn one_member_makes_the_cluster() {
        let judge = |a, c| seeker(false, "b").judge(&[("a".into(), a), ("c".into(), c)]);
        assert_eq!(reason(judge(new("a", 1), new("c", 3))), "a: is to make the cluster");
        assert_eq!(reason(judge(new("a", 1), silent())), "a: is to make the cluster; c: connection refused");
        assert!(matches!(judge(silent(), new("c", 3)), Verdict::New { .. }), "the first one is missing");
    }

    #[test]
    fn one_member_of_a_cluster_is_enough_to_know() {
        let taken = judge(false, new("b", 2), answer(Place::Taken, 9, vec![]));
        assert_eq!(taken, Verdict::Taken { id: 9, by: "c".into() });
        let member = judge(false, answer(Place::Taken, 9, vec![]), answer(Place::Yours, 10, vec![]));
        assert_eq!(member, Verdict::Member { id: 10, founders: BTreeMap::new() }, "one that lags knows the old id");
        assert_eq!(judge(true, silent(), answer(Place::None, 0, vec![])), Verdict::Stranger { by: "c".into() });
    }
}
