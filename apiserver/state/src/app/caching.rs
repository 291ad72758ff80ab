//! Which resources a front-end can serve from the store instead of its cache.

use std::sync::Arc;

use kuorum_apiserver_options::Config;
use kuorum_cache::{Cache, CachePolicy, Evictable, Field, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;

use super::resource_spec;

const SECRETS: &str = "/registry/core/secrets/";

/// The annotations of a Secret that name its service account. They are kept as fields, which no selector may name,
/// because the token controller needs those of a deleted Secret.
pub const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
pub const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// Code that needs the body of such an object must use [`Resource::read`] or [`Resource::read_all`].
fn evictable(kind: &Kind) -> Option<Evictable> {
    match kind.storage_prefix.as_str() {
        // They are many and small, and nothing depends on an index of them.
        "/registry/core/events/" => Some(Evictable::Everything),
        SECRETS | "/registry/core/configmaps/" => Some(Evictable::Bodies),
        "/registry/apps/replicasets/" | "/registry/apps/controllerrevisions/" => Some(Evictable::Bodies),
        _ => kind.custom.is_some().then_some(Evictable::Bodies),
    }
}

/// Registers a kind with the cache.
pub fn register(cache: &Cache, config: &Config, kind: &Arc<Kind>) -> Resource {
    let is_disabled = config.memory.disables_cache(&kind.qualified_resource());
    let policy = match evictable(kind) {
        Some(part) if is_disabled => CachePolicy::Never(part),
        Some(part) => CachePolicy::IfRoom(part),
        None => CachePolicy::Always,
    };
    if is_disabled && policy == CachePolicy::Always {
        let resource = kind.qualified_resource();
        tracing::warn!(resource, "--watch-cache-sizes has no effect on this resource, which is always cached");
    }

    let mut spec = resource_spec(kind);
    if spec.prefix == SECRETS {
        spec.fields.extend([ACCOUNT_NAME, ACCOUNT_UID].map(annotation));
    }
    let resource = cache.register_with(spec, policy);
    resource.set_weight(weight(kind));
    resource
}

/// Returns how many times its JSON an object takes, with its compiled schemas or its part of the RBAC index.
fn weight(kind: &Kind) -> usize {
    match kind.descriptor.group {
        "apiextensions.k8s.io" | "rbac.authorization.k8s.io" if kind.custom.is_none() => 5,
        _ => 1,
    }
}

fn annotation(name: &'static str) -> Field {
    Field::new(name, move |object| object_meta(object).annotations().get(name).unwrap_or_default().to_owned())
}
