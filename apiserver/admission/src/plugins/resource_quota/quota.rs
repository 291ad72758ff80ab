//! The parts of a ResourceQuota that admission needs: scopes, hard limits and usage.

use std::fmt;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::ResourceQuota;
use serde::Deserialize;

use crate::resource_list::{self, ResourceList};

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
        let object = ResourceQuota::of(object);
        Quota {
            name: object.metadata().name().to_owned(),
            scopes: scopes(object),
            hard: resource_list::parse(object.status().hard().raw()),
            used: resource_list::parse(object.status().used().raw()),
        }
    }
}

/// Returns all scope requirements of a quota: `spec.scopes` with the operator `Exists`, and those of
/// `spec.scopeSelector`.
pub fn scopes(quota: &Value) -> Vec<ScopeRequirement> {
    let quota = ResourceQuota::of(quota);
    let plain = quota.spec().scopes().iter();
    let plain = plain.map(|name| ScopeRequirement {
        name: name.to_owned(),
        operator: "Exists".to_owned(),
        values: Vec::new(),
    });

    let selected = quota
        .spec()
        .scope_selector()
        .match_expressions()
        .iter()
        .map(|requirement| ScopeRequirement {
            name: requirement.scope_name().to_owned(),
            operator: requirement.operator().to_owned(),
            values: requirement.values().iter().map(str::to_owned).collect(),
        });
    plain.chain(selected).collect()
}
