//! Defaulting, validation, warnings and table printer for Endpoints, the predecessor of EndpointSlice.

use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{EndpointAddress, EndpointPort, EndpointSubset, Endpoints};
use kuorum_schema::features::Features;

use super::service::validate::validate_endpoint_ip;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, required_one_of, validate_legacy_ip, validate_port};

pub const HOOKS: Hooks<Endpoints> = Hooks {
    default_spec: Some(default_subsets),
    spec_field: Endpoints::SUBSETS,
    warnings: Some(warnings),
    validate_create: Some(|endpoints, context| validate(endpoints, context.features)),
    validate_update: Some(|new, old, context| {
        // Stored addresses may predate strict validation.
        if equal_field(new, old, Endpoints::SUBSETS) {
            Errors::new()
        } else {
            validate(new, context.features)
        }
    }),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    ..Hooks::NONE
};

/// Maximum number of addresses in a table cell.
const TABLE_ADDRESSES_MAX: usize = 3;

/// The label on objects written by the endpoints controller, whose addresses are canonical.
const MANAGED_BY: (&str, &str) = ("endpoints.kubernetes.io/managed-by", "endpoint-controller");

const TABLE: TablePrinter<Endpoints> = TablePrinter::new(
    &[NAME, table::field("Endpoints", "string", "io.k8s.api.core.v1.Endpoints", "subsets"), AGE],
    |endpoints, now| vec![table::name(endpoints), format_endpoints(endpoints).into(), table::age(endpoints, now)],
);

/// Upstream: `formatEndpoints`.
fn format_endpoints(endpoints: &Endpoints) -> String {
    let mut all = Vec::new();
    for subset in endpoints.subsets() {
        let ips = || subset.addresses().iter().map(|a| a.ip());
        if subset.ports().is_empty() {
            all.extend(ips().map(str::to_owned));
        }

        for port in subset.ports() {
            let number = port.port();
            all.extend(ips().map(|ip| {
                if ip.contains(':') {
                    format!("[{ip}]:{number}")
                } else {
                    format!("{ip}:{number}")
                }
            }));
        }
    }

    if endpoints.subsets().is_empty() {
        return "<none>".to_owned();
    }
    table::abbreviated(all.iter().map(String::as_str), TABLE_ADDRESSES_MAX)
}

/// Upstream: `SetDefaults_Endpoints`.
fn default_subsets(endpoints: &mut Endpoints) {
    for subset in endpoints.subsets_mut().items() {
        for port in subset.ports_mut().items() {
            port.protocol_mut().set_default("TCP");
        }
    }
}

fn address_lists(subset: &EndpointSubset) -> [(&'static str, Items<'_, &EndpointAddress>); 2] {
    [("addresses", subset.addresses()), ("notReadyAddresses", subset.not_ready_addresses())]
}

fn warnings(endpoints: &Endpoints, _: Option<&Endpoints>) -> Vec<String> {
    let mut warnings = vec!["v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice".to_owned()];
    if endpoints.metadata().labels().get(MANAGED_BY.0) == Some(MANAGED_BY.1) {
        return warnings;
    }

    for (i, subset) in endpoints.subsets().iter().enumerate() {
        for (key, addresses) in address_lists(subset) {
            for (j, entry) in addresses.iter().enumerate() {
                let path = format!("subsets[{i}].{key}[{j}].ip");
                warnings.extend(crate::pod_template::warnings::ip_warning(entry.ip(), &Path::new(&path)));
            }
        }
    }
    warnings
}

/// Upstream: `validateEndpointSubsets`.
fn validate(endpoints: &Endpoints, features: Features) -> Errors {
    let mut errors = Errors::new();
    let list = Path::root(Endpoints::SUBSETS);
    for (i, subset) in endpoints.subsets().iter().enumerate() {
        let path = list.index(i);
        if subset.addresses().is_empty() && subset.not_ready_addresses().is_empty() {
            errors.push(FieldError::required(path, "must specify `addresses` or `notReadyAddresses`"));
        }

        for (key, addresses) in address_lists(subset) {
            let list = path.child(key);
            for (j, entry) in addresses.iter().enumerate() {
                validate_address(entry, &list.index(j), features, &mut errors);
            }
        }

        let list = path.child(EndpointSubset::PORTS);
        let ports = subset.ports();
        for (j, entry) in ports.iter().enumerate() {
            validate_endpoint_port(entry, ports.len() > 1, &list.index(j), &mut errors);
        }
    }
    errors
}

/// Upstream: `validateEndpointAddress`.
fn validate_address(entry: &EndpointAddress, path: &Path, features: Features, errors: &mut Errors) {
    let ip = entry.ip();
    validate_legacy_ip(path.child(EndpointAddress::IP), ip, features, errors);
    let host = entry.hostname();
    if !host.is_empty() {
        invalid_each(
            path.child(EndpointAddress::HOSTNAME),
            host,
            kuorum_schema::names::validate_dns1123_label(host),
            errors,
        );
    }

    if let Some(node) = entry.node_name() {
        invalid_each(
            path.child(EndpointAddress::NODE_NAME),
            node,
            kuorum_schema::names::validate_dns1123_subdomain(node),
            errors,
        );
    }
    validate_endpoint_ip(ip, path.child(EndpointAddress::IP), errors);
}

/// Upstream: `validateEndpointPort`.
fn validate_endpoint_port(entry: &EndpointPort, require_name: bool, path: &Path, errors: &mut Errors) {
    let name = entry.name();
    if !name.is_empty() {
        invalid_each(path.child(EndpointPort::NAME), name, kuorum_schema::names::validate_dns1123_label(name), errors);
    } else if require_name {
        errors.push(FieldError::required(path.child(EndpointPort::NAME), ""));
    }

    validate_port(&entry.port().into(), path.child(EndpointPort::PORT), errors);
    required_one_of(entry, EndpointPort::PROTOCOL, &["SCTP", "TCP", "UDP"], path, errors);
    if let Some(protocol) = entry.app_protocol() {
        invalid_each(
            path.child(EndpointPort::APP_PROTOCOL),
            protocol,
            kuorum_schema::names::validate_qualified_name(protocol),
            errors,
        );
    }
}
