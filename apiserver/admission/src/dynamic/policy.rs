//! Logic shared by validating and mutating policies: selects the bindings and parameters that apply to a request.

use std::cell::LazyCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_telemetry::monitoring::{SeriesGuard, SeriesOwner};
use kuorum_cache::Resource;
use kuorum_cel::Program;
use kuorum_diagnostics::foreign_text::Secrecy;
use kuorum_kinds::descriptor::Backend;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::admissionregistration_v1::{
    ParamKind, ValidatingAdmissionPolicy, ValidatingAdmissionPolicyBinding, Variable,
};
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::fields::take_managed_fields;
use kuorum_schema::request::{GuardError, Undecided};
use kuorum_schema::value::ToValue;
use kuorum_schema::{Schema, Value};
use serde::Deserialize;

use super::configuration::{ConfigurationCache, Index, Matched};
use super::expressions::{EvaluationError, Expression, Inputs};
use super::manifests::{Manifests, Source};
use super::matching::{MatchCriteria, RequestLabels, get_namespace, object_labels};
use super::params::{ParamRef, ParamSource};
use super::versioned::VersionedRequest;
use crate::Review;
use crate::settings::decode_strict;

/// The validating or the mutating policies. `R` holds a policy's compiled validations or mutations.
pub struct Policies<R> {
    policies: Arc<ConfigurationCache<Arc<Policy<R>>>>,
    bindings: Arc<ConfigurationCache<Arc<Binding>>>,
    pub index: Index<BoundPolicy<R>>,
    source: &'static Source,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Settings {
    static_manifests_dir: String,
}

pub struct Policy<R> {
    pub name: String,
    criteria: MatchCriteria,
    pub conditions: Vec<Expression>,
    variables: Vec<(String, Program)>,
    param_kind: Option<Value>,
    reads_namespace: bool,
    pub fails_open: bool,
    pub rules: R,
}

pub struct Binding {
    pub name: String,
    policy: String,
    criteria: MatchCriteria,
    params: Option<ParamRef>,
    /// The binding's `validationActions`.
    pub actions: Vec<String>,
}

/// A policy together with its bindings.
pub struct BoundPolicy<R> {
    pub policy: Arc<Policy<R>>,
    bindings: Vec<Arc<Binding>>,
    _series: Vec<SeriesGuard>,
}

/// One evaluation of a policy, for one binding and one parameter object.
pub struct Invocation<'a, R> {
    pub policy: &'a Policy<R>,
    pub binding: &'a Binding,
    pub version: &'a Arc<Kind>,
    pub params: Value,
    /// The Go type of built-in parameters.
    pub params_type: Option<Arc<Schema>>,
    /// Of the object and the parameters together.
    secrecy: Secrecy,
    namespace: Value,
}

/// A policy's denial of a request.
pub struct Denial<'a> {
    pub policy: &'a str,
    pub binding: Option<&'a str>,
    pub message: String,
    pub reason: Option<&'a str>,
    /// Of what `message` may quote.
    pub secrecy: Secrecy,
}

impl<R> AsRef<MatchCriteria> for BoundPolicy<R> {
    fn as_ref(&self) -> &MatchCriteria {
        &self.policy.criteria
    }
}

impl<R: for<'a> From<&'a Value> + Send + Sync + 'static> Policies<R> {
    pub fn new(source: &'static Source, settings: Option<&Value>) -> anyhow::Result<Self> {
        let kind = format!("{}Configuration", source.plugin);
        let Settings { static_manifests_dir } = decode_strict(settings, &[("apiserver.config.k8s.io/v1", &kind)])?;
        let index = Index::new(Manifests::new(source, &static_manifests_dir)?);
        Ok(Policies {
            policies: Arc::default(),
            bindings: Arc::default(),
            index,
            source,
        })
    }

    /// Starts observing policies and bindings. `phase` is `validating` or `mutating`.
    pub fn observe(&self, app: &App, phase: &str) -> Vec<Resource> {
        let policies = self.policies.observe(app, &format!("{phase}admissionpolicies"));
        [policies, self.bindings.observe(app, &format!("{phase}admissionpolicybindings"))].concat()
    }

    pub fn matching(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Option<Vec<Matched<BoundPolicy<R>>>> {
        // Token and access reviews are exempt: a policy on them could lock out all users.
        if review.kind.descriptor.backend == Backend::Review {
            return None;
        }

        let labels = LazyCell::new(|| object_labels(review, object, old));
        let skip = |criteria: &MatchCriteria| criteria.excludes_labels(&*labels);
        let generation = self.policies.generation() + self.bindings.generation();
        let from_api = || bind(self.policies.compiled(Policy::compile), &self.bindings.compiled(Binding::compile));
        let is_gated_off = self
            .source
            .gate
            .is_some_and(|gate| !review.request.app.features().enabled(gate));

        // Policies in the API do not apply to each other, so that a broken one can always be repaired.
        let is_exempt = is_gated_off || review.kind.descriptor.configures_policies;
        self.index
            .matching(review, is_exempt, generation, skip, Self::compile_manifests, from_api)
    }

    fn compile_manifests(objects: &[Value]) -> Vec<Arc<BoundPolicy<R>>> {
        let (bindings, policies): (Vec<&Value>, Vec<&Value>) = objects
            .iter()
            .partition(|object| PartialObjectMetadata::of(object).kind().ends_with("Binding"));
        let bindings: Vec<_> = bindings.into_iter().map(Binding::compile).collect();
        bind(policies.into_iter().map(Policy::compile).collect(), &bindings)
    }
}

/// Returns the policies that have bindings, with those bindings.
fn bind<R>(policies: Vec<Arc<Policy<R>>>, bindings: &[Arc<Binding>]) -> Vec<Arc<BoundPolicy<R>>> {
    let mut by_policy = HashMap::<&str, Vec<Arc<Binding>>>::new();
    for binding in bindings {
        by_policy.entry(&binding.policy).or_default().push(binding.clone());
    }

    let bound = policies.into_iter().filter_map(|policy| {
        let bindings = by_policy.get(policy.name.as_str())?.clone();
        let series = bindings.iter().map(|binding| binding.series_guard()).collect();
        Some(Arc::new(BoundPolicy { policy, bindings, _series: series }))
    });
    bound.collect()
}

impl<R: for<'a> From<&'a Value>> Policy<R> {
    fn compile(policy: &Value) -> Arc<Self> {
        // Mutating policies have these fields too.
        let spec = ValidatingAdmissionPolicy::of(policy).spec();

        // A variable that does not compile causes an error in the expressions that use it.
        let variable =
            |variable: &Variable| Some((variable.name().to_owned(), Program::parse(variable.expression()).ok()?));
        Arc::new(Policy {
            name: object_meta(policy).name().to_owned(),
            criteria: MatchCriteria::from_policy(spec.match_constraints()),
            conditions: Expression::compile_match_conditions(spec.match_conditions()),
            variables: spec.variables().iter().filter_map(variable).collect(),
            param_kind: spec.param_kind().present().map(ToValue::to_value),
            reads_namespace: spec.to_string().contains("namespaceObject"),
            fails_open: spec.failure_policy() == Some("Ignore"),
            rules: R::from(&**spec),
        })
    }
}

impl Binding {
    fn series_guard(&self) -> SeriesGuard {
        SeriesOwner::PolicyBinding { policy: self.policy.clone(), binding: self.name.clone() }.guard()
    }

    fn compile(binding: &Value) -> Arc<Self> {
        let spec = ValidatingAdmissionPolicyBinding::of(binding).spec();
        Arc::new(Binding {
            name: object_meta(binding).name().to_owned(),
            policy: spec.policy_name().to_owned(),
            criteria: MatchCriteria::from_policy(spec.match_resources()),
            params: spec.param_ref().present().map(ParamRef::parse),
            actions: spec.validation_actions().iter().map(str::to_owned).collect(),
        })
    }
}

/// The evaluations that a request requires, and the denials from policies that are misconfigured for it.
pub struct EvaluationPlan<'a, R> {
    pub invocations: Vec<Invocation<'a, R>>,
    pub denials: Vec<Denial<'a>>,
}

impl<'a, R> EvaluationPlan<'a, R> {
    pub async fn build(
        matched: &'a [Matched<BoundPolicy<R>>],
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Self, Undecided> {
        let mut plan = EvaluationPlan { invocations: Vec::new(), denials: Vec::new() };
        let mut labels = RequestLabels::new(review, object, old);
        for (bound, version) in matched {
            if let Err(error) = plan.add(bound, version, review, &mut labels).await {
                plan.deny(&bound.policy, None, format!("failed to configure policy: {}", error.into_failure()?));
            }
        }
        Ok(plan)
    }

    async fn add(
        &mut self,
        bound: &'a BoundPolicy<R>,
        version: &'a Arc<Kind>,
        review: &Review<'_>,
        labels: &mut RequestLabels<'_>,
    ) -> Result<(), GuardError> {
        let policy = &*bound.policy;
        if !policy.criteria.matches_selectors(labels).await? {
            return Ok(());
        }

        let source = match &policy.param_kind {
            Some(reference) => Some(ParamSource::resolve(review.request, ParamKind::of(reference)).await?),
            None => None,
        };
        let params_type = source.as_ref().and_then(ParamSource::go_type);
        let secrecy = review.secrecy().max(
            source
                .as_ref()
                .map_or(Secrecy::Ordinary, |source| source.secrecy(review.request.app)),
        );
        let namespace = if policy.reads_namespace {
            namespace_object(review).await?
        } else {
            Value::Null
        };

        for binding in bound
            .bindings
            .iter()
            .filter(|binding| binding.criteria.matching_version(review).is_some())
        {
            let params = match (binding.criteria.matches_selectors(labels).await, &binding.params, &source) {
                (Err(error), ..) => Err(error.into()),
                (Ok(false), ..) => continue,
                (Ok(true), Some(params), Some(source)) => params.collect(review, source).await,
                (Ok(true), ..) => Ok(vec![Value::Null]),
            };

            let invocation = |params| Invocation {
                policy,
                binding,
                version,
                params,
                params_type: params_type.clone(),
                secrecy,
                namespace: namespace.clone(),
            };

            match params {
                Ok(params) => self.invocations.extend(params.into_iter().map(invocation)),
                Err(error) => {
                    let message = format!("failed to configure binding: {}", error.into_failure()?);
                    self.deny(policy, Some(&binding.name), message);
                }
            }
        }
        Ok(())
    }

    fn deny(&mut self, policy: &'a Policy<R>, binding: Option<&'a str>, message: String) {
        if !policy.fails_open {
            self.denials.push(Denial {
                policy: &policy.name,
                binding,
                message,
                reason: None,
                secrecy: Secrecy::Ordinary,
            });
        }
    }
}

async fn namespace_object(review: &Review<'_>) -> Result<Value, GuardError> {
    let Some(namespace) = get_namespace(review).await? else {
        return Ok(Value::Null);
    };
    let mut namespace = namespace.value();
    take_managed_fields(&mut namespace);
    drop_type_meta(&mut namespace);
    Ok(namespace)
}

/// Removes `apiVersion` and `kind`, which built-in objects lack in kube-apiserver's informers.
pub fn drop_type_meta(object: &mut Value) {
    for field in [PartialObjectMetadata::API_VERSION, PartialObjectMetadata::KIND] {
        object.set_member(field, Value::Null);
    }
}

impl<'a, R> Invocation<'a, R> {
    pub fn inputs<'i>(&'i self, review: &'i Review<'i>, versioned: &'i VersionedRequest) -> Inputs<'i> {
        Inputs {
            params: &self.params,
            params_type: self.params_type.as_deref(),
            namespace: &self.namespace,
            variables: &self.policy.variables,
            ..Inputs::new(review, versioned)
        }
    }

    pub fn denial(&self, message: String, reason: &'a str) -> Denial<'a> {
        Denial {
            policy: &self.policy.name,
            binding: Some(&self.binding.name),
            message,
            reason: Some(reason),
            secrecy: self.secrecy,
        }
    }

    /// Records a check in the `apiserver_<phase>_admission_policy_check_…` metrics.
    pub fn record_metrics(
        &self,
        phase: &str,
        error: Option<&EvaluationError>,
        action: Option<&str>,
        elapsed: Duration,
    ) {
        let error_type = match error {
            None => "no_error",
            Some(EvaluationError::Compile(_)) => "compile_error",
            Some(EvaluationError::OverBudget) => "out_of_budget",
            Some(EvaluationError::Invalid(_)) => "invalid_error",
        };

        let mut labels = vec![
            ("policy", self.policy.name.clone()),
            ("policy_binding", self.binding.name.clone()),
            ("error_type", error_type.to_owned()),
        ];
        labels.extend(action.map(|action| ("enforcement_action", action.to_lowercase())));
        metrics::counter!(format!("apiserver_{phase}_admission_policy_check_total"), &labels).increment(1);
        metrics::histogram!(format!("apiserver_{phase}_admission_policy_check_duration_seconds"), &labels)
            .record(elapsed);
    }
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

    use super::*;

    #[test]
    fn every_field_has_an_effect() {
        const SOURCE: Source = Source { plugin: "Test", resources: &[], gate: None };
        struct NoRules;
        impl From<&Value> for NoRules {
            fn from(_: &Value) -> Self {
                NoRules
            }
        }

        let example = "{apiVersion: apiserver.config.k8s.io/v1, kind: TestConfiguration, staticManifestsDir: /a}";
        assert_fields_have_effects(&shape::<Settings>(), &[example], |settings| {
            let plugin = Policies::<NoRules>::new(&SOURCE, Some(settings)).ok()?;
            Some(format!("{:?}", plugin.index.manifests.is_some()))
        });
    }
}
