//! Helpers to iterate over a pod's containers and to name them in violation messages.

use std::collections::BTreeSet;

use kuorum_kinds::value as json;
use kuorum_schema::Value;

use super::Pod;

/// Every container of a pod: init, regular, ephemeral.
pub fn all<'a>(pod: &Pod<'a>) -> impl Iterator<Item = &'a Value> {
    let spec = pod.spec;
    ["initContainers", "containers", "ephemeralContainers"].into_iter().flat_map(|list| json::items(spec, list))
}

/// Returns the names of the containers for which `bad` is true.
pub fn names<'a>(pod: &Pod<'a>, mut bad: impl FnMut(&'a Value) -> bool) -> Vec<&'a str> {
    all(pod).filter(|container| bad(container)).map(|container| json::text(container, "name")).collect()
}

/// Formats names as `container "a"` or `containers "a", "b"`.
pub fn describe(names: &[&str]) -> String {
    format!("{} {}", plural("container", "containers", names.len()), quoted(names))
}

/// Describes where a field is set: on the pod, on some containers, or both.
pub fn setters(pod: bool, containers: &[&str]) -> Vec<String> {
    let mut setters = Vec::new();
    if pod {
        setters.push("pod".to_owned());
    }
    if !containers.is_empty() {
        setters.push(describe(containers));
    }
    setters
}

pub fn plural(one: &'static str, many: &'static str, count: usize) -> &'static str {
    if count == 1 { one } else { many }
}

/// Formats items as `"a", "b"`.
pub fn quoted<T: AsRef<str>>(items: impl IntoIterator<Item = T>) -> String {
    // Upstream quotes the items without escaping them.
    items.into_iter().map(|item| format!("\"{}\"", item.as_ref())).collect::<Vec<_>>().join(", ")
}

/// The forbidden values of a security context field, and where they are set.
pub struct ForbiddenValues<'a> {
    pub pod: bool,
    pub containers: Vec<&'a str>,
    /// The forbidden values, sorted and deduplicated.
    pub values: BTreeSet<&'a str>,
}

impl ForbiddenValues<'_> {
    pub fn setters(&self) -> Vec<String> {
        setters(self.pod, &self.containers)
    }
}

/// Finds `bad` values of `parent.field` in the pod's and the containers' security contexts. Contexts without `parent`
/// are skipped.
pub fn find_forbidden_values<'a>(
    pod: &Pod<'a>,
    parent: &str,
    field: &str,
    bad: impl Fn(&str) -> bool,
) -> ForbiddenValues<'a> {
    let mut values = BTreeSet::new();
    let mut is_bad = |owner: &'a Value| {
        let parent = json::get(json::get(owner, "securityContext"), parent);
        let value = json::text(parent, field);
        let is_forbidden = parent.is_object() && bad(value);
        if is_forbidden {
            values.insert(value);
        }
        is_forbidden
    };
    let pod_is_bad = is_bad(pod.spec);
    let containers = names(pod, &mut is_bad);
    ForbiddenValues { pod: pod_is_bad, containers, values }
}
