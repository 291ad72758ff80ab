//! Deprecated node labels, and warnings for selectors that still use them.

use kuorum_schema::api::core_v1::{NodeSelectorRequirement, NodeSelectorTerm};

use crate::path::Path;

/// Deprecated labels and their replacements.
pub const RENAMED: [(&str, &str); 5] = [
    ("failure-domain.beta.kubernetes.io/zone", "topology.kubernetes.io/zone"),
    ("failure-domain.beta.kubernetes.io/region", "topology.kubernetes.io/region"),
    ("beta.kubernetes.io/os", "kubernetes.io/os"),
    ("beta.kubernetes.io/arch", "kubernetes.io/arch"),
    ("beta.kubernetes.io/instance-type", "node.kubernetes.io/instance-type"),
];

/// Returns the deprecation message for `label`, if any. Upstream: `GetNodeLabelDeprecatedMessage`.
pub fn deprecation_message(label: &str) -> Option<String> {
    let since = match label {
        "app.kubernetes.io/created-by" => return Some("deprecated since v1.9".to_owned()),
        "scheduler.alpha.kubernetes.io/preferAvoidPods" => {
            return Some("deprecated since v1.22; use Taints and Tolerations instead".to_owned());
        }
        "node-role.kubernetes.io/master" => {
            return Some("deprecated since v1.20; use \"node-role.kubernetes.io/control-plane\" instead".to_owned());
        }
        "beta.kubernetes.io/os" | "beta.kubernetes.io/arch" => "v1.14",
        _ => "v1.17",
    };
    let (_, new) = RENAMED.iter().find(|(old, _)| *old == label)?;
    Some(format!("deprecated since {since}; use {new:?} instead"))
}

/// The parts of a node selector term that get warnings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum WarnAbout {
    Keys,
    KeysAndValues,
}

/// Warns about deprecated keys in a node selector term and, on request, about invalid values. Upstream:
/// `GetWarningsForNodeSelectorTerm`.
pub fn term_warnings(term: &NodeSelectorTerm, about: WarnAbout, path: &Path, warnings: &mut Vec<String>) {
    let list = path.child(NodeSelectorTerm::MATCH_EXPRESSIONS);
    for (i, expression) in term.match_expressions().iter().enumerate() {
        let field_path = list.index(i);
        let key = expression.key();
        if let Some(message) = deprecation_message(key) {
            warnings.push(format!("{}: {key} is {message}", field_path.child(NodeSelectorRequirement::KEY)));
        }

        if about != WarnAbout::KeysAndValues {
            continue;
        }
        for (j, value) in expression.values().iter().enumerate() {
            for msg in kuorum_schema::names::validate_label_value(value) {
                warnings.push(format!(
                    "{}: {value} is invalid, {msg}",
                    field_path.child(NodeSelectorRequirement::VALUES).index(j)
                ));
            }
        }
    }
}
