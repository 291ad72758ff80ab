//! Opens the source of an import: a file of etcd's, or a running etcd or kine.

use std::io;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use kuorum_etcd::{live, snapshot};
use kuorum_go_syntax::is_loopback_host;
use kuorum_migration::{Records, Source};
use kuorum_proto::channel;
use kuorum_proto::error::root_cause;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tonic::transport::Endpoint;

use super::compression::ensure_uncompressed;
use super::conversion::records;
use crate::ConnectionArgs;
use crate::dial::Route;

/// The warning about a copied database, which follows its name.
pub const NO_HASH: &str = "is a copy of etcd's database, not a snapshot. It has no hash that would reveal damage, and \
                           may lack the last writes in etcd's log. Prefer `etcdctl snapshot save`.";

/// etcd's database is read out of order.
pub const NO_PIPE: &str = "a snapshot of etcd cannot be read from a pipe: unpack it to a file";

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// One etcd at one revision.
pub struct Etcd {
    name: String,
    reader: Box<dyn kuorum_etcd::Source>,
    interrupted: CancellationToken,
}

/// Whether a file should have a hash. A copy of etcd's database has none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum HashPolicy {
    Expected,
    Optional,
}

/// Returns whether a source is a running server instead of a file.
pub fn is_url(location: &str) -> bool {
    location.contains("://")
}

/// Returns whether a file is etcd's, and fails if it is compressed. A pipe is taken for a snapshot of kuorum, since
/// looking would consume its start.
pub fn is_etcd_file(path: &Path) -> io::Result<bool> {
    ensure_uncompressed(path)?;
    Ok(path.metadata()?.is_file() && snapshot::is_etcd_file(path)?)
}

impl Etcd {
    /// Opens a file or a URL, and blocks meanwhile. Of several URLs with `;` between them, the first that responds is
    /// read.
    pub fn open(
        location: &str,
        connection: &ConnectionArgs,
        hash_policy: HashPolicy,
        interrupted: CancellationToken,
    ) -> Result<Self> {
        if !is_url(location) {
            return Self::from_file(Path::new(location), hash_policy, interrupted);
        }

        let mut failures = Vec::new();
        for url in location.split(';') {
            let (endpoint, route) = endpoint(url, connection)?;
            match Handle::current().block_on(connect(endpoint, route)) {
                Ok(reader) => return Ok(Self { name: url.to_owned(), reader: Box::new(reader), interrupted }),
                Err(error) => failures.push(format!("{url}: {error:#}")),
            }
        }
        bail!("{}", failures.join("; "))
    }

    pub fn from_file(path: &Path, hash_policy: HashPolicy, interrupted: CancellationToken) -> Result<Self> {
        let name = path.display().to_string();
        let reader = open_file(path, hash_policy).with_context(|| name.clone())?;
        Ok(Self { name, reader: Box::new(reader), interrupted })
    }

    pub fn key_count(&self) -> u64 {
        self.reader.key_count()
    }
}

impl Source for Etcd {
    fn revision(&self) -> u64 {
        self.reader.revision()
    }

    fn records(&self, prefix: &[u8]) -> Records<'_> {
        records(self.reader.records(prefix), &self.name, &self.interrupted)
    }
}

fn open_file(path: &Path, hash_policy: HashPolicy) -> Result<snapshot::Reader> {
    ensure!(!path.is_dir(), "this is a directory: name a snapshot file, or member/snap/db of a stopped etcd");
    ensure!(path.metadata()?.is_file(), "{NO_PIPE}");
    ensure_uncompressed(path)?;

    let reader = snapshot::Reader::open(path)?;
    if hash_policy == HashPolicy::Expected && !reader.is_hash_verified() {
        eprintln!("Warning: {} {NO_HASH}", path.display());
    }
    if reader.has_auth() {
        eprintln!("Warning: etcd's users and roles in {} are not imported. Members use certificates.", path.display());
    }
    Ok(reader)
}

/// Returns the settings for a URL, which may name a Unix socket. k3s runs kine on one.
fn endpoint(url: &str, connection: &ConnectionArgs) -> Result<(Endpoint, Route)> {
    let (scheme, address) = url.split_once("://").unwrap_or_default();
    let (url, socket) = match scheme {
        "http" | "https" => (url, None),
        "unix" => ("http://localhost", Some(address)),
        "unixs" => ("https://localhost", Some(address)),
        // The rest is not quoted, since the URL of kine's database has a password.
        _ => bail!("cannot read a URL with the scheme {scheme:?}: use https, http, unix or unixs"),
    };
    let endpoint = channel::endpoint(url).with_context(|| format!("{url} is not a URL"))?;

    let tls = url.starts_with("https").then(|| connection.credentials().load()).transpose()?;
    let is_private = tls.is_some() || endpoint.uri().host().is_some_and(is_loopback_host);
    ensure!(is_private, "{url}: the cluster's Secrets would cross the network in plaintext. Use https, or loopback");

    let socket = socket.map(Into::into);
    Ok((
        endpoint,
        Route {
            socket,
            tls,
            connect_timeout: CONNECT_TIMEOUT,
            handshake_timeout: CONNECT_TIMEOUT,
        },
    ))
}

async fn connect(endpoint: Endpoint, route: Route) -> Result<live::Reader> {
    let channel = channel::connect(endpoint, route.dialer())
        .await
        .map_err(|error| anyhow!("{}", root_cause(&error)))?;
    Ok(live::Reader::connect(channel).await?)
}
