//! Defaulting, strategy hooks and warnings for Service. [`ip_families`] determines which addresses are needed. The
//! front-end allocates them, and the node ports, in the transaction that writes the Service.

pub mod allocations;
pub mod ip_families;
pub mod table;
pub mod validate;

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Service, ServicePort, ServiceSpec};
use kuorum_schema::api::meta_v1::ManagedFieldsEntry;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names;
use kuorum_schema::value::Name;

use crate::descriptor::{ResourceDescriptor, SelectableField};
use crate::hooks::{Context, Hooks};

pub const HOOKS: Hooks<Service> = Hooks {
    default: Some(default_ip_modes),
    default_spec: Some(default_spec),
    prepare_create: Some(|service, _| drop_unused_traffic_policy(service)),
    prepare_update: Some(prepare_update),
    validate_create: Some(validate::create),
    validate_update: Some(validate::update),
    warnings: Some(warnings),
    status_warnings: Some(validate::load_balancer_warnings),
    table: Some(table::TABLE),
    validate_name: crate::field::name_is_dns_label,
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[
    SelectableField {
        name: "spec.clusterIP",
        value: |service| Service::of(service).spec().cluster_ip().to_owned(),
    },
    SelectableField {
        name: "spec.type",
        value: |service| Service::of(service).spec().r#type().to_owned(),
    },
];

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if !features.enabled(Gate::RelaxedServiceNameValidation) {
        descriptor.hooks.validate_name = crate::field::name_is_dns1035_label;
    }
}

/// Default timeout for `sessionAffinity: ClientIP`, in seconds.
const AFFINITY_SECONDS: i64 = 10800;

/// Returns whether the Service has a cluster IP (`None` for a headless Service).
fn needs_cluster_ip(service: &Service) -> bool {
    service.spec().r#type() != "ExternalName"
}

/// Upstream: `NeedsHealthCheck`.
pub fn needs_health_check_port(service: &Value) -> bool {
    let service = Service::of(service);
    service.spec().r#type() == "LoadBalancer" && service.spec().external_traffic_policy() == "Local"
}

/// Returns whether Services of this type open ports on every node.
pub fn has_external_traffic(service: &Value) -> bool {
    matches!(Service::of(service).spec().r#type(), "NodePort" | "LoadBalancer")
}

/// Upstream: `ExternallyAccessible`.
fn is_externally_accessible(service: &Service) -> bool {
    has_external_traffic(service)
        || (service.spec().r#type() == "ClusterIP" && !service.spec().external_ips().is_empty())
}

/// Defaults `ipMode` in the status. It depends on the spec's type, so it runs on every write.
fn default_ip_modes(service: &mut Service) {
    if service.spec().r#type() == "LoadBalancer"
        && let Some(load_balancer) = service
            .status_mut()
            .existing()
            .and_then(|status| status.load_balancer_mut().existing())
    {
        for ingress in load_balancer.ingress_mut().items() {
            if !ingress.ip().is_empty() {
                ingress.ip_mode_mut().set_default("VIP");
            }
        }
    }
}

/// Upstream: `SetDefaults_Service`.
fn default_spec(service: &mut Service) {
    let spec = service.spec_mut().or_insert();
    spec.session_affinity_mut().set_default("None");
    match spec.session_affinity() {
        "None" => {
            spec.session_affinity_config_mut().remove();
        }
        "ClientIP" => {
            let client = spec.session_affinity_config_mut().or_insert().client_ip_mut().or_insert();
            client.timeout_seconds_mut().set_default(AFFINITY_SECONDS);
        }
        _ => {}
    }

    spec.type_mut().set_default("ClusterIP");
    for port in spec.ports_mut().items() {
        port.protocol_mut().set_default("TCP");
        let target = port.target_port();
        if !target.is_set() || *target == 0 {
            let number = port.port();
            port.target_port_mut().set(number);
        }
    }

    let kind = spec.r#type().to_owned();
    if matches!(kind.as_str(), "NodePort" | "LoadBalancer") || (kind == "ClusterIP" && !spec.external_ips().is_empty())
    {
        spec.external_traffic_policy_mut().set_default("Cluster");
    }

    if matches!(kind.as_str(), "ClusterIP" | "NodePort" | "LoadBalancer") {
        spec.internal_traffic_policy_mut().set_default("Cluster");
    }
    if kind == "LoadBalancer" {
        spec.allocate_load_balancer_node_ports_mut().set_default(true);
    }
}

fn prepare_update(new: &mut Service, old: &Service, context: &Context) {
    if context.subresource == "status" {
        return;
    }

    // Conditions are kept, because they are not specific to load balancers.
    if new.spec().r#type() != "LoadBalancer"
        && new.status().load_balancer().is_set()
        && let Some(status) = new.status_mut().existing()
    {
        status.load_balancer_mut().remove();
    }

    drop_type_dependent_fields(new, old);
    drop_unused_traffic_policy(new);
}

/// Upstream accepts `internalTrafficPolicy` in an ExternalName Service, but drops it from every response
/// (`defaultOnReadInternalTrafficPolicy`). An unsupported value stays, so that validation reports it.
pub fn drop_unused_traffic_policy(service: &mut Value) {
    let service = Service::of_mut(service);
    if !needs_cluster_ip(service)
        && matches!(service.spec().internal_traffic_policy().unwrap_or_default(), "Cluster" | "Local")
        && let Some(spec) = service.spec_mut().existing()
    {
        spec.internal_traffic_policy_mut().remove();
    }
}

/// Returns `live` as an apply must see it, if a manager owns the policy that [`drop_unused_traffic_policy`] dropped.
/// Its value is taken to be the applied one, so that applying it again neither conflicts nor counts as a change.
pub fn with_unused_traffic_policy(live: &Value, applied: &Value) -> Option<Value> {
    let policy = Service::of(applied).spec().internal_traffic_policy()?;
    let is_owner = |entry: &ManagedFieldsEntry| entry.fields_v1().to_string().contains("f:internalTrafficPolicy");
    if needs_cluster_ip(Service::of(live)) || !Service::of(live).metadata().managed_fields().iter().any(is_owner) {
        return None;
    }

    let mut live = live.clone();
    Service::of_mut(&mut live)
        .spec_mut()
        .or_insert()
        .internal_traffic_policy_mut()
        .set(policy);
    Some(live)
}

/// On a type change, clears the old type's fields that the update left untouched. Upstream: `dropTypeDependentFields`.
fn drop_type_dependent_fields(new: &mut Service, old: &Service) {
    let same = |field: &Name| new.spec().get(field) == old.spec().get(field);
    let mut drop = Vec::new();
    if needs_cluster_ip(old) && !needs_cluster_ip(new) {
        if same(&ServiceSpec::CLUSTER_IP) && same(&ServiceSpec::CLUSTER_IPS) {
            drop.extend([ServiceSpec::CLUSTER_IP, ServiceSpec::CLUSTER_IPS]);
        }

        drop.extend(
            [ServiceSpec::IP_FAMILIES, ServiceSpec::IP_FAMILY_POLICY, ServiceSpec::INTERNAL_TRAFFIC_POLICY]
                .into_iter()
                .filter(same),
        );
    }

    if needs_health_check_port(old) && !needs_health_check_port(new) && same(&ServiceSpec::HEALTH_CHECK_NODE_PORT) {
        drop.push(ServiceSpec::HEALTH_CHECK_NODE_PORT);
    }
    if is_externally_accessible(old) && !is_externally_accessible(new) && same(&ServiceSpec::EXTERNAL_TRAFFIC_POLICY) {
        drop.push(ServiceSpec::EXTERNAL_TRAFFIC_POLICY);
    }

    if old.spec().r#type() == "LoadBalancer" && new.spec().r#type() != "LoadBalancer" {
        drop.extend(
            [ServiceSpec::ALLOCATE_LOAD_BALANCER_NODE_PORTS, ServiceSpec::LOAD_BALANCER_CLASS]
                .into_iter()
                .filter(same),
        );
    }

    let node_ports = |s: &Service| -> HashSet<i64> {
        s.spec()
            .ports()
            .iter()
            .map(ServicePort::node_port)
            .filter(|port| *port != 0)
            .collect()
    };

    // Ports may be added, removed or changed, as long as no node port is new.
    let drop_node_ports =
        has_external_traffic(old) && !has_external_traffic(new) && node_ports(new).is_subset(&node_ports(old));
    let Some(spec) = new.spec_mut().existing() else { return };

    for field in drop {
        spec.set_member(field, Value::Null);
    }

    if drop_node_ports {
        for port in spec.ports_mut().items() {
            port.node_port_mut().remove();
        }
    }
}

/// Upstream: `GetWarningsForService`.
fn warnings(service: &Service, _: Option<&Service>) -> Vec<String> {
    let mut warnings = Vec::new();
    let mut warn = |text: &str| warnings.push(text.to_owned());
    let spec = service.spec();
    let external_name = spec.r#type() == "ExternalName";
    let headless = spec.cluster_ip() == "None";
    let ip_warnings = |field: &str, ips: Items<&str>| -> Vec<String> {
        ips.iter()
            .enumerate()
            .filter_map(|(i, ip)| Some(format!("spec.{field}[{i}]: {}", names::ip_warning(ip)?)))
            .collect()
    };

    if service.metadata().annotations().contains_key(validate::TOPOLOGY_HINTS) {
        let old = validate::TOPOLOGY_HINTS;
        let new = validate::TOPOLOGY_MODE;
        warn(&format!("annotation {old} is deprecated, please use {new} instead"));
    }

    ip_warnings("clusterIPs", spec.cluster_ips()).iter().for_each(|text| warn(text));
    if headless {
        if !spec.load_balancer_ip().is_empty() {
            warn("spec.loadBalancerIP is ignored for headless services");
        }
        if !spec.external_ips().is_empty() {
            warn("spec.externalIPs is ignored for headless services");
        }
        if spec.session_affinity() != "None" {
            warn("spec.SessionAffinity is ignored for headless services");
        }
    }

    ip_warnings("externalIPs", spec.external_ips())
        .iter()
        .for_each(|text| warn(text));
    if !spec.external_ips().is_empty() && !headless && !external_name {
        warn("spec.externalIPs is deprecated and may no longer be implemented in some clusters");
    }
    if let Some(warning) = names::ip_warning(spec.load_balancer_ip()) {
        warn(&format!("spec.loadBalancerIP: {warning}"));
    }

    for (i, range) in spec.load_balancer_source_ranges().iter().enumerate() {
        for warning in names::cidr_warnings(range) {
            warn(&format!("spec.loadBalancerSourceRanges[{i}]: {warning}"));
        }
    }

    if external_name && !spec.external_ips().is_empty() {
        warn("spec.externalIPs is ignored when spec.type is \"ExternalName\"");
    }
    if !external_name && !spec.external_name().is_empty() {
        warn("spec.externalName is ignored when spec.type is not \"ExternalName\"");
    }
    if spec.traffic_distribution() == Some("PreferClose") {
        warn("spec.trafficDistribution: \"PreferClose\" is deprecated; use \"PreferSameZone\"");
    }
    warnings
}
