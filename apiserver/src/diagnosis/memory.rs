//! Tells the operator which resources are short of memory, and how to free some.

use std::sync::Arc;

use kuorum_apiserver_state::app::App;
use kuorum_cache::{CachePolicy, Resource};
use kuorum_diagnostics::format_bytes;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_platform::problems::Problem;

use crate::memory::describe_limit;

/// How many resources are named.
const NAMES_MAX: usize = 5;
/// A deletion only marks these objects. Their controller needs them in memory, and later deletes all that they contain.
const NEED_CONTROLLER: [&str; 2] = ["namespaces", "customresourcedefinitions.apiextensions.k8s.io"];

type Resources = [(Arc<Kind>, Resource)];

pub fn problems(app: &App) -> Vec<Problem> {
    let served = app.kinds.load();
    let kinds = served.registry.stored();
    let resources: Vec<_> = kinds
        .filter_map(|kind| Some((kind.clone(), app.registered(kind).ok()?)))
        .collect();

    let unloaded = resources.iter().filter(|(_, resource)| resource.is_unloaded());
    let mut problems: Vec<_> = unloaded.take(NAMES_MAX).map(|(kind, _)| does_not_fit(app, kind)).collect();
    problems.extend(shortage(app, &resources));
    problems
}

fn does_not_fit(app: &App, kind: &Kind) -> Problem {
    let resource = kind.qualified_resource();
    let alternative = if NEED_CONTROLLER.contains(&resource.as_str()) {
        "Deleting some frees no memory while no front-end is ready".to_owned()
    } else {
        format!(
            "Otherwise find the largest data with `kuorum ctl usage`, and delete what you can do without, with \
             `kubectl delete --raw {}`",
            deletion_path(kind)
        )
    };
    Problem::new(
        format!("it is not ready, because it has no memory for {resource}"),
        format!("{}; raise it. {alternative}", describe_limit(app)),
    )
}

/// Returns the path with which an administrator deletes objects of a kind, without discovery. It has a placeholder, so
/// that it deletes nothing until the administrator has chosen what.
pub fn deletion_path(kind: &Kind) -> String {
    match kind.descriptor.scope {
        Scope::Namespaced => kind.collection_path("NAMESPACE"),
        Scope::Cluster => format!("{}/NAME", kind.collection_path("")),
    }
}

fn shortage(app: &App, resources: &Resources) -> Option<Problem> {
    let is_evicted = |resource: &Resource| {
        resource.is_loaded() && resource.is_evicted() && !matches!(resource.policy(), CachePolicy::Never(_))
    };
    let evicted = resources.iter().filter(|(_, resource)| is_evicted(resource));
    let evicted: Vec<String> = evicted.take(NAMES_MAX).map(|(kind, _)| kind.qualified_resource()).collect();

    let is_full = app.store.memory_usage().heap > app.store.memory_shares().heap_for_eviction();
    if evicted.is_empty() && !is_full {
        return None;
    }

    let detail = if evicted.is_empty() {
        let (kind, resource) = resources.iter().max_by_key(|(_, resource)| resource.cached_bytes())?;
        let size = format_bytes(resource.cached_bytes() as u64);
        format!("its largest resource is {}, with {size}", kind.qualified_resource())
    } else {
        format!("it has no room for {}, which it serves from the store", evicted.join(", "))
    };
    Some(Problem::new("it is short of memory", format!("{detail}; delete objects, or raise its memory limit")))
}
