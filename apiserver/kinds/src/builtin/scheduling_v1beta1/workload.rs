//! The rules for the tree of templates in a Workload, which have no tag. Upstream: `ValidateWorkloadSpec`.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::{
    COMPOSITE_POD_GROUP_TEMPLATES as COMPOSITES, NAME, POD_GROUP_TEMPLATES as LEAVES, PREEMPTION_POLICY, PRIORITY,
    PRIORITY_CLASS_NAME, SPEC,
};

use super::pod_group::{is_disrupted_whole, is_gang, validate_disruption};
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::path::Path;
use crate::table::{self, AGE, TablePrinter};

/// The levels of the tree, including its leaves.
const DEPTH_MAX: usize = 4;

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(|workload, context| validate(&workload[SPEC], Write::Create, context.features)),
    validate_update: Some(|new, _, context| validate(&new[SPEC], Write::Update, context.features)),
    table: Some(TablePrinter::new(&[table::NAME, AGE], |object, now| {
        vec![table::name(object), table::age(object, now)]
    })),
    ..Hooks::NONE
};

fn children(parent: &Value, list: Name) -> Items<'_, &Value> {
    Items::of(&parent[list])
}

fn name(template: &Value) -> &str {
    template[NAME].as_str().unwrap_or_default()
}

/// An update may keep what the rules of an earlier release allowed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Write {
    Create,
    Update,
}

fn validate(spec: &Value, write: Write, features: Features) -> Errors {
    let mut errors = Errors::new();
    let path = Path::SPEC.child(COMPOSITES);
    validate_names(spec, &Path::SPEC, &mut HashSet::new(), &mut errors);
    for (index, composite) in children(spec, COMPOSITES)
        .iter()
        .enumerate()
        .filter(|(_, root)| depth(root) >= DEPTH_MAX)
    {
        let detail = format!("maximum template hierarchy depth is {DEPTH_MAX}");
        errors.push(FieldError::invalid(path.index(index), &composite[COMPOSITES], &detail));
    }

    let is_consistent = features.has(Change::CONSISTENT_POD_GROUPS);
    let mut templates = Vec::new();
    collect_templates(spec, &mut templates);
    let policies_differ = templates
        .iter()
        .any(|other| other[PREEMPTION_POLICY] != templates[0][PREEMPTION_POLICY]);
    if templates.iter().any(|other| priority(other) != priority(templates[0]))
        || (is_consistent && write == Write::Create && policies_differ)
    {
        let detail = match children(spec, LEAVES).iter().map(priority).collect::<HashSet<_>>().len() {
            _ if is_consistent => {
                "all priority, priorityClassName, and preemptionPolicy values must be identical, detected multiple values"
            }
            0 | 1 => "all priority and priorityClassName values must be identical, detected multiple values",
            _ => "detected multiple priority configurations",
        };
        errors.push(FieldError::invalid(Path::SPEC, &Value::Null, detail));
    }

    for list in [LEAVES, COMPOSITES] {
        for (index, template) in children(spec, list).iter().enumerate() {
            validate_template(template, list, write, features, &Path::SPEC.child(list).index(index), &mut errors);
        }
    }
    errors
}

/// Reports names that an earlier list has. A tag covers those that one list has twice.
fn validate_names<'a>(parent: &'a Value, path: &Path, seen: &mut HashSet<&'a str>, errors: &mut Errors) {
    for list in [LEAVES, COMPOSITES] {
        let names = || children(parent, list).iter().map(name);
        let path = path.child(list);
        for (index, name) in names().enumerate().filter(|(_, name)| seen.contains(name)) {
            errors.push(FieldError::duplicate(path.index(index).child(NAME), &name.into()));
        }
        seen.extend(names());
    }

    for (index, composite) in children(parent, COMPOSITES).iter().enumerate() {
        validate_names(composite, &path.child(COMPOSITES).index(index), seen, errors);
    }
}

/// Counts the levels of composite templates.
fn depth(composite: &Value) -> usize {
    1 + children(composite, COMPOSITES).iter().map(depth).max().unwrap_or(0)
}

type Priority<'a> = (&'a str, Option<i64>);

fn priority(template: &Value) -> Priority<'_> {
    (template[PRIORITY_CLASS_NAME].as_str().unwrap_or_default(), template[PRIORITY].as_i64())
}

fn collect_templates<'a>(parent: &'a Value, found: &mut Vec<&'a Value>) {
    for template in children(parent, LEAVES).iter().chain(children(parent, COMPOSITES)) {
        found.push(template);
        collect_templates(template, found);
    }
}

/// Validates an item of `list`, and all below it. Upstream: `validateCompositePodGroupTemplate`.
fn validate_template(template: &Value, list: Name, write: Write, features: Features, path: &Path, errors: &mut Errors) {
    if list == COMPOSITES && !template[LEAVES].is_set() && !template[COMPOSITES].is_set() {
        let detail = "must have at least one child PodGroupTemplate or CompositePodGroupTemplate";
        errors.push(FieldError::invalid(path, &name(template).into(), detail));
    }
    errors.extend(validate_disruption(template, features, path).filter(|_| write == Write::Create));

    for list in [COMPOSITES, LEAVES] {
        let items = path.child(list);
        for (index, child) in children(template, list).iter().enumerate() {
            if features.has(Change::CONSISTENT_POD_GROUPS) {
                validate_inherited(template, child, &items.index(index), errors);
            }
            validate_template(child, list, write, features, &items.index(index), errors);
        }
    }
}

fn validate_inherited(parent: &Value, child: &Value, path: &Path, errors: &mut Errors) {
    for (field, setting, is_lost) in [
        ("schedulingPolicy", r#""gang" scheduling policy"#, is_gang(parent) && !is_gang(child)),
        ("disruptionMode", r#""all" disruption mode"#, is_disrupted_whole(parent) && !is_disrupted_whole(child)),
    ] {
        if is_lost {
            let detail = format!("must have {setting} when parent compositePodGroupTemplate has {setting}");
            errors.push(FieldError::invalid_without_value(path.child(field), &detail));
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn a_tree_is_shallow_and_has_distinct_names_and_one_priority() {
        let tree = |levels: usize, leaf: Value| {
            let above =
                |child: Value, level| json!({"name": format!("c{level}"), "compositePodGroupTemplates": [child]});
            let root = (1..levels).fold(json!({"name": "c0", "podGroupTemplates": [leaf]}), above);
            json!({"compositePodGroupTemplates": [root]})
        };

        for (spec, expected) in [
            (tree(3, json!({"name": "a"})), ""),
            (tree(4, json!({"name": "a"})), "depth is 4"),
            (tree(2, json!({"name": "c1"})), r#"podGroupTemplates[0].name: Duplicate value: "c1""#),
            (tree(1, json!({"name": "a", "priority": 0})), "detected multiple values"),
            (json!({"podGroupTemplates": [{"name": "a"}, {"name": "b", "priorityClassName": "x"}]}), "configurations"),
            (json!({"compositePodGroupTemplates": [{"name": "a"}]}), "or CompositePodGroupTemplate"),
        ] {
            let messages: Vec<String> = validate(&spec, Write::Create, Features::default())
                .iter()
                .map(FieldError::full_message)
                .collect();
            assert!(
                messages.len() == usize::from(!expected.is_empty()) && messages.concat().ends_with(expected),
                "{messages:?}"
            );
        }
    }
}
