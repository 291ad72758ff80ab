//! Tells the operator who fills the memory or the store, and what to do about it.

use std::cmp::Reverse;
use std::sync::Arc;

use futures_util::FutureExt;
use kuorum_apiserver_state::app::App;
use kuorum_cache::{CachePolicy, DataSize, Evictable, Level, Limit, Refusal, Resource, UsageRow};
use kuorum_diagnostics::format_bytes;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::kind::Kind;
use kuorum_platform::problems::{self, Problem, Severity};
use kuorum_proto::v1::UsageReport;
use tokio_util::task::AbortOnDropHandle;

use crate::memory::{describe_limit, limit_for};

/// How many resources or namespaces are named.
const NAMES_MAX: usize = 3;
/// A deletion only marks these objects. Their controller needs them in memory, and later deletes all that they contain.
const NEED_CONTROLLER: [&str; 2] = ["namespaces", "customresourcedefinitions.apiextensions.k8s.io"];
/// What stays in memory of an evicted object, besides the overhead that every cached object has.
const EVICTED_BYTES: u64 = 700;

type Resources = [(Arc<Kind>, Resource)];

/// What the store holds. A closed front-end must ask a member, because it lacks just the largest data.
#[derive(Default)]
pub struct Usage {
    report: Option<UsageReport>,
    request: Option<AbortOnDropHandle<Result<UsageReport, String>>>,
}

impl Usage {
    /// Never waits, because the member's scan can take longer than a tick.
    pub fn current(&mut self, app: &App) -> Option<&UsageReport> {
        if !app.cache.is_closed() {
            *self = Usage::default();
            return None;
        }

        if let Some(outcome) = self.request.as_mut().and_then(FutureExt::now_or_never) {
            self.request = None;
            match outcome.unwrap_or_else(|error| Err(error.to_string())) {
                Ok(report) => self.report = Some(report),
                Err(error) => tracing::debug!(error, "no member has told what fills the store"),
            }
        }
        let cache = app.cache.clone();
        self.request
            .get_or_insert_with(|| AbortOnDropHandle::new(tokio::spawn(async move { cache.usage().await })));
        self.report.as_ref()
    }
}

pub fn problems(app: &App, usage: Option<&UsageReport>) -> Vec<Problem> {
    let served = app.kinds.load();
    let kinds = served.registry.stored();
    let resources: Vec<_> = kinds
        .filter_map(|kind| Some((kind.clone(), app.resource(kind).ok()?)))
        .collect();

    if app.cache.is_closed() {
        return closed(app, &resources, usage);
    }
    let refusals = app.cache.refusals().into_iter().map(|refusal| refused(app, &refusal));
    refusals.chain(shortage(app, &resources)).collect()
}

fn limit_problem(subject: impl Into<String>, detail: String) -> Problem {
    Problem::new(problems::Kind::Limit, subject).detail(detail)
}

/// Returns the kinds that have not fit since the front-end was last open.
pub fn too_large(app: &App) -> Vec<Arc<Kind>> {
    let prefixes = app.cache.too_large();
    let served = app.kinds.load();
    let kinds = served.registry.stored();
    kinds.filter(|kind| prefixes.contains(&kind.storage_prefix)).cloned().collect()
}

fn closed(app: &App, resources: &Resources, usage: Option<&UsageReport>) -> Vec<Problem> {
    let kinds = too_large(app);
    let names: Vec<_> = kinds.iter().take(NAMES_MAX).map(|kind| kind.qualified_resource()).collect();
    let alternative = match kinds
        .iter()
        .find(|kind| !NEED_CONTROLLER.contains(&&*kind.qualified_resource()))
    {
        Some(kind) => format!(
            "Otherwise find the largest data with `kuorum ctl usage`, and delete what you can do without, with \
             `kubectl delete --raw {}`",
            deletion_path(kind)
        ),
        None => "Deleting some frees no memory while no front-end is ready".to_owned(),
    };
    let closed = limit_problem(
        "it is not ready, because it has closed for lack of memory",
        format!("it has no room for {}, and {}; raise it. {alternative}", names.join(", "), describe_limit(app)),
    );

    // This is a problem of its own, so that it is logged as soon as it is known.
    let size = usage.map(|usage| {
        let limit = limit_for(needed_bytes(usage, resources), &app.config);
        let detail = format!(
            "a limit of {limit} MiB would suffice. The largest resources are {}, and the largest namespaces {}",
            largest(&usage.resources, |row| &row.resource),
            largest(&usage.namespaces, |row| &row.namespace)
        );
        limit_problem("its data needs more memory", detail)
    });
    [closed].into_iter().chain(size).collect()
}

fn largest(rows: &[UsageRow], name: fn(&UsageRow) -> &String) -> String {
    let mut rows: Vec<_> = rows.iter().filter(|row| !name(row).is_empty()).collect();
    rows.sort_by_key(|row| Reverse(row.bytes));
    let rows = rows.into_iter().take(NAMES_MAX);
    let texts: Vec<_> = rows.map(|row| format!("{} ({})", name(row), format_bytes(row.bytes))).collect();
    texts.join(", ")
}

/// Returns the memory that the data takes at most, once all that can be evicted has been.
fn needed_bytes(usage: &UsageReport, resources: &Resources) -> u64 {
    let whole = |row: &UsageRow| DataSize { objects: row.objects, bytes: row.bytes }.cached_bytes();
    let mut bytes = usage.total.as_ref().map_or(0, whole);
    for row in &usage.resources {
        let Some((_, resource)) = resources.iter().find(|(kind, _)| kind.qualified_resource() == row.resource) else {
            continue;
        };

        let kept = match resource.policy() {
            CachePolicy::Always => row.bytes * resource.weight() as u64,
            CachePolicy::IfRoom(part) | CachePolicy::Never(part) => match part {
                Evictable::Bodies => row.bytes.min(row.objects * EVICTED_BYTES),
                Evictable::Everything => 0,
            },
        };
        bytes = bytes.saturating_sub(row.bytes) + kept;
    }
    bytes
}

/// Returns the path with which an administrator deletes objects of a kind, without discovery. It has a placeholder, so
/// that it deletes nothing until the administrator has chosen what.
pub fn deletion_path(kind: &Kind) -> String {
    match kind.descriptor.scope {
        Scope::Namespaced => kind.collection_path("NAMESPACE"),
        Scope::Cluster => format!("{}/NAME", kind.collection_path("")),
    }
}

fn refused(app: &App, Refusal { occupant, limit, grown_bytes }: &Refusal) -> Problem {
    let (short, remedy) = match limit {
        Limit::Memory => ("its memory", format!("raise the limit ({})", describe_limit(app))),
        Limit::Quota => ("the store's quota", "raise --quota-backend-bytes".to_owned()),
    };
    limit_problem(
        format!("it refuses growth in {occupant}, because {short} is nearly used up"),
        format!(
            "that has grown by {} since the shortage began; stop what creates its objects and delete some, or {remedy}. `kuorum ctl usage` shows which",
            format_bytes(*grown_bytes as u64)
        ),
    )
}

fn shortage(app: &App, resources: &Resources) -> Option<Problem> {
    let is_evicted = |resource: &Resource| {
        resource.is_loaded() && resource.is_evicted() && !matches!(resource.policy(), CachePolicy::Never(_))
    };
    let evicted = resources.iter().filter(|(_, resource)| is_evicted(resource));
    let evicted: Vec<String> = evicted.take(NAMES_MAX).map(|(kind, _)| kind.qualified_resource()).collect();

    if evicted.is_empty() && app.cache.memory_level() == Level::Free {
        return None;
    }

    let detail = if evicted.is_empty() {
        let (kind, resource) = resources.iter().max_by_key(|(_, resource)| resource.cached_bytes())?;
        let size = format_bytes(resource.cached_bytes() as u64);
        format!("its largest resource is {}, with {size}", kind.qualified_resource())
    } else {
        format!("it has no room for {}, which it serves from the store", evicted.join(", "))
    };
    let problem =
        limit_problem("it is short of memory", format!("{detail}; delete objects, or raise its memory limit"));
    // No client notices a full heap until something is evicted or refused.
    Some(if evicted.is_empty() {
        problem.severity(Severity::Note)
    } else {
        problem
    })
}
