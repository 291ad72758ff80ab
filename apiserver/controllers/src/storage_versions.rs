//! Reports, in a StorageVersion for each resource, the versions that this front-end writes, reads and serves.
//! kube-controller-manager removes the entries of front-ends whose identity Lease is gone.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_kinds::builtin::apiserverinternal_v1alpha1::common_version;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::api::Items;
use kuorum_schema::features::Gate;
use kuorum_schema::{Value, json};

use crate::bootstrap;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

const GROUP: &str = "internal.apiserver.k8s.io";
const PATH: &str = "/apis/internal.apiserver.k8s.io/v1alpha1/storageversions";

pub async fn publish(app: Arc<App>, port: u16) {
    if !app.features().enabled(Gate::StorageVersionAPI) || !app.serves(GROUP, "storageversions") {
        return;
    }

    let served = app.kinds.load_full();
    let id = bootstrap::lease_name(&app, port);
    let mut entries = BTreeMap::new();
    for kind in served.registry.stored().filter(|kind| kind.custom.is_none()) {
        let group = Some(kind.descriptor.group).filter(|group| !group.is_empty()).unwrap_or("core");
        entries.insert(format!("{group}.{}", kind.descriptor.plural), entry(&served.registry, kind, &id));
    }
    drop(served);

    let publisher = Publisher { client: Client::new(app.clone()), entries };
    Runner::new(Queue::new("storage_versions"), publisher).run(&app).await;
}

struct Publisher {
    client: Client,
    /// This front-end's entry in each StorageVersion.
    entries: BTreeMap<String, Value>,
}

impl Controller for Publisher {
    async fn reconcile(&self, name: &str) -> Outcome {
        if let Some(entry) = self.entries.get(name) {
            report(&self.client, name, entry).await?;
        }
        Ok(Action::Done)
    }

    async fn start(&self, queue: &Queue) {
        self.entries.keys().for_each(|name| queue.add(name));
    }
}

/// The encoding version is upstream's, like `storageVersionHash` in discovery.
fn entry(registry: &Registry, stored: &Kind, id: &str) -> Value {
    let is_version = |kind: &&Arc<Kind>| {
        kind.storage_prefix == stored.storage_prefix && kind.descriptor.group == stored.descriptor.group
    };
    let served: Vec<&Arc<Kind>> = registry.iter().filter(is_version).collect();
    let all: Vec<&Arc<Kind>> = served
        .iter()
        .copied()
        .chain(registry.disabled().iter().filter(is_version))
        .collect();

    let hash_version = served.first().and_then(|kind| kind.descriptor.hash_version);
    let encoding = all
        .iter()
        .find(|kind| Some(kind.descriptor.version) == hash_version)
        .map_or(stored, |kind| kind);

    let names = |kinds: &[&Arc<Kind>]| {
        kinds
            .iter()
            .map(|kind| Value::from(kind.api_version.as_str()))
            .collect::<Value>()
    };
    json!({
        "apiServerID": id,
        "encodingVersion": encoding.api_version.as_str(),
        "decodableVersions": names(&all),
        "servedVersions": names(&served),
    })
}

async fn report(client: &Client, name: &str, entry: &Value) -> Result<(), LoopbackError> {
    let mut object = match client.get(&format!("{PATH}/{name}")).await {
        Err(error) if error.code == 404 => client.post(PATH, &json!({"metadata": {"name": name}})).await?,
        found => found?,
    };
    set_entry(&mut object["status"], entry);
    client.put(&format!("{PATH}/{name}/status"), &object).await.map(drop)
}

fn set_entry(status: &mut Value, entry: &Value) {
    let others = Items::<&Value>::of(&status["storageVersions"])
        .iter()
        .filter(|other| other["apiServerID"] != entry["apiServerID"]);
    status["storageVersions"] = others.chain([entry]).cloned().collect();

    let common = common_version(status).map(Value::from);
    let (holds, reason, message) = match common {
        Some(_) => ("True", "CommonEncodingVersionSet", "Common encoding version set"),
        None => ("False", "CommonEncodingVersionUnset", "Common encoding version unset"),
    };

    let common = common.unwrap_or_default();
    if common != status["commonEncodingVersion"] || !status["conditions"].is_set() {
        status["conditions"] = json!([{
            "type": "AllEncodingVersionsEqual",
            "status": holds,
            "reason": reason,
            "message": message,
            "lastTransitionTime": clock::now(),
        }]);
    }
    status["commonEncodingVersion"] = common;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_common_version_follows_the_entries() {
        let mut status = json!({});
        for (id, version, common, count) in
            [("a", "v1", json!("v1"), 1), ("b", "v2", json!(null), 2), ("a", "v2", json!("v2"), 2)]
        {
            set_entry(&mut status, &json!({"apiServerID": id, "encodingVersion": version}));
            assert_eq!(
                (&status["commonEncodingVersion"], Items::<&Value>::of(&status["storageVersions"]).len()),
                (&common, count)
            );
            assert_eq!(status["conditions"][0]["status"] == "True", !common.is_null());
        }
    }
}
