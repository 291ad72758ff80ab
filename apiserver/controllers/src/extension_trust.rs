//! Publishes the ConfigMap `kube-system/extension-apiserver-authentication`, which extension API servers use to
//! authenticate clients as this server does. Upstream: the `clusterauthenticationtrust` controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_access::tls::ClientCa;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_certificates::{pem, summarize};
use kuorum_schema::api::core_v1::ConfigMap;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, json, object};

use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

const PATH: &str = "/api/v1/namespaces/kube-system/configmaps";
const NAME: &str = "extension-apiserver-authentication";
/// How often the controller looks for a reloaded CA or a changed ConfigMap. Front-ends whose clocks disagree about an
/// expiry thus cannot flood the store.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the ConfigMap is reconciled without a change, to remove CAs that have expired.
const RESYNC_INTERVAL: Duration = Duration::from_secs(60);
/// How long a CA stays after its expiry, as in kube-apiserver.
const EXPIRY_SLACK_SECONDS: i64 = 5 * 60;

/// Reconciles the ConfigMap whenever it or a CA changes.
pub async fn run(app: Arc<App>) {
    let controller = TrustPublisher { app: app.clone(), client: Client::new(app.clone()) };
    Runner::new(Queue::new("cluster_authentication_trust_controller"), controller)
        .run(&app)
        .await;
}

struct TrustPublisher {
    app: Arc<App>,
    client: Client,
}

impl Controller for TrustPublisher {
    async fn reconcile(&self, _: &str) -> Outcome {
        reconcile(&self.app, &self.client).await?;
        Ok(Action::RecheckAfter(RESYNC_INTERVAL))
    }

    async fn follow(&self, queue: &Queue) {
        let mut previous = None;
        loop {
            let current = versions(&self.app);
            if current != previous || (current.is_none() && queue.is_idle()) {
                queue.add(NAME);
            }
            previous = current;
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns the revision of the ConfigMap and the generations of the two CAs, or `None` if the ConfigMap is missing.
fn versions(app: &App) -> Option<(u64, [Option<u64>; 2])> {
    let (_, config_maps) = app.resource_named("", "v1", "configmaps").ok()?;
    let revision = config_maps.view().ok()?.peek("kube-system", NAME)?.revision();
    Some((revision, cas(app).map(|ca| ca.map(ClientCa::generation))))
}

/// Returns the CAs of clients and of the front proxy.
fn cas(app: &App) -> [Option<&ClientCa>; 2] {
    [app.authenticator.client_ca.as_deref(), app.authenticator.front_proxy.as_ref().map(|proxy| &*proxy.ca)]
}

/// Creates the ConfigMap, or adds any missing entries to it.
pub async fn reconcile(app: &App, client: &Client) -> Result<(), LoopbackError> {
    let desired = desired_data(app);
    let path = format!("{PATH}/{NAME}");
    let mut current = match client.get(&path).await {
        Ok(current) => current,
        Err(error) if error.code == 404 => {
            let object = object!(ConfigMap {
                API_VERSION: "v1",
                KIND: "ConfigMap",
                METADATA: ObjectMeta { NAME: NAME, NAMESPACE: "kube-system" },
                DATA: desired,
            });
            return match client.post(PATH, &object).await {
                // Another front-end created it first; the next reconcile merges into it.
                Err(error) if error.code != 409 => Err(error),
                _ => Ok(()),
            };
        }
        Err(error) => return Err(error),
    };

    let mut merged: BTreeMap<String, Value> = ConfigMap::of(&current)
        .data()
        .iter()
        .map(|(k, v)| (k.to_owned(), v.into()))
        .collect();

    for (key, value) in desired {
        let before = merged.get(&key).and_then(Value::as_str).unwrap_or_default();
        let is_bundle = key.ends_with("-ca-file");
        let after = if is_bundle {
            merge_bundles(before, &value, unix_now())
        } else {
            merge_lists(before, &value)
        };
        merged.insert(key, after.into());
    }

    let merged = json!(merged);
    if merged == *ConfigMap::of(&current).data().raw() {
        return Ok(());
    }
    ConfigMap::of_mut(&mut current).data_mut().set(merged);
    client.put(&path, &current).await.map(drop)
}

/// Returns this front-end's settings, with the CAs that it has loaded. A file that failed to load is never published.
fn desired_data(app: &App) -> BTreeMap<String, String> {
    let bundle = |ca: &ClientCa| Some(merge_bundles("", &String::from_utf8_lossy(&ca.pem()?), unix_now()));
    let [client_ca, proxy_ca] = cas(app).map(|ca| ca.and_then(bundle));
    let flags = &app.config.authentication;
    let features = app.features();
    let mut data = BTreeMap::new();
    if let Some(ca) = client_ca {
        data.insert("client-ca-file".to_owned(), ca);
    }

    if let Some(ca) = proxy_ca {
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

/// Returns the union of two CA bundles, without expired certificates. Front-ends have different files during a CA
/// rotation.
fn merge_bundles(before: &str, local: &str, now: i64) -> String {
    let mut all = pem::certificates(before.as_bytes());
    for certificate in pem::certificates(local.as_bytes()) {
        if !all.contains(&certificate) {
            all.push(certificate);
        }
    }

    all.retain(|der| !summarize(der).is_ok_and(|certificate| certificate.not_after + EXPIRY_SLACK_SECONDS <= now));
    pem::encode_certificates(&all)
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
        let a = certificate("AAAA");
        let b = certificate("BBBB");
        assert_eq!(merge_bundles("", &a, 0), a);
        assert_eq!(merge_bundles(&a, &format!("# comment\n{b}{a}"), 0), format!("{a}{b}"));
        assert_eq!(merge_bundles(&certificate("!"), &format!("{}\n{b}", &a[..30]), 0), b);
        assert_eq!(merge_lists(r#"["x"]"#, r#"["y","x"]"#), r#"["x","y"]"#);
    }

    #[test]
    fn a_ca_is_removed_five_minutes_after_its_expiry() {
        let params = rcgen::CertificateParams::default();
        let expiry = params.not_after.unix_timestamp();
        let key = rcgen::KeyPair::generate().unwrap();
        let ca = params.self_signed(&key).unwrap().pem();
        assert_eq!(merge_bundles(&ca, &ca, expiry + 299), ca);
        assert_eq!(merge_bundles(&ca, &ca, expiry + 300), "");
    }
}
