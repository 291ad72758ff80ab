//! The API server identity Lease, `kube-system/apiserver-<hash>`. Each front-end renews its own Lease and
//! garbage-collects expired ones.

use std::net::SocketAddr;
use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use kuorum_apiserver_state::app::identity_leases::{NAME_PREFIX, SILENCE_MAX};
use kuorum_apiserver_state::app::missing_keys::{self, UNREADABLE_ANNOTATION};
use kuorum_apiserver_state::app::{App, health};
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::loopback::{Client, LoopbackError};
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::api::Items;
use kuorum_schema::api::coordination_v1::{Lease, LeaseSpec};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::features::Gate;
use kuorum_schema::request::identity_lease::{
    ADDRESS_ANNOTATION, IDENTITY_LABEL, KEYRING_ANNOTATION, READINESS_ANNOTATION, WRITE_KEYS_ANNOTATION,
};
use kuorum_schema::time::Timestamp;
use kuorum_schema::value::name::ITEMS;
use kuorum_schema::{Value, json, object};

use super::ensure;
use crate::requests;

/// The duration of an identity Lease.
const LEASE_SECONDS: i64 = 3600;
/// Digits of the address hash in the Lease's name; enough to avoid collisions.
const NAME_DIGITS: usize = 26;
/// How often a front-end checks whether the annotations of its Lease are outdated.
const STATE_POLL: Duration = Duration::from_secs(1);

const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// Distinguishes this process from earlier and later ones with the same Lease name.
static INSTANCE_ID: LazyLock<uuid::Uuid> = LazyLock::new(uuid::Uuid::new_v4);

/// Creates or renews this front-end's Lease. The name is derived from the address, so a restarted front-end reuses it.
pub async fn renew(app: &App, client: &Client, port: u16) -> Result<(), LoopbackError> {
    if !app.features().enabled(Gate::APIServerIdentity) {
        return Ok(());
    }

    let name = lease_name(app, port);
    let now = unix_now();
    let spec = object!(LeaseSpec {
        HOLDER_IDENTITY: format!("{name}_{}", *INSTANCE_ID),
        LEASE_DURATION_SECONDS: LEASE_SECONDS,
        RENEW_TIME: Timestamp { seconds: now, nanos: 0 }.to_rfc3339_micro(),
    });

    let mut labels = json!({IDENTITY_LABEL: "kube-apiserver"});
    if let Some(host) = hostname() {
        labels[HOSTNAME_LABEL] = host.into();
    }

    let mut annotations = state(app);
    annotations.push((ADDRESS_ANNOTATION, serving_address(app, port)));
    let mut lease = object!(Lease {
        API_VERSION: "coordination.k8s.io/v1",
        KIND: "Lease",
        METADATA: ObjectMeta { NAME: name, NAMESPACE: "kube-system", LABELS: labels },
        SPEC: spec,
    });
    annotate(&mut lease, &annotations);

    if !ensure(client, LEASES, &name, &lease).await? {
        let path = format!("{LEASES}/{name}");
        let mut current = client.get(&path).await?;
        Lease::of_mut(&mut current).spec_mut().set(spec);
        // Another host may have got this address.
        if let Some(host) = hostname() {
            object_meta_mut(&mut current).labels_mut().insert(HOSTNAME_LABEL, host.as_str());
        }
        annotate(&mut current, &annotations);
        client.put(&path, &current).await?;
    }
    Ok(())
}

pub fn lease_name(app: &App, port: u16) -> String {
    let address = format!("{}:{port}", app.config.advertised_address());
    let digest = kuorum_discovery::hash(address.as_bytes()).to_lowercase();
    format!("{NAME_PREFIX}{}", digest.get(..NAME_DIGITS).unwrap_or(&digest))
}

/// Whether the cached Leases show a ready front-end at another address.
pub async fn is_another_ready(app: &Arc<App>, port: u16) -> bool {
    // The list would wait for a cache that is still loading.
    if !app.cache.ready() {
        return false;
    }

    let path = format!("{LEASES}?resourceVersion=0&labelSelector={IDENTITY_LABEL}%3Dkube-apiserver");
    let Ok(list) = Client::new(app.clone()).get(&path).await else {
        return false;
    };

    let own = lease_name(app, port);
    Items::<&Lease>::of(&list[ITEMS])
        .iter()
        .any(|lease| lease.metadata().name() != own && is_ready(app, lease))
}

/// Whether a Lease is that of a ready front-end. One that kube-apiserver has left behind states no readiness.
fn is_ready(app: &App, lease: &Lease) -> bool {
    silence(app, lease) <= SILENCE_MAX
        && lease
            .metadata()
            .annotations()
            .get(READINESS_ANNOTATION)
            .is_some_and(|readiness| readiness == "ready")
}

fn silence(app: &App, lease: &Lease) -> Duration {
    app.identity_leases.silence(lease.metadata().name())
}

fn annotate(lease: &mut Value, annotations: &[(&str, String)]) {
    for (key, value) in annotations {
        object_meta_mut(lease).annotations_mut().insert(*key, value.as_str());
    }
}

/// Returns an address on which this front-end responds. One that is bound to loopback advertises another address.
pub fn serving_address(app: &App, port: u16) -> String {
    let bound = app.config.bind_address;
    SocketAddr::new(
        if bound.is_loopback() {
            bound
        } else {
            app.config.advertised_address()
        },
        port,
    )
    .to_string()
}

/// Returns the value of [`READINESS_ANNOTATION`].
fn readiness(app: &App) -> &'static str {
    if app.shutdown.is_cancelled() && !app.shares_port.load(Ordering::Acquire) {
        "stopped"
    } else if health::is_ready(app) {
        "ready"
    } else {
        "not ready"
    }
}

/// Returns the annotations that change while the front-end runs.
pub fn state(app: &App) -> Vec<(&'static str, String)> {
    let keyring = app.encryption.get().map(|encryption| encryption.keyring()).unwrap_or_default();
    vec![
        (READINESS_ANNOTATION, readiness(app).to_owned()),
        (UNREADABLE_ANNOTATION, missing_keys::unreadable_values(app).to_string()),
        (KEYRING_ANNOTATION, serde_json::to_string(&keyring).or_report_bug()),
        (WRITE_KEYS_ANNOTATION, serde_json::to_string(&keyring.write_keys()).or_report_bug()),
    ]
}

/// Resolves when the [`state`] is no longer `published`.
pub async fn state_changed(app: &App, published: &[(&'static str, String)]) {
    while state(app) == published {
        tokio::time::sleep(STATE_POLL).await;
    }
}

pub async fn delete_expired(app: &App, client: &Client) -> Result<(), LoopbackError> {
    if !app.features().enabled(Gate::APIServerIdentity) {
        return Ok(());
    }

    let list = client
        .get(&format!("{LEASES}?labelSelector={IDENTITY_LABEL}%3Dkube-apiserver"))
        .await?;
    for lease in Items::<&Lease>::of(&list[ITEMS])
        .iter()
        .filter(|lease| is_expired(lease, silence(app, lease)))
    {
        let name = lease.metadata().name();
        requests::delete(client, &format!("{LEASES}/{name}"), lease).await?;
        tracing::info!(lease = name, "deleted expired API server identity Lease");
    }
    Ok(())
}

/// Whether a Lease has been silent for its whole duration. A Lease that was never renewed counts as expired.
fn is_expired(lease: &Lease, silence: Duration) -> bool {
    let seconds = lease.spec().lease_duration_seconds().unwrap_or(0);
    lease.spec().renew_time().is_none() || silence > Duration::from_secs(seconds.try_into().unwrap_or(0))
}

/// Returns the host name if it is a valid label value.
fn hostname() -> Option<String> {
    let name = kuorum_platform::hostname()?;
    let plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let is_valid = plain && name.len() <= 63 && ends(name.as_bytes().first()) && ends(name.as_bytes().last());
    is_valid.then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_expires_by_its_silence_whatever_time_it_states() {
        for time in ["2001-01-01T00:00:00.000000Z", "2100-01-01T00:00:00.000000Z"] {
            let lease = json!({"spec": {"leaseDurationSeconds": 3600, "renewTime": time}});
            assert!(!is_expired(Lease::of(&lease), Duration::from_secs(3600)));
            assert!(is_expired(Lease::of(&lease), Duration::from_secs(3601)));
        }
        assert!(is_expired(Lease::of(&json!({})), Duration::ZERO));
    }
}
