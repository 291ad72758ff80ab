//! The webhook authorizer, which sends SubjectAccessReviews to an external server and caches its decisions.

use std::time::Duration;

use kuorum_cel::identity::{CelError, Program, Variable};
use kuorum_outbound::{Backoff, Client, ResponseCache};
use kuorum_request::user::User;
use kuorum_request::{Attributes, Requirement, Selector};
use kuorum_schema::{Map, Value, json};

use super::decision::{Authorizer, Decision, Denial, MaybeDecision, Reason, RuleList};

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
    pub backoff: Backoff,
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
            backoff: Backoff::default(),
            failure_policy: FailurePolicy::NoOpinion,
        }
    }
}

/// The authorizer of `--authorization-mode=Webhook`, or of a `Webhook` entry in a configuration file.
pub struct Webhook {
    client: Client,
    settings: Settings,
    /// The match conditions. The webhook is called only if all are true.
    conditions: Vec<Program>,
    cache: ResponseCache<String, Decision>,
}

impl Webhook {
    pub fn new(client: Client, settings: Settings, conditions: Vec<Program>) -> Self {
        Webhook { client, settings, conditions, cache: ResponseCache::new(CACHE_SIZE) }
    }

    /// Compiles a match condition, whose `request` variable is the SubjectAccessReview spec.
    pub fn compile_condition(expression: &str) -> Result<Program, CelError> {
        Program::condition(expression, Variable::Request)
    }

    async fn decide(&self, attributes: &Attributes<'_>) -> Decision {
        let spec = review_spec(attributes);
        match self.matches(&spec) {
            Ok(true) => {}
            Ok(false) => return Decision::none(),
            Err(error) => return self.apply_failure_policy(error.to_string()),
        }
        let key = is_cacheable(attributes).then(|| spec.to_string());
        if let Some(cached) = key.as_deref().and_then(|key| self.cache.get(key)) {
            return cached;
        }
        let review = json!({
            "apiVersion": format!("authorization.k8s.io/{}", self.settings.version),
            "kind": "SubjectAccessReview",
            "metadata": {"creationTimestamp": null},
            "spec": self.to_configured_version(spec),
            "status": {"allowed": false},
        });
        let status = match self.client.review(&review, self.settings.timeout, self.settings.backoff).await {
            Ok(status) => status,
            Err(error) => {
                tracing::warn!(%error, "authorization webhook failed; applying its failure policy");
                return self.apply_failure_policy(error.to_string());
            }
        };
        let decision = parse_status(&status);
        if let Some(key) = key {
            let settings = &self.settings;
            let ttl = if decision.is_allowed() { settings.authorized_ttl } else { settings.unauthorized_ttl };
            self.cache.put(key, decision.clone(), ttl);
        }
        decision
    }

    /// Whether all match conditions are true. A false condition takes precedence over errors in the others.
    fn matches(&self, spec: &Value) -> Result<bool, CelError> {
        if self.conditions.is_empty() {
            return Ok(true);
        }
        let request = with_empty_fields(spec);
        let mut failure = None;
        for condition in &self.conditions {
            match condition.evaluate_condition(&request) {
                Ok(true) => {}
                Ok(false) => return Ok(false),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        failure.map_or(Ok(true), Err)
    }

    fn apply_failure_policy(&self, error: String) -> Decision {
        let denial = Denial { reason: String::new(), error: Some(error) };
        match self.settings.failure_policy {
            FailurePolicy::NoOpinion => Decision::NoOpinion(denial),
            FailurePolicy::Deny => Decision::Deny(denial),
        }
    }

    /// Converts a spec to the configured version. In `v1beta1`, `groups` is named `group`.
    fn to_configured_version(&self, mut spec: Value) -> Value {
        if self.settings.version == "v1beta1"
            && let Some(spec) = spec.as_object_mut()
            && let Some(groups) = spec.remove("groups")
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
        list.errors.push("webhook authorizer does not support user rule resolution".to_owned());
    }
}

/// Converts a SubjectAccessReview status to a decision.
fn parse_status(status: &Value) -> Decision {
    let reason = status["reason"].as_str().unwrap_or_default().to_owned();
    let allowed = status["allowed"].as_bool().unwrap_or_default();
    let denied = status["denied"].as_bool().unwrap_or_default();
    match (allowed, denied) {
        (true, true) => Decision::Deny(Denial {
            reason,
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
    let mut spec = Map::new();
    let set = |map: &mut Map, key: &str, text: &str| {
        if !text.is_empty() {
            map.insert(key.to_owned(), text.into());
        }
    };
    set(&mut spec, "user", &a.user.name);
    set(&mut spec, "uid", &a.user.uid);
    if !a.user.groups.is_empty() {
        spec.insert("groups".to_owned(), json!(a.user.groups));
    }
    if !a.user.extra.is_empty() {
        spec.insert("extra".to_owned(), json!(a.user.extra));
    }
    let mut attributes = Map::new();
    if a.is_resource {
        for (key, text) in [
            ("namespace", a.namespace),
            ("verb", a.verb),
            ("group", a.group),
            ("version", a.version),
            ("resource", a.resource),
            ("subresource", a.subresource),
            ("name", a.name),
        ] {
            set(&mut attributes, key, text);
        }
        for (key, requirements) in [
            ("fieldSelector", Selector::field_requirements(&a.fields)),
            ("labelSelector", Selector::label_requirements(&a.labels)),
        ] {
            if !requirements.is_empty() {
                let requirements: Vec<Value> = requirements.iter().map(requirement).collect();
                attributes.insert(key.to_owned(), json!({"requirements": requirements}));
            }
        }
        spec.insert("resourceAttributes".to_owned(), Value::Object(attributes));
    } else {
        set(&mut attributes, "path", a.path);
        set(&mut attributes, "verb", a.verb);
        spec.insert("nonResourceAttributes".to_owned(), Value::Object(attributes));
    }
    Value::Object(spec)
}

/// Fills in the omitted fields of a spec with empty values, as match conditions expect.
fn with_empty_fields(spec: &Value) -> Value {
    let mut filled = spec.clone();
    let mut fill = |pointer: &str, names: &[&str], empty: Value| {
        if let Some(Value::Object(fields)) = filled.pointer_mut(pointer) {
            for name in names {
                fields.entry(*name).or_insert_with(|| empty.clone());
            }
        }
    };
    fill("", &["user", "uid"], "".into());
    fill("", &["groups"], json!([]));
    fill("", &["extra"], json!({}));
    let texts = ["namespace", "verb", "group", "version", "resource", "subresource", "name"];
    fill("/resourceAttributes", &texts, "".into());
    fill("/nonResourceAttributes", &["path", "verb"], "".into());
    filled
}

fn requirement(requirement: &Requirement) -> Value {
    let mut value = json!({"key": requirement.key, "operator": requirement.operator.as_str()});
    if !requirement.values.is_empty() {
        value["values"] = json!(requirement.values);
    }
    value
}

#[cfg(test)]
mod tests;
