//! The API server identity Lease, `kube-system/apiserver-<hash>`. Each front-end renews its own Lease and
//! garbage-collects expired ones.

use std::net::SocketAddr;
use std::sync::LazyLock;
use std::time::Duration;

use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::api::Items;
use kuorum_schema::api::coordination_v1::Lease;
use kuorum_schema::features::Gate;
use kuorum_schema::time::Timestamp;
use kuorum_schema::value::name::ITEMS;
use kuorum_schema::{Value, json};

use super::{advertise_address, ensure};
use crate::app::{ADDRESS_ANNOTATION, App, IDENTITY_LABEL, READINESS_ANNOTATION};
use crate::clock::unix_now;
use crate::handlers::health;
use crate::loopback::{Client, LoopbackError};

/// The duration of an identity Lease.
const LEASE_SECONDS: i64 = 3600;
/// Digits of the address hash in the Lease's name; enough to avoid collisions.
const NAME_DIGITS: usize = 26;
/// Renewals between two garbage collections, which makes one per minute.
const RENEWALS_PER_COLLECTION: i64 = 6;
/// How often a front-end checks whether the readiness in its Lease is outdated.
const READINESS_POLL: Duration = Duration::from_secs(1);

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// Distinguishes this process from earlier and later ones with the same Lease name.
static INSTANCE_ID: LazyLock<uuid::Uuid> = LazyLock::new(uuid::Uuid::new_v4);

/// Creates or renews this front-end's Lease, and periodically deletes expired ones. The name is derived from the
/// address, so a restarted front-end reuses its Lease.
pub async fn renew(app: &App, client: &Client, port: u16) -> Result<(), LoopbackError> {
    if !app.features().enabled(Gate::APIServerIdentity) {
        return Ok(());
    }
    let address = format!("{}:{port}", advertise_address(app));
    let digest = crate::documents::hash(address.as_bytes()).to_lowercase();
    let name = format!("apiserver-{}", digest.get(..NAME_DIGITS).unwrap_or(&digest));
    let now = unix_now();
    let spec = json!({
        "holderIdentity": format!("{name}_{}", *INSTANCE_ID),
        "leaseDurationSeconds": LEASE_SECONDS,
        "renewTime": Timestamp { seconds: now, nanos: 0 }.to_rfc3339_micro(),
    });
    let mut labels = json!({IDENTITY_LABEL: "kube-apiserver"});
    if let Some(host) = hostname() {
        labels["kubernetes.io/hostname"] = host.into();
    }
    let annotations = [(ADDRESS_ANNOTATION, serving_address(app, port)), (READINESS_ANNOTATION, readiness(app).into())];
    let mut lease = json!({
        "apiVersion": "coordination.k8s.io/v1", "kind": "Lease",
        "metadata": {"name": name, "namespace": "kube-system", "labels": labels}, "spec": spec,
    });
    annotate(&mut lease, &annotations);
    if !ensure(client, LEASES, &name, &lease).await? {
        let path = format!("{LEASES}/{name}");
        let mut current = client.get(&path).await?;
        Lease::of_mut(&mut current).spec_mut().set(spec);
        annotate(&mut current, &annotations);
        client.put(&path, &current).await?;
    }
    if now / super::RENEW_INTERVAL.as_secs() as i64 % RENEWALS_PER_COLLECTION == 0 {
        delete_expired(client, now).await?;
    }
    Ok(())
}

fn annotate(lease: &mut Value, annotations: &[(&str, String)]) {
    for (key, value) in annotations {
        object_meta_mut(lease).annotations_mut().insert(*key, value.as_str());
    }
}

/// Returns an address on which this front-end responds. One that is bound to loopback advertises another address.
fn serving_address(app: &App, port: u16) -> String {
    let bound = app.config.bind_address;
    SocketAddr::new(if bound.is_loopback() { bound } else { advertise_address(app) }, port).to_string()
}

/// Returns the value of [`READINESS_ANNOTATION`].
pub fn readiness(app: &App) -> &'static str {
    if app.shutdown.is_cancelled() {
        "stopped"
    } else if health::is_ready(app) {
        "ready"
    } else {
        "not ready"
    }
}

/// Resolves when the readiness is no longer `published`.
pub async fn readiness_changed(app: &App, published: &str) {
    while readiness(app) == published {
        tokio::time::sleep(READINESS_POLL).await;
    }
}

async fn delete_expired(client: &Client, now: i64) -> Result<(), LoopbackError> {
    let list = client.get(&format!("{LEASES}?labelSelector={IDENTITY_LABEL}%3Dkube-apiserver")).await?;
    for lease in Items::<&Lease>::of(&list[ITEMS]).iter().filter(|lease| is_expired(lease, now)) {
        let name = lease.metadata().name();
        match client.delete(&format!("{LEASES}/{name}")).await {
            Ok(_) => tracing::info!(lease = name, "deleted expired API server identity Lease"),
            // Another front-end deleted it first.
            Err(error) if error.code == 404 => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Whether a Lease has expired. A Lease that was never renewed counts as expired.
fn is_expired(lease: &Lease, now: i64) -> bool {
    let duration = lease.spec().lease_duration_seconds().unwrap_or(0);
    match Timestamp::parse(lease.spec().renew_time().unwrap_or_default()) {
        Ok(renewed) => renewed.seconds.saturating_add(duration) < now,
        Err(_) => true,
    }
}

/// Returns the host name if it is a valid label value.
fn hostname() -> Option<String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = name.trim();
    let plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte));
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let is_valid = plain && name.len() <= 63 && ends(name.as_bytes().first()) && ends(name.as_bytes().last());
    is_valid.then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lease_expires_after_its_duration() {
        let lease = |time: &str| json!({"spec": {"leaseDurationSeconds": 3600, "renewTime": time}});
        let renewed = Timestamp::parse("2026-01-01T00:00:00.000000Z").unwrap().seconds;
        let hourly = lease("2026-01-01T00:00:00.000000Z");
        assert!(!is_expired(Lease::of(&hourly), renewed + 3600));
        assert!(is_expired(Lease::of(&hourly), renewed + 3601));
        assert!(is_expired(Lease::of(&lease("")), renewed));
        assert!(is_expired(Lease::of(&json!({})), renewed));
    }
}
