//! Which resources a front-end can serve from the store instead of its cache.

use std::sync::Arc;

use kuorum_apiserver_options::Config;
use kuorum_cache::{CachePolicy, Resource, Store};
use kuorum_kinds::kind::Kind;

use super::resource_spec;

/// Besides custom resources. No authorizer, admission plugin or controller depends on their cache: code that reads one
/// must use [`Resource::read`] or [`Resource::for_each`].
const OPTIONAL: [&str; 5] = [
    "/registry/core/configmaps/",
    "/registry/core/secrets/",
    "/registry/core/events/",
    "/registry/apps/replicasets/",
    "/registry/apps/controllerrevisions/",
];

/// Registers a kind with the cache.
pub fn register(store: &Store, config: &Config, kind: &Arc<Kind>) -> Resource {
    let is_optional = kind.custom.is_some() || OPTIONAL.contains(&kind.storage_prefix.as_str());
    let is_disabled = config.memory.disables_cache(&kind.qualified_resource());
    let policy = match (is_optional, is_disabled) {
        (true, true) => CachePolicy::Never,
        (true, false) => CachePolicy::IfRoom,
        (false, _) => CachePolicy::Always,
    };
    if is_disabled && !is_optional {
        let resource = kind.qualified_resource();
        tracing::warn!(resource, "--watch-cache-sizes has no effect on this resource, which is always cached");
    }
    store.register_with(resource_spec(kind), policy)
}
