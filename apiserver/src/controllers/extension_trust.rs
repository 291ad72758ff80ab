//! Publishes the ConfigMap `kube-system/extension-apiserver-authentication`, which extension API servers use to
//! authenticate clients as this server does. Upstream: the `clusterauthenticationtrust` controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_kinds::equality;
use kuorum_schema::api::core_v1::ConfigMap;
use kuorum_schema::features::Features;
use kuorum_schema::text::to_utf8_bytes;
use kuorum_schema::{Value, json};

use crate::app::App;
use crate::loopback::{Client, LoopbackError};
use crate::options::Config;

const PATH: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME: &str = "extension-apiserver-authentication";
/// How often the ConfigMap is reconciled with the files.
const INTERVAL: Duration = Duration::from_secs(60);

/// Reconciles the ConfigMap periodically.
pub async fn run(app: Arc<App>) {
    let client = Client::new(app.clone());
    loop {
        tokio::time::sleep(INTERVAL).await;
        if let Err(error) = reconcile(&app, &client).await {
            tracing::warn!(%error, "ConfigMap extension-apiserver-authentication not updated; retrying in a minute");
        }
    }
}

/// Creates the ConfigMap, or adds any missing entries to it.
pub async fn reconcile(app: &App, client: &Client) -> Result<(), LoopbackError> {
    let desired = desired_data(&app.config, app.features());
    let path = format!("{PATH}/{NAME}");
    let mut current = match client.get(&path).await {
        Ok(current) => current,
        Err(error) if error.code == 404 => {
            let object = json!({
                "apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME, "namespace": "kube-system"},
                "data": desired,
            });
            return match client.post(PATH, &object).await {
                // Another front-end created it first; the next reconcile merges into it.
                Err(error) if error.code != 409 => Err(error),
                _ => Ok(()),
            };
        }
        Err(error) => return Err(error),
    };
    let mut merged: BTreeMap<String, Value> =
        ConfigMap::of(&current).data().iter().map(|(k, v)| (k.to_owned(), v.into())).collect();
    for (key, value) in desired {
        let before = merged.get(&key).and_then(Value::as_str).unwrap_or_default();
        let after = if key.ends_with("-ca-file") { merge_bundles(before, &value) } else { merge_lists(before, &value) };
        merged.insert(key, after.into());
    }
    let merged = json!(merged);
    if equality::equal(&merged, ConfigMap::of(&current).data().raw()) {
        return Ok(());
    }
    ConfigMap::of_mut(&mut current).data_mut().set(merged);
    client.put(&path, &current).await.map(drop)
}

fn desired_data(config: &Config, features: Features) -> BTreeMap<String, String> {
    let text = |bytes: Vec<u8>| String::from_utf8(to_utf8_bytes(&bytes).into_owned()).ok();
    let read = |path: &Option<std::path::PathBuf>| path.as_ref().and_then(|p| std::fs::read(p).ok()).and_then(text);
    let mut data = BTreeMap::new();
    if let Some(ca) = read(&config.client_ca_file) {
        data.insert("client-ca-file".to_owned(), ca);
    }
    let flags = &config.authentication;
    if let Some(ca) = read(&flags.requestheader_client_ca_file) {
        data.insert("requestheader-client-ca-file".to_owned(), ca);
        for (key, list) in [
            ("requestheader-allowed-names", flags.requestheader_allowed_names.as_slice()),
            ("requestheader-username-headers", flags.requestheader_username_headers.as_slice()),
            ("requestheader-uid-headers", flags.uid_headers(features)),
            ("requestheader-group-headers", flags.requestheader_group_headers.as_slice()),
            ("requestheader-extra-headers-prefix", flags.requestheader_extra_headers_prefix.as_slice()),
        ] {
            data.insert(key.to_owned(), json!(list).to_string());
        }
    }
    data
}

/// Returns the union of two CA bundles. Front-ends have different files during a CA rotation.
fn merge_bundles(before: &str, local: &str) -> String {
    const END: &str = "-----END CERTIFICATE-----";
    let certificates = |text: &str| -> Vec<String> {
        let parts = text.split_inclusive(END).filter_map(|part| part.find("-----BEGIN").map(|start| &part[start..]));
        parts.filter(|part| part.ends_with(END)).map(|part| format!("{}\n", part.trim())).collect()
    };
    let mut all = certificates(before);
    for certificate in certificates(local) {
        if !all.contains(&certificate) {
            all.push(certificate);
        }
    }
    all.concat()
}

/// Returns the union of two JSON lists of names.
fn merge_lists(before: &str, local: &str) -> String {
    let names = |text: &str| serde_json::from_str::<Vec<String>>(text).unwrap_or_default();
    let mut all = names(before);
    for name in names(local) {
        if !all.contains(&name) {
            all.push(name);
        }
    }
    json!(all).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_keeps_existing_entries() {
        let certificate = |body: &str| format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n");
        let (a, b) = (certificate("AAAA"), certificate("BBBB"));
        assert_eq!(merge_bundles("", &a), a);
        assert_eq!(merge_bundles(&a, &format!("# comment\n{b}{a}")), format!("{a}{b}"));
        assert_eq!(merge_lists(r#"["x"]"#, r#"["y","x"]"#), r#"["x","y"]"#);
    }
}
