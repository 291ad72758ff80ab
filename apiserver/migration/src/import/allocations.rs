//! Keeps the node ports and cluster IPs of imported Services taken.
//!
//! kube-apiserver records node ports in a bitmap, and before 1.33 cluster IPs too. Front-ends need a key for each port
//! and an IPAddress for each address, with the revision of its Service, as if one transaction had written them. The
//! default ServiceCIDR is not needed: a front-end creates it from its flags.

use std::collections::{BTreeMap, HashSet};
use std::net::IpAddr;

use aws_lc_rs::digest::{SHA256, digest};
use bytes::Bytes;
use kuorum_cache::value;
use kuorum_encryption::ReencryptError;
use kuorum_kinds::builtin::core_v1::service::allocations::{
    NODE_PORTS_PREFIX, cluster_ips, ip_address_object, node_port_json, node_ports, parent_ref,
};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_proto::Record;
use kuorum_schema::Value;

use crate::conversion::{Converted, Error, Output, unreadable};
use crate::keys;
use crate::object::Decoder;

const GROUP: &str = "networking.k8s.io";
const IP_ADDRESSES: &str = "ipaddresses";

/// What the Services hold, with each Service's revision.
#[derive(Default)]
pub struct Allocations {
    /// The value of each port's key.
    node_ports: BTreeMap<i64, (Bytes, u64)>,
    /// The JSON of each address's IPAddress, unless the source is known to have one.
    cluster_ips: BTreeMap<IpAddr, (String, u64)>,
    /// The IPAddresses that the source has.
    recorded: HashSet<IpAddr>,
}

impl Allocations {
    /// Takes note of a converted object. `service` is the object if it is a Service.
    pub fn observe(&mut self, Converted { resource, record, .. }: &Converted, service: Option<Value>) {
        if resource.is(GROUP, IP_ADDRESSES) {
            let name = record.key.rsplit(|byte| *byte == b'/').next().unwrap_or_default();
            self.recorded.extend(String::from_utf8_lossy(name).parse::<IpAddr>());
        }

        let Some(service) = service else { return };
        for port in node_ports(&service) {
            let (json, offset) = node_port_json(port, &service);
            self.node_ports
                .insert(port, (value::pack(json.as_bytes(), offset), record.mod_revision));
        }

        for address in cluster_ips(&service)
            .into_iter()
            .filter(|address| !self.recorded.contains(address))
        {
            self.cluster_ips
                .insert(address, (ip_address(address, &service).to_string(), record.mod_revision));
        }
    }

    /// Writes the node ports' keys and the missing IPAddresses.
    pub fn write(self, decoder: &Decoder, output: &mut Output<'_>) -> Result<(), Error> {
        let options = output.options;
        let record = |key: &str, value, revision| Record {
            key: keys::store_key(&options.prefix, key),
            value,
            create_revision: revision,
            mod_revision: revision,
            version: 1,
            ttl_seconds: 0,
        };

        for (port, (value, revision)) in self.node_ports {
            output
                .sink
                .put(&record(&format!("{NODE_PORTS_PREFIX}{port}"), value, revision))?;
            output.report.node_ports += 1;
        }

        let prefix = format!("/registry/{GROUP}/{IP_ADDRESSES}/");
        let encode = |key: &str, json: &str| -> Result<Bytes, ReencryptError> {
            let decoded = decoder.decode(GROUP, IP_ADDRESSES, json.as_bytes()).map_err(unreadable)?;
            options
                .encryption
                .encrypt(&prefix, key.as_bytes(), decoded.value, &Bytes::new())
        };

        for (address, (json, revision)) in
            self.cluster_ips.iter().filter(|(address, _)| !self.recorded.contains(address))
        {
            let key = format!("{prefix}{address}");
            let value = encode(&key, json).map_err(|cause| Error::at(key.as_bytes(), cause))?;
            output.sink.put(&record(&key, value, *revision))?;
            output.report.ip_addresses_created += 1;
        }
        Ok(())
    }
}

/// Builds an IPAddress whose UID and creation time derive from its Service, so that every import agrees on them.
fn ip_address(address: IpAddr, service: &Value) -> Value {
    let digest = digest(&SHA256, format!("{}/{address}", object_meta(service).uid()).as_bytes());
    let uid = uuid::Builder::from_custom_bytes(std::array::from_fn(|index| digest.as_ref()[index])).into_uuid();
    let mut object = ip_address_object(address, parent_ref(service));
    object["metadata"]["uid"] = uid.to_string().into();
    object_meta_mut(&mut object)
        .creation_timestamp_mut()
        .copy_from(object_meta(service));
    object
}
