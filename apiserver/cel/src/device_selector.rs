//! Compiles and cost-estimates the selectors and derived attributes of Dynamic Resource Allocation, which the scheduler
//! evaluates for every device. Upstream: `dynamic-resource-allocation/cel`.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_schema::features::{Features, Gate};

use crate::check::{self, Type};
use crate::cost;
use crate::declarations::Extensions;
use crate::libraries::Libraries;
use crate::types::Ty;

/// The maximum number of a device's attributes and capacities, and so of their domains.
const ENTRIES_MAX: u64 = 32;
const DOMAIN_BYTES_MAX: u64 = 63;
const NAME_BYTES_MAX: u64 = 32;
const ATTRIBUTE_BYTES_MAX: u64 = 64;

/// Returns the estimated worst-case cost of a selector for one device. Upstream: `CompileCELExpression`.
///
/// # Errors
/// The selector does not compile or is not a condition.
pub fn check(source: &str, features: Features) -> Result<u64, String> {
    match compile(source, features)? {
        // An attribute may be a boolean.
        (Ty::Bool | Ty::Any, cost) => Ok(cost),
        (Ty::Dyn | Ty::Param(_), cost) if features.enabled(Gate::DRAListTypeAttributes) => Ok(cost),
        (other, _) => Err(format!("must evaluate to bool or the unknown type, not {}", type_name(&other))),
    }
}

/// Like [`check()`], for the expression of a derived attribute.
///
/// # Errors
/// The expression does not compile, or no attribute can have its type.
pub fn check_derived_attribute(source: &str, features: Features) -> Result<u64, String> {
    let has_lists = features.enabled(Gate::DRAListTypeAttributes);
    match compile(source, features)? {
        (Ty::List(item), cost) if has_lists && is_scalar(&item) => Ok(cost),
        (result, cost) if is_scalar(&result) => Ok(cost),
        (other, _) => {
            let lists = if has_lists { " or a list of these scalars" } else { "" };
            let actual = type_name(&other);
            Err(format!("must evaluate to a primitive scalar (string, integer, boolean, semver){lists}, not {actual}"))
        }
    }
}

/// Returns the type of the result, and the cost.
fn compile(source: &str, features: Features) -> Result<(Ty, u64), String> {
    let (attribute, extensions) = match features.enabled(Gate::DRAListTypeAttributes) {
        true => (Type::Dyn, Extensions::ListAttributes(features.release())),
        false => (Type::ProtobufAny, Extensions::Bindings),
    };
    let variables = vec![("device", device(attribute, features))];
    let libraries = Libraries::for_new_expressions(features);
    let (parsed, checked) = check::compile(source, variables, extensions, libraries)?;
    let cost = cost::estimate(&parsed.root, &checked, &size_max, libraries.dialect);
    Ok((checked.types[parsed.root.id].clone(), cost))
}

fn is_scalar(result: &Ty) -> bool {
    matches!(
        result,
        Ty::Bool | Ty::Int | Ty::String | Ty::Any | Ty::Dyn | Ty::Param(_) | Ty::Library("kubernetes.Semver")
    )
}

fn type_name(result: &Ty) -> String {
    match result {
        Ty::Library(name) => (*name).to_owned(),
        _ => result.to_public().to_string(),
    }
}

fn device(attribute: Type, features: Features) -> Ty {
    let by_domain_and_name = |value| Type::MapOf(Box::new(Type::MapOf(Box::new(value))));
    let mut fields = BTreeMap::from([
        ("driver".to_owned(), Type::String),
        ("attributes".to_owned(), by_domain_and_name(attribute)),
        ("capacity".to_owned(), by_domain_and_name(Type::Quantity)),
    ]);
    if features.enabled(Gate::DRAConsumableCapacity) {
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
    use kuorum_schema::features::Release;

    use super::*;

    fn with_lists(minor: u8, is_on: bool) -> Features {
        Features::defaults(Release::new(minor)).with(Gate::DRAListTypeAttributes, is_on)
    }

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
            assert_eq!(check(source, with_lists(36, false)), Ok(cost), "{source}");
        }
    }

    #[test]
    fn an_attribute_may_be_a_list_only_with_its_gate() {
        for source in
            ["device.attributes['d'].ports.includes(1)", "device.attributes['d'].ports.all(x, x > 0)", "dyn(1)"]
        {
            for (minor, is_on) in [(36, false), (36, true), (37, false), (37, true)] {
                assert_eq!(check(source, with_lists(minor, is_on)).is_ok(), is_on, "{source} in 1.{minor}");
            }
        }
        assert_eq!(check("device.attributes['d'].ports.includes(1)", with_lists(36, true)), Ok(52));
        assert!(
            check("quantity('1')", with_lists(37, true))
                .unwrap_err()
                .ends_with("not kubernetes.Quantity")
        );
    }

    #[test]
    fn a_derived_attribute_has_the_type_of_an_attribute() {
        for (source, expected) in [
            ("device.attributes['d'].numa", [true, true]),
            ("semver('1.2.3')", [true, true]),
            ("[device.driver]", [false, true]),
            ("[1.5]", [false, false]),
            ("quantity('1')", [false, false]),
        ] {
            let actual = [false, true].map(|is_on| check_derived_attribute(source, with_lists(37, is_on)).is_ok());
            assert_eq!(actual, expected, "{source}");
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
            let error = check(source, with_lists(35, false)).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
