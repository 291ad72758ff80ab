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
    path: String,
    /// The last response, unless a renewal has failed since.
    latest: Option<Bytes>,
}

impl Lease {
    pub async fn create(client: &mut Client, namespace: &str, holder: &str) -> Result<Lease> {
        let collection = format!("/apis/{API_VERSION}/namespaces/{namespace}/leases");
        let lease = protobuf::encode(&json!({
            "apiVersion": API_VERSION, "kind": "Lease", "metadata": {"name": holder},
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": 40, "renewTime": now().to_rfc3339_micro()},
        }))?;
        let latest = client.fetch(Method::POST, &collection, MEDIA_TYPE, lease).await?;
        Ok(Lease { path: format!("{collection}/{holder}"), latest: Some(latest) })
    }

    /// Returns the size of the response in bytes.
    pub async fn renew(&mut self, client: &mut Client) -> Result<u64> {
        let latest = match self.latest.take() {
            Some(latest) => latest,
            None => client.fetch(Method::GET, &self.path, "", Bytes::new()).await?,
        };
        let response = client.fetch(Method::PUT, &self.path, MEDIA_TYPE, renewed(&latest)?).await?;
        // The response itself would keep the connection's whole read buffer alive.
        self.latest = Some(Bytes::copy_from_slice(&response));
        Ok(response.len() as u64)
    }
}

fn renewed(body: &[u8]) -> Result<Bytes> {
    let schema = catalog().kind("coordination.k8s.io", "v1", "Lease").context("Lease is not built in")?;
    let mut lease = decode(decode_envelope(body)?.raw, &schema)?;
    lease["spec"]["renewTime"] = now().to_rfc3339_micro().into();
    let (mut message, mut body) = (Vec::new(), Vec::new());
    encode(&lease, &schema, &mut message);
    wrap_in_envelope(API_VERSION, "Lease", &message, &mut body);
    Ok(body.into())
}
