//! Allocates node ports. Each allocated port is a key, which is created and deleted in the Service's transaction.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_options::ranges::{PortRange, find_free};
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_cache::{Resource, ResourceSpec, Txn, value};
use kuorum_kinds::builtin::core_v1::service::allocations::{NODE_PORTS_PREFIX, node_port_json, node_ports};
use kuorum_kinds::builtin::core_v1::service::{has_external_traffic, needs_health_check_port};
use kuorum_kinds::field::FieldError;
use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::core_v1::{Service, ServicePort};
use kuorum_schema::request::Limit;

use super::invalid;

/// Maximum number of node ports per Service. A delete releases them all in one transaction, which is limited to 512
/// keys.
const NODE_PORTS_MAX: usize = 500;

/// Describes the node port keys to the cache.
pub fn resource_spec() -> ResourceSpec {
    ResourceSpec {
        prefix: NODE_PORTS_PREFIX.to_owned(),
        namespaced: false,
        fields: Vec::new(),
    }
}

fn resource(request: &ResourceRequest<'_>) -> Result<Resource, ApiError> {
    request
        .app
        .cache
        .resource(NODE_PORTS_PREFIX)
        .ok_or_else(|| ApiError::internal("node ports are not registered"))
}

/// Allocates the ports of one write, avoiding those that other Services hold.
struct PortAllocator {
    others: Resource,
    range: PortRange,
    allocated: BTreeSet<i64>,
    dry_run: bool,
}

impl PortAllocator {
    /// Allocates a requested port. As in kube-apiserver, a dry run does not check the range.
    fn allocate(&mut self, port: i64) -> Result<i64, String> {
        if !self.dry_run && !self.range.contains(port) {
            let range = self.range;
            return Err(format!("provided port is not in the valid range. The range of valid ports is {range}"));
        }
        if !self.is_free(port) {
            return Err("provided port is already allocated".to_owned());
        }

        self.allocated.insert(port);
        Ok(port)
    }

    /// Allocates any free port. A dry run returns a placeholder.
    fn allocate_next(&mut self) -> Result<i64, &'static str> {
        /// Dry-run placeholders start after this port.
        const NO_PORT: i64 = 32768;

        let port = if self.dry_run {
            Some(self.allocated.last().copied().unwrap_or(NO_PORT) + 1)
        } else {
            let port_at = |n: u128| i64::from(self.range.first) + n as i64;
            find_free(self.range.bands(), |n| Some(port_at(n)).filter(|port| self.is_free(*port)))
        };
        let port = port.ok_or("range is full")?;
        self.allocated.insert(port);
        Ok(port)
    }

    fn is_free(&self, port: i64) -> bool {
        let is_unused = self
            .others
            .view()
            .is_ok_and(|others| others.get("", &port.to_string()).is_none());
        is_unused && !self.allocated.contains(&port)
    }
}

/// Fills in the node ports and `healthCheckNodePort`.
pub fn allocate(
    request: &ResourceRequest<'_>,
    service: &mut Value,
    old: Option<&Value>,
    dry_run: bool,
) -> Result<(), ApiError> {
    let range = request.app.service_ranges.ports;
    let mut allocator = PortAllocator {
        others: resource(request)?,
        range,
        allocated: BTreeSet::new(),
        dry_run,
    };

    if has_external_traffic(service) {
        let spec = Service::of(service).spec();
        let ports = spec.ports();
        let allocates = spec.r#type() == "NodePort" || spec.allocate_load_balancer_node_ports() != Some(false);
        let chosen = match old {
            None => init_node_ports(ports, allocates, &mut allocator),
            Some(old) => {
                let before: HashSet<i64> = Service::of(old).spec().ports().iter().map(ServicePort::node_port).collect();
                update_node_ports(ports, allocates, &before, &mut allocator)
            }
        };

        let chosen = chosen.map_err(|error| match error {
            AllocationError::Unavailable { index, port, reason } => {
                let field = format!("spec.ports[{index}].nodePort");
                invalid(service, &[FieldError::invalid(field, &port.into(), &reason)])
            }
            AllocationError::Duplicate { protocol, port } => {
                ApiError::plain_500(format!("duplicate nodePort: {{{protocol} {port}}}"))
            }
            AllocationError::Full(reason) => {
                ApiError::internal(format!("failed to allocate a nodePort: {reason}")).caused_by(Limit::NodePorts)
            }
        })?;

        if let Some(spec) = Service::of_mut(service).spec_mut().existing() {
            for (port, number) in spec.ports_mut().items().zip(chosen).filter(|(_, n)| *n != 0) {
                port.node_port_mut().set(number);
            }
        }
    }

    if needs_health_check_port(service) && !old.is_some_and(needs_health_check_port) {
        let port = match Service::of(service).spec().health_check_node_port() {
            0 => allocator
                .allocate_next()
                .map_err(|reason| format!("failed to allocate a HealthCheck NodePort 0: {reason}")),
            port => allocator
                .allocate(port)
                .map_err(|reason| format!("failed to allocate requested HealthCheck NodePort {port}: {reason}")),
        };
        let port = port.map_err(ApiError::internal)?;
        if let Some(spec) = Service::of_mut(service).spec_mut().existing() {
            spec.health_check_node_port_mut().set(port);
        }
    }
    Ok(())
}

/// A failure to allocate node ports.
enum AllocationError {
    /// The port at this index is unavailable.
    Unavailable {
        index: usize,
        port: i64,
        reason: String,
    },
    /// The same node port is used twice for one protocol.
    Duplicate {
        protocol: String,
        port: i64,
    },
    Full(&'static str),
}

/// Returns the node ports of a new Service, with 0 for none. Entries with the same port number share a node port.
/// Upstream: `initNodePorts`.
fn init_node_ports(
    ports: Items<'_, &ServicePort>,
    allocates: bool,
    allocator: &mut PortAllocator,
) -> Result<Vec<i64>, AllocationError> {
    let mut by_number: HashMap<i64, i64> = HashMap::new();
    // The first node port that is requested for each port number.
    let requested = ports.iter().rev().filter(|port| port.node_port() != 0);
    let requested: HashMap<i64, i64> = requested.map(|port| (port.port(), port.node_port())).collect();
    let mut chosen = Vec::with_capacity(ports.len());

    for (index, port) in ports.iter().enumerate() {
        let number = port.port();
        let current = port.node_port();
        if current == 0 && !allocates {
            chosen.push(0);
            continue;
        }

        let mut take = |port| {
            allocator
                .allocate(port)
                .map_err(|reason| AllocationError::Unavailable { index, port, reason })
        };

        chosen.push(match by_number.get(&number).copied() {
            Some(same) if current == 0 || current == same => same,
            Some(_) => take(current)?,
            None => {
                let assigned = match requested.get(&number).copied() {
                    Some(requested_port) => take(requested_port)?,
                    None => allocator.allocate_next().map_err(AllocationError::Full)?,
                };
                by_number.insert(number, assigned);
                assigned
            }
        });
    }
    Ok(chosen)
}

/// Returns the node ports of an updated Service, which keeps those in `before` even if they moved. Upstream:
/// `updateNodePorts`.
fn update_node_ports(
    ports: Items<'_, &ServicePort>,
    allocates: bool,
    before: &HashSet<i64>,
    allocator: &mut PortAllocator,
) -> Result<Vec<i64>, AllocationError> {
    let mut chosen: Vec<i64> = Vec::with_capacity(ports.len());
    let mut seen = HashSet::new();
    for (index, port) in ports.iter().enumerate() {
        let assigned = match port.node_port() {
            0 if !allocates => 0,
            0 => allocator.allocate_next().map_err(AllocationError::Full)?,
            current if before.contains(&current) || allocator.allocated.contains(&current) => current,
            current => allocator.allocate(current).map_err(|reason| AllocationError::Unavailable {
                index,
                port: current,
                reason,
            })?,
        };

        let protocol = port.protocol();
        if assigned != 0 && !seen.insert((protocol, assigned)) {
            return Err(AllocationError::Duplicate { protocol: protocol.to_owned(), port: assigned });
        }
        chosen.push(assigned);
    }
    Ok(chosen)
}

/// Returns the writes that create the port keys that `service` gains over `old` and delete those it loses.
pub fn claim(request: &ResourceRequest<'_>, service: &Value, old: &Value) -> Result<Txn, ApiError> {
    let mut txn = Txn::new();
    let current = node_ports(service);
    let before = node_ports(old);
    if current == before {
        return Ok(txn);
    }
    if current.len() > NODE_PORTS_MAX.max(before.len()) {
        let detail = format!("may not have more than {NODE_PORTS_MAX} node ports");
        return Err(invalid(service, &[FieldError::forbidden("spec.ports", &detail)]));
    }

    let resource = resource(request)?;
    let key = |port: &i64| resource.key("", &port.to_string());
    for port in current.difference(&before) {
        txn = txn.and(Txn::create(key(port), port_value(*port, service)));
    }
    for port in before.difference(&current) {
        txn = txn.delete(key(port));
    }
    Ok(txn)
}

/// Encodes the value of a port's key.
fn port_value(port: i64, service: &Value) -> Bytes {
    let (json, offset) = node_port_json(port, service);
    value::pack(json.as_bytes(), offset)
}
