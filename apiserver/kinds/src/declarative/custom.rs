//! The rules that a `+k8s:customValidation` tag stands for. Upstream: the functions `ValidateCustom_*`.

use std::ops::Range;

use kuorum_schema::Value;

const RESERVED_PRIORITIES: Range<i64> = 0..1000;

/// Returns what is wrong with a value.
pub type Custom = fn(&Value) -> Option<&'static str>;

/// Returns the rule of a field, such as `EvictionResponder.name`.
pub fn of(field: &str) -> Option<Custom> {
    match field {
        "EvictionRequestSpec.requester" | "EvictionResponder.name" => Some(reserved_domain),
        "EvictionResponder.priority" => Some(reserved_priority),
        _ => None,
    }
}

/// Upstream: `ValidateForbiddenReservedDomainSuffixes`.
fn reserved_domain(name: &Value) -> Option<&'static str> {
    let domain = name.as_str()?.split('/').next()?;
    let dotted = format!(".{}", domain.trim().trim_end_matches('.').to_lowercase());
    let is_reserved = [".k8s.io", ".kubernetes.io"].iter().any(|suffix| dotted.ends_with(suffix));
    is_reserved.then_some("domain names *.k8s.io, *.kubernetes.io are reserved")
}

fn reserved_priority(priority: &Value) -> Option<&'static str> {
    RESERVED_PRIORITIES
        .contains(&priority.as_i64()?)
        .then_some("priorities 0-999 are reserved for responders with *.k8s.io suffix")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_domains_of_kubernetes_are_reserved() {
        for (name, is_reserved) in
            [("a.io/k8s.io", false), ("notk8s.io/a", false), ("k8s.io/a", true), ("A.Kubernetes.io./a", true)]
        {
            assert_eq!(reserved_domain(&name.into()).is_some(), is_reserved, "{name}");
        }
    }
}
