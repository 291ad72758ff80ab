//! A Lease that is renewed as a kubelet does it: by sending the last response back with a new time, in protobuf.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use kuorum_schema::catalog;
use kuorum_schema::protobuf::{decode, decode_envelope, encode, wrap_in_envelope};
use serde_json::json;

use super::client::Client;
use super::protobuf::{self, MEDIA_TYPE};
use super::workloads::now;

const API_VERSION: &str = "coordination.k8s.io/v1";

/// Its methods take a client that accepts protobuf.
pub struct Lease {
    pub path: String,
    /// A copy of the last response, which itself would keep the connection's whole read buffer alive.
    latest: Vec<u8>,
}

impl Lease {
    pub async fn create(client: &mut Client, namespace: &str, holder: &str) -> Result<Lease> {
        let collection = format!("/apis/{API_VERSION}/namespaces/{namespace}/leases");
        let lease = protobuf::encode(&json!({
            "apiVersion": API_VERSION, "kind": "Lease", "metadata": {"name": holder},
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": 40, "renewTime": now().to_rfc3339_micro()},
        }))?;
        let latest = client.fetch(Method::POST, &collection, MEDIA_TYPE, lease).await?;
        Ok(Lease {
            path: format!("{collection}/{holder}"),
            latest: latest.to_vec(),
        })
    }

    /// Returns the size of the response in bytes.
    pub async fn renew(&mut self, client: &mut Client) -> Result<u64> {
        let response = client.fetch(Method::PUT, &self.path, MEDIA_TYPE, self.renewed()?).await?;
        self.set(&response);
        Ok(response.len() as u64)
    }

    /// Takes the Lease that the server has returned.
    pub fn set(&mut self, response: &[u8]) {
        response.clone_into(&mut self.latest);
    }

    /// Returns the body of the next renewal.
    pub fn renewed(&self) -> Result<Bytes> {
        let schema = catalog()
            .kind("coordination.k8s.io", "v1", "Lease")
            .context("Lease is not built in")?;
        let mut lease = decode(decode_envelope(&self.latest)?.raw, &schema)?;
        lease["spec"]["renewTime"] = now().to_rfc3339_micro().into();

        let mut message = Vec::new();
        let mut body = Vec::new();
        encode(&lease, &schema, &mut message);
        wrap_in_envelope(API_VERSION, "Lease", &message, &mut body);
        Ok(body.into())
    }
}
