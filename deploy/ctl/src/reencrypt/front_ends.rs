//! Checks that every front-end writes with the keys of the file, as their identity Leases say.

use std::time::Duration;

use anyhow::Result;
use kuorum_encryption::WriteKeys;
use kuorum_schema::request::identity_lease::WRITE_KEYS_ANNOTATION;

use super::Target;
use crate::api::ApiClient;
use crate::front_ends::{Confirmed, Mismatch, annotation, wait};

/// A front-end reloads a changed file within 5 s, and updates its Lease within another second.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits for the front-ends to reload, and fails if one would still write a target with another key.
pub fn check(api: &ApiClient, keys: &WriteKeys, targets: &[Target]) -> Result<Confirmed> {
    wait(api, RELOAD_TIMEOUT, |lease| difference(annotation(lease, WRITE_KEYS_ANNOTATION), keys, targets))
}

/// Describes the first target for which a front-end has `published` another key.
fn difference(published: &str, keys: &WriteKeys, targets: &[Target]) -> Option<Mismatch> {
    let Ok(published) = serde_json::from_str::<WriteKeys>(published) else {
        return Some(Mismatch::Unpublished);
    };

    let text = targets.iter().find_map(|Target { resource, .. }| {
        let name = resource.name();
        let used = published.get(&resource.prefix());
        let wanted = keys.get(&resource.prefix());
        (used != wanted).then(|| match used.provider == wanted.provider {
            true => format!("stores {name} with {used}, but the file has another key of that name"),
            false => format!("stores {name} with {used}, but the file says {wanted}"),
        })
    });
    text.map(Mismatch::Differs)
}
