//! The parts of a ResourceQuota that admission needs: scopes, hard limits and usage.

use std::fmt;

use kuorum_kinds::value as json;
use kuorum_schema::Value;
use serde::Deserialize;

use crate::admission::resource_list::{self, ResourceList};

/// A scope requirement, which restricts the objects that a quota tracks.
#[derive(Clone, Debug, Default, Deserialize, PartialEq, Eq)]
#[serde(default, rename_all = "camelCase")]
pub struct ScopeRequirement {
    #[serde(rename = "scopeName")]
    pub name: String,
    pub operator: String,
    pub values: Vec<String>,
}

impl ScopeRequirement {
    /// Whether the requirement matches an object with `values`, such as its class names. An object without values
    /// matches only the negative operators.
    pub fn matches(&self, values: &[&str]) -> bool {
        let listed = |value: &&&str| self.values.iter().any(|v| v == **value);
        match self.operator.as_str() {
            "Exists" => !values.is_empty(),
            "DoesNotExist" => values.is_empty(),
            "In" => values.iter().any(|value| listed(&value)),
            "NotIn" => values.is_empty() || values.iter().any(|value| !listed(&value)),
            _ => false,
        }
    }
}

/// Formats the requirement as Go's `%v` does, for upstream's error message.
impl fmt::Display for ScopeRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{} {} [{}]}}", self.name, self.operator, self.values.join(" "))
    }
}

/// A parsed ResourceQuota.
#[derive(Clone, Debug, Default)]
pub struct Quota {
    pub name: String,
    pub scopes: Vec<ScopeRequirement>,
    /// The enforced limits. They come from `status.hard`, which can lag behind the spec.
    pub hard: ResourceList,
    pub used: ResourceList,
}

impl Quota {
    pub fn parse(object: &Value) -> Self {
        Quota {
            name: json::text(object, "metadata.name").to_owned(),
            scopes: scopes(object),
            hard: resource_list::parse(json::get(object, "status.hard")),
            used: resource_list::parse(json::get(object, "status.used")),
        }
    }
}

/// Returns all scope requirements of a quota: `spec.scopes` with the operator `Exists`, and those of
/// `spec.scopeSelector`.
pub fn scopes(quota: &Value) -> Vec<ScopeRequirement> {
    let plain = json::items(quota, "spec.scopes").iter().filter_map(Value::as_str);
    let plain =
        plain.map(|name| ScopeRequirement { name: name.to_owned(), operator: "Exists".to_owned(), values: Vec::new() });
    let selected = json::items(quota, "spec.scopeSelector.matchExpressions").iter();
    plain.chain(selected.filter_map(|s| kuorum_schema::value::from_value(&without_nulls(s)).ok())).collect()
}

fn without_nulls(requirement: &Value) -> Value {
    let mut requirement = requirement.clone();
    if let Some(fields) = requirement.as_object_mut() {
        fields.retain(|_, value| !value.is_null());
    }
    requirement
}
