//! A verifying workload: writers and watchers that record acknowledged writes and check the server against them.
//!
//! A write is acknowledged when the client receives a success response. Every acknowledged write must be present
//! afterwards, and a write whose response was lost may or may not be. A write's revision must exceed every revision
//! that was acknowledged before the write was sent.

mod ledger;
mod watcher;
mod writer;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use k8s_openapi::api::core::v1::{ConfigMap, Namespace};
use kube::api::{Api, PostParams};
use kube::config::Kubeconfig;
use tokio::sync::watch;
use tokio::task::JoinHandle;

pub use ledger::Ledger;

/// The namespace that the workload writes to.
const NAMESPACE: &str = "crash";

/// Slower requests count as having an unknown outcome. Longer than a leader election, shorter than the test timeout.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

/// The running writers and watchers.
pub struct Load {
    ledger: Arc<Ledger>,
    stop: watch::Sender<bool>,
    writers: Vec<JoinHandle<()>>,
    watchers: Vec<JoinHandle<Result<()>>>,
    clients: Vec<kube::Client>,
}

impl Load {
    /// Starts `writers` writers, plus one watcher for each front-end in `kubeconfigs`.
    pub async fn start(kubeconfigs: &[PathBuf], writers: usize) -> Result<Self> {
        let mut clients = Vec::new();
        for path in kubeconfigs {
            clients.push(client(path).await?);
        }

        let first = clients.first().context("no front-end")?;
        let namespace = Namespace {
            metadata: kube::api::ObjectMeta { name: Some(NAMESPACE.to_owned()), ..Default::default() },
            ..Default::default()
        };
        Api::<Namespace>::all(first.clone())
            .create(&PostParams::default(), &namespace)
            .await?;

        let ledger = Arc::new(Ledger::default());
        let (stop, stopped) = watch::channel(false);
        let mut load = Self {
            ledger,
            stop,
            writers: Vec::new(),
            watchers: Vec::new(),
            clients,
        };

        for (index, client) in load.clients.iter().enumerate() {
            let api = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
            let from = api
                .list(&Default::default())
                .await?
                .metadata
                .resource_version
                .context("a list's version")?;
            load.watchers
                .push(tokio::spawn(watcher::run(index, api, from, load.ledger.clone(), stopped.clone())));
        }

        for id in 0..writers {
            // A writer switches front-ends after each failure, like a client behind a load balancer.
            let apis = load
                .clients
                .iter()
                .map(|client| Api::namespaced(client.clone(), NAMESPACE))
                .collect();
            load.writers
                .push(tokio::spawn(writer::run(id, apis, load.ledger.clone(), stopped.clone())));
        }
        Ok(load)
    }

    /// Returns the record of acknowledged writes.
    pub fn ledger(&self) -> &Ledger {
        &self.ledger
    }

    /// Stops the writers, then checks that every front-end serves all acknowledged writes and that each watcher has
    /// received them in order.
    pub async fn finish(self) -> Result<Arc<Ledger>> {
        // Sending only fails if all tasks have already ended, which the joins below report.
        let _ = self.stop.send(true);
        for writer in self.writers {
            writer.await.context("a writer panicked")?;
        }

        for (index, client) in self.clients.iter().enumerate() {
            let api = Api::<ConfigMap>::namespaced(client.clone(), NAMESPACE);
            self.ledger
                .check_contents(&api)
                .await
                .with_context(|| format!("front-end {}", index + 1))?;
        }

        for watcher in self.watchers {
            watcher.await.context("a watcher panicked")??;
        }
        Ok(self.ledger)
    }
}

/// Creates a client for the front-end in `kubeconfig`.
pub async fn client(kubeconfig: &std::path::Path) -> Result<kube::Client> {
    let kubeconfig = Kubeconfig::read_from(kubeconfig).context("kubeconfig")?;
    let mut config = kube::Config::from_custom_kubeconfig(kubeconfig, &Default::default()).await?;
    // A hidden retry could make a lost response look like a conflict.
    config.default_retry = false;
    config.connect_timeout = Some(Duration::from_secs(2));
    Ok(kube::Client::try_from(config)?)
}

/// Checks on new connections that a front-end serves every write in `ledger`.
pub async fn check(kubeconfig: &std::path::Path, ledger: &Ledger) -> Result<()> {
    ledger
        .check_contents(&Api::namespaced(client(kubeconfig).await?, NAMESPACE))
        .await
}
