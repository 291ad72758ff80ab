//! Connects to store members with the operator's certificate, selects endpoints and formats errors as single lines.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail};
use kuorum_outbound::unix;
use kuorum_proto::error::root_cause;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{Member, MemberListRequest, StatusRequest, StatusResponse};
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use super::connection::ConnectionArgs;
use super::target::Target;

/// The timeout for connecting to a member.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause between attempts to find the leader.
const ELECTION_POLL: Duration = Duration::from_millis(100);

/// A client of the store cluster.
pub struct Client {
    pub(super) target: Target,
    tls: Option<ClientTlsConfig>,
    timeout: Duration,
}

/// A connection to one member.
pub type Connection = ClusterClient<Channel>;

impl Client {
    /// Loads the certificates without connecting.
    pub fn new(args: &ConnectionArgs) -> Result<Self> {
        let target = args.target()?;
        Ok(Self { tls: target.tls_config()?, target, timeout: args.command_timeout })
    }

    /// Connects to a member, applying the command timeout to each request.
    pub async fn connect(&self, endpoint: &str) -> Result<Connection> {
        self.channel(endpoint, Some(self.timeout)).await.map(ClusterClient::new)
    }

    /// Connects without a request timeout, for streaming a snapshot.
    pub async fn connect_for_stream(&self, endpoint: &str) -> Result<Connection> {
        self.channel(endpoint, None).await.map(ClusterClient::new)
    }

    /// Opens a channel for any service, with this timeout for each request.
    pub async fn channel(&self, endpoint: &str, timeout: Option<Duration>) -> Result<Channel> {
        let mut transport = match &self.tls {
            None => Endpoint::from_static("http://localhost"),
            Some(_) if !endpoint.starts_with("https://") => bail!("{endpoint}: members accept only TLS, use https://"),
            Some(tls) => Endpoint::from_shared(endpoint.to_owned())
                .with_context(|| format!("{endpoint} is not a URL"))?
                .tls_config(tls.clone())
                .context("invalid TLS certificates")?,
        };
        transport = transport.connect_timeout(CONNECT_TIMEOUT);
        if let Some(timeout) = timeout {
            transport = transport.timeout(timeout);
        }
        match self.target.socket(endpoint) {
            Some(socket) => Ok(unix::channel_with(&transport, &socket.to_string_lossy())),
            None => transport.connect().await.map_err(|error| anyhow!("{endpoint}: {}", root_cause(&error))),
        }
    }

    /// Returns the first endpoint that has a leader, or else the first that responds, with its status.
    pub async fn connect_any(&self) -> Result<(String, Connection, StatusResponse)> {
        let mut failures = Vec::new();
        let mut leaderless = None;
        for endpoint in &self.target.endpoints {
            match self.status(endpoint).await {
                Ok((connection, status)) if status.leader_id != 0 => return Ok((endpoint.clone(), connection, status)),
                Ok((connection, status)) => {
                    leaderless.get_or_insert((endpoint.clone(), connection, status));
                }
                Err(error) => failures.push(format!("{error:#}")),
            }
        }
        leaderless.with_context(|| format!("no member responded: {}", failures.join("; ")))
    }

    /// Connects to a member and fetches its status.
    pub async fn status(&self, endpoint: &str) -> Result<(Connection, StatusResponse)> {
        let mut connection = self.connect(endpoint).await?;
        let status = connection.status(StatusRequest {}).await.map_err(|status| rpc_error(endpoint, status))?;
        Ok((connection, status.into_inner()))
    }

    /// Returns the member list from any reachable member.
    pub async fn members(&self) -> Result<Vec<Member>> {
        let (endpoint, mut connection, _) = self.connect_any().await?;
        let response =
            connection.member_list(MemberListRequest {}).await.map_err(|status| rpc_error(&endpoint, status))?;
        Ok(response.into_inner().members)
    }

    /// Returns the endpoints to query: `--endpoints`, or a client URL of every member that has one.
    pub async fn targets(&self, whole_cluster: bool) -> Result<Vec<String>> {
        let mut urls: Vec<String> = Vec::new();
        if whole_cluster {
            urls.extend(self.members().await?.into_iter().filter_map(|member| member.client_urls.into_iter().next()));
        }
        // Right after a restore, the members have not published their client URLs yet.
        Ok(if urls.is_empty() { self.target.endpoints.clone() } else { urls })
    }

    /// Connects to the leader, which handles membership and leadership changes. Waits for an election for up to the
    /// command timeout, unless too few voters respond to hold one.
    pub async fn leader(&self) -> Result<(String, Connection)> {
        let started = Instant::now();
        loop {
            let error = match self.connect_to_leader().await {
                Ok(leader) => return Ok(leader),
                Err(error) => error,
            };
            if let Some(silent) = self.missing_majority().await? {
                bail!(
                    "{error:#}, and there is no quorum without the members that do not respond: {silent}. Start them. \
                     If they are lost for good, run `kuorum ctl snapshot save` and restore every member from that file"
                );
            }
            if started.elapsed() >= self.timeout {
                return Err(error);
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }

    /// Returns the names of the voters that do not respond, if the others are no majority.
    async fn missing_majority(&self) -> Result<Option<String>> {
        let voters: Vec<Member> = self.members().await?.into_iter().filter(|member| !member.learner).collect();
        let mut silent = Vec::new();
        for voter in &voters {
            // Right after a restore, the members have not published their client URLs yet.
            if let Some(url) = voter.client_urls.first()
                && self.status(url).await.is_err()
            {
                silent.push(voter.name.as_str());
            }
        }
        silent.sort_unstable();
        Ok((2 * silent.len() >= voters.len()).then(|| silent.join(", ")))
    }

    async fn connect_to_leader(&self) -> Result<(String, Connection)> {
        let (endpoint, connection, status) = self.connect_any().await?;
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
        let connection = self.connect(&url).await?;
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

/// Converts a gRPC status from a member into a one-line error.
pub fn rpc_error(endpoint: &str, status: tonic::Status) -> anyhow::Error {
    anyhow!("{endpoint}: {} ({})", status.message(), status.code())
}
