//! Logic shared by mutating and validating webhooks: configuration, the AdmissionReview call, failure policy and
//! metrics.

use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use kuorum_apiserver_http::status::{ApiError, StatusDetails};
use kuorum_apiserver_state::backends::webhook::{Webhook, WebhookCallError, invalid_response, review_version};
use kuorum_apiserver_state::objects::identity::new_uid;
use kuorum_apiserver_telemetry::monitoring::{SeriesGuard, SeriesOwner};
use kuorum_diagnostics::foreign_text::{ForeignText, Reader};
use kuorum_diagnostics::record_background_failure;
use kuorum_diagnostics::steps::Step;
use kuorum_kinds::descriptor::Backend;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_outbound::HostCredentials;
use kuorum_platform::problems::Severity;
use kuorum_schema::api::admission_v1::AdmissionRequest;
use kuorum_schema::api::admissionregistration_v1::{MutatingWebhook, MutatingWebhookConfiguration};
use kuorum_schema::api::meta_v1::Status;
use kuorum_schema::features::Gate;
use kuorum_schema::patch::JsonPatch;
use kuorum_schema::request::{Dependency, GuardError};
use kuorum_schema::{Value, codec};
use serde::Deserialize;
use tokio::time::Instant;

use super::configuration::{ConfigurationCache, Index, Matched};
use super::expressions::{Expression, Inputs};
use super::manifests::{Manifests, Source};
use super::matching::{MatchCriteria, RequestLabels};
use super::response::WebhookResponse;
use super::versioned::{VersionedRequest, VersionedRequests};
use crate::latency::Phase;
use crate::{Review, settings};

/// The kube-apiserver of older releases accepts the second one.
const SETTINGS_VERSIONS: [(&str, &str); 2] = [
    ("apiserver.config.k8s.io/v1", "WebhookAdmissionConfiguration"),
    ("apiserver.config.k8s.io/v1alpha1", "WebhookAdmission"),
];

/// The mutating or the validating webhooks.
pub struct Webhooks {
    phase: Phase,
    credentials: HostCredentials,
    pub configurations: Arc<ConfigurationCache<Vec<Arc<Hook>>>>,
    pub index: Index<Hook>,
    order: StaticOrder,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    kube_config_file: String,
    static_manifests_dir: String,
    static_order: Option<StaticOrder>,
}

/// When the webhooks from manifests are called, relative to those in the API.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
enum StaticOrder {
    #[default]
    #[serde(alias = "")]
    StaticFirst,
    StaticLast,
    ByName,
}

impl StaticOrder {
    /// Rearranges `hooks`, which begin with those from manifests.
    fn arrange<T>(self, hooks: &mut [T], hook: impl Fn(&T) -> &Hook) {
        match self {
            StaticOrder::StaticFirst => {}
            StaticOrder::StaticLast => hooks.sort_by_key(|item| hook(item).origin == Origin::Manifest),
            StaticOrder::ByName => hooks.sort_by(|a, b| hook(a).configuration.cmp(&hook(b).configuration)),
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Origin {
    Manifest,
    Api,
}

impl Webhooks {
    pub fn new(phase: Phase, source: &'static Source, settings: Option<&Value>) -> anyhow::Result<Self> {
        let Settings { kube_config_file: file, static_manifests_dir, static_order } =
            settings::decode_strict(settings, &SETTINGS_VERSIONS)?;
        if !file.is_empty() && std::path::Path::new(&file).is_relative() {
            anyhow::bail!("kubeConfigFile: Invalid value: {file:?}: must be an absolute path");
        }
        if static_order.is_some() && static_manifests_dir.is_empty() {
            anyhow::bail!("staticOrder may only be set when staticManifestsDir is set");
        }

        let credentials = if file.is_empty() {
            HostCredentials::default()
        } else {
            HostCredentials::load(file.as_ref())?
        };
        let index = Index::new(Manifests::new(source, &static_manifests_dir)?);
        Ok(Webhooks {
            phase,
            credentials,
            configurations: Arc::default(),
            index,
            order: static_order.unwrap_or_default(),
        })
    }

    pub fn matching(&self, review: &Review<'_>) -> Option<Vec<Matched<Hook>>> {
        // A webhook on token and access reviews could lock out all users.
        if review.kind.descriptor.backend == Backend::Review
            && review
                .request
                .app
                .features()
                .enabled(Gate::ExcludeAdmissionWebhookVirtualResources)
        {
            return None;
        }

        let from_manifests = |objects: &[Value]| {
            objects
                .iter()
                .flat_map(|object| self.compile(object, Origin::Manifest))
                .collect()
        };
        let from_api = || {
            self.configurations
                .compiled(|configuration| self.compile(configuration, Origin::Api))
                .concat()
        };

        // Webhooks in the API apply to no admission configuration, so that a broken one can always be repaired.
        let is_exempt = review.kind.descriptor.configures_admission;
        // Selectors are evaluated later, because one webhook can add a label that the next one selects.
        let generation = self.configurations.generation();
        let mut matched = self
            .index
            .matching(review, is_exempt, generation, |_| false, from_manifests, from_api)?;
        self.order.arrange(&mut matched, |(hook, _)| hook);
        Some(matched)
    }

    /// Returns a webhook's index among all webhooks, for audit annotations.
    pub fn position(&self, hook: &Arc<Hook>) -> usize {
        let is_same = |other: &Hook| other.configuration == hook.configuration && other.name == hook.name;
        let mut all = self.index.all();
        self.order.arrange(&mut all, |hook| hook);
        all.iter().position(|other| is_same(other)).unwrap_or_default()
    }

    fn compile(&self, configuration: &Value, origin: Origin) -> Vec<Arc<Hook>> {
        // A validating webhook has the same fields, except for the reinvocation policy.
        let hook = |hook: &MutatingWebhook| Hook {
            phase: self.phase,
            origin,
            configuration: object_meta(configuration).name().to_owned(),
            name: hook.name().to_owned(),
            criteria: MatchCriteria::from_webhook(hook),
            conditions: Expression::compile_match_conditions(hook.match_conditions()),
            server: Webhook::new(hook.client_config(), &self.credentials),
            review_version: review_version(hook.admission_review_versions().as_slice()),
            timeout: Duration::from_secs(
                hook.timeout_seconds().and_then(|seconds| seconds.try_into().ok()).unwrap_or(10),
            ),
            fails_open: hook.failure_policy() == Some("Ignore"),
            supports_dry_run: matches!(hook.side_effects().unwrap_or_default(), "None" | "NoneOnDryRun"),
            reinvoke_if_needed: hook.reinvocation_policy() == Some("IfNeeded"),
            _series: SeriesOwner::AdmissionWebhook(hook.name().to_owned()).guard(),
        };

        MutatingWebhookConfiguration::of(configuration)
            .webhooks()
            .iter()
            .map(hook)
            .map(Arc::new)
            .collect()
    }
}

pub struct Hook {
    phase: Phase,
    origin: Origin,
    pub configuration: String,
    pub name: String,
    criteria: MatchCriteria,
    pub conditions: Vec<Expression>,
    server: Result<Webhook, String>,
    review_version: Option<&'static str>,
    timeout: Duration,
    fails_open: bool,
    supports_dry_run: bool,
    pub reinvoke_if_needed: bool,
    _series: SeriesGuard,
}

impl AsRef<MatchCriteria> for Hook {
    fn as_ref(&self) -> &MatchCriteria {
        &self.criteria
    }
}

/// The outcome of a webhook call that did not reject the request.
pub enum WebhookOutcome {
    Allowed,
    /// Allowed with a patch, given both decoded and as raw bytes.
    Patched(JsonPatch, Vec<u8>),
    /// The call failed and the failure policy is `Ignore`.
    FailedOpen,
}

impl Hook {
    /// Returns the request to send to the webhook, or `None` if its selectors or match conditions do not match.
    pub async fn request_if_matching(
        &self,
        review: &Review<'_>,
        version: &Arc<Kind>,
        versions: &mut VersionedRequests,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Option<Arc<VersionedRequest>>, ApiError> {
        if !self
            .criteria
            .matches_selectors(&mut RequestLabels::new(review, object, old))
            .await?
        {
            return Ok(None);
        }

        let versioned = versions.get(review, version, object, old).await?;
        if self.conditions.is_empty() {
            return Ok(Some(versioned));
        }

        let started = Instant::now();
        let labels = self.labels(review, [("kind", "webhook".to_owned())]);
        let satisfied = Inputs::new(review, &versioned).match_conditions(&self.conditions).await;
        metrics::histogram!("apiserver_admission_match_condition_evaluation_seconds", &labels)
            .record(started.elapsed());

        let (counter, error) = match satisfied {
            Ok(true) => return Ok(Some(versioned)),
            Ok(false) => ("apiserver_admission_match_condition_exclusions_total", None),
            Err(error) => ("apiserver_admission_match_condition_evaluation_errors_total", Some(error.into_failure()?)),
        };
        metrics::counter!(counter, &labels).increment(1);

        if !self.fails_open
            && let Some(cause) = error
        {
            return Err(ApiError::forbidden(review.group, review.resource, review.requested_name(), cause.to_string())
                .caused_by(self.dependency())
                .explained("its match conditions cannot be evaluated"));
        }
        Ok(None)
    }

    /// Calls the webhook, applies its failure policy and records metrics.
    pub async fn invoke(&self, review: &Review<'_>, versioned: &VersionedRequest) -> Result<WebhookOutcome, ApiError> {
        let name = &self.name;
        review.request.base.take_workers().await?;
        let started = Instant::now();
        if review.dry_run && !self.supports_dry_run {
            return Err(ApiError::bad_request(format!("admission webhook {name:?} does not support dry run")));
        }

        let (outcome, code, error_type) = match self.call(review, versioned).await {
            Ok(outcome) => {
                let code = outcome.as_ref().map_or_else(|denial| denial.code().as_u16(), |_| 200);
                (outcome, code, "no_error")
            }
            Err(GuardError::Failed(WebhookCallError { message: cause, code })) => {
                (self.apply_failure_policy(cause), code, "calling_webhook_error")
            }
            Err(GuardError::Undecided(undecided)) => {
                let error = ApiError::from(undecided);
                let code = error.code().as_u16();
                (Err(error), code, "apiserver_internal_error")
            }
        };

        let code = code.min(600).to_string();
        let rejected = ("rejected", outcome.is_err().to_string());
        metrics::histogram!(
            "apiserver_admission_webhook_admission_duration_seconds",
            &self.labels(review, [rejected.clone()])
        )
        .record(started.elapsed());
        metrics::counter!(
            "apiserver_admission_webhook_request_total",
            &self.labels(review, [rejected, ("code", code.clone())])
        )
        .increment(1);

        if outcome.is_err() {
            let labels = self.labels(review, [("error_type", error_type.to_owned()), ("rejection_code", code)]);
            metrics::counter!("apiserver_admission_webhook_rejection_count", &labels).increment(1);
        }
        outcome
    }

    pub fn dependency(&self) -> Dependency {
        Dependency::AdmissionWebhook(self.name.clone())
    }

    fn apply_failure_policy(&self, failure: ForeignText) -> Result<WebhookOutcome, ApiError> {
        let webhook = &self.name;
        let cause = failure.shown_to(Reader::Log);
        let reported = failure.shown_to(Reader::Reports).to_owned();
        if !self.fails_open {
            tracing::warn!(webhook, cause, "admission webhook failed; rejecting the request (failurePolicy Fail)");
            let failure = failure.after(&format!("failed calling webhook {webhook:?}: "));
            let error = ApiError::internal(failure.shown_to(Reader::Client)).quoting(failure);
            return Err(error.caused_by(self.dependency()).explained(reported));
        }

        tracing::warn!(webhook, cause, "admission webhook failed; admitting the request (failurePolicy Ignore)");
        record_background_failure(self.dependency(), Severity::Note, format_args!("{reported} (failurePolicy Ignore)"));
        let labels = [("name", webhook.clone()), ("type", self.type_label().to_owned())];
        metrics::counter!("apiserver_admission_webhook_fail_open_count", &labels).increment(1);
        Ok(WebhookOutcome::FailedOpen)
    }

    /// Sends the AdmissionReview. The outer error is a failed call; the inner result is the webhook's decision.
    async fn call(
        &self,
        review: &Review<'_>,
        versioned: &VersionedRequest,
    ) -> Result<Result<WebhookOutcome, ApiError>, GuardError<WebhookCallError>> {
        let failed = |message| GuardError::Failed(WebhookCallError::new(message));
        let unknown =
            "could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)";
        let version = self.review_version.ok_or_else(|| failed(ForeignText::own(unknown)))?;
        let server = self
            .server
            .as_ref()
            .map_err(|cause| failed(ForeignText::own(format!("could not get REST client: {cause}"))))?;
        let request = review.request;
        let secrecy = review.secrecy();
        let uid = new_uid();
        request.base.release_seats();

        let span = request.base.span.call(match self.phase {
            Phase::Admit => "Call mutating webhook",
            Phase::Validate => "Call validating webhook",
        });
        span.set_text("webhook", &self.name);

        let step = Step::Call(self.dependency()).begin();
        let wait = request.base.excluded_time.begin_wait();
        let body = server
            .post(
                request.base,
                admission_review(version, &uid, versioned),
                secrecy,
                self.timeout,
                request.deadline,
                &span,
            )
            .await;
        drop(wait);
        drop(step);

        let body = body.map_err(|error| {
            error.map(|failure| WebhookCallError {
                message: failure.message.after("failed to call webhook: "),
                ..failure
            })
        })?;
        self.decision(review, &body, version, &uid)
            .map_err(|cause| failed(invalid_response(cause, secrecy)))
    }

    /// Reads the webhook's response. The outer error says why it is unusable.
    fn decision(
        &self,
        review: &Review<'_>,
        body: &Value,
        version: &str,
        uid: &str,
    ) -> Result<Result<WebhookOutcome, ApiError>, String> {
        let response = WebhookResponse::parse(body).map_err(|cause| format!("failed to call webhook: {cause}"))?;
        let invalid = |cause: String| format!("received invalid webhook response: {cause}");
        let response = response.ok_or_else(|| invalid("webhook response was absent".to_owned()))?;
        if version == "v1" {
            response.verify(body, uid, self.phase).map_err(invalid)?;
        }

        for (key, value) in &response.audit_annotations {
            review.annotate(format!("{}/{key}", self.name), *value);
        }

        response
            .warnings
            .iter()
            .for_each(|warning| review.request.warnings.add(*warning));
        if !response.allowed {
            return Ok(Err(self.denial(review, Status::of(&response.status))));
        }

        Ok(Ok(match self.phase {
            Phase::Admit => response
                .json_patch(version)?
                .map_or(WebhookOutcome::Allowed, |patch| WebhookOutcome::Patched(patch, response.patch)),
            Phase::Validate => WebhookOutcome::Allowed,
        }))
    }

    fn denial(&self, review: &Review<'_>, status: &Status) -> ApiError {
        let denied = format!("admission webhook {:?} denied the request", self.name);
        let reason = status.reason();
        let message = match [status.message(), reason].into_iter().find(|cause| !cause.is_empty()) {
            Some(cause) => format!("{denied}: {cause}"),
            None => format!("{denied} without explanation"),
        };

        let code = status
            .code()
            .max(400)
            .try_into()
            .ok()
            .and_then(|code| StatusCode::from_u16(code).ok());
        let code = code.unwrap_or(StatusCode::BAD_REQUEST);
        let denial = ApiError::bad_request(message).denied_by(
            format!("the {}", self.dependency()),
            denied,
            review.secrecy(),
            code,
            reason,
        );
        match StatusDetails::deserialize(&**status.details()) {
            Ok(details) => denial.with_details(details),
            Err(_) => denial,
        }
    }

    fn type_label(&self) -> &'static str {
        match self.phase {
            Phase::Admit => "admit",
            Phase::Validate => "validating",
        }
    }

    fn labels<const N: usize>(
        &self,
        review: &Review<'_>,
        more: [(&'static str, String); N],
    ) -> Vec<(&'static str, String)> {
        let common = [
            ("name", self.name.clone()),
            ("type", self.type_label().to_owned()),
            ("operation", review.operation.to_string()),
        ];
        common.into_iter().chain(more).collect()
    }
}

fn admission_review(version: &str, uid: &str, versioned: &VersionedRequest) -> Vec<u8> {
    let mut request = versioned.request.clone();
    request.set_member(AdmissionRequest::UID, uid.into());
    request["object"] = versioned.object.clone();
    request["oldObject"] = versioned.old.clone();

    let mut body =
        format!(r#"{{"kind":"AdmissionReview","apiVersion":"admission.k8s.io/{version}","request":"#).into_bytes();
    codec::print_verbatim(&request, &mut body);
    body.push(b'}');
    body
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    #[test]
    fn every_field_has_an_effect() {
        const SOURCE: Source = Source { plugin: "Test", resources: &[], gate: None };
        let kubeconfig = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(kubeconfig.path(), "users: [{name: a, user: {token: b}}]").unwrap();

        let path = kubeconfig.path();
        let example = format!(
            "{{apiVersion: apiserver.config.k8s.io/v1, kind: WebhookAdmissionConfiguration,
              kubeConfigFile: {path:?}, staticManifestsDir: /a}}"
        );
        let ordered = example.replace("/a}", "/a, staticOrder: ByName}");
        assert_fields_have_effects(&shape::<Settings>(), &[&example, &ordered], |settings| {
            let plugin = Webhooks::new(Phase::Validate, &SOURCE, Some(settings)).ok()?;
            Some(format!("{:?}", (plugin.credentials, plugin.index.manifests.is_some(), plugin.order)))
        });
    }
}
