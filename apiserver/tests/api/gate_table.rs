//! Checks the column `kuorum` of `gates.tsv` against the sources, and the gates that shape what a front-end publishes.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use kuorum_apiserver_options::Config;
use kuorum_schema::features::{Gate, Support};
use regex::Regex;

use crate::harness::{Server, without_service_accounts};

/// Returns the code and tables below `path`, without tests.
fn sources(path: &Path) -> String {
    if path.file_stem().is_some_and(|stem| stem == "tests") {
        return String::new();
    }
    if let Ok(entries) = fs::read_dir(path) {
        return entries.map(|entry| sources(&entry.unwrap().path())).collect();
    }

    let is_source = path
        .extension()
        .is_some_and(|extension| ["rs", "yaml", "tsv"].iter().any(|end| extension == *end));
    let text = if is_source {
        fs::read_to_string(path).unwrap()
    } else {
        String::new()
    };
    text.split("#[cfg(test)]\nmod tests {").next().unwrap_or_default().to_owned()
}

/// Returns the gates that code, the bootstrap policy or a field of the catalog names.
fn consulted() -> BTreeSet<Gate> {
    let text = sources(Path::new(env!("CARGO_MANIFEST_DIR")));
    let mentions = Regex::new(r"(?:Gate::|\{gate: |\tgt=)([A-Za-z0-9,]+)").unwrap();
    let lists = mentions.captures_iter(&text).map(|captures| captures.get(1).unwrap().as_str());
    lists
        .flat_map(|list| list.split(','))
        .filter_map(|name| name.parse().ok())
        .collect()
}

#[test]
fn a_gate_works_only_if_something_consults_it() {
    let consulted = consulted();
    let contradicts = |gate: &Gate| match gate.support() {
        Support::Works => !consulted.contains(gate),
        Support::Elsewhere => consulted.contains(gate),
        Support::Always(_) => false,
    };
    assert_eq!(Gate::all().filter(contradicts).collect::<Vec<_>>(), []);
}

#[tokio::test]
async fn storage_version_hashes_and_the_identity_lease_follow_their_gates() {
    for enabled in [true, false] {
        let feature_gates = ["StorageVersionHash", "APIServerIdentity"]
            .map(|gate| format!("{gate}={enabled}"))
            .into();
        let server = Server::with_config(Config { feature_gates, ..without_service_accounts() }).await;
        let discovery = server.get("/apis/apps/v1").await.is(200).json();
        assert_eq!(discovery["resources"][0]["storageVersionHash"].is_set(), enabled);

        let leases = "/apis/coordination.k8s.io/v1/leases?labelSelector=apiserver.kubernetes.io/identity";
        assert_eq!(server.get(leases).await.is(200).json()["items"].is_set(), enabled);
    }
}
