//! Evaluates the CEL expressions of webhooks and policies for one request.

use kuorum_apiserver_access::auth::{User, authorizer};
use kuorum_auth::authn::service_account::group_names;
use kuorum_cel::authorizer::{AuthorizationCheck, Decision};
use kuorum_cel::{Activation, Dialect, Program, Value as Cel};
use kuorum_schema::api::admission_v1::AdmissionRequest;
use kuorum_schema::api::admissionregistration_v1::MatchCondition;
use kuorum_schema::api::core_v1::Namespace;
use kuorum_schema::api::{Items, Struct};
use kuorum_schema::changes::Change;
use kuorum_schema::request::{Attributes, GuardError, Selector, Undecided};
use kuorum_schema::{Schema, Value};

use super::versioned::VersionedRequest;
use crate::{Review, aggregate};

/// The CEL cost budgets: for all expressions of one binding, and for all match conditions.
const COST_BUDGET: u64 = 10_000_000;
const MATCH_CONDITIONS_COST_BUDGET: u64 = 2_500_000;

/// Why a policy or a match condition has no result. The metrics of policies tell the variants apart.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum EvaluationError {
    #[error("compilation error: {0}")]
    Compile(String),
    #[error("validation failed due to running out of cost budget, no further validation rules will be run")]
    OverBudget,
    #[error("{0}")]
    Invalid(String),
}

impl From<String> for EvaluationError {
    fn from(message: String) -> Self {
        EvaluationError::Invalid(message)
    }
}

type EvaluationResult = Result<Value, EvaluationError>;

/// A compiled expression, or its compilation error.
pub struct Expression(Result<Program, String>);

impl Expression {
    pub fn compile(source: &str) -> Self {
        Expression(Program::parse(source))
    }

    /// Compiles the `matchConditions` of a webhook or of a policy spec.
    pub fn compile_match_conditions(conditions: Items<'_, &MatchCondition>) -> Vec<Self> {
        conditions
            .iter()
            .map(|condition| Expression::compile(condition.expression()))
            .collect()
    }

    fn evaluate<'a>(&'a self, activation: &Activation<'a>) -> EvaluationResult {
        let program = self.0.as_ref().map_err(|reason| EvaluationError::Compile(reason.clone()))?;
        let failed = |reason| format!("expression '{}' resulted in error: {reason}", program.source());
        Ok(activation.evaluate(program).map_err(failed)?.to_json()?)
    }
}

/// The variables available to expressions.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub review: &'a Review<'a>,
    pub versioned: &'a VersionedRequest,
    /// The Go type of the object and the old object, unless they are read as JSON.
    pub object_type: Option<&'a Schema>,
    pub params: &'a Value,
    /// The Go type of built-in parameters.
    pub params_type: Option<&'a Schema>,
    pub namespace: &'a Value,
    pub variables: &'a [(String, Program)],
}

impl<'a> Inputs<'a> {
    pub fn new(review: &'a Review<'a>, versioned: &'a VersionedRequest) -> Self {
        Inputs {
            review,
            versioned,
            object_type: if versioned.is_unstructured {
                None
            } else {
                versioned.schema.as_deref()
            },
            params: &Value::Null,
            params_type: None,
            namespace: &Value::Null,
            variables: &[],
        }
    }

    /// Returns the value or the error of each expression. Fails as a whole if the cost budget is exceeded.
    pub async fn evaluate(
        &self,
        expressions: &[Expression],
    ) -> Result<Vec<EvaluationResult>, GuardError<EvaluationError>> {
        self.evaluate_with_budget(COST_BUDGET, expressions).await
    }

    /// Whether all match conditions are true. A false condition takes precedence over errors in the others.
    pub async fn match_conditions(&self, conditions: &[Expression]) -> Result<bool, GuardError<EvaluationError>> {
        let results = Inputs { namespace: &Value::Null, ..*self }
            .evaluate_with_budget(MATCH_CONDITIONS_COST_BUDGET, conditions)
            .await?;
        if results.contains(&Ok(Value::Bool(false))) {
            return Ok(false);
        }

        let mut errors: Vec<_> = results.into_iter().filter_map(Result::err).collect();
        errors.dedup();
        if errors.len() > 1 {
            return Err(aggregate(&errors.iter().map(ToString::to_string).collect::<Vec<_>>()).into());
        }
        errors.pop().map_or(Ok(true), |error| Err(GuardError::Failed(error)))
    }

    /// Upstream: `newActivation`.
    fn values(&self) -> [(&'a str, Cel<'a>); 5] {
        let has_go_values = self.review.request.app.features().has(Change::GO_VALUES_IN_POLICIES);
        let VersionedRequest { object, old, request, .. } = self.versioned;
        [
            ("object", object, self.object_type),
            ("oldObject", old, self.object_type),
            ("request", request, Some(AdmissionRequest::catalog_type())),
            ("params", self.params, self.params_type),
            ("namespaceObject", self.namespace, Some(Namespace::catalog_type())),
        ]
        .map(|(name, json, go_type)| (name, Cel::from_go(json, if has_go_values { go_type } else { None })))
    }

    async fn evaluate_with_budget(
        &self,
        budget: u64,
        expressions: &[Expression],
    ) -> Result<Vec<EvaluationResult>, GuardError<EvaluationError>> {
        if expressions.is_empty() {
            return Ok(Vec::new());
        }

        let dialect = Dialect::of(self.review.request.app.features());
        let mut decisions = Vec::new();
        // Evaluation restarts after each authorizer check. A check is so costly that the budget allows only a few
        // iterations.
        loop {
            let check = {
                let activation = Activation::new(&self.values(), self.variables, &decisions, budget, dialect);
                let results = expressions.iter().map(|expression| expression.evaluate(&activation)).collect();
                if activation.is_over_budget() {
                    return Err(GuardError::Failed(EvaluationError::OverBudget));
                }
                let Some(check) = activation.pending_check() else {
                    return Ok(results);
                };
                check
            };
            let decision = authorize(self.review, &check).await?;
            decisions.push((check, decision));
        }
    }
}

async fn authorize(review: &Review<'_>, check: &AuthorizationCheck) -> Result<Decision, Undecided> {
    let account = check.service_account.as_ref().map(|(namespace, name)| {
        User::new(&format!("system:serviceaccount:{namespace}:{name}"), &group_names(namespace))
    });
    let user = account.as_ref().unwrap_or(review.user);

    let base = if check.inherits_request { **review } else { Attributes::default() };
    let attributes = match &check.path {
        Some(path) => Attributes::for_path(user, &check.verb, path),
        None => Attributes {
            version: "*",
            subresource: check.subresource.as_deref().unwrap_or(base.subresource),
            namespace: check.namespace.as_deref().unwrap_or(base.namespace),
            name: check.name.as_deref().unwrap_or(base.name),
            fields: check.field_selector.as_deref().map_or(Selector::None, Selector::Raw),
            labels: check.label_selector.as_deref().map_or(Selector::None, Selector::Raw),
            ..Attributes::for_resource(
                user,
                &check.verb,
                check.group.as_deref().unwrap_or(base.group),
                check.resource.as_deref().unwrap_or(base.resource),
            )
        },
    };

    if review.request.app.authorization.may_call_webhook {
        review.request.base.take_workers().await?;
    }
    Ok(match review.request.base.authorize(&attributes).await? {
        authorizer::Decision::Allow(reason) => Decision { allowed: true, reason: reason.to_string(), error: None },
        authorizer::Decision::Deny(denial) | authorizer::Decision::NoOpinion(denial) => {
            Decision { allowed: false, reason: denial.reason, error: denial.error }
        }
    })
}
