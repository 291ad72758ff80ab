//! The work estimator for priority and fairness.

use kuorum_apiserver_http::request::options::ListOptions;
use kuorum_apiserver_state::context::Request;
use kuorum_cache::{DataSize, Resource};
use kuorum_fairness::Work;
use kuorum_fairness::flow_metrics::FlowMetrics;
use kuorum_fairness::work::{ListStats, write_work};
use kuorum_schema::Verb;

/// Estimates a request's work. `level_seats_max` caps the seats of one request in its priority level; 0 means no cap.
pub fn estimate(request: &Request, level_seats_max: u32, metrics: &FlowMetrics) -> Work {
    let info = request.info();
    if !info.is_resource() {
        return Work::ONE;
    }

    match info.verb {
        Verb::List | Verb::Watch => list_work(request, level_seats_max),
        // Issuing a token notifies no watcher of the ServiceAccount.
        Verb::Create if info.subresource() == "token" && info.resource == "serviceaccounts" => Work::ONE,
        Verb::Create | Verb::Update | Verb::Patch | Verb::Delete => {
            let Some(resource) = resource(request) else { return Work::ONE };
            let namespace = if resource.spec().namespaced { info.namespace } else { "" };
            let watchers = resource.watchers(namespace, info.name()) as u64;
            metrics.record_watchers(watchers);
            write_work(watchers, level_seats_max)
        }
        _ => Work::ONE,
    }
}

fn list_work(request: &Request, level_seats_max: u32) -> Work {
    // Invalid options are rejected before any work is done.
    let Ok(options) = ListOptions::parse(request.query()) else {
        return Work::ONE;
    };

    let from_start = matches!(options.resource_version.as_str(), "" | "0");
    if request.info().verb == Verb::Watch && options.send_initial_events != Some(true) && !from_start {
        return Work::ONE;
    }
    let Some(resource) = resource(request) else { return Work::ONE };

    // A resource that is not cached is taken to be as large as the cache.
    let cache_bytes = || request.app.cache.memory_shares().objects() as u64;
    let DataSize { objects, bytes } = if resource.view().is_err() {
        DataSize { objects: cache_bytes() >> 10, bytes: cache_bytes() }
    } else {
        resource.stats()
    };

    let has_selector = !options.label_selector.is_empty() || !options.field_selector.is_empty();
    let stats = ListStats {
        objects,
        bytes,
        limit: options.limit.try_into().unwrap_or(0),
        single: !request.info().name().is_empty(),
        has_selector,
        from_store: request.info().verb == Verb::List && reads_store(&options),
    };
    stats.work(level_seats_max)
}

/// Whether the list requests an exact past revision, which the cache may not have.
fn reads_store(options: &ListOptions) -> bool {
    let old = !matches!(options.resource_version.as_str(), "" | "0");
    match options.resource_version_match.as_str() {
        "Exact" => true,
        "" => old && options.limit > 0,
        _ => false,
    }
}

/// Returns the cache of the requested resource, unless it waits for a load.
pub fn resource(request: &Request) -> Option<Resource> {
    let app = &request.app;
    let info = request.info();
    let kinds = app.kinds.load();
    let kind = kinds.registry.resource(info.group, info.version, info.resource)?;
    app.cache
        .resource(&kind.storage_prefix)
        .filter(|resource| !resource.is_loading())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_apiserver_http::request::query::Query;

    #[test]
    fn only_lists_at_an_exact_revision_read_the_store() {
        for (query, want) in [
            ("", false),
            ("limit=500", false),
            ("resourceVersion=0&limit=500", false),
            ("resourceVersion=7", false),
            ("resourceVersion=7&limit=500", true),
            ("resourceVersion=7&resourceVersionMatch=Exact", true),
            ("resourceVersion=7&resourceVersionMatch=NotOlderThan&limit=500", false),
        ] {
            let options = ListOptions::parse(&Query::parse(query)).unwrap();
            assert_eq!(reads_store(&options), want, "{query}");
        }
    }
}
