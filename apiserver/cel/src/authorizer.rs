//! The `authorizer` of admission expressions.

use std::rc::Rc;

use kuorum_schema::names;

use crate::eval::Outcome;
use crate::functions::Call;
use crate::program::Error;
use crate::value::Value;

/// May somebody do something?
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Question {
    /// Namespace and name; `None`: the user of the request.
    pub service_account: Option<(String, String)>,
    pub verb: String,
    /// The question is about a path, not a resource.
    pub path: Option<String>,
    /// What is not set below is as in the request.
    pub about_request: bool,
    pub group: Option<String>,
    pub resource: Option<String>,
    pub subresource: Option<String>,
    pub namespace: Option<String>,
    pub name: Option<String>,
    pub field_selector: Option<String>,
    pub label_selector: Option<String>,
}

#[derive(Clone, Debug, Default)]
pub struct Decision {
    pub allowed: bool,
    pub reason: String,
    pub error: Option<String>,
}

impl Question {
    /// The size of what an expression has set.
    pub(crate) fn bytes(&self) -> usize {
        let Question { path, group, resource, subresource, namespace, name, field_selector, label_selector, .. } = self;
        let texts = [path, group, resource, subresource, namespace, name, field_selector, label_selector];
        texts.into_iter().flatten().map(String::len).sum()
    }

    pub(crate) fn about_request<'a>(&self) -> Value<'a> {
        Value::Question(Rc::new(Question { about_request: true, ..self.clone() }))
    }
}

/// All functions but `check`, which needs the activation.
pub(crate) fn call<'a>(call: &Call<'_, 'a>) -> Option<Outcome<'a>> {
    Some(Ok(match (call.target?, call.function) {
        (Value::Question(question), _) => {
            return Some(narrow((**question).clone(), call).map(|question| Value::Question(Rc::new(question))));
        }
        (Value::Decision(decision), "allowed") => Value::Bool(decision.allowed),
        (Value::Decision(decision), "reason") => Value::text(decision.reason.as_str()),
        (Value::Decision(decision), "errored") => Value::Bool(decision.error.is_some()),
        (Value::Decision(decision), "error") => Value::text(decision.error.as_deref().unwrap_or_default()),
        _ => return None,
    }))
}

fn narrow(mut question: Question, call: &Call<'_, '_>) -> Result<Question, Error> {
    let text = |at: usize| call.arguments.get(at).ok_or_else(Error::no_overload)?.as_text().map(str::to_owned);
    let first = text(0)?;
    let slot = match call.function {
        "serviceAccount" if !names::dns1123_subdomain(&text(1)?).is_empty() => {
            return Err(Error::new("Invalid service account name"));
        }
        "serviceAccount" if !names::dns1123_label(&first).is_empty() => {
            return Err(Error::new("Invalid service account namespace"));
        }
        "serviceAccount" => return Ok(Question { service_account: Some((first, text(1)?)), ..question }),
        name @ ("path" | "resource") if first.trim().is_empty() => {
            return Err(Error::new(format!("{name} must not be empty")));
        }
        "path" => &mut question.path,
        "group" => &mut question.group,
        "resource" => &mut question.resource,
        "subresource" => &mut question.subresource,
        "namespace" => &mut question.namespace,
        "name" => &mut question.name,
        "fieldSelector" => &mut question.field_selector,
        "labelSelector" => &mut question.label_selector,
        _ => return Err(Error::no_overload()),
    };
    *slot = Some(first);
    Ok(question)
}
