//! Compares an object as the API has stored it with what was sent. Mutating admission and newer defaults may change it.

use std::collections::BTreeSet;

use kuorum_kinds::equality::equal_objects;
use kuorum_schema::Value;

use crate::manifest;
use crate::plan::Step;
use crate::rules::SERVICES;

const NAMED_FIELDS_MAX: usize = 10;
/// The fields that a Service gets anew if its former addresses are taken. That has a warning of its own.
const ALLOCATED: [&str; 4] = [".clusterIP", ".clusterIPs", ".nodePort", ".healthCheckNodePort"];

/// Names the fields that differ. It shows no values, which may be secret.
pub(super) fn changes(step: &Step, sent: &Value, stored: &Value) -> Option<String> {
    // The managed fields are removed first, since only one of the two has them, and they decide about a pod's node.
    let [sent, stored] = [sent, stored]
        .map(|object| manifest::comparable(&step.id, &manifest::for_update(object), step.has_plain_status));
    if equal_objects(&sent, &stored) {
        return None;
    }

    let mut fields = BTreeSet::new();
    collect_changes(&sent, &stored, "", &mut fields);
    fields.retain(|field| step.id.resource != SERVICES || !ALLOCATED.iter().any(|name| field.ends_with(name)));
    let more = if fields.len() > NAMED_FIELDS_MAX { " and more" } else { "" };
    let named = Vec::from_iter(fields.into_iter().take(NAMED_FIELDS_MAX));
    (!named.is_empty()).then(|| format!("admission or a default has changed {}{more}", named.join(", ")))
}

fn collect_changes(a: &Value, b: &Value, path: &str, fields: &mut BTreeSet<String>) {
    match (a, b) {
        _ if a == b => {}
        (Value::Object(_), Value::Object(_)) => {
            let members = [a, b].into_iter().filter_map(Value::as_object).flatten();
            for name in BTreeSet::from_iter(members.map(|(name, _)| name.as_str())) {
                collect_changes(&a[name], &b[name], &format!("{path}.{name}"), fields);
            }
        }
        _ => match a.as_array().zip(b.as_array()).filter(|(a, b)| a.len() == b.len()) {
            Some((a, b)) => a
                .iter()
                .zip(b)
                .for_each(|(a, b)| collect_changes(a, b, &format!("{path}[]"), fields)),
            None => drop(fields.insert(path.to_owned())),
        },
    }
}
