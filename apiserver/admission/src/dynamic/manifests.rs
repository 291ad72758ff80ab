//! Webhooks and policies that are configured by the files in a plugin's `staticManifestsDir`, not through the API.
//!
//! They are in force from the first request, no client can change them, and they can therefore guard the admission
//! configuration in the API. A directory is loaded as a whole: if a change makes it invalid, the previous set stays.

mod files;
mod objects;

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, bail};
use arc_swap::ArcSwap;
use kuorum_apiserver_options::ConfigError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::tasks::supervise;
use kuorum_kinds::kind::Kind;
use kuorum_platform::reloading::{Contents, ReloadError, WatchedFiles};
use kuorum_schema::Value;
use kuorum_schema::features::Gate;
use kuorum_schema::messages::with_causes;

use crate::settings::FLAG;
use files::Files;

/// The manifests of one plugin.
pub struct Manifests {
    source: &'static Source,
    directory: PathBuf,
    current: ArcSwap<ManifestSet>,
}

/// What a plugin loads.
pub struct Source {
    pub plugin: &'static str,
    /// The plural names of the kinds, in admissionregistration.k8s.io/v1.
    pub resources: &'static [&'static str],
    /// The gate without which the objects in the API are not in force.
    pub gate: Option<Gate>,
}

/// The valid contents of a directory at one time.
#[derive(Default)]
pub struct ManifestSet {
    /// Increases with every reload.
    pub generation: u64,
    /// With their defaults, sorted by name.
    pub objects: Vec<Value>,
    hash: String,
}

impl Manifests {
    /// Returns `None` if `directory` is empty, as it is if the plugin's configuration does not name one.
    pub fn new(source: &'static Source, directory: &str) -> anyhow::Result<Option<Arc<Self>>> {
        match PathBuf::from(directory) {
            _ if directory.is_empty() => Ok(None),
            relative if relative.is_relative() => {
                bail!("staticManifestsDir: Invalid value: {directory:?}: must be an absolute file path")
            }
            directory => Ok(Some(Arc::new(Manifests { source, directory, current: ArcSwap::default() }))),
        }
    }

    pub fn current(&self) -> Arc<ManifestSet> {
        self.current.load_full()
    }

    /// Loads the directory, and then reloads it in the background until the front-end drains.
    pub fn start(self: &Arc<Self>, app: &Arc<App>) -> Result<(), ConfigError> {
        let plugin = self.source.plugin;
        if let Some(gate) = self.missing_gate(app) {
            let reason = format!("{plugin}: staticManifestsDir requires the {gate} feature gate to be enabled");
            return Err(ConfigError::Invalid { flag: FLAG, reason });
        }

        let files = Arc::new(Files::watch(&self.directory));
        self.load(app, &files.contents())
            .context(plugin)
            .map_err(ConfigError::load(FLAG))?;

        let this = self.clone();
        let shared = app.clone();
        let task = supervise("admission-manifests", move || this.clone().watch(shared.clone(), files.clone()));
        let task = app.executor.clone().blocking(Box::pin(task));
        tokio::spawn(app.drain.clone().run_until_cancelled_owned(task));
        Ok(())
    }

    fn missing_gate(&self, app: &App) -> Option<Gate> {
        let mut gates = [Gate::ManifestBasedAdmissionControlConfig].into_iter().chain(self.source.gate);
        gates.find(|gate| !app.features().enabled(*gate))
    }

    async fn watch(self: Arc<Self>, app: Arc<App>, files: Arc<WatchedFiles>) {
        // Without `--emulated-version`, the gates are known only now. Dropping a guard would be worse than keeping it.
        app.wait_loaded().await;
        if let Some(gate) = self.missing_gate(&app) {
            tracing::warn!(plugin = self.source.plugin, %gate, "admission manifests are in force although the cluster's Kubernetes version has this feature gate off; turn it on");
        }

        let invalid = |error: anyhow::Error| ReloadError::Invalid(with_causes(&error));
        files
            .watch(|contents| std::future::ready(self.load(&app, &contents).map_err(invalid)))
            .await;
    }

    fn load(&self, app: &App, contents: &Contents) -> anyhow::Result<()> {
        let result = self.replace(app, contents);
        let labels = [("plugin", self.source.plugin), ("status", if result.is_ok() { "success" } else { "failure" })];
        metrics::counter!("apiserver_manifest_admission_config_controller_automatic_reloads_total", &labels)
            .increment(1);
        metrics::gauge!(
            "apiserver_manifest_admission_config_controller_automatic_reload_last_timestamp_seconds",
            &labels
        )
        .set(unix_now() as f64);
        result
    }

    fn replace(&self, app: &App, contents: &Contents) -> anyhow::Result<()> {
        let files = Files::from_contents(contents)?;
        let objects = objects::decode(&files, &self.kinds(app)?, app.features())?;
        let plugin = self.source.plugin;
        let previous = self.current();
        let count = objects.len();
        let set = Arc::new(ManifestSet {
            generation: previous.generation + 1,
            objects,
            hash: files.hash(),
        });
        self.current.store(set.clone());

        let info = |set: &ManifestSet| {
            let labels = [("plugin", plugin.to_owned()), ("hash", set.hash.clone())];
            metrics::gauge!("apiserver_manifest_admission_config_controller_last_config_info", &labels)
        };
        if previous.generation > 0 {
            info(&previous).set(0);
        }

        info(&set).set(1);
        tracing::info!(plugin, directory = %self.directory.display(), objects = count, "admission manifests loaded");
        Ok(())
    }

    fn kinds(&self, app: &App) -> anyhow::Result<Vec<Arc<Kind>>> {
        let kind = |plural: &&str| {
            app.resource_named("admissionregistration.k8s.io", "v1", plural)
                .map(|(kind, _)| kind)
        };
        Ok(self.source.resources.iter().map(kind).collect::<Result<_, _>>()?)
    }
}
