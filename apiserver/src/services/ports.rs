//! Node ports of Services. Each one in use is a key, so that it is taken and given back with the Service.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use kuorum_cache::{Resource, ResourceSpec, Txn, value};
use kuorum_kinds::builtin::core_v1::service::{has_external_traffic, needs_health_check_port};
use kuorum_kinds::field::FieldError;
use kuorum_kinds::value as json;
use serde_json::Value;

use super::invalid;
use crate::call::Call;
use crate::options::ranges::{PortRange, find_free};
use crate::status::ApiError;

/// Not a kind: nothing but this module reads these keys.
const PREFIX: &str = "/registry/kuorum/nodeports/";

/// Most node ports of one Service. A delete releases them all in one transaction, which the store limits to 512 keys.
const HELD_MAX: usize = 500;

/// What the cache holds of them.
pub fn resource_spec() -> ResourceSpec {
    ResourceSpec { prefix: PREFIX.to_owned(), namespaced: false, fields: Vec::new() }
}

fn resource(call: &Call<'_>) -> Result<Resource, ApiError> {
    call.app.store.resource(PREFIX).ok_or_else(|| ApiError::internal("node ports are not registered"))
}

/// The ports that a Service holds, each once.
fn held(service: &Value) -> BTreeSet<i64> {
    let mut ports: BTreeSet<i64> =
        json::items(service, "spec.ports").iter().filter_map(|p| json::int(p, "nodePort")).collect();
    ports.extend(json::int(service, "spec.healthCheckNodePort"));
    ports.remove(&0);
    ports
}

/// The ports of one write, on top of those that others have.
struct Taking {
    others: Resource,
    range: PortRange,
    own: BTreeSet<i64>,
    dry_run: bool,
}

impl Taking {
    /// Takes a port that somebody asks for. A dry run does not look at the range: so it is in kube-apiserver.
    fn take(&mut self, port: i64) -> Result<i64, String> {
        if !self.dry_run && !self.range.contains(port) {
            let range = self.range;
            return Err(format!("provided port is not in the valid range. The range of valid ports is {range}"));
        }
        if !self.is_free(port) {
            return Err("provided port is already allocated".to_owned());
        }
        self.own.insert(port);
        Ok(port)
    }

    /// Takes any port. A dry run shows one that is none.
    fn next(&mut self) -> Result<i64, &'static str> {
        /// What a dry run shows first is the port behind this one.
        const NO_PORT: i64 = 32768;
        let port = if self.dry_run {
            Some(self.own.last().copied().unwrap_or(NO_PORT) + 1)
        } else {
            let at = |n: u128| i64::from(self.range.first) + n as i64;
            find_free(self.range.bands(), |n| Some(at(n)).filter(|port| self.is_free(*port)))
        };
        let port = port.ok_or("range is full")?;
        self.own.insert(port);
        Ok(port)
    }

    fn is_free(&self, port: i64) -> bool {
        !self.own.contains(&port) && self.others.get("", &port.to_string()).is_none()
    }
}

/// Fills in the node ports, and the port for the load balancer's health checks.
pub fn choose(call: &Call<'_>, service: &mut Value, old: Option<&Value>, dry_run: bool) -> Result<(), ApiError> {
    let range = call.app.service_ranges.ports;
    let mut taking = Taking { others: resource(call)?, range, own: BTreeSet::new(), dry_run };
    if has_external_traffic(service) {
        let ports = json::items(service, "spec.ports").to_vec();
        let allocates = json::get(service, "spec.allocateLoadBalancerNodePorts") != &Value::Bool(false);
        let chosen = match old {
            None => new_ports(&ports, allocates, &mut taking),
            Some(old) => {
                let before: HashSet<i64> = json::items(old, "spec.ports").iter().map(node_port).collect();
                changed_ports(&ports, allocates, &before, &mut taking)
            }
        };
        let chosen = chosen.map_err(|refusal| match refusal {
            Refusal::Port(i, port, why) => {
                invalid(service, &[FieldError::invalid(format!("spec.ports[{i}].nodePort"), &port.into(), &why)])
            }
            Refusal::Duplicate(protocol, port) => {
                ApiError::plain_500(format!("duplicate nodePort: {{{protocol} {port}}}"))
            }
            Refusal::Full(why) => ApiError::internal(format!("failed to allocate a nodePort: {why}")),
        })?;
        if let Some(spec) = json::existing(service, "spec") {
            for (port, number) in json::items_mut(spec, "ports").iter_mut().zip(chosen).filter(|(_, n)| *n != 0) {
                json::set(port, "nodePort", number);
            }
        }
    }
    if needs_health_check_port(service) && !old.is_some_and(needs_health_check_port) {
        let port = match json::int(service, "spec.healthCheckNodePort").unwrap_or(0) {
            0 => taking.next().map_err(|why| format!("failed to allocate a HealthCheck NodePort 0: {why}")),
            port => taking
                .take(port)
                .map_err(|why| format!("failed to allocate requested HealthCheck NodePort {port}: {why}")),
        };
        let port = port.map_err(ApiError::internal)?;
        if let Some(spec) = json::existing(service, "spec") {
            json::set(spec, "healthCheckNodePort", port);
        }
    }
    Ok(())
}

/// Why a Service does not get its node ports.
enum Refusal {
    /// The port at this place cannot be had.
    Port(usize, i64, String),
    /// One protocol has a node port twice.
    Duplicate(String, i64),
    Full(&'static str),
}

fn node_port(port: &Value) -> i64 {
    json::int(port, "nodePort").unwrap_or(0)
}

/// The node ports of a new Service, 0 where there is to be none: one for a port number, in all its protocols.
fn new_ports(ports: &[Value], allocates: bool, taking: &mut Taking) -> Result<Vec<i64>, Refusal> {
    let mut by_number: HashMap<i64, i64> = HashMap::new();
    // The first node port that is requested for each port number.
    let requested = ports.iter().rev().filter(|port| node_port(port) != 0);
    let requested: HashMap<i64, i64> =
        requested.map(|port| (json::int(port, "port").unwrap_or(0), node_port(port))).collect();
    let mut chosen = Vec::with_capacity(ports.len());
    for (i, port) in ports.iter().enumerate() {
        let number = json::int(port, "port").unwrap_or(0);
        let own = node_port(port);
        if own == 0 && !allocates {
            chosen.push(0);
            continue;
        }
        let mut take = |port| taking.take(port).map_err(|why| Refusal::Port(i, port, why));
        chosen.push(match by_number.get(&number).copied() {
            Some(same) if own == 0 || own == same => same,
            Some(_) => take(own)?,
            None => {
                let found = match requested.get(&number).copied() {
                    Some(asked) => take(asked)?,
                    None => taking.next().map_err(Refusal::Full)?,
                };
                by_number.insert(number, found);
                found
            }
        });
    }
    Ok(chosen)
}

/// The node ports of a Service that had some `before`: it keeps them, wherever they are now.
fn changed_ports(
    ports: &[Value],
    allocates: bool,
    before: &HashSet<i64>,
    taking: &mut Taking,
) -> Result<Vec<i64>, Refusal> {
    let mut chosen: Vec<i64> = Vec::with_capacity(ports.len());
    let mut seen = HashSet::new();
    for (i, port) in ports.iter().enumerate() {
        let found = match node_port(port) {
            0 if !allocates => 0,
            0 => taking.next().map_err(Refusal::Full)?,
            own if before.contains(&own) || taking.own.contains(&own) => own,
            own => taking.take(own).map_err(|why| Refusal::Port(i, own, why))?,
        };
        let protocol = json::text(port, "protocol");
        if found != 0 && !seen.insert((protocol, found)) {
            return Err(Refusal::Duplicate(protocol.to_owned(), found));
        }
        chosen.push(found);
    }
    Ok(chosen)
}

/// Adds the keys of the ports of a Service that replaces `old` to the transaction, and takes out those that only `old`
/// has.
pub fn claim(call: &Call<'_>, service: &Value, old: &Value) -> Result<Txn, ApiError> {
    let mut txn = Txn::new();
    let (now, before) = (held(service), held(old));
    if now == before {
        return Ok(txn);
    }
    if now.len() > HELD_MAX.max(before.len()) {
        let detail = format!("may not have more than {HELD_MAX} node ports");
        return Err(invalid(service, &[FieldError::forbidden("spec.ports", &detail)]));
    }
    let resource = resource(call)?;
    let key = |port: &i64| resource.key("", &port.to_string());
    for port in now.difference(&before) {
        txn = txn.and(Txn::create(key(port), owned(*port, service)));
    }
    for port in before.difference(&now) {
        txn = txn.delete(key(port));
    }
    Ok(txn)
}

/// The value of a port's key: says whose it is, for people who look.
fn owned(port: i64, service: &Value) -> Bytes {
    let head = r#"{"metadata":{"#;
    let text = format!(
        "{head}\"name\":\"{port}\"}},\"service\":{}}}",
        Value::from(format!("{}/{}", json::text(service, "metadata.namespace"), json::text(service, "metadata.name")))
    );
    value::pack(text.as_bytes(), head.len() as u32)
}
