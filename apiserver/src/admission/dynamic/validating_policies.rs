//! ValidatingAdmissionPolicy.

use std::collections::BTreeMap;
use std::time::Instant;

use http::StatusCode;
use kuorum_cache::Resource;
use kuorum_kinds::value as json;
use serde_json::{Value, json};

use super::configured::Matched;
use super::expressions::{Expression, Inputs};
use super::policy::{Bound, Denial, Invocation, Plan, Policies};
use super::subject::Subjects;
use crate::admission::{Plugin, Review, Verdict};
use crate::app::App;
use crate::status::ApiError;

const MESSAGE_BYTES_MAX: usize = 5 * 1024;
const ANNOTATION_CHARS_MAX: usize = 10 * 1024;

#[derive(Default)]
pub struct ValidatingPolicies(Policies<Validations>);

impl Plugin for ValidatingPolicies {
    fn name(&self) -> &'static str {
        "ValidatingAdmissionPolicy"
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.observe(app, "validating")
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        Some(Box::pin(validate(self.0.matching(review, object, old)?, review, object, old)))
    }
}

struct Validations {
    checks: Vec<Expression>,
    /// For each of `checks`.
    complaints: Vec<Complaint>,
    annotation_keys: Vec<String>,
    annotations: Vec<Expression>,
}

/// What is said when a check is false.
struct Complaint {
    expression: Option<Expression>,
    message: String,
    reason: String,
}

impl From<&Value> for Validations {
    fn from(spec: &Value) -> Self {
        let (validations, annotations) = (json::items(spec, "validations"), json::items(spec, "auditAnnotations"));
        Validations {
            checks: validations.iter().map(|validation| Expression::at(validation, "expression")).collect(),
            complaints: validations.iter().map(Complaint::read).collect(),
            annotation_keys: annotations.iter().map(|annotation| json::text(annotation, "key").to_owned()).collect(),
            annotations: annotations.iter().map(|annotation| Expression::at(annotation, "valueExpression")).collect(),
        }
    }
}

impl Complaint {
    fn read(validation: &Value) -> Self {
        Complaint {
            expression: json::is_set(validation, "messageExpression")
                .then(|| Expression::at(validation, "messageExpression")),
            message: match json::text(validation, "message").trim() {
                "" => format!("failed expression: {}", json::text(validation, "expression").trim()),
                message => message.to_owned(),
            },
            reason: validation["reason"].as_str().unwrap_or("Invalid").to_owned(),
        }
    }

    /// The computed message, if it is one short line; else the fixed one.
    async fn message(&self, inputs: &Inputs<'_>) -> String {
        let computed =
            inputs.evaluate(self.expression.as_slice()).await.ok().and_then(|mut results| results.pop()?.ok());
        let computed = computed.as_ref().and_then(Value::as_str).map(str::trim);
        computed
            .filter(|text| (1..=MESSAGE_BYTES_MAX).contains(&text.len()) && !text.contains('\n'))
            .unwrap_or(&self.message)
            .to_owned()
    }
}

async fn validate(
    matched: Vec<Matched<Bound<Validations>>>,
    review: &Review<'_>,
    object: Option<&Value>,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let Plan { invocations, denials } = Plan::of(&matched, review, object, old).await;
    let mut findings = Findings { review, denials, annotations: BTreeMap::new(), started: Instant::now() };
    let mut subjects = Subjects::default();
    for invocation in &invocations {
        findings.started = Instant::now();
        let evaluated = match subjects.get(review, invocation.version, object, old).await {
            Ok(subject) => findings.evaluate(invocation, &invocation.inputs(review, &subject)).await,
            Err(why) => Err(format!("failed to convert object version: {why}")),
        };
        if let Err(why) = evaluated {
            findings.error(invocation, 0, &why);
        }
    }
    findings.annotations.into_iter().for_each(|(key, values)| review.annotate(key, values.join(", ")));
    findings.denials.first().map_or(Ok(()), |denial| Err(refusal(review, object, denial)))
}

/// What the policies have to say about one request.
struct Findings<'a> {
    review: &'a Review<'a>,
    denials: Vec<Denial<'a>>,
    annotations: BTreeMap<String, Vec<String>>,
    /// Of the current evaluation.
    started: Instant,
}

impl<'a> Findings<'a> {
    async fn evaluate(&mut self, invocation: &Invocation<'a, Validations>, inputs: &Inputs<'_>) -> Result<(), String> {
        let policy = invocation.policy;
        if !inputs.satisfy(&policy.conditions).await? {
            return Ok(());
        }
        let checked = inputs.evaluate(&policy.rules.checks).await?;
        for (index, (result, complaint)) in checked.into_iter().zip(&policy.rules.complaints).enumerate() {
            match result {
                Ok(Value::Bool(true)) => {}
                Ok(_) => self.enforce(invocation, index, &complaint.message(inputs).await, Some(&complaint.reason)),
                Err(why) => self.error(invocation, index, &why),
            }
        }
        for (result, key) in
            inputs.evaluate(&policy.rules.annotations).await?.into_iter().zip(&policy.rules.annotation_keys)
        {
            match result {
                Ok(value) => self.annotate(format!("{}/{key}", policy.name), value.as_str().unwrap_or_default().trim()),
                Err(_) if policy.fails_open => {}
                Err(why) => self.denials.push(invocation.denial(why, "Invalid")),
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

    fn error(&mut self, invocation: &Invocation<'a, Validations>, index: usize, why: &str) {
        if invocation.policy.fails_open {
            invocation.count("validating", Some(why), Some("allow"), self.started.elapsed());
        } else {
            self.enforce(invocation, index, why, None);
        }
    }

    /// Takes the binding's actions on a check that is false for a `reason`, or has failed.
    fn enforce(
        &mut self,
        invocation: &Invocation<'a, Validations>,
        index: usize,
        message: &str,
        reason: Option<&'a str>,
    ) {
        let (policy, binding, actions) =
            (&invocation.policy.name, &invocation.binding.name, &invocation.binding.actions);
        for action in actions.iter().filter_map(Value::as_str) {
            invocation.count("validating", reason.is_none().then_some(message), Some(action), self.started.elapsed());
            match action {
                "Warn" => self.review.call.warnings.add(format!(
                    "Validation failed for ValidatingAdmissionPolicy '{policy}' with binding '{binding}': {message}"
                )),
                "Audit" => {
                    let failure = json!([{
                        "message": message, "policy": policy, "binding": binding,
                        "expressionIndex": index, "validationActions": actions,
                    }]);
                    self.review.annotate("validation.policy.admission.k8s.io/validation_failure", failure.to_string());
                }
                _ => self.denials.push(invocation.denial(message.to_owned(), reason.unwrap_or("Invalid"))),
            }
        }
    }
}

fn refusal(review: &Review<'_>, object: Option<&Value>, denial: &Denial<'_>) -> ApiError {
    let binding = denial.binding.map(|binding| format!(" with binding '{binding}'")).unwrap_or_default();
    let message = format!("ValidatingAdmissionPolicy '{}'{binding} denied request: {}", denial.policy, denial.message);
    let reason = denial.reason.unwrap_or("Invalid");
    let code = match reason {
        "Forbidden" => StatusCode::FORBIDDEN,
        "Unauthorized" => StatusCode::UNAUTHORIZED,
        "RequestEntityTooLarge" => StatusCode::PAYLOAD_TOO_LARGE,
        _ => StatusCode::UNPROCESSABLE_ENTITY,
    };
    review.refusal(object.unwrap_or(&Value::Null), &message).recast(code, reason).cause("", message, "")
}
