//! Defaulting, validation, strategy hooks and table printer for EndpointSlice.

use std::collections::HashSet;

use kuorum_schema::api::Items;
use kuorum_schema::api::discovery_v1::{Endpoint, EndpointHints, EndpointPort, EndpointSlice, ForZone};
use kuorum_schema::features::Features;
use kuorum_schema::names;

use crate::builtin::core_v1::service::validate::validate_endpoint_ip;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::{Pass, bump_generation, labels_equal};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, legacy_ip_messages, one_of};

pub const HOOKS: Hooks<EndpointSlice> = Hooks {
    default: Some(default),
    prepare_create: Some(|slice, _| drop_topology(slice, &HashSet::new())),
    prepare_update: Some(|new, old, _| prepare_update(new, old)),
    desired_state_changed: Some(desired_state_changed),
    warnings: Some(warnings),
    validate_create: Some(|slice, context| validate(slice, None, context.features)),
    validate_update: Some(|new, old, context| validate_update(new, old, context.features)),
    update_passes: &[Pass::MetadataCreate],
    table: Some(TABLE),
    ..Hooks::NONE
};

const SLICE: &str = "io.k8s.api.discovery.v1.EndpointSlice";
/// Maximum number of ports or addresses in a table cell.
const TABLE_ITEMS_MAX: usize = 3;

const TABLE: TablePrinter<EndpointSlice> = TablePrinter::new(
    &[
        NAME,
        table::field("AddressType", "string", SLICE, "addressType"),
        table::field("Ports", "string", SLICE, "ports"),
        table::field("Endpoints", "string", SLICE, "endpoints"),
        AGE,
    ],
    |slice, now| {
        let ports: Vec<String> = slice
            .ports()
            .iter()
            .map(|port| match port.port() {
                Some(number) => number.to_string(),
                None => port.name().unwrap_or("*").to_owned(),
            })
            .collect();

        let ports = table::abbreviated(ports.iter().map(String::as_str), TABLE_ITEMS_MAX);
        let addresses = slice.endpoints().iter().flat_map(Endpoint::addresses);
        vec![
            table::name(slice),
            slice.address_type().into(),
            table::or_unset(&ports),
            table::or_unset(&table::abbreviated(addresses, TABLE_ITEMS_MAX)),
            table::age(slice, now),
        ]
    },
);

fn default(slice: &mut EndpointSlice) {
    for port in slice.ports_mut().items() {
        port.name_mut().set_default("");
        port.protocol_mut().set_default("TCP");
    }
}

/// Bumps the generation for changed endpoints here, because a change counts even if it is then dropped.
fn prepare_update(new: &mut EndpointSlice, old: &EndpointSlice) {
    if !equal_field(new, old, EndpointSlice::ENDPOINTS) {
        bump_generation(new, old);
        drop_topology(new, &old.endpoints().iter().filter_map(deprecated_node_name).collect());
    }
}

fn deprecated_node_name(endpoint: &Endpoint) -> Option<&str> {
    let name = endpoint.deprecated_topology().get("kubernetes.io/hostname")?;
    names::validate_dns1123_subdomain(name).is_empty().then_some(name)
}

/// Drops `deprecatedTopology`, which v1 replaces with dedicated fields. A node that the stored slice already named
/// there moves to `nodeName`. Upstream: `dropTopologyOnV1`.
fn drop_topology(slice: &mut EndpointSlice, stored_nodes: &HashSet<&str>) {
    for endpoint in slice.endpoints_mut().items() {
        if let Some(&node) = deprecated_node_name(endpoint).and_then(|name| stored_nodes.get(name)) {
            endpoint.node_name_mut().set_default(node);
        }
        endpoint.deprecated_topology_mut().remove();
    }
}

/// Any other change bumps the generation, including labels, which identify the owning Service.
fn desired_state_changed(new: &EndpointSlice, old: &EndpointSlice) -> bool {
    new.address_type() != old.address_type() || !equal_field(new, old, EndpointSlice::PORTS) || !labels_equal(new, old)
}

/// The label that names a slice's manager, and the built-in controllers, which write canonical addresses.
const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const CONTROLLERS: [&str; 2] = ["endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io"];

fn warnings(new: &EndpointSlice, old: Option<&EndpointSlice>) -> Vec<String> {
    let mut warnings = Vec::new();
    if old.is_none() && new.address_type() == "FQDN" {
        warnings.push("spec.addressType: FQDN endpoints are deprecated".to_owned());
    }

    let manager = new.metadata().labels().get(MANAGED_BY).unwrap_or("");
    if CONTROLLERS.contains(&manager) {
        return warnings;
    }

    for (i, endpoint) in new.endpoints().iter().enumerate() {
        for (j, address) in endpoint.addresses().iter().enumerate() {
            let warning = names::ip_warning(address);
            warnings.extend(warning.map(|warning| format!("endpoints[{i}].addresses[{j}]: {warning}")));
        }
    }
    warnings
}

const ENDPOINTS_MAX: usize = 1000;
const ADDRESSES_MAX: usize = 100;
const PORTS_MAX: usize = 20_000;
/// Maximum number of zone hints, and of node hints, per endpoint.
const HINTS_MAX: usize = 8;

/// Endpoints that an update leaves unchanged are not revalidated. Upstream: `ValidateEndpointSlice`.
fn validate(slice: &EndpointSlice, old: Option<&EndpointSlice>, features: Features) -> Errors {
    let mut errors = Errors::new();
    let kind = slice.address_type();
    if kind.is_empty() {
        errors.push(FieldError::required(Path::root(EndpointSlice::ADDRESS_TYPE), ""));
    } else if !matches!(kind, "FQDN" | "IPv4" | "IPv6") {
        errors.push(FieldError::not_supported(
            Path::root(EndpointSlice::ADDRESS_TYPE),
            &kind.into(),
            &["FQDN", "IPv4", "IPv6"],
        ));
    }

    validate_ports(slice, &mut errors);
    if !old.is_some_and(|old| equal_field(slice, old, EndpointSlice::ENDPOINTS)) {
        validate_endpoints(slice, kind, features, &mut errors);
    }
    errors
}

/// Upstream: `validateEndpoints`.
fn validate_endpoints(slice: &EndpointSlice, kind: &str, features: Features, errors: &mut Errors) {
    let list = Path::root(EndpointSlice::ENDPOINTS);
    let endpoints = slice.endpoints();
    if endpoints.len() > ENDPOINTS_MAX {
        errors.push(FieldError::too_many(list, endpoints.len(), ENDPOINTS_MAX));
        return;
    }

    for (i, endpoint) in endpoints.iter().enumerate() {
        let path = list.index(i);
        let field_path = path.child(Endpoint::ADDRESSES);
        let addresses = endpoint.addresses();
        if addresses.is_empty() {
            errors.push(FieldError::required(field_path, "must contain at least 1 address"));
        } else if addresses.len() > ADDRESSES_MAX {
            errors.push(FieldError::too_many(field_path, addresses.len(), ADDRESSES_MAX));
        }

        for (j, address) in addresses.iter().enumerate() {
            validate_address(address, kind, &field_path, j, features, errors);
        }
        if let Some(node) = endpoint.node_name() {
            invalid_each(path.child(Endpoint::NODE_NAME), node, names::validate_dns1123_subdomain(node), errors);
        }
        if let Some(host) = endpoint.hostname() {
            invalid_each(path.child(Endpoint::HOSTNAME), host, names::validate_dns1123_label(host), errors);
        }
        validate_hints(endpoint.hints(), &path.child(Endpoint::HINTS), errors);
    }
}

fn validate_address(address: &str, kind: &str, list: &Path, index: usize, features: Features, errors: &mut Errors) {
    match kind {
        "IPv4" | "IPv6" => {
            // IPv6 addresses must be in canonical form, because no legacy data needs to be tolerated.
            let messages = if kind == "IPv6" {
                names::validate_ip_canonical(address)
            } else {
                legacy_ip_messages(address, features)
            };
            if !messages.is_empty() {
                return invalid_each(list.index(index), address, messages, errors);
            }

            // An IPv4-mapped address counts as IPv4.
            if names::ip::parse_ip_sloppy(address).is_some_and(|ip| ip.to_canonical().is_ipv6()) != (kind == "IPv6") {
                let detail = format!("must be an {kind} address");
                errors.push(FieldError::invalid(list, &address.into(), &detail));
            }
            validate_endpoint_ip(address, list.index(index), errors);
        }
        "FQDN" if address.is_empty() => errors.push(FieldError::required(list.index(index), "")),
        "FQDN" => {
            if let Some((part, msg)) = names::validate_fully_qualified_domain_name(address) {
                errors.push(FieldError::invalid(list.index(index), &part.into(), &msg));
            }
        }
        _ => {}
    }
}

/// Upstream: `validateHints`.
fn validate_hints(hints: &EndpointHints, path: &Path, errors: &mut Errors) {
    // Both kinds of hint have only a name.
    for (key, entries) in [("forZones", hints.for_zones()), ("forNodes", Items::of(hints.for_nodes().raw()))] {
        let list = path.child(key);
        if entries.len() > HINTS_MAX {
            errors.push(FieldError::too_many(list, entries.len(), HINTS_MAX));
            return;
        }

        for (i, hint) in entries.iter().enumerate() {
            let path = list.index(i);
            let name = hint.name();
            if entries.iter().take(i).any(|earlier| earlier.name() == name) {
                errors.push(FieldError::duplicate(path.child(ForZone::NAME), &name.into()));
            }

            let messages = if key == "forNodes" {
                names::validate_dns1123_subdomain(name)
            } else {
                names::validate_label_value(name)
            };
            invalid_each(path.child(ForZone::NAME), name, messages, errors);
        }
    }
}

/// Upstream: `validatePorts`.
fn validate_ports(slice: &EndpointSlice, errors: &mut Errors) {
    let list = Path::root(EndpointSlice::PORTS);
    let ports = slice.ports();
    if ports.len() > PORTS_MAX {
        errors.push(FieldError::too_many(list, ports.len(), PORTS_MAX));
        return;
    }

    let mut seen = HashSet::new();
    for (i, port) in ports.iter().enumerate() {
        let path = list.index(i);
        let name = port.name().unwrap_or_default();
        if !name.is_empty() {
            invalid_each(path.child(EndpointPort::NAME), name, names::validate_dns1123_label(name), errors);
        }
        if !seen.insert(name) {
            errors.push(FieldError::duplicate(path.child(EndpointPort::NAME), &name.into()));
        }

        one_of(port, EndpointPort::PROTOCOL, &["SCTP", "TCP", "UDP"], &path, errors);
        if let Some(protocol) = port.app_protocol() {
            invalid_each(
                path.child(EndpointPort::APP_PROTOCOL),
                protocol,
                names::validate_qualified_name(protocol),
                errors,
            );
        }
    }
}

/// Upstream: `ValidateEndpointSliceUpdate`.
fn validate_update(new: &EndpointSlice, old: &EndpointSlice, features: Features) -> Errors {
    let mut errors = validate(new, Some(old), features);
    if new.address_type() != old.address_type() {
        let path = Path::root(EndpointSlice::ADDRESS_TYPE);
        errors.push(FieldError::invalid_named(path, &new.address_type().into(), "field is immutable"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn address_formats_are_validated() {
        let slice = |kind: &str, address: &str| json!({"addressType": kind, "endpoints": [{"addresses": [address]}]});
        for (kind, address, msg) in [
            ("IPv6", "fd00::1", None),
            ("IPv6", "FD00::1", Some(r#"must be in canonical form ("fd00::1")"#)),
            ("IPv6", "10.0.0.1", Some("must be an IPv6 address")),
            ("IPv4", "10.0.0.01", Some("must not have leading 0s")),
            ("FQDN", "db.example.com.", None),
            (
                "FQDN",
                "db.",
                Some(r#"Invalid value: "db": should be a domain with at least two segments separated by dots"#),
            ),
            ("FQDN", "", Some("Required value")),
        ] {
            let errors = validate(EndpointSlice::of(&slice(kind, address)), None, Features::default());
            assert_eq!(errors.len(), usize::from(msg.is_some()), "{errors:?}");
            assert!(errors.iter().all(|error| error.message.ends_with(msg.unwrap_or(""))), "{errors:?}");
        }
    }

    #[test]
    fn address_warnings_skip_built_in_controllers() {
        let slice = |manager: &str| json!({"metadata": {"labels": {MANAGED_BY: manager}}, "addressType": "FQDN", "endpoints": [{"addresses": ["FD00::1"]}]});
        let warning =
            r#"endpoints[0].addresses[0]: IPv6 address "FD00::1" should be in RFC 5952 canonical format ("fd00::1")"#;
        let deprecated = "spec.addressType: FQDN endpoints are deprecated";
        assert_eq!(warnings(EndpointSlice::of(&slice("me")), None), [deprecated, warning]);
        assert_eq!(warnings(EndpointSlice::of(&slice("me")), Some(EndpointSlice::of(&slice("me")))), [warning]);
        assert_eq!(warnings(EndpointSlice::of(&slice(CONTROLLERS[0])), None), [deprecated]);
    }
}
