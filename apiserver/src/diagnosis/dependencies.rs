//! Finds what is broken even if no request has needed it yet.

use kuorum_apiserver_state::app::{App, health};
use kuorum_cache::Namespaces;
use kuorum_diagnostics::problem_of;
use kuorum_encryption::census::Count;
use kuorum_platform::problems::{Kind, Problem, Severity};
use kuorum_schema::request::{Cause, Dependency};

/// Returns what counts at once: a store or stored objects that are out of reach.
pub fn data(app: &App) -> Vec<Problem> {
    let served = app.kinds.load();
    // The objects of an API that is off need their keys too.
    let kinds = served.registry.stored().chain(served.registry.disabled());
    let resources = kinds.filter_map(|kind| app.resource(kind).ok());
    let unreadable = resources.filter_map(|resource| resource.check_all_readable(Namespaces::All).err());
    let unreadable = unreadable.map(|error| problem_of(&error.cause(), error).naming_clients());
    let lacking = Vec::from_iter(app.diagnostics.lacking_keys.lock().iter().map(lacking_key));

    let no_leader = "no leader answers it, so it refuses writes and consistent reads";
    let cache = (!app.cache.available()).then(|| problem_of(&Cause::Store, no_leader));
    cache.into_iter().chain(unreadable).chain(lacking).collect()
}

/// The cache may still serve these objects, but the next start of this front-end would lose them.
fn lacking_key(count: &Count) -> Problem {
    let plural = count.resource.split('.').next().unwrap_or_default();
    let error = format!("{count}, which its encryption configuration cannot read");
    problem_of(&Cause::Unreadable(plural.to_owned()), error)
}

/// Returns what counts only if it lasts, because it is normal during a start or a rollout.
pub fn services(app: &App) -> Vec<Problem> {
    let mut problems = Vec::new();
    for extension in app.extensions.all().iter() {
        problems.extend(
            extension
                .last_failure()
                .map(|error| problem_of(&extension.dependency().into(), error)),
        );
    }
    if let Some(error) = app.encryption.get().and_then(|encryption| encryption.kms_failure()) {
        problems.push(problem_of(&Dependency::KmsPlugin.into(), error));
    }

    // A drain may take long, and is no fault.
    let failing = health::failing_checks(app);
    if !failing.is_empty() && !failing.contains(&health::SHUTDOWN) {
        let detail = format!("/readyz fails {}", failing.join(", "));
        problems.push(
            Problem::new(Kind::Unforeseen, "it is not ready")
                .detail(detail)
                .severity(Severity::Symptom),
        );
    }
    problems
}
