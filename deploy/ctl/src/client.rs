//! Connects to store members with the operator's certificate. Every step has a timeout, and a member that fails is
//! replaced by the next endpoint.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kuorum_cache::MemberState;
use kuorum_proto::error::root_cause;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{Member, MemberListRequest, StatusRequest, StatusResponse};
use kuorum_proto::{MESSAGE_BYTES_MAX, channel};
use kuorum_tls::GrpcClient;
use tonic::transport::{Channel, Endpoint};

use super::connection::ConnectionArgs;
use super::dial::Route;
pub use super::failure::rpc_error;
use super::failure::{MemberError, StreamTimeout};
use super::target::Target;

/// The timeout for a TCP connection to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long an endpoint has to respond before the next one is asked too.
const HEAD_START: Duration = Duration::from_millis(500);

/// How long a report waits for a member with a leader, once one without has responded.
const LEADER_GRACE: Duration = Duration::from_millis(500);

/// The pause between attempts to find the leader.
const ELECTION_POLL: Duration = Duration::from_millis(100);

/// The members that a command queries.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Targets {
    Endpoints,
    WholeCluster,
}

/// A member that has responded.
pub struct Reached {
    pub endpoint: String,
    pub connection: Connection,
    pub status: StatusResponse,
}

/// A client of the store cluster.
pub struct Client {
    pub(super) target: Target,
    tls: Option<GrpcClient>,
    timeout: Duration,
    pub(super) stream_timeout: StreamTimeout,
    /// The endpoints at which a call has failed.
    failed: Mutex<BTreeSet<String>>,
}

/// A connection to one member.
pub type Connection = ClusterClient<Channel>;

impl Client {
    /// Loads the certificates without connecting.
    pub fn new(args: &ConnectionArgs) -> Result<Self> {
        let target = args.target()?;
        let timeout = args.command_timeout;
        let stream_timeout = StreamTimeout(args.stream_timeout);
        Ok(Self {
            tls: target.load_tls()?,
            target,
            timeout,
            stream_timeout,
            failed: Mutex::default(),
        })
    }

    /// Connects to a member, applying the command timeout to each request.
    pub async fn connect(&self, endpoint: &str) -> Result<Connection> {
        self.channel(endpoint, Some(self.timeout)).await.map(ClusterClient::new)
    }

    /// Opens a channel for calls that read much data, and may take the stream timeout to begin their response.
    pub async fn stream_channel(&self, endpoint: &str) -> Result<Channel> {
        self.channel(endpoint, Some(self.stream_timeout.0)).await
    }

    /// Opens a channel for any service, with this timeout for each request. Pings end the calls to a member that
    /// freezes.
    pub async fn channel(&self, endpoint: &str, timeout: Option<Duration>) -> Result<Channel> {
        let mut transport = match &self.tls {
            None => Endpoint::from_static("http://localhost"),
            Some(_) if !endpoint.starts_with("https://") => bail!("{endpoint}: members accept only TLS, use https://"),
            Some(_) => channel::endpoint(endpoint).with_context(|| format!("{endpoint} is not a URL"))?,
        };
        transport = transport
            .http2_keep_alive_interval(self.timeout)
            .keep_alive_timeout(self.timeout)
            .keep_alive_while_idle(true);

        if let Some(timeout) = timeout {
            transport = transport.timeout(timeout);
        }

        let route = Route {
            socket: self.target.socket(endpoint),
            tls: self.tls.clone(),
            connect_timeout: CONNECT_TIMEOUT,
            handshake_timeout: self.timeout,
        };
        if route.socket.is_some() {
            return Ok(channel::lazy(&transport, route.dialer()));
        }

        // Resolving the name has no timeout of its own.
        let connecting = channel::connect(transport, route.dialer());
        let reason = match tokio::time::timeout(CONNECT_TIMEOUT.saturating_add(self.timeout), connecting).await {
            Ok(Ok(channel)) => return Ok(channel),
            Ok(Err(error)) => root_cause(&error),
            Err(_) => "connecting timed out (see --command-timeout)".to_owned(),
        };
        Err(MemberError { endpoint: endpoint.to_owned(), reason, is_retryable: true }.into())
    }

    /// Runs `attempt` again whenever it fails at another member, as long as endpoints remain. It must choose its member
    /// anew, and be safe to repeat, since the failed call may have taken effect.
    pub async fn retrying<T>(&self, mut attempt: impl AsyncFnMut() -> Result<T>) -> Result<T> {
        loop {
            match attempt().await {
                Err(error) if self.can_fail_over(&error) => {}
                result => return result,
            }
        }
    }

    /// Returns whether another endpoint is worth trying after `error`, and then warns of it.
    pub fn can_fail_over(&self, error: &anyhow::Error) -> bool {
        let Some(error) = error.downcast_ref::<MemberError>().filter(|error| error.is_retryable) else {
            return false;
        };

        let has_others = self
            .target
            .endpoints
            .iter()
            .any(|other| *other != error.endpoint && !self.has_failed(other));
        let can_fail_over = has_others && self.failed().insert(error.endpoint.clone());
        if can_fail_over {
            eprintln!("Warning: {}. Trying the next endpoint.", crate::cli::terminal::printable(&error.to_string()));
        }
        can_fail_over
    }

    pub fn has_failed(&self, endpoint: &str) -> bool {
        self.failed().contains(endpoint)
    }

    fn failed(&self) -> MutexGuard<'_, BTreeSet<String>> {
        self.failed.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the first endpoint that has a leader, or else the first that responds, with its status. A slow endpoint
    /// delays the next only by its head start.
    pub async fn connect_any(&self) -> Result<Reached> {
        let mut untried = self
            .target
            .endpoints
            .iter()
            .filter(|endpoint| !self.has_failed(endpoint))
            .peekable();

        let mut asked = FuturesUnordered::new();
        let mut failures = Vec::new();
        let mut leaderless = None;

        loop {
            asked.extend(
                untried
                    .next()
                    .map(|endpoint| async move { (endpoint, self.status(endpoint).await) }),
            );

            let (endpoint, response) = tokio::select! {
                biased;
                Some(response) = asked.next() => response,
                () = tokio::time::sleep(HEAD_START), if untried.peek().is_some() => continue,
                else => return leaderless.with_context(|| format!("no member responded: {}", failures.join("; "))),
            };
            match response {
                Ok((connection, status)) if status.leader_id != 0 => {
                    return Ok(Reached { endpoint: endpoint.clone(), connection, status });
                }
                Ok((connection, status)) => {
                    leaderless.get_or_insert(Reached { endpoint: endpoint.clone(), connection, status });
                }
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
    }

    /// Connects to a member and fetches its status.
    pub async fn status(&self, endpoint: &str) -> Result<(Connection, StatusResponse)> {
        let mut connection = self.connect(endpoint).await?;
        let status = connection
            .status(StatusRequest::default())
            .await
            .map_err(|status| rpc_error(endpoint, status))?;
        Ok((connection, status.into_inner()))
    }

    /// Returns the member list from any reachable member.
    pub async fn members(&self) -> Result<Vec<Member>> {
        self.retrying(async || {
            let Reached { endpoint, mut connection, .. } = self.connect_any().await?;
            list_members(&endpoint, &mut connection).await
        })
        .await
    }

    /// Returns the member list for a command that goes on to ask every member. Unlike [`Self::members`], it does not
    /// wait for silent endpoints, because that command would then wait for them twice.
    async fn members_to_ask(&self) -> Result<Vec<Member>> {
        let ask = async |endpoint: &String| -> Result<(StatusResponse, Vec<Member>)> {
            let (mut connection, status) = self.status(endpoint).await?;
            Ok((status, list_members(endpoint, &mut connection).await?))
        };
        let mut asked: FuturesUnordered<_> = self.target.endpoints.iter().map(ask).collect();

        let mut failures = Vec::new();
        let leaderless = loop {
            match asked.next().await {
                Some(Ok((status, members))) if status.leader_id != 0 => return Ok(members),
                Some(Ok((_, members))) => break members,
                Some(Err(error)) => failures.push(format!("{error:#}")),
                None => bail!("no member responded: {}", failures.join("; ")),
            }
        };

        // A member that is cut off may have missed a change of the membership.
        let deadline = tokio::time::Instant::now() + LEADER_GRACE;
        while let Ok(Some(response)) = tokio::time::timeout_at(deadline, asked.next()).await {
            if let Ok((status, members)) = response
                && status.leader_id != 0
            {
                return Ok(members);
            }
        }
        Ok(leaderless)
    }

    /// Asks every member for its status, in the order of their names.
    pub async fn member_states(&self, request: StatusRequest) -> Result<Vec<MemberState>> {
        let ask = async |member: &Member| {
            let url = member.client_urls.first().context("it has not started")?;
            let mut connection = self.connect(url).await?.max_decoding_message_size(MESSAGE_BYTES_MAX);
            let response = connection.status(request.clone()).await;
            Ok(response.map_err(|status| rpc_error(url, status))?.into_inner())
        };

        let mut members = self.members_to_ask().await?;
        members.sort_by(|a, b| a.name.cmp(&b.name));
        let statuses: Vec<Result<StatusResponse>> = join_all(members.iter().map(ask)).await;
        let states = members.into_iter().zip(statuses).map(|(member, status)| MemberState {
            name: member.name,
            is_voter: !member.learner,
            status: status.map_err(|error| match error.downcast_ref::<MemberError>() {
                Some(MemberError { endpoint, reason, .. }) => format!("no status from {endpoint}: {reason}"),
                None => format!("{error:#}"),
            }),
        });
        Ok(states.collect())
    }

    /// Returns the endpoints to query: `--endpoints`, or a client URL of every member that has one.
    pub async fn targets(&self, targets: Targets) -> Result<Vec<String>> {
        let mut urls: Vec<String> = Vec::new();
        if targets == Targets::WholeCluster {
            urls.extend(
                self.members_to_ask()
                    .await?
                    .into_iter()
                    .filter_map(|member| member.client_urls.into_iter().next()),
            );
        }

        // Right after a restore, the members have not published their client URLs yet.
        Ok(if urls.is_empty() { self.target.endpoints.clone() } else { urls })
    }

    /// Connects to the leader, which handles membership and leadership changes. Waits for an election for up to the
    /// command timeout, unless too few voters respond to hold one.
    pub async fn leader(&self) -> Result<(String, Connection)> {
        let started = Instant::now();
        loop {
            // A frozen leader uses up the timeout, and has a successor by then.
            let is_last = started.elapsed() >= self.timeout;
            let error = match self.connect_to_leader().await {
                Ok(leader) => return Ok(leader),
                Err(error) => error,
            };
            if let Some(silent) = self.missing_majority().await? {
                bail!(
                    "{error:#}, and there is no quorum without the members that do not respond: {silent}. Start them. \
                     If they are lost for good, run `kuorum ctl snapshot save --allow-no-quorum` and restore every \
                     member from that file"
                );
            }

            if is_last {
                return Err(error);
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    /// Returns the names of the voters that do not respond, if the others are no majority.
    async fn missing_majority(&self) -> Result<Option<String>> {
        let voters: Vec<Member> = self.members().await?.into_iter().filter(|member| !member.learner).collect();
        // Right after a restore, the members have not published their client URLs yet.
        let is_silent = async |voter: &Member| match voter.client_urls.first() {
            Some(url) => self.status(url).await.is_err(),
            None => false,
        };
        let results = voters.iter().zip(join_all(voters.iter().map(is_silent)).await);
        let mut silent: Vec<&str> = results
            .filter_map(|(voter, is_silent)| is_silent.then_some(&*voter.name))
            .collect();
        silent.sort_unstable();
        Ok((2 * silent.len() >= voters.len()).then(|| silent.join(", ")))
    }

    async fn connect_to_leader(&self) -> Result<(String, Connection)> {
        let Reached { endpoint, connection, status } = self.connect_any().await?;
        if status.leader_id == 0 {
            bail!("{endpoint} has no leader");
        }
        if status.member.as_ref().is_some_and(|member| member.id == status.leader_id) {
            return Ok((endpoint, connection));
        }

        let leader = self.members().await?.into_iter().find(|member| member.id == status.leader_id);
        let Some(url) = leader.and_then(|member| member.client_urls.into_iter().next()) else {
            bail!("the leader {:x} has no client URL", status.leader_id);
        };
        let (connection, _) = self.status(&url).await?;
        Ok((url, connection))
    }

    /// Finds a member by name or hexadecimal ID.
    pub async fn find_member(&self, text: &str) -> Result<Member> {
        let members = self.members().await?;
        // Names take precedence: a name such as "a1" is also valid hexadecimal, and IDs can be copied from `member
        // list`.
        let by_name = members.iter().find(|member| member.name == text);
        let id = u64::from_str_radix(text.trim_start_matches("0x"), 16).ok();
        let found = by_name.or_else(|| members.iter().find(|member| Some(member.id) == id));
        found.cloned().with_context(|| format!("no member has the id or name {text:?}"))
    }
}

/// Returns the member list as one member has it.
pub async fn list_members(endpoint: &str, connection: &mut Connection) -> Result<Vec<Member>> {
    let response = connection.member_list(MemberListRequest {}).await;
    Ok(response.map_err(|status| rpc_error(endpoint, status))?.into_inner().members)
}
