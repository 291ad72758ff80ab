//! Defaulting, validation and table printer for ResourceQuota.

use std::collections::HashSet;
use std::iter::repeat_n;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{ResourceQuota, ResourceQuotaSpec, ScopedResourceSelectorRequirement};
use kuorum_schema::changes::Change;

use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::internal;
use crate::path::Path;
use crate::pod_template::resources;
use crate::pod_template::validate::{validate_quantity, validate_resource_name};
use crate::resource_names::{CLAIM_RESOURCES, COMPUTE, is_quota_resource};
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<ResourceQuota> = Hooks {
    default: Some(default),
    validate_create: Some(|quota, _| validate(quota, &[])),
    validate_update: Some(validate_update),
    warnings: Some(|quota, old| if old.is_none() { warnings(quota) } else { Vec::new() }),
    table: Some(TABLE),
    ..Hooks::NONE
};

const TABLE: TablePrinter<ResourceQuota> = TablePrinter::new(
    &[
        NAME,
        table::column(
            "Request",
            "string",
            "Request represents a minimum amount of cpu/memory that a container may consume.",
        ),
        table::column(
            "Limit",
            "string",
            "Limits control the maximum amount of cpu/memory that a container may use independent of contention on the node.",
        ),
        AGE,
    ],
    |quota, now| {
        let mut requests = Vec::new();
        let mut limits = Vec::new();
        for (name, hard) in quota.status().hard().raw().as_object().into_iter().flatten() {
            let used = &quota.status().used().raw()[name];
            let line = format!("{name}: {}/{}", table::quantity(used), table::quantity(hard));
            if name.starts_with("limits.") {
                limits.push(line)
            } else {
                requests.push(line)
            }
        }
        vec![table::name(quota), requests.join(", ").into(), limits.join(", ").into(), table::age(quota, now)]
    },
);

fn default(quota: &mut ResourceQuota) {
    if let Some(spec) = quota.spec_mut().existing() {
        resources::round_up(spec.hard_mut().raw());
    }
    if let Some(status) = quota.status_mut().existing() {
        resources::round_up(status.hard_mut().raw());
        resources::round_up(status.used_mut().raw());
    }
}

/// Scopes that a quota can be limited to.
const SCOPES: [&str; 7] = [
    "Terminating",
    "NotTerminating",
    "BestEffort",
    "NotBestEffort",
    "PriorityClass",
    "CrossNamespacePodAffinity",
    "VolumeAttributesClass",
];

/// Warns about a quota that allows more requests of a resource than limits. Upstream: `WarningsOnCreate`.
fn warnings(quota: &ResourceQuota) -> Vec<String> {
    let hard = |name: &str| quota.spec().hard().get(name).and_then(resources::parse_quantity);
    let warning = |(requests, limits): (&[&str], &str)| {
        let (name, request) = requests.iter().find_map(|name| Some((name, hard(name)?)))?;
        let limit = hard(limits).filter(|limit| request > *limit)?;
        Some(format!("ResourceQuota {name} ({request}) should be less than {limits} ({limit})"))
    };

    let pairs: [(&[&str], &str); 3] = [
        (&["requests.cpu", "cpu"], "limits.cpu"),
        (&["requests.memory", "memory"], "limits.memory"),
        (&["requests.ephemeral-storage"], "limits.ephemeral-storage"),
    ];
    pairs.into_iter().filter_map(warning).collect()
}

/// Upstream: `IsResourceQuotaScopeValidForResource`.
fn is_valid_for_scope(scope: &str, resource: &str) -> bool {
    match scope {
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => CLAIM_RESOURCES.contains(&resource),
        _ => !SCOPES.contains(&scope) || resource == "pods" || COMPUTE.contains(&resource),
    }
}

/// Returns a lookup of how many hard limits are invalid for a scope. Counts are computed once per scope, however often
/// the quota names it.
fn invalid_resource_counts(spec: &ResourceQuotaSpec) -> impl Fn(&str) -> usize {
    let count = |scope: &str| {
        spec.hard()
            .keys()
            .filter(|name| is_quota_resource(name) && !is_valid_for_scope(scope, name))
            .count()
    };
    let counts = SCOPES.map(count);
    move |scope| {
        SCOPES
            .iter()
            .position(|candidate| *candidate == scope)
            .map_or(0, |index| counts[index])
    }
}

/// Counts the mutually exclusive pairs in `scopes`.
fn count_conflicts(scopes: &[&str]) -> usize {
    let pairs = [["BestEffort", "NotBestEffort"], ["Terminating", "NotTerminating"]];
    pairs
        .iter()
        .filter(|pair| pair.iter().all(|scope| scopes.contains(scope)))
        .count()
}

/// Upstream: `ValidateResourceQuotaSpec`.
fn validate(quota: &ResourceQuota, stored: &[&Value]) -> Errors {
    let mut errors = Errors::new();
    let spec = quota.spec();
    let path = Path::SPEC;
    validate_resource_list(spec.hard().raw(), stored, &path.child(ResourceQuotaSpec::HARD), &mut errors);
    validate_scopes(spec, &path, &mut errors);
    validate_scope_selector(spec, &path, &mut errors);
    errors
}

/// Upstream: `ValidateResourceQuotaUpdate`, `ValidateResourceQuotaStatusUpdate`.
fn validate_update(new: &ResourceQuota, old: &ResourceQuota, context: &Context) -> Errors {
    let stored = if context.features.has(Change::QUOTA_VALUE_RATCHET) {
        old
    } else {
        ResourceQuota::of(&Value::Null)
    };
    let [wanted, hard, used] =
        [stored.spec().hard(), stored.status().hard(), stored.status().used()].map(|list| list.raw());
    if context.subresource == "status" {
        let mut errors = Errors::new();
        validate_resource_list(new.status().hard().raw(), &[hard, wanted], &Path::new("status.hard"), &mut errors);
        validate_resource_list(new.status().used().raw(), &[used], &Path::new("status.used"), &mut errors);
        return errors;
    }

    let mut errors = validate(new, &[wanted]);
    let [after, before] = [new, old].map(|quota| quota.spec().scopes().iter().collect::<HashSet<_>>());
    if after != before {
        errors.push(FieldError::invalid(
            "spec.scopes",
            new.spec().as_sent(ResourceQuotaSpec::SCOPES),
            "field is immutable",
        ));
    }
    errors
}

/// A quantity that one of the `stored` lists has is not checked.
fn validate_resource_list(list: &Value, stored: &[&Value], path: &Path, errors: &mut Errors) {
    for (name, value) in list.as_object().into_iter().flatten() {
        let field_path = path.key(name);
        validate_resource_name(name, &field_path, errors);
        if !name.contains('/') && !is_quota_resource(name) {
            errors.push(FieldError::invalid_named(
                field_path,
                &name.as_str().into(),
                "must be a standard resource for quota",
            ));
        }
        if stored
            .iter()
            .all(|list| resources::quantity(&list[name]) != resources::quantity(value))
        {
            validate_quantity(name, value, &field_path, errors);
        }
    }
}

/// Upstream: `validateResourceQuotaScopes`.
fn validate_scopes(spec: &ResourceQuotaSpec, path: &Path, errors: &mut Errors) {
    let list: Vec<&str> = spec.scopes().iter().collect();
    let field_path = path.child(ResourceQuotaSpec::SCOPES);
    let invalid_count = invalid_resource_counts(spec);
    let details = list.iter().flat_map(|scope| {
        let unknown = (!SCOPES.contains(scope)).then_some("unsupported scope");
        unknown
            .into_iter()
            .chain(repeat_n("unsupported scope applied to resource", invalid_count(scope)))
    });
    let details = details.chain(repeat_n("conflicting scopes", count_conflicts(&list)));
    errors.extend(details.map(|detail| FieldError::invalid(field_path, spec.scopes().raw(), detail)));
}

/// Upstream: `validateScopeSelector`.
fn validate_scope_selector(spec: &ResourceQuotaSpec, path: &Path, errors: &mut Errors) {
    let field_path = path.child("scopeSelector.matchExpressions");
    let invalid_count = invalid_resource_counts(spec);
    for requirement in spec.scope_selector().match_expressions() {
        let scope = requirement.scope_name();
        let operator = requirement.operator();
        let values = requirement.values();
        if !SCOPES.contains(&scope) {
            errors.push(FieldError::invalid_named(
                field_path.child(ScopedResourceSelectorRequirement::SCOPE_NAME),
                &scope.into(),
                "unsupported scope",
            ));
        }

        errors.extend((0..invalid_count(scope)).map(|_| {
            let rendered = internal::render("ScopeSelector", spec.scope_selector());
            FieldError::invalid_rendered(field_path, &rendered, "unsupported scope applied to resource")
        }));

        if ["Terminating", "NotTerminating", "BestEffort", "NotBestEffort", "CrossNamespacePodAffinity"]
            .contains(&scope)
            && operator != "Exists"
        {
            let detail = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or ResourceQuotaScopeCrossNamespacePodAffinity";
            errors.push(FieldError::invalid_named(
                field_path.child(ScopedResourceSelectorRequirement::OPERATOR),
                &operator.into(),
                detail,
            ));
        }

        match operator {
            "In" | "NotIn" if values.is_empty() => {
                let detail = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
                errors.push(FieldError::required(field_path.child(ScopedResourceSelectorRequirement::VALUES), detail));
            }
            "Exists" | "DoesNotExist" if !values.is_empty() => {
                let detail = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
                errors.push(FieldError::invalid_named(
                    field_path.child(ScopedResourceSelectorRequirement::VALUES),
                    requirement.values().raw(),
                    detail,
                ));
            }
            "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
            other => {
                let detail = "not a valid selector operator";
                errors.push(FieldError::invalid_named(
                    field_path.child(ScopedResourceSelectorRequirement::OPERATOR),
                    &other.into(),
                    detail,
                ));
            }
        }
    }

    let scopes: Vec<&str> = spec
        .scope_selector()
        .match_expressions()
        .iter()
        .map(|requirement| requirement.scope_name())
        .collect();
    for _ in 0..count_conflicts(&scopes) {
        errors.push(FieldError::invalid(field_path, spec.as_sent(ResourceQuotaSpec::SCOPES), "conflicting scopes"));
    }
}
