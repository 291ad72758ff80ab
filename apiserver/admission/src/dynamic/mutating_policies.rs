//! The MutatingAdmissionPolicy plugin applies JSON patches and apply configurations computed by CEL expressions.

use std::sync::Arc;
use std::time::Instant;

use http::StatusCode;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_cache::Resource;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::admissionregistration_v1::{MutatingAdmissionPolicySpec, Mutation};
use kuorum_schema::features::Gate;
use kuorum_schema::fields;
use kuorum_schema::patch::{JsonPatch, PatchError};

use super::configuration::Matched;
use super::expressions::{EvaluationError, Expression};
use super::manifests::{Manifests, Source};
use super::policy::{BoundPolicy, Denial, EvaluationPlan, Invocation, Policies, drop_type_meta};
use super::versioned::{VersionedRequest, VersionedRequests};
use crate::{AdmissionFuture, Plugin, Review};

const SOURCE: Source = Source {
    plugin: "MutatingAdmissionPolicy",
    resources: &["mutatingadmissionpolicies", "mutatingadmissionpolicybindings"],
    gate: Some(Gate::MutatingAdmissionPolicy),
};

pub struct MutatingPolicies(Policies<Mutations>);

impl MutatingPolicies {
    pub fn new(settings: Option<&Value>) -> anyhow::Result<Self> {
        Policies::new(&SOURCE, settings).map(MutatingPolicies)
    }
}

impl Plugin for MutatingPolicies {
    fn name(&self) -> &'static str {
        SOURCE.plugin
    }

    fn is_dynamic(&self) -> bool {
        true
    }

    fn observe(&self, app: &App) -> Vec<Resource> {
        self.0.observe(app, "mutating")
    }

    fn manifests(&self) -> Option<&Arc<Manifests>> {
        self.0.index.manifests.as_ref()
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        let matched = self.0.matching(review, object.as_deref(), old)?;
        Some(Box::pin(mutate(matched, review, object?, old)))
    }
}

struct Mutations {
    mutations: Vec<CompiledMutation>,
    reinvoke_if_needed: bool,
}

struct CompiledMutation {
    expression: Expression,
    patcher: Patcher,
}

/// Applies the result of an expression to an object.
type Patcher = fn(&VersionedRequest, Value) -> Result<Value, String>;

impl From<&Value> for Mutations {
    fn from(spec: &Value) -> Self {
        let spec = MutatingAdmissionPolicySpec::of(spec);
        let mutation = |mutation: &Mutation| match mutation.patch_type() {
            "JSONPatch" => CompiledMutation {
                expression: Expression::compile(mutation.json_patch().expression()),
                patcher: json_patch,
            },
            _ => CompiledMutation {
                expression: Expression::compile(mutation.apply_configuration().expression()),
                patcher: apply_configuration,
            },
        };
        Mutations {
            mutations: spec.mutations().iter().map(mutation).collect(),
            reinvoke_if_needed: spec.reinvocation_policy() == "IfNeeded",
        }
    }
}

async fn mutate(
    matched: Vec<Matched<BoundPolicy<Mutations>>>,
    review: &mut Review<'_>,
    object: &mut Value,
    old: Option<&Value>,
) -> Result<(), ApiError> {
    let EvaluationPlan { mut invocations, denials } =
        EvaluationPlan::build(&matched, review, Some(object), old).await?;
    for invocation in invocations.iter_mut().filter(|invocation| invocation.params_type.is_some()) {
        drop_type_meta(&mut invocation.params);
    }

    review.policies.begin_pass(Some(object));
    let mut pass = MutationPass {
        object,
        old,
        versions: VersionedRequests::default(),
        denials,
        patched: false,
    };

    for invocation in &invocations {
        let id = format!("{}/{}", invocation.binding.name, object_meta(&invocation.params).name());
        // Even a policy that is not reinvoked fails if its match conditions cannot be evaluated on the mutated object.
        if !pass.matches(review, invocation).await? || review.is_reinvocation() && !review.policies.should_reinvoke(&id)
        {
            continue;
        }

        if pass.apply(review, invocation).await? {
            review.policies.object_changed();
        }
        if invocation.policy.rules.reinvoke_if_needed {
            review.policies.add_reinvocable(id);
        }
    }

    if pass.patched {
        // Unlike a webhook, a policy is also reinvoked after its own patch.
        review.policies.object_changed();
        review.request_reinvocation();
    }
    review.policies.end_pass(Some(pass.object));
    pass.rejection(review).map_or(Ok(()), Err)
}

/// The state of one pass of all policies over an object.
struct MutationPass<'a> {
    object: &'a mut Value,
    old: Option<&'a Value>,
    versions: VersionedRequests,
    denials: Vec<Denial<'a>>,
    patched: bool,
}

impl<'a> MutationPass<'a> {
    async fn matches(&mut self, review: &Review<'_>, invocation: &Invocation<'a, Mutations>) -> Result<bool, ApiError> {
        let versioned = self
            .versions
            .get(review, invocation.version, Some(self.object), self.old)
            .await?;
        let satisfied = invocation
            .inputs(review, &versioned)
            .match_conditions(&invocation.policy.conditions)
            .await;
        satisfied.or_else(|error| {
            self.record_failure(invocation, error.into_failure()?);
            Ok(false)
        })
    }

    /// Applies the policy's mutations and returns whether the object changed.
    async fn apply(
        &mut self,
        review: &mut Review<'_>,
        invocation: &Invocation<'a, Mutations>,
    ) -> Result<bool, ApiError> {
        let mut changed = false;
        for CompiledMutation { expression, patcher } in &invocation.policy.rules.mutations {
            let started = Instant::now();
            let versioned = self
                .versions
                .get(review, invocation.version, Some(self.object), self.old)
                .await?;
            let mut inputs = invocation.inputs(review, &versioned);
            // Upstream reads the objects of a mutation as JSON, unless match conditions have read them as Go values.
            if invocation.policy.conditions.is_empty() {
                inputs.object_type = None;
            }
            let evaluated = inputs.evaluate(std::slice::from_ref(expression)).await;

            let patched = match evaluated {
                Ok(mut results) => results
                    .pop()
                    .transpose()
                    .and_then(|patch| Ok(patcher(&versioned, patch.unwrap_or_default())?)),
                Err(error) => Err(error.into_failure()?),
            };
            invocation.record_metrics("mutating", patched.as_ref().err(), None, started.elapsed());

            let Ok(patched) = patched.map_err(|error| self.record_failure(invocation, error)) else {
                continue;
            };

            let (mutated, unknown) = versioned.decode(patched)?;
            if !unknown.is_empty() {
                return Err(ApiError::internal(format!("strict decoding error: {}", unknown.join(", "))));
            }
            changed |= self.versions.apply_mutation(review, &versioned, mutated, self.object).await?;
            self.patched = true;
        }
        Ok(changed)
    }

    fn record_failure(&mut self, invocation: &Invocation<'a, Mutations>, error: EvaluationError) {
        if !invocation.policy.fails_open {
            self.denials.push(invocation.denial(error.to_string(), "Invalid"));
        }
    }

    fn rejection(&self, review: &Review<'_>) -> Option<ApiError> {
        let summary = |Denial { policy, binding, .. }: &Denial<'_>| match binding {
            Some(binding) => format!("policy '{policy}' with binding '{binding}' denied request"),
            None => format!("policy {policy:?} denied request"),
        };
        let text = |denial: &Denial<'_>| format!("{}: {}", summary(denial), denial.message);

        let first = self.denials.first()?;
        let secrecy = self.denials.iter().map(|denial| denial.secrecy).max()?;
        let descriptor = &review.kind.descriptor;
        let guard = format!("the MutatingAdmissionPolicy {:?}", first.policy);
        let rejection = ApiError::bad_request(text(first))
            .denied_by(guard, summary(first), secrecy, StatusCode::FORBIDDEN, first.reason.unwrap_or("Forbidden"))
            .with_object(descriptor.group, descriptor.plural, review.name_for_errors(self.object));
        Some(
            self.denials
                .iter()
                .fold(rejection, |rejection, denial| rejection.with_cause("", text(denial), "")),
        )
    }
}

fn json_patch(versioned: &VersionedRequest, operations: Value) -> Result<Value, String> {
    let patched =
        JsonPatch::decode(operations.to_string().as_bytes()).and_then(|patch| patch.apply(versioned.object.clone()));
    match patched {
        // A failed `test` operation means that the patch does not apply to this object; it is not an error.
        Err(PatchError::TestFailed(_)) => Ok(versioned.object.clone()),
        patched => patched.map_err(|reason| format!("JSON Patch: {reason}")),
    }
}

fn apply_configuration(versioned: &VersionedRequest, mut configuration: Value) -> Result<Value, String> {
    drop_type_meta(&mut configuration);
    let schema = versioned
        .schema
        .as_ref()
        .ok_or("error applying patch: the object has no schema")?;
    fields::validate(schema, &configuration)
        .map_err(|reason| format!("error applying patch: failed to convert patch object to typed object: {reason}"))?;

    let atomics = fields::atomic_paths(schema, &configuration).join(", ");
    if !atomics.is_empty() {
        return Err(format!(
            "error applying patch: invalid ApplyConfiguration: may not mutate atomic arrays, maps or structs: {atomics}"
        ));
    }
    // A custom resource has not been validated yet. Unlike the configuration, it may have duplicate list items.
    if versioned.is_unstructured
        && let Err(reason) = fields::validate(schema, &versioned.object)
        && !reason.has_duplicates
    {
        return Err(format!("error applying patch: failed to convert original object to typed object: {reason}"));
    }
    Ok(fields::merge(schema, &versioned.object, &configuration))
}
