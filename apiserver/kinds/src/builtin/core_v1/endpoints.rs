//! Defaulting, validation, warnings and table printer for Endpoints, the predecessor of EndpointSlice.

use kuorum_schema::Value;

use super::service::validate::validate_endpoint_ip;
use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::validators::{invalid_each, required_one_of, validate_port};
use crate::value::{get, items, items_mut, set_default_text, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    warnings: Some(warnings),
    validate_create: Some(|endpoints, _| validate(endpoints)),
    validate_update: Some(|new, _, _| validate(new)),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataUpdate, Pass::MetadataCreate],
    ..Hooks::NONE
};

/// Maximum number of addresses in a table cell.
const TABLE_ADDRESSES_MAX: usize = 3;

/// The label on objects written by the endpoints controller, whose addresses are canonical.
const MANAGED_BY: (&str, &str) = ("endpoints.kubernetes.io/managed-by", "endpoint-controller");

const TABLE: TablePrinter = TablePrinter::new(
    &[NAME, table::field("Endpoints", "string", "io.k8s.api.core.v1.Endpoints", "subsets"), AGE],
    |endpoints, now| vec![table::name(endpoints), format_endpoints(endpoints).into(), table::age(endpoints, now)],
);

/// Upstream: `formatEndpoints`.
fn format_endpoints(endpoints: &Value) -> String {
    let mut all = Vec::new();
    for subset in items(endpoints, "subsets") {
        let ips = || items(subset, "addresses").iter().map(|a| text(a, "ip"));
        if items(subset, "ports").is_empty() {
            all.extend(ips().map(str::to_owned));
        }
        for port in items(subset, "ports") {
            let number = get(port, "port");
            all.extend(
                ips().map(|ip| if ip.contains(':') { format!("[{ip}]:{number}") } else { format!("{ip}:{number}") }),
            );
        }
    }
    if all.is_empty() {
        return "<none>".to_owned();
    }
    table::abbreviated(all.iter().map(String::as_str), TABLE_ADDRESSES_MAX)
}

/// Upstream: `SetDefaults_Endpoints`.
fn default(endpoints: &mut Value) {
    for subset in items_mut(endpoints, "subsets") {
        for port in items_mut(subset, "ports") {
            set_default_text(port, "protocol", "TCP");
        }
    }
}

fn warnings(endpoints: &Value, _: Option<&Value>) -> Vec<String> {
    let mut warnings = vec!["v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice".to_owned()];
    if get(endpoints, "metadata.labels").get(MANAGED_BY.0).is_some_and(|by| by == MANAGED_BY.1) {
        return warnings;
    }
    for (i, subset) in items(endpoints, "subsets").iter().enumerate() {
        for key in ["addresses", "notReadyAddresses"] {
            for (j, entry) in items(subset, key).iter().enumerate() {
                let path = format!("subsets[{i}].{key}[{j}].ip");
                warnings.extend(crate::pod_template::warnings::ip_warning(text(entry, "ip"), &Path::new(&path)));
            }
        }
    }
    warnings
}

/// Upstream: `validateEndpointSubsets`.
fn validate(endpoints: &Value) -> Errors {
    let mut errors = Errors::new();
    let list = Path::new("subsets");
    for (i, subset) in items(endpoints, "subsets").iter().enumerate() {
        let path = list.index(i);
        if items(subset, "addresses").is_empty() && items(subset, "notReadyAddresses").is_empty() {
            errors.push(FieldError::required(path, "must specify `addresses` or `notReadyAddresses`"));
        }
        for key in ["addresses", "notReadyAddresses"] {
            let list = path.child(key);
            for (j, entry) in items(subset, key).iter().enumerate() {
                validate_address(entry, &list.index(j), &mut errors);
            }
        }
        let list = path.child("ports");
        let ports = items(subset, "ports");
        for (j, entry) in ports.iter().enumerate() {
            validate_endpoint_port(entry, ports.len() > 1, &list.index(j), &mut errors);
        }
    }
    errors
}

/// Upstream: `validateEndpointAddress`.
fn validate_address(entry: &Value, path: &Path, errors: &mut Errors) {
    let ip = text(entry, "ip");
    invalid_each(path.child("ip"), ip, kuorum_schema::names::validate_ip_strict(ip), errors);
    let host = text(entry, "hostname");
    if !host.is_empty() {
        invalid_each(path.child("hostname"), host, kuorum_schema::names::validate_dns1123_label(host), errors);
    }
    if let Some(node) = get(entry, "nodeName").as_str() {
        invalid_each(path.child("nodeName"), node, kuorum_schema::names::validate_dns1123_subdomain(node), errors);
    }
    validate_endpoint_ip(ip, path.child("ip"), errors);
}

/// Upstream: `validateEndpointPort`.
fn validate_endpoint_port(entry: &Value, require_name: bool, path: &Path, errors: &mut Errors) {
    let name = text(entry, "name");
    if !name.is_empty() {
        invalid_each(path.child("name"), name, kuorum_schema::names::validate_dns1123_label(name), errors);
    } else if require_name {
        errors.push(FieldError::required(path.child("name"), ""));
    }
    validate_port(get(entry, "port"), path.child("port"), errors);
    required_one_of(entry, "protocol", &["SCTP", "TCP", "UDP"], path, errors);
    if let Some(protocol) = get(entry, "appProtocol").as_str() {
        invalid_each(
            path.child("appProtocol"),
            protocol,
            kuorum_schema::names::validate_qualified_name(protocol),
            errors,
        );
    }
}
