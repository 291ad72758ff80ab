//! Defaulting and validation for LimitRange.

use std::collections::HashSet;

use kuorum_schema::api::Entries;
use kuorum_schema::api::core_v1::{LimitRange, LimitRangeItem};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::Name;

use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::resources::{quantity, round_up};
use crate::pod_template::validate::{is_overcommitable, validate_container_resource_name, validate_resource_name};
use crate::resource_names::is_limit_only;

pub const HOOKS: Hooks<LimitRange> = Hooks {
    default: Some(default),
    prepare_create: Some(|range, _| name_if_unnamed(range)),
    validate_create: Some(|range, context| validate(range, context.features)),
    validate_update: Some(|new, _, context| validate(new, context.features)),
    update_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};

/// The resource lists of a `LimitRangeItem`.
const LISTS: [Name; 5] = [
    LimitRangeItem::MAX,
    LimitRangeItem::MIN,
    LimitRangeItem::DEFAULT,
    LimitRangeItem::DEFAULT_REQUEST,
    LimitRangeItem::MAX_LIMIT_REQUEST_RATIO,
];

/// Upstream: `SetDefaults_LimitRangeItem`.
fn default(range: &mut LimitRange) {
    let Some(spec) = range.spec_mut().existing() else { return };
    for limit in spec.limits_mut().items() {
        for list in LISTS {
            round_up(limit.get_mut(list));
        }

        if limit.r#type() == "Container" {
            // The default limit falls back to the maximum. The default request falls back to the default limit, then to
            // the minimum.
            copy_missing(limit, LimitRangeItem::MAX, LimitRangeItem::DEFAULT);
            copy_missing(limit, LimitRangeItem::DEFAULT, LimitRangeItem::DEFAULT_REQUEST);
            copy_missing(limit, LimitRangeItem::MIN, LimitRangeItem::DEFAULT_REQUEST);
        }
    }
}

/// Names an unnamed LimitRange after its UID.
fn name_if_unnamed(range: &mut LimitRange) {
    if range.metadata().name().is_empty()
        && let Some(meta) = range.metadata_mut().existing()
    {
        let uid = meta.uid().to_owned();
        meta.name_mut().set(uid);
    }
}

fn copy_missing(limit: &mut LimitRangeItem, from: Name, to: Name) {
    for (name, value) in limit[from].as_object().cloned().unwrap_or_default() {
        if limit[to].get(&name).is_none() {
            limit[to][name] = value;
        }
    }
}

const TYPES: [&str; 3] = ["Pod", "Container", "PersistentVolumeClaim"];

/// Upstream: `ValidateLimitRange`.
fn validate(range: &LimitRange, features: Features) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("spec.limits");
    let mut seen: HashSet<&str> = HashSet::new();

    for (i, limit) in range.spec().limits().iter().enumerate() {
        let path = list.index(i);
        let kind = limit.r#type();
        let messages = kuorum_schema::names::validate_qualified_name(kind);
        let named = messages.is_empty();
        errors.extend(
            messages
                .iter()
                .map(|detail| FieldError::invalid_named(path.child(LimitRangeItem::TYPE), &kind.into(), detail)),
        );

        if named && !kind.contains('/') && !TYPES.contains(&kind) {
            let detail = "must be a standard limit type or fully qualified";
            errors.push(FieldError::invalid(path.child(LimitRangeItem::TYPE), &kind.into(), detail));
        }

        if !seen.insert(kind) {
            errors.push(FieldError::duplicate(path.child(LimitRangeItem::TYPE), &kind.into()));
        }
        validate_item(limit, kind, features, &path, &mut errors);
    }
    errors
}

fn validate_item(limit: &LimitRangeItem, kind: &str, features: Features, path: &Path, errors: &mut Errors) {
    let is_forbidden =
        |list| kind == "Pod" && matches!(list, LimitRangeItem::DEFAULT | LimitRangeItem::DEFAULT_REQUEST);
    let names_in = |list: Name| Entries::<&str>::of(&limit[list]).keys();

    for list in LISTS {
        let field_path = path.child(list);
        if list == LimitRangeItem::MAX_LIMIT_REQUEST_RATIO
            && kind == "PersistentVolumeClaim"
            && !limit.min().contains_key("storage")
            && !limit.max().contains_key("storage")
        {
            let detail = "either minimum or maximum storage value is required, but neither was provided";
            errors.push(FieldError::required(path.child("limits"), detail));
        }

        if is_forbidden(list) {
            if limit[list].is_set() {
                errors.push(FieldError::forbidden(field_path, "may not be specified when `type` is 'Pod'"));
            }
            continue;
        }

        for name in names_in(list) {
            match kind {
                _ if is_limit_only(name) && features.has(Change::LIMIT_ONLY_RESOURCES) => {
                    let detail =
                        format!("{name} may only be specified in pod and container limits, not in a LimitRange");
                    errors.push(FieldError::forbidden(field_path.key(name), &detail));
                }
                "Container" | "Pod" => validate_container_resource_name(name, &field_path.key(name), errors),
                _ => validate_resource_name(name, &field_path.key(name), errors),
            }
        }
    }

    // Forbidden lists are not compared.
    let lists: Vec<Name> = LISTS.into_iter().filter(|list| !is_forbidden(*list)).collect();
    let mut names: Vec<&str> = lists.iter().copied().flat_map(names_in).collect();
    names.sort_unstable();
    names.dedup();
    for name in names {
        validate_bounds(limit, &lists, name, path, errors);
    }
}

/// Which of two quantities in the wrong order an error reports as invalid.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Blame {
    First,
    Second,
}

/// Requires min ≤ defaultRequest ≤ default ≤ max for the values that `lists` define.
fn validate_bounds(limit: &LimitRangeItem, lists: &[Name], name: &str, path: &Path, errors: &mut Errors) {
    let value_in = |list: Name| {
        if !lists.contains(&list) {
            return None;
        }
        limit[list].get(name).and_then(quantity)
    };
    let [max, min, default, request, ratio] = LISTS.map(value_in);
    let mut order =
        |list: &str, small: Option<Quantity>, large: Option<Quantity>, nouns: (&str, &str), blame: Blame| {
            if let (Some(small), Some(large)) = (small, large)
                && small > large
            {
                let rendered = if blame == Blame::Second { large } else { small };
                let (small_noun, large_noun) = nouns;
                let detail = format!("{small_noun} value {small} is greater than {large_noun} value {large}");
                let field_path = path.child(list);
                errors.push(FieldError::invalid(field_path.key(name), &rendered.to_string().into(), &detail));
            }
        };

    order("min", min, max, ("min", "max"), Blame::First);
    order("defaultRequest", min, request, ("min", "default request"), Blame::Second);
    order("defaultRequest", request, max, ("default request", "max"), Blame::First);
    order("defaultRequest", request, default, ("default request", "default limit"), Blame::First);
    order("default", min, default, ("min", "default"), Blame::First);
    order("default", default, max, ("default", "max"), Blame::Second);

    if let Some(ratio) = ratio {
        let rendered = ratio.to_string();
        let field_path = path.child(LimitRangeItem::MAX_LIMIT_REQUEST_RATIO);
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
            // Thousandths are more exact, unless they overflow.
            let in_millis = [ratio, min, max].iter().all(|quantity| quantity.value() < i64::MAX / 1000);
            let (scale, one) = if in_millis { (-3, 1000.0) } else { (0, 1.0) };
            let [ratio, min, max] = [ratio, min, max].map(|quantity| quantity.scaled_value(scale) as f64);
            if ratio / one > max / min {
                add_error(&format!("greater than max/min = {:.6}", max / min).replace("inf", "Inf"));
            }
        }
    }

    if let (Some(default), Some(request)) = (default, request)
        && default != request
        && !is_overcommitable(name)
    {
        let default = default.to_string();
        let request = request.to_string();
        let detail = format!("default value {default} must equal to defaultRequest value {request} in {name}");
        errors.push(FieldError::invalid(
            path.child(LimitRangeItem::DEFAULT_REQUEST).key(name),
            &request.into(),
            &detail,
        ));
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
            let errors = validate(LimitRange::of(&json!({"spec": {"limits": [limit]}})), Features::default());
            assert_eq!(errors.iter().map(|error| error.field.as_str()).collect::<Vec<_>>(), fields, "{limit}");
        }
    }

    #[test]
    fn missing_name_defaults_to_uid() {
        for (given, name) in [(json!({"uid": "u"}), "u"), (json!({"uid": "u", "name": "n"}), "n")] {
            let mut range = json!({"metadata": given});
            name_if_unnamed(LimitRange::of_mut(&mut range));
            assert_eq!(range["metadata"]["name"].as_str().unwrap_or_default(), name);
        }
    }
}
