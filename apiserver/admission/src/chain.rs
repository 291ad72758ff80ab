//! Runs the enabled admission plugins in order and records their latency.

use std::sync::{Arc, OnceLock};
use std::time::Instant;

use kuorum_apiserver_http::redact::OMITTED;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_options::{Config, ConfigError};
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::SkipAdmission;
use kuorum_apiserver_state::objects::store_error;
use kuorum_apiserver_state::objects::transaction::Transaction;
use kuorum_apiserver_telemetry::traces::Span;
use kuorum_cache::{Namespaces, Resource};
use kuorum_diagnostics::foreign_text::ForeignText;
use kuorum_schema::Value;
use kuorum_schema::request::Cause;

use super::latency::{AdmissionMetrics, Phase};
use super::review::Pass;
use super::settings::PluginSettings;
use super::{Operation, Plugin, Review, registry};

/// The enabled admission plugins.
pub struct Chain {
    plugins: Vec<Box<dyn Plugin>>,
    /// The resources of webhook configurations, policies and bindings.
    configuration: OnceLock<Vec<Resource>>,
    metrics: AdmissionMetrics,
}

impl Chain {
    /// Builds the chain from the default plugins, `--enable-admission-plugins`, `--disable-admission-plugins` and
    /// `--admission-control-config-file`. Fails on unknown plugin names, conflicting flags and invalid plugin
    /// configuration.
    pub fn from_config(config: &Config) -> Result<Self, ConfigError> {
        let settings = PluginSettings::load(config)?;
        let plugins = match &config.admission_control {
            Some(names) => registry::listed_plugins(names, &settings)?,
            None => registry::enabled_plugins(
                &config.added_admission_plugins(),
                &config.disable_admission_plugins,
                &settings,
            )?,
        };

        for plugin in settings
            .names()
            .filter(|name| plugins.iter().all(|plugin| plugin.name() != *name))
        {
            tracing::warn!(plugin, "admission plugin is disabled; its settings have no effect");
        }

        let metrics = AdmissionMetrics::new(plugins.iter().map(|plugin| plugin.name()));
        Ok(Chain { plugins, configuration: OnceLock::new(), metrics })
    }

    /// Registers the cache observers of all plugins.
    pub fn observe(&self, app: &App) {
        self.configuration
            .get_or_init(|| self.plugins.iter().flat_map(|plugin| plugin.observe(app)).collect());
    }

    /// Loads the manifest files of all plugins, and keeps reloading them.
    pub fn load_manifests(&self, app: &Arc<App>) -> Result<(), ConfigError> {
        self.plugins
            .iter()
            .filter_map(|plugin| plugin.manifests())
            .try_for_each(|manifests| manifests.start(app))
    }

    /// Rejects the request if a webhook configuration or policy is unloaded or cannot be decrypted, because it might
    /// match. Those that cannot apply to the request are ignored, so that they can be repaired.
    fn check_configuration_readable(&self, review: &Review<'_>) -> Result<(), ApiError> {
        let descriptor = &review.kind.descriptor;
        if descriptor.configures_policies {
            return Ok(());
        }

        let holds_webhooks = |resource: &Resource| resource.spec().prefix.ends_with("webhookconfigurations/");
        let resources = self.configuration.get().into_iter().flatten();
        let mut resources = resources.filter(|resource| !(descriptor.configures_admission && holds_webhooks(resource)));
        resources.try_for_each(|resource| {
            resource.view()?;
            resource.check_all_readable(Namespaces::All).map_err(store_error)
        })
    }

    /// Warns a client that writes a webhook configuration, policy or binding whose plugin is disabled.
    fn warn_if_unenforced(&self, review: &Review<'_>) {
        let kind = review.kind.descriptor.kind;
        let plugin = kind
            .trim_end_matches("Binding")
            .replace("WebhookConfiguration", "AdmissionWebhook");
        if self.plugins.iter().all(|enabled| enabled.name() != plugin) {
            review
                .request
                .warnings
                .add(format!("admission plugin {plugin} is disabled on this server: this {kind} is not enforced"));
        }
    }

    /// Whether the rules of a webhook or policy match the deletion of `old`.
    pub fn matches_deletion(&self, review: &Review<'_>, old: &Value) -> bool {
        self.plugins.iter().any(|plugin| plugin.matches_deletion(review, old))
    }

    /// Runs the mutating phase, and repeats it once if a plugin requests reinvocation.
    pub async fn admit(
        &self,
        review: &mut Review<'_>,
        mut object: Option<&mut Value>,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        if is_exempt(review) {
            return Ok(());
        }

        self.check_configuration_readable(review)?;
        let mut timer = self.timer(Phase::Admit, review);
        loop {
            for (position, plugin) in self.plugins.iter().enumerate() {
                let result = match plugin.admit(review, object.as_deref_mut(), old) {
                    Some(future) => future.await,
                    None => Ok(()),
                };
                timer.record_plugin(position, result.is_err());
                result.map_err(|error| mark_origin(plugin.as_ref(), review, error))?;
            }

            if review.pass != Pass::ReinvocationRequested {
                return Ok(());
            }
            review.pass = Pass::Reinvocation;
        }
    }

    /// Runs the validating phase.
    pub async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<(), ApiError> {
        if is_exempt(review) {
            return Ok(());
        }
        if review.kind.descriptor.configures_admission && object.is_some() {
            self.warn_if_unenforced(review);
        }

        let mut timer = self.timer(Phase::Validate, review);
        for (position, plugin) in self.plugins.iter().enumerate() {
            let result = match plugin.validate(review, object, old) {
                Some(future) => future.await,
                None => Ok(()),
            };
            timer.record_plugin(position, result.is_err());
            result.map_err(|error| mark_origin(plugin.as_ref(), review, error))?;
        }
        review.request.base.check_no_unload()
    }

    fn timer(&self, phase: Phase, review: &Review<'_>) -> PhaseTimer<'_> {
        let span = review.request.base.span.child(match phase {
            Phase::Admit => "Mutating admission",
            Phase::Validate => "Validating admission",
        });

        let operation = review.operation;
        let now = Instant::now();
        PhaseTimer {
            metrics: &self.metrics,
            phase,
            operation,
            started: now,
            last: now,
            rejected: false,
            span,
        }
    }

    /// Adds each plugin's writes and preconditions to the object's transaction.
    pub async fn add_to_transaction(
        &self,
        review: &Review<'_>,
        object: &Value,
        old: Option<&Value>,
        transaction: &mut Transaction,
    ) -> Result<(), ApiError> {
        for plugin in &self.plugins {
            if let Some(future) = plugin.add_to_transaction(review, object, old, transaction) {
                future.await?;
            }
        }
        Ok(())
    }
}

/// Names the plugin as the cause, unless it has named a more specific one. Also marks every error of a webhook or policy
/// in one place, so that none can take a Secret to others than its client.
fn mark_origin(plugin: &dyn Plugin, review: &Review<'_>, error: ApiError) -> ApiError {
    let error = if error.cause() == Some(&Cause::AUTHORIZATION) {
        error.caused_by(Cause::Denied(format!("the admission plugin {}", plugin.name()).into()))
    } else {
        error.arisen_in(Cause::Plugin(plugin.name()))
    };

    // With these codes, the front-end says in its own words why it could not ask the webhook or policy.
    let is_undecided = matches!(error.code().as_u16(), 429 | 503 | 504);
    if !plugin.is_dynamic() || is_undecided {
        return error;
    }
    let text = ForeignText::new(&error.status().message, OMITTED, review.secrecy());
    error.quoting(text)
}

fn is_exempt(review: &Review<'_>) -> bool {
    review.request.base.parts().extensions.get::<SkipAdmission>().is_some()
}

/// Times each plugin of one admission phase, and the whole phase on drop.
struct PhaseTimer<'a> {
    metrics: &'a AdmissionMetrics,
    phase: Phase,
    operation: Operation,
    started: Instant,
    /// When the previous plugin finished.
    last: Instant,
    rejected: bool,
    span: Span,
}

impl PhaseTimer<'_> {
    fn record_plugin(&mut self, position: usize, rejected: bool) {
        let now = Instant::now();
        self.metrics
            .record_plugin(position, self.phase, self.operation, rejected, now - self.last);
        self.last = now;
        self.rejected = rejected;
    }
}

impl Drop for PhaseTimer<'_> {
    fn drop(&mut self) {
        self.metrics
            .record_step(self.phase, self.operation, self.rejected, self.last - self.started);
        if self.rejected {
            self.span.fail();
        }
    }
}
