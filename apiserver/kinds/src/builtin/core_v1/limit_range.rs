//! Defaulting and validation for LimitRange.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::quantity::Quantity;

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources::{quantity, round_up};
use crate::pod_template::validate::{is_overcommitable, validate_resource_name};
use crate::validators::invalid_each;
use crate::value::{child, entries, existing, get, is_set, items, items_mut, set, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(|range, _| name_if_unnamed(range)),
    validate_create: Some(|range, _| validate(range)),
    validate_update: Some(|new, _, _| validate(new)),
    update_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};

/// The resource lists of a `LimitRangeItem`.
const LISTS: [&str; 5] = ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"];

/// Upstream: `SetDefaults_LimitRangeItem`.
fn default(range: &mut Value) {
    let Some(spec) = existing(range, "spec") else { return };
    for limit in items_mut(spec, "limits") {
        for list in LISTS {
            round_up(existing(limit, list));
        }
        if text(limit, "type") == "Container" {
            // The default limit falls back to the maximum. The default request falls back to the default limit, then to
            // the minimum.
            copy_missing(limit, "max", "default");
            copy_missing(limit, "default", "defaultRequest");
            copy_missing(limit, "min", "defaultRequest");
        }
    }
}

/// Names an unnamed LimitRange after its UID.
fn name_if_unnamed(range: &mut Value) {
    if !is_set(range, "metadata.name")
        && let Some(meta) = existing(range, "metadata")
    {
        let uid = text(meta, "uid").to_owned();
        set(meta, "name", uid);
    }
}

fn copy_missing(limit: &mut Value, from: &str, to: &str) {
    let missing: Vec<(String, Value)> = entries(limit, from)
        .filter(|(name, _)| get(limit, to).get(name).is_none())
        .map(|(name, value)| (name.to_owned(), value.clone()))
        .collect();
    if !missing.is_empty()
        && let Some(target) = child(limit, to)
    {
        for (name, value) in missing {
            set(target, &name, value);
        }
    }
}

const TYPES: [&str; 3] = ["Pod", "Container", "PersistentVolumeClaim"];

/// Upstream: `ValidateLimitRange`.
fn validate(range: &Value) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("spec.limits");
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, limit) in items(range, "spec.limits").iter().enumerate() {
        let path = list.index(i);
        let kind = text(limit, "type");
        let messages = kuorum_schema::names::validate_qualified_name(kind);
        let named = messages.is_empty();
        invalid_each(path.child("type"), kind, messages, &mut errors);
        if named && !kind.contains('/') && !TYPES.contains(&kind) {
            let detail = "must be a standard limit type or fully qualified";
            errors.push(FieldError::invalid(path.child("type"), &kind.into(), detail));
        }
        if !seen.insert(kind) {
            errors.push(FieldError::duplicate(path.child("type"), &kind.into()));
        }
        validate_item(limit, kind, &path, &mut errors);
    }
    errors
}

fn validate_item(limit: &Value, kind: &str, path: &Path, errors: &mut Errors) {
    for list in LISTS {
        let field_path = path.child(list);
        if list == "maxLimitRequestRatio" && kind == "PersistentVolumeClaim" {
            let given = |list: &str| get(limit, list).get("storage").is_some();
            if !given("min") && !given("max") {
                let detail = "either minimum or maximum storage value is required, but neither was provided";
                errors.push(FieldError::required(path.child("limits"), detail));
            }
        }
        if kind == "Pod" && matches!(list, "default" | "defaultRequest") {
            if is_set(limit, list) {
                errors.push(FieldError::forbidden(field_path, "may not be specified when `type` is 'Pod'"));
            }
            continue;
        }
        for (name, _) in entries(limit, list) {
            validate_resource_name(name, matches!(kind, "Container" | "Pod"), &field_path.key(name), errors);
        }
    }
    // Forbidden lists are not compared.
    let lists = LISTS.iter().copied().filter(|list| kind != "Pod" || !matches!(*list, "default" | "defaultRequest"));
    let lists: Vec<&str> = lists.collect();
    let mut names: Vec<&str> = lists.iter().flat_map(|list| entries(limit, list).map(|(name, _)| name)).collect();
    names.sort_unstable();
    names.dedup();
    for name in names {
        validate_bounds(limit, &lists, name, path, errors);
    }
}

/// Requires min ≤ defaultRequest ≤ default ≤ max for the values that `lists` define.
fn validate_bounds(limit: &Value, lists: &[&str], name: &str, path: &Path, errors: &mut Errors) {
    let value_in = |list: &str| get(limit, list).get(name).filter(|_| lists.contains(&list)).and_then(quantity);
    let (min, max, default, request) =
        (value_in("min"), value_in("max"), value_in("default"), value_in("defaultRequest"));
    let mut order =
        |list: &str, small: Option<Quantity>, large: Option<Quantity>, nouns: (&str, &str), report_large: bool| {
            if let (Some(small), Some(large)) = (small, large)
                && small > large
            {
                let rendered = if report_large { large } else { small };
                let detail = format!("{} value {} is greater than {} value {}", nouns.0, small, nouns.1, large);
                let field_path = path.child(list);
                errors.push(FieldError::invalid(field_path.key(name), &rendered.to_string().into(), &detail));
            }
        };
    order("min", min, max, ("min", "max"), false);
    order("defaultRequest", min, request, ("min", "default request"), true);
    order("defaultRequest", request, max, ("default request", "max"), false);
    order("defaultRequest", request, default, ("default request", "default limit"), false);
    order("default", min, default, ("min", "default"), false);
    order("default", default, max, ("default", "max"), true);
    if let Some(ratio) = value_in("maxLimitRequestRatio") {
        let rendered = ratio.to_string();
        let field_path = path.child("maxLimitRequestRatio");
        let mut add_error = |cause: &str| {
            errors.push(FieldError::invalid(
                field_path.key(name),
                &rendered.as_str().into(),
                &format!("ratio {rendered} is {cause}"),
            ))
        };
        if ratio.milli_value() < 1000 {
            add_error("less than 1");
        }
        if let (Some(min), Some(max)) = (min, max) {
            let bound = max.milli_value() as f64 / min.milli_value() as f64;
            if ratio.milli_value() as f64 / 1000.0 > bound {
                add_error(&format!("greater than max/min = {bound:.6}"));
            }
        }
    }
    if let (Some(default), Some(request)) = (default, request)
        && default != request
        && !is_overcommitable(name)
    {
        let (default, request) = (default.to_string(), request.to_string());
        let detail = format!("default value {default} must equal to defaultRequest value {request} in {name}");
        errors.push(FieldError::invalid(path.child("defaultRequest").key(name), &request.into(), &detail));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn bounds_are_in_order() {
        for (limit, fields) in [
            (json!({"type": "Container", "min": {"cpu": "1"}, "max": {"cpu": "2"}}), vec![]),
            (json!({"type": "Container", "min": {"cpu": "2"}, "max": {"cpu": "1"}}), vec!["spec.limits[0].min[cpu]"]),
            (
                json!({"type": "Container", "max": {"cpu": "1"}, "default": {"cpu": "2"}}),
                vec!["spec.limits[0].default[cpu]"],
            ),
            (json!({"type": "Pod", "max": {"cpu": "1"}, "default": {"cpu": "2"}}), vec!["spec.limits[0].default"]),
        ] {
            let errors = validate(&json!({"spec": {"limits": [limit]}}));
            assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), fields, "{limit}");
        }
    }

    #[test]
    fn missing_name_defaults_to_uid() {
        for (given, name) in [(json!({"uid": "u"}), "u"), (json!({"uid": "u", "name": "n"}), "n")] {
            let mut range = json!({"metadata": given});
            name_if_unnamed(&mut range);
            assert_eq!(text(&range, "metadata.name"), name);
        }
    }
}
