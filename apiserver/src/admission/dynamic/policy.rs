//! What validating and mutating policies share: bindings, and which of them apply to a request with which parameters.

use std::cell::LazyCell;
use std::sync::Arc;
use std::time::Duration;

use kuorum_cache::Resource;
use kuorum_cel::Program;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::Backend;
use kuorum_kinds::value as json;
use kuorum_schema::fields::take_managed;
use serde_json::Value;

use super::configured::{Configured, Index, Matched};
use super::expressions::{Expression, Inputs};
use super::matching::{Criteria, labels_of, namespace_of};
use super::params::{ParamRef, param_kind};
use super::subject::Subject;
use crate::admission::Review;
use crate::app::App;

/// The policies of one side. `R`: what they do to a request that they match.
pub struct Policies<R> {
    policies: Arc<Configured<Arc<Policy<R>>>>,
    bindings: Arc<Configured<Arc<Binding>>>,
    index: Index<Bound<R>>,
}

pub struct Policy<R> {
    pub name: String,
    criteria: Criteria,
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
    criteria: Criteria,
    params: Option<ParamRef>,
    /// `validationActions`
    pub actions: Vec<Value>,
}

/// A policy that has bindings.
pub struct Bound<R> {
    pub policy: Arc<Policy<R>>,
    bindings: Vec<Arc<Binding>>,
}

/// One evaluation of a policy.
pub struct Invocation<'a, R> {
    pub policy: &'a Policy<R>,
    pub binding: &'a Binding,
    pub version: &'a Arc<Kind>,
    pub params: Value,
    namespace: Value,
}

/// Why a policy refuses a request.
pub struct Denial<'a> {
    pub policy: &'a str,
    pub binding: Option<&'a str>,
    pub message: String,
    pub reason: Option<&'a str>,
}

impl<R> Default for Policies<R> {
    fn default() -> Self {
        Policies { policies: Arc::default(), bindings: Arc::default(), index: Index::default() }
    }
}

impl<R> AsRef<Criteria> for Bound<R> {
    fn as_ref(&self) -> &Criteria {
        &self.policy.criteria
    }
}

impl<R: for<'a> From<&'a Value> + Send + Sync + 'static> Policies<R> {
    /// `side`: `validating` or `mutating`.
    pub fn observe(&self, app: &App, side: &str) -> Vec<Resource> {
        let policies = self.policies.observe(app, &format!("{side}admissionpolicies"));
        [policies, self.bindings.observe(app, &format!("{side}admissionpolicybindings"))].concat()
    }

    pub fn matching(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Option<Vec<Matched<Bound<R>>>> {
        // A policy on reviews could lock everybody out.
        if review.kind.row.backend == Backend::Review {
            return None;
        }
        let labels = LazyCell::new(|| labels_of(review, object, old));
        let skip = |criteria: &Criteria| criteria.passes_over(&*labels);
        self.index.matching(review, self.policies.changes() + self.bindings.changes(), skip, || {
            let all = self.bindings.compiled(Binding::read);
            let bound = self.policies.compiled(Policy::read).into_iter().map(|policy| Bound {
                bindings: all.iter().filter(|binding| binding.policy == policy.name).cloned().collect(),
                policy,
            });
            bound.filter(|bound| !bound.bindings.is_empty()).map(Arc::new).collect()
        })
    }
}

impl<R: for<'a> From<&'a Value>> Policy<R> {
    fn read(policy: &Value) -> Arc<Self> {
        let spec = &policy["spec"];
        // A variable that does not compile is an error in the expressions that read it.
        let variable = |variable: &Value| {
            Some((json::text(variable, "name").to_owned(), Program::parse(json::text(variable, "expression")).ok()?))
        };
        Arc::new(Policy {
            name: json::text(policy, "metadata.name").to_owned(),
            criteria: Criteria::of_policy(&spec["matchConstraints"]),
            conditions: Expression::conditions(spec),
            variables: json::items(spec, "variables").iter().filter_map(variable).collect(),
            param_kind: spec.get("paramKind").cloned(),
            reads_namespace: spec.to_string().contains("namespaceObject"),
            fails_open: spec["failurePolicy"] == "Ignore",
            rules: spec.into(),
        })
    }
}

impl Binding {
    fn read(binding: &Value) -> Arc<Self> {
        let spec = &binding["spec"];
        Arc::new(Binding {
            name: json::text(binding, "metadata.name").to_owned(),
            policy: json::text(spec, "policyName").to_owned(),
            criteria: Criteria::of_policy(&spec["matchResources"]),
            params: spec.get("paramRef").map(ParamRef::read),
            actions: json::items(spec, "validationActions").to_vec(),
        })
    }
}

/// The evaluations that a request calls for, and the refusals of policies that cannot be set up for it.
pub struct Plan<'a, R> {
    pub invocations: Vec<Invocation<'a, R>>,
    pub denials: Vec<Denial<'a>>,
}

impl<'a, R> Plan<'a, R> {
    pub async fn of(
        matched: &'a [Matched<Bound<R>>],
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Self {
        let mut plan = Plan { invocations: Vec::new(), denials: Vec::new() };
        for (bound, version) in matched {
            if let Err(why) = plan.add(bound, version, review, object, old).await {
                plan.refuse(&bound.policy, None, format!("failed to configure policy: {why}"));
            }
        }
        plan
    }

    async fn add(
        &mut self,
        bound: &'a Bound<R>,
        version: &'a Arc<Kind>,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<(), String> {
        let policy = &*bound.policy;
        if !policy.criteria.selects(review, object, old).await.map_err(|why| why.to_string())? {
            return Ok(());
        }
        let kind = match &policy.param_kind {
            Some(named) => Some(param_kind(review.call, named).await?),
            None => None,
        };
        let namespace = if policy.reads_namespace { namespace_object(review).await? } else { Value::Null };
        for binding in bound.bindings.iter().filter(|binding| binding.criteria.version_for(review).is_some()) {
            let params = match (binding.criteria.selects(review, object, old).await, &binding.params, &kind) {
                (Err(why), ..) => Err(why.to_string()),
                (Ok(false), ..) => continue,
                (Ok(true), Some(params), Some(kind)) => params.collect(review, kind).await,
                (Ok(true), ..) => Ok(vec![Value::Null]),
            };
            let invocation = |params| Invocation { policy, binding, version, params, namespace: namespace.clone() };
            match params {
                Ok(params) => self.invocations.extend(params.into_iter().map(invocation)),
                Err(why) => self.refuse(policy, Some(&binding.name), format!("failed to configure binding: {why}")),
            }
        }
        Ok(())
    }

    fn refuse(&mut self, policy: &'a Policy<R>, binding: Option<&'a str>, message: String) {
        if !policy.fails_open {
            self.denials.push(Denial { policy: &policy.name, binding, message, reason: None });
        }
    }
}

async fn namespace_object(review: &Review<'_>) -> Result<Value, String> {
    let Some(namespace) = namespace_of(review).await.map_err(|why| why.to_string())? else { return Ok(Value::Null) };
    let mut namespace = namespace.value();
    take_managed(&mut namespace);
    Ok(namespace)
}

impl<'a, R> Invocation<'a, R> {
    pub fn inputs<'i>(&'i self, review: &'i Review<'i>, subject: &'i Subject) -> Inputs<'i> {
        Inputs { review, subject, params: &self.params, namespace: &self.namespace, variables: &self.policy.variables }
    }

    pub fn denial(&self, message: String, reason: &'a str) -> Denial<'a> {
        Denial { policy: &self.policy.name, binding: Some(&self.binding.name), message, reason: Some(reason) }
    }

    /// Counts a check under `apiserver_<side>_admission_policy_check_…`.
    pub fn count(&self, side: &str, error: Option<&str>, action: Option<&str>, took: Duration) {
        let error_type = match error {
            None => "no_error",
            Some(why) if why.starts_with("compilation") => "compile_error",
            Some(why) if why.contains("cost budget") => "out_of_budget",
            Some(_) => "invalid_error",
        };
        let mut labels = vec![
            ("policy", self.policy.name.clone()),
            ("policy_binding", self.binding.name.clone()),
            ("error_type", error_type.to_owned()),
        ];
        labels.extend(action.map(|action| ("enforcement_action", action.to_lowercase())));
        metrics::counter!(format!("apiserver_{side}_admission_policy_check_total"), &labels).increment(1);
        metrics::histogram!(format!("apiserver_{side}_admission_policy_check_duration_seconds"), &labels).record(took);
    }
}
