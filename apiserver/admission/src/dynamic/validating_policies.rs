//! The ValidatingAdmissionPolicy plugin evaluates CEL validations and audit annotations.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use http::StatusCode;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_cache::Resource;
use kuorum_schema::api::admissionregistration_v1::{ValidatingAdmissionPolicySpec, Validation};
use kuorum_schema::changes::Change;
use kuorum_schema::request::GuardError;
use kuorum_schema::{Value, json};

use super::configuration::Matched;
use super::expressions::{EvaluationError, Expression, Inputs};
use super::manifests::{Manifests, Source};
use super::policy::{BoundPolicy, Denial, EvaluationPlan, Invocation, Policies};
use super::versioned::VersionedRequests;
use crate::{AdmissionFuture, Plugin, Review};

const MESSAGE_BYTES_MAX: usize = 5 * 1024;
const ANNOTATION_CHARS_MAX: usize = 10 * 1024;
const AUDITED_FAILURES_MAX: usize = 50;

const SOURCE: Source = Source {
    plugin: "ValidatingAdmissionPolicy",
    resources: &["validatingadmissionpolicies", "validatingadmissionpolicybindings"],
    gate: None,
};

pub struct ValidatingPolicies(Policies<Validations>);

impl ValidatingPolicies {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        Policies::new(&SOURCE, settings).map(ValidatingPolicies)
    }
}

impl Plugin for ValidatingPolicies {
    fn name(&self) -> &'static str {
        SOURCE.plugin
    }

    fn is_dynamic(&self) -> bool {
        true
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.observe(app, "validating")
    }

    fn manifests(&self) -> Option<&Arc<Manifests>> {
        self.0.index.manifests.as_ref()
    }

    fn matches_deletion(&self, review: &Review<'_>, old: &Value) -> bool {
        self.0.matching(review, None, Some(old)).is_some()
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        Some(Box::pin(validate(self.0.matching(review, object, old)?, review, object, old)))
    }
}

struct Validations {
    checks: Vec<Expression>,
    /// One entry per element of `checks`.
    failure_messages: Vec<FailureMessage>,
    annotation_keys: Vec<String>,
    annotations: Vec<Expression>,
}

/// The message and reason reported when a validation evaluates to false.
struct FailureMessage {
    expression: Option<Expression>,
    message: String,
    reason: String,
}

impl From<&Value> for Validations {
    fn from(spec: &Value) -> Self {
        let spec = ValidatingAdmissionPolicySpec::of(spec);
        let validations = spec.validations();
        let annotations = spec.audit_annotations();
        Validations {
            checks: validations
                .iter()
                .map(|validation| Expression::compile(validation.expression()))
                .collect(),
            failure_messages: validations.iter().map(FailureMessage::parse).collect(),
            annotation_keys: annotations.iter().map(|annotation| annotation.key().to_owned()).collect(),
            annotations: annotations
                .iter()
                .map(|annotation| Expression::compile(annotation.value_expression()))
                .collect(),
        }
    }
}

impl FailureMessage {
    fn parse(validation: &Validation) -> Self {
        FailureMessage {
            expression: Some(validation.message_expression())
                .filter(|source| !source.is_empty())
                .map(Expression::compile),
            message: match validation.message().trim() {
                "" => format!("failed expression: {}", validation.expression().trim()),
                message => message.to_owned(),
            },
            reason: validation.reason().unwrap_or("Invalid").to_owned(),
        }
    }

    /// Returns the result of `messageExpression` if it is a single line within the size limit, otherwise the static
    /// message.
    async fn message(&self, inputs: &Inputs<'_>) -> String {
        let computed = inputs
            .evaluate(self.expression.as_slice())
            .await
            .ok()
            .and_then(|mut results| results.pop()?.ok());
        let computed = computed.as_ref().and_then(Value::as_str).map(str::trim);
        computed
            .filter(|text| (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && !text.contains('\n'))
            .unwrap_or(&self.message)
            .to_owned()
    }
}

async fn validate(
    matched: Vec<Matched<BoundPolicy<Validations>>>,
    review: &Review<'_>,
    object: Option<&Value>,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let EvaluationPlan { invocations, denials } = EvaluationPlan::build(&matched, review, object, old).await?;
    let mut results = PolicyResults {
        review,
        denials,
        audited: Vec::new(),
        annotations: BTreeMap::new(),
        started: Instant::now(),
    };

    let mut versions = VersionedRequests::default();
    for invocation in &invocations {
        results.started = Instant::now();
        let evaluated = match versions.get(review, invocation.version, object, old).await {
            Ok(versioned) => results.evaluate(invocation, &invocation.inputs(review, &versioned)).await,
            Err(error) => Err(GuardError::<String>::from(error)
                .map(|cause| format!("failed to convert object version: {cause}").into())),
        };
        if let Err(error) = evaluated {
            results.handle_error(invocation, 0, &error.into_failure()?);
        }
    }

    results
        .annotations
        .into_iter()
        .for_each(|(key, values)| review.annotate(key, values.join(", ")));
    if !results.audited.is_empty() {
        let failures = format!("[{}]", results.audited.join(","));
        review.annotate("validation.policy.admission.k8s.io/validation_failure", failures);
    }

    results
        .denials
        .first()
        .map_or(Ok(()), |denial| Err(denial_to_error(review, object, denial)))
}

/// The accumulated policy results for one request.
struct PolicyResults<'a> {
    review: &'a Review<'a>,
    denials: Vec<Denial<'a>>,
    /// The failures whose binding has the action `Audit`, as JSON with kube-apiserver's order of members.
    audited: Vec<String>,
    annotations: BTreeMap<String, Vec<String>>,
    /// When the current evaluation started.
    started: Instant,
}

impl<'a> PolicyResults<'a> {
    async fn evaluate(
        &mut self,
        invocation: &Invocation<'a, Validations>,
        inputs: &Inputs<'_>,
    ) -> Result<(), GuardError<EvaluationError>> {
        let policy = invocation.policy;
        if !inputs.match_conditions(&policy.conditions).await? {
            return Ok(());
        }

        let checked = inputs.evaluate(&policy.rules.checks).await?;
        for (index, (result, failure_message)) in checked.into_iter().zip(&policy.rules.failure_messages).enumerate() {
            match result {
                Ok(Value::Bool(true)) => {}
                Ok(_) => {
                    self.enforce(invocation, index, &failure_message.message(inputs).await, Ok(&failure_message.reason))
                }
                Err(error) => self.handle_error(invocation, index, &error),
            }
        }

        for (result, key) in inputs
            .evaluate(&policy.rules.annotations)
            .await?
            .into_iter()
            .zip(&policy.rules.annotation_keys)
        {
            match result {
                Ok(value) => self.annotate(format!("{}/{key}", policy.name), value.as_str().unwrap_or_default().trim()),
                Err(_) if policy.fails_open => {}
                Err(error) => self.denials.push(invocation.denial(error.to_string(), "Invalid")),
            }
        }
        Ok(())
    }

    fn annotate(&mut self, key: String, value: &str) {
        let value: String = value.chars().take(ANNOTATION_CHARS_MAX).collect();
        if !value.is_empty() && self.annotations.get(&key).is_none_or(|values| !values.contains(&value)) {
            self.annotations.entry(key).or_default().push(value);
        }
    }

    fn handle_error(&mut self, invocation: &Invocation<'a, Validations>, index: usize, error: &EvaluationError) {
        if invocation.policy.fails_open {
            invocation.record_metrics("validating", Some(error), Some("allow"), self.started.elapsed());
        } else {
            self.enforce(invocation, index, &error.to_string(), Err(error));
        }
    }

    /// Applies the binding's `validationActions` to a check that was false (`reason` is `Ok`) or has no result.
    fn enforce(
        &mut self,
        invocation: &Invocation<'a, Validations>,
        index: usize,
        message: &str,
        reason: Result<&'a str, &EvaluationError>,
    ) {
        let policy = &invocation.policy.name;
        let binding = &invocation.binding.name;
        let actions = &invocation.binding.actions;

        for action in actions.iter().map(String::as_str) {
            invocation.record_metrics("validating", reason.err(), Some(action), self.started.elapsed());
            match action {
                "Warn" => self.review.request.warnings.add(format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding}': {message}"
                )),
                "Audit" => {
                    let lists_all = self.review.request.app.features().has(Change::ALL_POLICY_FAILURES_AUDITED);
                    if self.audited.is_empty() || lists_all && self.audited.len() < AUDITED_FAILURES_MAX {
                        let [message, policy, binding, actions] =
                            [json!(message), json!(policy), json!(binding), json!(actions)];
                        self.audited.push(format!(
                            "{{\"message\":{message},\"policy\":{policy},\"binding\":{binding},\
                             \"expressionIndex\":{index},\"validationActions\":{actions}}}"
                        ));
                    }
                }
                _ => self
                    .denials
                    .push(invocation.denial(message.to_owned(), reason.unwrap_or("Invalid"))),
            }
        }
    }
}

fn denial_to_error(review: &Review<'_>, object: Option<&Value>, denial: &Denial<'_>) -> ApiError {
    let binding = denial
        .binding
        .map(|binding| format!(" with binding '{binding}'"))
        .unwrap_or_default();

    let denied = format!("ValidatingAdmissionPolicy '{}'{binding} denied request", denial.policy);
    let message = format!("{denied}: {}", denial.message);
    let reason = denial.reason.unwrap_or("Invalid");
    let code = match reason {
        "Forbidden" => StatusCode::FORBIDDEN,
        "Unauthorized" => StatusCode::UNAUTHORIZED,
        "RequestEntityTooLarge" => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    };

    let object = object.unwrap_or(&Value::Null);
    let summary = review.forbidden_for(object, denied).to_string();
    review
        .forbidden_for(object, &message)
        .denied_by(format!("the ValidatingAdmissionPolicy {:?}", denial.policy), summary, denial.secrecy, code, reason)
        .with_cause("", message, "")
}
