//! MutatingAdmissionPolicy.

use std::time::Instant;

use http::StatusCode;
use kuorum_cache::Resource;
use kuorum_kinds::value as json;
use kuorum_schema::fields;
use kuorum_schema::patch::JsonPatch;
use serde_json::Value;

use super::configured::Matched;
use super::expressions::Expression;
use super::policy::{Bound, Denial, Invocation, Plan, Policies};
use super::subject::{Subject, Subjects};
use crate::admission::{Plugin, Review, Verdict};
use crate::app::App;
use crate::status::ApiError;

#[derive(Default)]
pub struct MutatingPolicies(Policies<Mutations>);

impl Plugin for MutatingPolicies {
    fn name(&self) -> &'static str {
        "MutatingAdmissionPolicy"
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.observe(app, "mutating")
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<Verdict<'a>> {
        Some(Box::pin(mutate(self.0.matching(review, object.as_deref(), old)?, review, object?, old)))
    }
}

struct Mutations {
    mutations: Vec<(Expression, Patcher)>,
    wants_reinvocation: bool,
}

/// Applies the value of an expression to an object.
type Patcher = fn(&Subject, Value) -> Result<Value, String>;

impl From<&Value> for Mutations {
    fn from(spec: &Value) -> Self {
        let mutation = |mutation: &Value| -> (Expression, Patcher) {
            match json::text(mutation, "patchType") {
                "JSONPatch" => (Expression::at(mutation, "jsonPatch.expression"), json_patch),
                _ => (Expression::at(mutation, "applyConfiguration.expression"), apply_configuration),
            }
        };
        Mutations {
            mutations: json::items(spec, "mutations").iter().map(mutation).collect(),
            wants_reinvocation: spec["reinvocationPolicy"] == "IfNeeded",
        }
    }
}

async fn mutate(
    matched: Vec<Matched<Bound<Mutations>>>,
    review: &mut Review<'_>,
    object: &mut Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let Plan { invocations, denials } = Plan::of(&matched, review, Some(object), old).await;
    review.policies.begin(Some(object));
    let mut round = Round { object, old, subjects: Subjects::default(), denials, patched: false };
    for invocation in &invocations {
        let id = format!("{}/{}", invocation.binding.name, json::text(&invocation.params, "metadata.name"));
        if review.is_asked_again() && !review.policies.is_due(&id) || !round.matches(review, invocation).await? {
            continue;
        }
        if round.apply(review, invocation).await? {
            review.policies.object_changed();
        }
        if invocation.policy.rules.wants_reinvocation {
            review.policies.subscribe(id);
        }
    }
    if round.patched {
        // Unlike a webhook, a policy is also asked again after its own patch.
        review.policies.object_changed();
        review.ask_again();
    }
    review.policies.end(Some(round.object));
    round.refusal(review).map_or(Ok(()), Err)
}

/// One pass of all policies over an object.
struct Round<'a> {
    object: &'a mut Value,
    old: Option<&'a Value>,
    subjects: Subjects,
    denials: Vec<Denial<'a>>,
    patched: bool,
}

impl<'a> Round<'a> {
    async fn matches(&mut self, review: &Review<'_>, invocation: &Invocation<'a, Mutations>) -> Result<bool, ApiError> {
        let subject = self.subjects.get(review, invocation.version, Some(self.object), self.old).await?;
        let satisfied = invocation.inputs(review, &subject).satisfy(&invocation.policy.conditions).await;
        Ok(satisfied.map_err(|why| self.fail(invocation, why)).unwrap_or(false))
    }

    /// Returns whether the object has changed.
    async fn apply(&mut self, review: &Review<'_>, invocation: &Invocation<'a, Mutations>) -> Result<bool, ApiError> {
        let mut changed = false;
        for (expression, patcher) in &invocation.policy.rules.mutations {
            let started = Instant::now();
            let subject = self.subjects.get(review, invocation.version, Some(self.object), self.old).await?;
            let evaluated = invocation.inputs(review, &subject).evaluate(std::slice::from_ref(expression)).await;
            let patched =
                evaluated.and_then(|mut results| patcher(&subject, results.pop().transpose()?.unwrap_or_default()));
            invocation.count("mutating", patched.as_ref().err().map(String::as_str), None, started.elapsed());
            let Ok(patched) = patched.map_err(|why| self.fail(invocation, why)) else { continue };
            let (mutated, unknown) = subject.decode(patched)?;
            if !unknown.is_empty() {
                return Err(ApiError::internal(format!("strict decoding error: {}", unknown.join(", "))));
            }
            changed |= self.subjects.adopt(review, &subject, mutated, self.object).await?;
            self.patched = true;
        }
        Ok(changed)
    }

    fn fail(&mut self, invocation: &Invocation<'a, Mutations>, why: String) {
        if !invocation.policy.fails_open {
            self.denials.push(invocation.denial(why, "Invalid"));
        }
    }

    fn refusal(&self, review: &Review<'_>) -> Option<ApiError> {
        let text = |Denial { policy, binding, message, .. }: &Denial<'_>| match binding {
            Some(binding) => format!("policy '{policy}' with binding '{binding}' denied request: {message}"),
            None => format!("policy {policy:?} denied request: {message}"),
        };
        let (first, row) = (self.denials.first()?, &review.kind.row);
        let refusal = ApiError::bad_request(text(first))
            .recast(StatusCode::FORBIDDEN, first.reason.unwrap_or("Forbidden"))
            .about(row.group, row.plural, review.name_in_refusals(self.object));
        Some(self.denials.iter().fold(refusal, |refusal, denial| refusal.cause("", text(denial), "")))
    }
}

fn json_patch(subject: &Subject, operations: Value) -> Result<Value, String> {
    let patched =
        JsonPatch::decode(operations.to_string().as_bytes()).and_then(|patch| patch.apply(subject.object.clone()));
    match patched.map_err(|why| why.to_string()) {
        // A `test` is how a patch says that it is not for this object.
        Err(why) if why.starts_with("testing value") => Ok(subject.object.clone()),
        patched => patched.map_err(|why| format!("JSON Patch: {why}")),
    }
}

fn apply_configuration(subject: &Subject, mut configuration: Value) -> Result<Value, String> {
    for key in ["apiVersion", "kind"] {
        json::remove(&mut configuration, key);
    }
    let schema = subject.schema.as_ref().ok_or("error applying patch: the object has no schema")?;
    fields::validate(schema, &configuration)
        .map_err(|why| format!("error applying patch: failed to convert patch object to typed object: {why}"))?;
    let atomics = fields::atomics(schema, &configuration).join(", ");
    if !atomics.is_empty() {
        return Err(format!(
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {atomics}"
        ));
    }
    Ok(fields::merge(schema, &subject.object, &configuration))
}
