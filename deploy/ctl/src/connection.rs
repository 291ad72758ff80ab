//! The flags that choose a store: its endpoints and credentials, or else a local cluster's directory.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, bail};
use clap::Args;
use kuorum_go_syntax::{List, Scheme, ServerUrl};

use super::kubeconfig::KubeconfigArgs;
use super::target::{Credentials, Target, Transport};
use super::{local, parse_duration};

const DEFAULT_ENDPOINT: &str = "https://127.0.0.1:2379";
/// Where `kuorum pki init` puts the store's certificates.
const DEFAULT_PKI: &str = "pki/store";

/// The endpoints and credentials for connecting to the store.
#[derive(Clone, Debug, Args)]
pub struct ConnectionArgs {
    /// Comma-separated client URLs of store members. Defaults to 127.0.0.1:2379
    #[arg(long, value_name = "URL", global = true)]
    endpoints: Vec<List<ServerUrl>>,
    /// CA bundle (PEM) that verifies the store members. Defaults to pki/store/ca.crt
    #[arg(long, value_name = "FILE", global = true)]
    cacert: Option<PathBuf>,
    /// Client certificate (PEM) with the role operator. Defaults to pki/store/operator.crt
    #[arg(long, value_name = "FILE", global = true)]
    cert: Option<PathBuf>,
    /// Private key (PEM) for --cert. Defaults to pki/store/operator.key
    #[arg(long, value_name = "FILE", global = true)]
    key: Option<PathBuf>,
    /// Directory of `kuorum dev`, of deploy/local/up or of Compose, instead of the four flags above. Without any of
    /// them and without ./pki/store, it is that of the kubeconfig, or else ./kuorum-data, ./kuorum-cluster or
    /// ./deploy/out
    #[arg(long, value_name = "DIR", global = true)]
    cluster_dir: Option<PathBuf>,
    /// Timeout for each connection, request and ping, such as `500ms`, `5s` or `2m`
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_duration, global = true)]
    pub(super) command_timeout: Duration,
    /// How long a snapshot, a scan or a restore may make no progress while its member responds to pings
    #[arg(long, value_name = "DURATION", default_value = "10m", value_parser = parse_duration, global = true)]
    pub(super) stream_timeout: Duration,
    /// The local cluster that [`Self::resolve`] has opened.
    #[arg(skip)]
    local: Option<Target>,
}

impl ConnectionArgs {
    pub(super) fn target(&self) -> Result<Target> {
        if let Some(local) = &self.local {
            return Ok(local.clone());
        }
        if let Some(directory) = self.local_directory(&KubeconfigArgs::default())? {
            return local::open(&directory);
        }

        let url = |endpoint: &ServerUrl| endpoint.with_default_scheme(Scheme::Https).trim_end_matches('/').to_owned();
        let endpoints = if self.endpoints.is_empty() {
            vec![DEFAULT_ENDPOINT.to_owned()]
        } else {
            List::concat(&self.endpoints).iter().map(url).collect()
        };
        Ok(Target { endpoints, transport: Transport::Tcp(self.credentials()) })
    }

    /// Looks for a local cluster now, and first beside a command's `--kubeconfig`.
    pub(super) fn resolve(&self, kubeconfig: &KubeconfigArgs) -> Result<Self> {
        let cluster_dir = self.local_directory(kubeconfig)?;
        // This checks the directory's owner before its kubeconfig is loaded.
        let local = cluster_dir.as_deref().map(local::open).transpose()?;
        Ok(Self { cluster_dir, local, ..self.clone() })
    }

    /// Returns a command's `--kubeconfig`, or else the local cluster's unless `KUBECONFIG` names one.
    pub(super) fn kubeconfig(&self, flags: KubeconfigArgs) -> KubeconfigArgs {
        flags.or_file(self.cluster_dir.as_ref().map(|directory| directory.join("kubeconfig")))
    }

    /// Returns --cacert, --cert and --key.
    pub(super) fn credentials(&self) -> Credentials {
        let default = Credentials::in_directory(Path::new(DEFAULT_PKI));
        Credentials {
            cacert: self.cacert.clone().unwrap_or(default.cacert),
            cert: self.cert.clone().unwrap_or(default.cert),
            key: self.key.clone().unwrap_or(default.key),
        }
    }

    fn local_directory(&self, kubeconfig: &KubeconfigArgs) -> Result<Option<PathBuf>> {
        let has_flags =
            !self.endpoints.is_empty() || [&self.cacert, &self.cert, &self.key].iter().any(|file| file.is_some());
        match &self.cluster_dir {
            Some(_) if has_flags => {
                bail!("--cluster-dir excludes --endpoints, --cacert, --cert and --key, and their KUORUM_ variables")
            }
            Some(directory) => Ok(Some(directory.clone())),
            None if has_flags || Path::new(DEFAULT_PKI).exists() => Ok(None),
            None => local::find(kubeconfig.named_file()),
        }
    }
}
