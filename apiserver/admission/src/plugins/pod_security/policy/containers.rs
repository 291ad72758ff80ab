//! Helpers to iterate over a pod's containers and to name them in violation messages.

use std::collections::BTreeSet;

use kuorum_kinds::pod_template::all_containers;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, SeccompProfile, SecurityContext};
use kuorum_schema::value::Name;

use super::Pod;

/// Returns the names of the containers for which `bad` is true.
pub fn names<'a>(pod: &Pod<'a>, mut bad: impl FnMut(&'a Container) -> bool) -> Vec<&'a str> {
    all_containers(pod.spec)
        .map(|(_, _, container)| container)
        .filter(|container| bad(container))
        .map(Container::name)
        .collect()
}

/// Returns the security context of a container or a pod spec, for the fields that both have.
pub fn security_context(owner: &Value) -> &SecurityContext {
    Container::of(owner).security_context()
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
    items
        .into_iter()
        .map(|item| format!("\"{}\"", item.as_ref()))
        .collect::<Vec<_>>()
        .join(", ")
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

/// Finds `bad` types of the seccomp or AppArmor `profile` in the security contexts of the pod and its containers.
/// Contexts without that profile are skipped.
pub fn find_forbidden_values<'a>(pod: &Pod<'a>, profile: Name, bad: impl Fn(&str) -> bool) -> ForbiddenValues<'a> {
    let mut values = BTreeSet::new();
    let mut is_bad = |owner: &'a Value| {
        let profile = SeccompProfile::of(&security_context(owner)[profile]);
        let value = profile.r#type();
        let is_forbidden = profile.is_object() && bad(value);
        if is_forbidden {
            values.insert(value);
        }
        is_forbidden
    };
    let pod_is_bad = is_bad(pod.spec);
    let containers = names(pod, |container| is_bad(container));
    ForbiddenValues { pod: pod_is_bad, containers, values }
}
