//! Evaluates the CEL of webhooks and policies for one request.

use kuorum_auth::authn::service_account::group_names;
use kuorum_cel::authorizer::{Decision, Question};
use kuorum_cel::{Activation, Program};
use kuorum_kinds::value as json;
use kuorum_request::{Attributes, Selector};
use serde_json::Value;

use super::subject::Subject;
use crate::admission::{Review, aggregate};
use crate::auth::{User, authorizer};

/// What all expressions of one binding may cost together, and all match conditions.
const UNITS_MAX: u64 = 10_000_000;
const CONDITION_UNITS_MAX: u64 = 2_500_000;
const OVERSPENT: &str = "validation failed due to running out of cost budget, no further validation rules will be run";

/// An expression, or why it does not compile any more.
pub struct Expression(Result<Program, String>);

impl Expression {
    pub fn at(object: &Value, path: &str) -> Self {
        Expression(Program::parse(json::text(object, path)))
    }

    /// The `matchConditions` of a webhook or of a policy's spec.
    pub fn conditions(of: &Value) -> Vec<Self> {
        json::items(of, "matchConditions").iter().map(|condition| Expression::at(condition, "expression")).collect()
    }

    fn evaluate<'a>(&'a self, activation: &Activation<'a>) -> Result<Value, String> {
        let program = self.0.as_ref().map_err(|why| format!("compilation error: {why}"))?;
        activation
            .evaluate(program)
            .map_err(|why| format!("expression '{}' resulted in error: {why}", program.source()))?
            .to_json()
    }
}

/// What expressions can name.
#[derive(Clone, Copy)]
pub struct Inputs<'a> {
    pub review: &'a Review<'a>,
    pub subject: &'a Subject,
    pub params: &'a Value,
    pub namespace: &'a Value,
    pub variables: &'a [(String, Program)],
}

impl<'a> Inputs<'a> {
    pub fn new(review: &'a Review<'a>, subject: &'a Subject) -> Self {
        Inputs { review, subject, params: &Value::Null, namespace: &Value::Null, variables: &[] }
    }

    /// The value or the error of each expression. Fails as a whole if they cost too much.
    pub async fn evaluate(&self, expressions: &[Expression]) -> Result<Vec<Result<Value, String>>, String> {
        self.within(UNITS_MAX, expressions).await
    }

    /// Whether all match conditions hold. One that is false decides, whatever errors the others have.
    pub async fn satisfy(&self, conditions: &[Expression]) -> Result<bool, String> {
        let results = Inputs { namespace: &Value::Null, ..*self }.within(CONDITION_UNITS_MAX, conditions).await?;
        if results.contains(&Ok(Value::Bool(false))) {
            return Ok(false);
        }
        let errors: Vec<String> = results.into_iter().filter_map(Result::err).collect();
        if errors.is_empty() { Ok(true) } else { Err(aggregate(&errors)) }
    }

    async fn within(&self, units: u64, expressions: &[Expression]) -> Result<Vec<Result<Value, String>>, String> {
        if expressions.is_empty() {
            return Ok(Vec::new());
        }
        let Subject { object, old, request, .. } = self.subject;
        let inputs = [
            ("object", object),
            ("oldObject", old),
            ("request", request),
            ("params", self.params),
            ("namespaceObject", self.namespace),
        ];
        let mut answers = Vec::new();
        // Each question costs so much that the budget ends this after a few rounds.
        loop {
            let question = {
                let activation = Activation::new(&inputs, self.variables, &answers, units);
                let results = expressions.iter().map(|expression| expression.evaluate(&activation)).collect();
                if activation.is_overspent() {
                    return Err(OVERSPENT.to_owned());
                }
                let Some(question) = activation.open_question() else { return Ok(results) };
                question
            };
            let decision = authorize(self.review, &question).await;
            answers.push((question, decision));
        }
    }
}

async fn authorize(review: &Review<'_>, question: &Question) -> Decision {
    let account = question.service_account.as_ref().map(|(namespace, name)| {
        User::new(&format!("system:serviceaccount:{namespace}:{name}"), &group_names(namespace))
    });
    let user = account.as_ref().unwrap_or(review.user);
    let base = if question.about_request { **review } else { Attributes::default() };
    let attributes = match &question.path {
        Some(path) => Attributes::of_path(user, &question.verb, path),
        None => Attributes {
            version: "*",
            subresource: question.subresource.as_deref().unwrap_or(base.subresource),
            namespace: question.namespace.as_deref().unwrap_or(base.namespace),
            name: question.name.as_deref().unwrap_or(base.name),
            fields: question.field_selector.as_deref().map_or(Selector::None, Selector::Raw),
            labels: question.label_selector.as_deref().map_or(Selector::None, Selector::Raw),
            ..Attributes::of_resource(
                user,
                &question.verb,
                question.group.as_deref().unwrap_or(base.group),
                question.resource.as_deref().unwrap_or(base.resource),
            )
        },
    };
    match review.call.app.authorization.authorize(&attributes).await {
        authorizer::Decision::Allow(reason) => Decision { allowed: true, reason: reason.to_string(), error: None },
        authorizer::Decision::Deny(refusal) | authorizer::Decision::NoOpinion(refusal) => {
            Decision { allowed: false, reason: refusal.reason, error: refusal.error }
        }
    }
}
