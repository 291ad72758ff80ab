//! Decides whether a front-end that cannot read some values leaves the traffic to another.
//!
//! Each front-end states in its identity Lease how many values it cannot read, and stands back only for a ready one
//! that reads more. A corrupt value or a lost key affects all alike, so they stay ready, and the operator can repair it.

use kuorum_cache::{Object, Resource, Unreadable};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::request::identity_lease::READINESS_ANNOTATION;
use tokio::time::Duration;

use super::App;
use super::identity_leases::{NAME_PREFIX, NAMESPACE};

/// The annotation on an identity Lease with the front-end's [`unreadable_values`].
pub const UNREADABLE_ANNOTATION: &str = "kuorum/unreadable-values";
/// A Lease counts until it has missed one renewal. If its front-end has crashed, no other may be ready meanwhile.
const LEASE_AGE_MAX: Duration = Duration::from_secs(15);

pub fn unreadable_values(app: &App) -> usize {
    app.cache.count_unreadable(u64::MAX)
}

/// Whether another running front-end can read values that this one cannot.
pub fn another_reads_more(app: &App) -> bool {
    // The Leases in a read-only copy are those of another cluster.
    if app.config.is_read_only() || unreadable_values(app) == 0 {
        return false;
    }
    let Ok((_, leases)) = app.resource_named("coordination.k8s.io", "v1", "leases") else {
        return false;
    };

    let own = app.diagnostics.identity.get().map_or("", |identity| &identity.lease);
    let others = app
        .identity_leases
        .renewed_within(LEASE_AGE_MAX)
        .into_iter()
        .filter(|name| name != own);
    let mut others = others.filter_map(|name| leases.view().ok()?.get(NAMESPACE, &name));
    others.any(|lease| reads_more(app, &lease)) || is_renewed_with_missing_key(&leases, own)
}

fn reads_more(app: &App, lease: &Object) -> bool {
    let value = lease.value();
    let annotations = object_meta(&value).annotations();
    let is_ready = annotations
        .get(READINESS_ANNOTATION)
        .is_some_and(|readiness| readiness == "ready");
    let unreadable = annotations
        .get(UNREADABLE_ANNOTATION)
        .and_then(|count| count.parse::<usize>().ok());

    // The Lease tells nothing of later values. If those counted, all front-ends would stand back for a new corrupt one.
    is_ready && unreadable.is_some_and(|theirs| theirs < app.cache.count_unreadable(lease.revision()))
}

/// If Leases are encrypted too, that of another front-end may be unreadable itself. Its writer then has the key.
fn is_renewed_with_missing_key(leases: &Resource, own: &str) -> bool {
    let own_key = format!("{NAMESPACE}/{own}");
    let is_renewed_by_another = |lease: &Unreadable| *lease.key != own_key && lease.since.elapsed() <= LEASE_AGE_MAX;
    let unreadable = leases.unreadable_under(&format!("{NAMESPACE}/{NAME_PREFIX}"));
    unreadable.iter().any(is_renewed_by_another)
}
