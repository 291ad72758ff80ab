//! The webhook authorizer, which sends SubjectAccessReviews to an external server and caches its decisions.

mod evaluation;

use std::time::{Duration, Instant};

use kuorum_cel::identity::{CelError, Program, Variable};
use kuorum_diagnostics::record_background_failure;
use kuorum_diagnostics::steps::Step;
use kuorum_outbound::Client;
use kuorum_platform::backoff::RetryPolicy;
use kuorum_platform::problems::Severity;
use kuorum_platform::ttl_cache::TtlCache;
use kuorum_schema::api::authorization_v1::{SubjectAccessReviewSpec, SubjectAccessReviewStatus};
use kuorum_schema::api::meta_v1::LabelSelectorRequirement;
use kuorum_schema::request::user::User;
use kuorum_schema::request::{Attributes, Dependency, Requirement, Selector, Undecided};
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, json};

use super::decision::{Authorizer, Decision, Denial, MaybeDecision, Reason, RuleList};
use evaluation::Evaluation;

/// Maximum number of cached decisions per webhook.
const CACHE_SIZE: usize = 8192;
/// Requests whose client-controlled attributes exceed this size are not cached.
const CONTROLLED_BYTES_MAX: usize = 10_000;

/// The decision when the webhook call fails or its response is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailurePolicy {
    NoOpinion,
    Deny,
}

/// The settings of one webhook.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The SubjectAccessReview version, `v1` or `v1beta1`.
    pub version: &'static str,
    /// How long "allowed" responses are cached. Zero disables caching.
    pub authorized_ttl: Duration,
    /// How long all other responses are cached.
    pub unauthorized_ttl: Duration,
    /// The timeout of one call.
    pub timeout: Duration,
    pub backoff: RetryPolicy,
    pub failure_policy: FailurePolicy,
}

impl Default for Settings {
    /// The defaults of kube-apiserver's flags.
    fn default() -> Self {
        Settings {
            version: "v1beta1",
            authorized_ttl: Duration::from_secs(5 * 60),
            unauthorized_ttl: Duration::from_secs(30),
            timeout: Duration::from_secs(30),
            backoff: RetryPolicy::default(),
            failure_policy: FailurePolicy::NoOpinion,
        }
    }
}

/// The authorizer of `--authorization-mode=Webhook`, or of a `Webhook` entry in a configuration file.
pub struct Webhook {
    /// The name in the configuration file, which labels the metrics.
    name: String,
    client: Client,
    settings: Settings,
    /// The match conditions. The webhook is called only if all are true.
    conditions: Vec<Program>,
    cache: TtlCache<String, Decision>,
}

impl Webhook {
    pub fn new(name: String, client: Client, settings: Settings, conditions: Vec<Program>) -> Self {
        Webhook {
            name,
            client,
            settings,
            conditions,
            cache: TtlCache::new(CACHE_SIZE),
        }
    }

    /// Compiles a match condition, whose `request` variable is the SubjectAccessReview spec.
    pub fn compile_condition(expression: &str) -> Result<Program, CelError> {
        Program::condition(expression, Variable::Request)
    }

    async fn decide(&self, attributes: &Attributes<'_>) -> Result<Decision, Undecided> {
        let spec = review_spec(attributes);
        match self.matches(&spec) {
            Ok(true) => {}
            Ok(false) => return Ok(Decision::none()),
            Err(error) => return Ok(self.apply_failure_policy(error.to_string())),
        }

        let key = is_cacheable(attributes).then(|| spec.to_string());
        if let Some(cached) = key.as_deref().and_then(|key| self.cache.get(key)) {
            return Ok(cached);
        }

        let review = json!({
            "apiVersion": format!("authorization.k8s.io/{}", self.settings.version),
            "kind": "SubjectAccessReview",
            "metadata": {"creationTimestamp": null},
            "spec": self.to_configured_version(spec),
            "status": {"allowed": false},
        });

        let _step = Step::Call(self.dependency()).begin();
        let evaluation = Evaluation::start(&self.name);
        let Settings { timeout, backoff, failure_policy, .. } = self.settings;
        let status = match self.client.review(&attributes.user.name, &review, timeout, backoff).await {
            Ok(status) => status,
            Err(error) => {
                let error = error.into_failure()?;
                evaluation.fail(&error, failure_policy == FailurePolicy::NoOpinion);
                tracing::warn!(%error, "authorization webhook failed; applying its failure policy");
                return Ok(self.apply_failure_policy(error.to_string()));
            }
        };
        evaluation.succeed();

        let decision = parse_status(SubjectAccessReviewStatus::of(&status));
        if let Some(key) = key {
            let settings = &self.settings;
            let ttl = if decision.is_allowed() {
                settings.authorized_ttl
            } else {
                settings.unauthorized_ttl
            };
            self.cache.put(key, decision.clone(), ttl);
        }
        Ok(decision)
    }

    /// Whether all match conditions are true. A false condition takes precedence over errors in the others.
    fn matches(&self, spec: &Value) -> Result<bool, CelError> {
        if self.conditions.is_empty() {
            return Ok(true);
        }

        let request = with_empty_fields(spec);
        let started = Instant::now();
        let mut failure = None;
        let is_excluded = self
            .conditions
            .iter()
            .any(|condition| match condition.evaluate_condition(&request) {
                Ok(matches) => !matches,
                Err(error) => {
                    failure.get_or_insert(error);
                    false
                }
            });
        evaluation::record_match(&self.name, started.elapsed(), is_excluded, failure.is_some());
        if is_excluded { Ok(false) } else { failure.map_or(Ok(true), Err) }
    }

    fn dependency(&self) -> Dependency {
        Dependency::AuthorizationWebhook(self.name.clone())
    }

    fn apply_failure_policy(&self, error: String) -> Decision {
        // A later authorizer may allow the request, which then does not fail.
        record_background_failure(self.dependency(), Severity::Note, &error);
        let denial = Denial {
            reason: String::new(),
            error: Some(error),
            failed_webhook: Some(self.dependency()),
        };
        match self.settings.failure_policy {
            FailurePolicy::NoOpinion => Decision::NoOpinion(denial),
            FailurePolicy::Deny => Decision::Deny(denial),
        }
    }

    /// Converts a spec to the configured version. In `v1beta1`, `groups` is named `group`.
    fn to_configured_version(&self, mut spec: Value) -> Value {
        if self.settings.version == "v1beta1"
            && let Some(spec) = spec.as_object_mut()
            && let Some(groups) = spec.remove(SubjectAccessReviewSpec::GROUPS)
        {
            spec.insert("group".to_owned(), groups);
        }
        spec
    }
}

impl Authorizer for Webhook {
    fn authorize<'a>(&'a self, attributes: &'a Attributes<'a>) -> MaybeDecision<'a> {
        MaybeDecision::Pending(Box::pin(self.decide(attributes)))
    }

    fn rules(&self, _: &User, _: &str, list: &mut RuleList) {
        list.incomplete = true;
        list.errors
            .push("webhook authorizer does not support user rule resolution".to_owned());
    }
}

/// Converts a SubjectAccessReview status to a decision.
fn parse_status(status: &SubjectAccessReviewStatus) -> Decision {
    let reason = status.reason().to_owned();
    let allowed = status.allowed();
    let denied = status.denied();
    match (allowed, denied) {
        (true, true) => Decision::Deny(Denial {
            reason,
            failed_webhook: None,
            error: Some("webhook subject access review returned both allow and deny response".to_owned()),
        }),
        (false, true) => Decision::Deny(Denial::new(reason)),
        (true, false) if reason.is_empty() => Decision::Allow(Reason::None),
        (true, false) => Decision::Allow(Reason::Text(reason)),
        (false, false) => Decision::no_opinion(reason),
    }
}

/// Whether the request is small enough to be cached. Upstream: `shouldCache`.
fn is_cacheable(a: &Attributes<'_>) -> bool {
    let controlled = [a.namespace, a.verb, a.group, a.version, a.resource, a.subresource, a.name, a.path];
    controlled.iter().map(|text| text.len()).sum::<usize>() < CONTROLLED_BYTES_MAX
}

/// Builds the SubjectAccessReview spec for a request.
fn review_spec(a: &Attributes<'_>) -> Value {
    let mut value = json!({});
    let spec = SubjectAccessReviewSpec::of_mut(&mut value);
    spec.user_mut().set(non_empty(&a.user.name));
    spec.uid_mut().set(non_empty(&a.user.uid));
    spec.groups_mut().set(non_empty(&a.user.groups));
    spec.extra_mut().set(non_empty(&a.user.extra));

    if !a.is_resource {
        let attributes = spec.non_resource_attributes_mut().or_insert();
        attributes.path_mut().set(non_empty(a.path));
        attributes.verb_mut().set(non_empty(a.verb));
        return value;
    }

    let attributes = spec.resource_attributes_mut().or_insert();
    attributes.namespace_mut().set(non_empty(a.namespace));
    attributes.verb_mut().set(non_empty(a.verb));
    attributes.group_mut().set(non_empty(a.group));
    attributes.version_mut().set(non_empty(a.version));
    attributes.resource_mut().set(non_empty(a.resource));
    attributes.subresource_mut().set(non_empty(a.subresource));
    attributes.name_mut().set(non_empty(a.name));

    for field in Selector::field_requirements(&a.fields).iter() {
        attributes
            .field_selector_mut()
            .or_insert()
            .requirements_mut()
            .push(requirement(field));
    }

    for label in Selector::label_requirements(&a.labels).iter() {
        attributes
            .label_selector_mut()
            .or_insert()
            .requirements_mut()
            .push(requirement(label));
    }
    value
}

/// Returns `None` for a value that Go's `omitempty` omits.
fn non_empty(value: impl ToValue) -> Option<Value> {
    Some(value.to_value()).filter(Value::is_set)
}

/// Fills in the omitted fields of a spec with empty values, as match conditions expect.
fn with_empty_fields(spec: &Value) -> Value {
    let mut filled = spec.clone();
    let spec = SubjectAccessReviewSpec::of_mut(&mut filled);
    spec.user_mut().set_default("");
    spec.uid_mut().set_default("");
    spec.groups_mut().set_default(json!([]));
    spec.extra_mut().set_default(json!({}));

    if let Some(attributes) = spec.resource_attributes_mut().existing() {
        attributes.namespace_mut().set_default("");
        attributes.verb_mut().set_default("");
        attributes.group_mut().set_default("");
        attributes.version_mut().set_default("");
        attributes.resource_mut().set_default("");
        attributes.subresource_mut().set_default("");
        attributes.name_mut().set_default("");
    }

    if let Some(attributes) = spec.non_resource_attributes_mut().existing() {
        attributes.path_mut().set_default("");
        attributes.verb_mut().set_default("");
    }
    filled
}

fn requirement(requirement: &Requirement) -> Value {
    let mut value = json!({"key": requirement.key, "operator": requirement.operator.as_str()});
    LabelSelectorRequirement::of_mut(&mut value)
        .values_mut()
        .set(non_empty(&requirement.values));
    value
}

#[cfg(test)]
mod tests;
