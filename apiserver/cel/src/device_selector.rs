//! Compiles and cost-estimates the selectors of Dynamic Resource Allocation, which the scheduler evaluates for every
//! device. Upstream: `dynamic-resource-allocation/cel`.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::check::{self, Type};
use crate::cost;
use crate::declarations::Extensions;
use crate::types::Ty;

/// The maximum number of a device's attributes and capacities, and so of their domains.
const ENTRIES_MAX: u64 = 32;
const DOMAIN_BYTES_MAX: u64 = 63;
const NAME_BYTES_MAX: u64 = 32;
const ATTRIBUTE_BYTES_MAX: u64 = 64;

/// Returns the estimated worst-case cost of a selector for one device. With `consumable_capacity`, a device has the field
/// `allowMultipleAllocations`. Upstream: `CompileCELExpression`.
///
/// # Errors
/// The selector does not compile or is not a condition.
pub fn check(source: &str, consumable_capacity: bool) -> Result<u64, String> {
    let (parsed, checked) =
        check::compile(source, vec![("device", device(consumable_capacity))], Extensions::Bindings)?;
    match checked.types[parsed.root.id].to_public() {
        // An attribute may be a boolean.
        Type::Bool | Type::ProtobufAny => Ok(cost::estimate(&parsed.root, &checked, &size_max)),
        other => Err(format!("must evaluate to bool or the unknown type, not {other}")),
    }
}

fn device(consumable_capacity: bool) -> Ty {
    let by_domain_and_name = |value| Type::MapOf(Box::new(Type::MapOf(Box::new(value))));
    let mut fields = BTreeMap::from([
        ("driver".to_owned(), Type::String),
        ("attributes".to_owned(), by_domain_and_name(Type::ProtobufAny)),
        ("capacity".to_owned(), by_domain_and_name(Type::Quantity)),
    ]);
    if consumable_capacity {
        fields.insert("allowMultipleAllocations".to_owned(), Type::Bool);
    }
    Ty::Fields("kubernetes.DRADevice", Arc::new(fields))
}

/// Returns the size limit at a path within `device`. Upstream knows none for a domain or capacity that is selected as a
/// field instead of by index. Upstream: `sizeEstimator`.
fn size_max(path: &[&str]) -> Option<u64> {
    let ["device", within @ ..] = path else { return None };
    Some(match within {
        [] => 0,
        ["allowMultipleAllocations"] => 1,
        ["driver"] | ["attributes" | "capacity", "@keys"] => DOMAIN_BYTES_MAX,
        ["attributes" | "capacity"] | ["attributes" | "capacity", "@values" | "@items"] => ENTRIES_MAX,
        ["attributes" | "capacity", "@values" | "@items", "@keys"] => NAME_BYTES_MAX,
        ["attributes", "@values" | "@items", _] => ATTRIBUTE_BYTES_MAX,
        ["capacity", "@values" | "@items", "@values" | "@items"] => 0,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::check;

    /// The costs are those of kube-apiserver 1.36.
    #[test]
    fn costs_follow_the_limits_of_a_device() {
        for (source, cost) in [
            ("device.driver == 'gpu.example.com'", 4),
            ("device.allowMultipleAllocations == true", 3),
            ("'gpu.example.com' in device.attributes", 3),
            ("device.attributes['d'].shared", 4),
            ("device.attributes['d']['shared']", 4),
            ("cel.bind(gpu, device.attributes['d'], gpu.shared)", 15),
            ("device.attributes['d'].cores > 0", 5),
            ("device.attributes['d'].model == 'a100'", 5),
            ("device.attributes['d'].firmware.isGreaterThan(semver('1.2.3'))", 6),
            ("device.attributes['d'].model.split('-').size() >= 2", 19),
            ("device.attributes['d'].model.matches('^[ah]100')", 18),
            ("device.attributes.exists_one(domain, domain == 'gpu.example.com')", 164),
            ("device.attributes['d'].exists_one(name, name == 'model')", 133),
            ("device.capacity.exists_one(domain, domain == 'gpu.example.com')", 164),
            ("device.capacity['d'].memory.isGreaterThan(quantity('8Gi'))", 6),
        ] {
            assert_eq!(check(source, true), Ok(cost), "{source}");
        }
    }

    #[test]
    fn a_device_is_typed() {
        for (source, expected) in [
            ("device.driver", "must evaluate to bool or the unknown type, not string"),
            ("device.capacity['d'].memory > 1", "applied to '(kubernetes.Quantity, int)'"),
            ("device.attributes[true].a", "applied to '(map(string, map(string, any)), bool)'"),
            ("device.attributes['d'].list.all(x, x)", "cannot be range of a comprehension"),
            ("device.allowMultipleAllocations", "undefined field 'allowMultipleAllocations'"),
        ] {
            let error = check(source, false).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
