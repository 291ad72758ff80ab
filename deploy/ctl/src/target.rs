//! A store that a command connects to: its members' endpoints, and the way to reach them.

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, ensure};
use kuorum_tls::{GrpcClient, KeyPair};
use tonic::transport::Uri;

/// The members to ask first, and the way to reach any member.
#[derive(Clone, Debug)]
pub(super) struct Target {
    pub endpoints: Vec<String>,
    pub transport: Transport,
}

#[derive(Clone, Debug)]
pub(super) enum Transport {
    /// Mutual TLS over TCP.
    Tcp(Credentials),
    /// Mutual TLS over the Unix sockets in a directory, one for each host name. Compose publishes no store port.
    Sockets(Credentials, PathBuf),
    /// The Unix socket of `kuorum dev`, which knows its client's user ID.
    Dev(PathBuf),
}

/// The files for mutual TLS.
#[derive(Clone, Debug)]
pub(super) struct Credentials {
    pub cacert: PathBuf,
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl Target {
    /// Returns the Unix socket that leads to `endpoint`, if it is not reached over TCP.
    pub fn socket(&self, endpoint: &str) -> Option<PathBuf> {
        match &self.transport {
            Transport::Tcp(_) => None,
            Transport::Sockets(_, directory) => {
                Some(directory.join(format!("{}.sock", endpoint.parse::<Uri>().ok()?.host()?)))
            }
            Transport::Dev(socket) => Some(socket.clone()),
        }
    }

    pub fn load_tls(&self) -> Result<Option<GrpcClient>> {
        match &self.transport {
            Transport::Tcp(credentials) | Transport::Sockets(credentials, _) => credentials.load().map(Some),
            Transport::Dev(_) => Ok(None),
        }
    }

    /// Fails for the store of `kuorum dev`, which no other member could reach.
    pub fn check_has_peers(&self) -> Result<()> {
        ensure!(
            !matches!(self.transport, Transport::Dev(_)),
            "the members of `kuorum dev` cannot be changed. To grow it, save a snapshot and restore a cluster from it"
        );
        Ok(())
    }
}

impl Credentials {
    /// Returns the operator's files in `directory`.
    pub fn in_directory(directory: &Path) -> Self {
        let [cacert, cert, key] = ["ca.crt", "operator.crt", "operator.key"].map(|name| directory.join(name));
        Self { cacert, cert, key }
    }

    pub fn load(&self) -> Result<GrpcClient> {
        let pair = KeyPair::from_files(&self.cert, &self.key);
        GrpcClient::load(&self.cacert, &pair).map_err(|error| anyhow!("{error} (see --cacert, --cert, --key)"))
    }
}
