//! Adds up failed requests by their cause, and finds the causes that keep hitting somebody.
//!
//! Real clients back off, so a count says little. A cause is judged by the *ticks* in which it has hit a large share of
//! the requests of one *scope*: a client, a verb and resource, or both. Ticks without any such request are left out, so
//! a client with two requests a minute is judged like one with a thousand.

mod explain;
mod streak;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};
use std::mem::{Discriminant, discriminant};
use std::sync::Arc;
use std::time::Duration;

use kuorum_platform::problems::{Problem, Severity, format_duration};
use kuorum_schema::request::{Cause, Dependency};

use crate::table::Key;
pub(crate) use explain::dependency_problem;
use explain::{Class, explain};
pub use explain::{problem_of, record_background_failure};
use streak::Streak;

/// Clients choose their user agents and resources, and there are as many kubelets as nodes. A flood of one sort of cause
/// must leave room for the others.
const STREAKS_PER_FAMILY_MAX: usize = 192;
const PROBLEMS_PER_FAMILY_MAX: usize = 5;
/// How many of the affected clients a problem names.
const NAMED_CLIENTS_MAX: usize = 3;

/// One failed request.
pub struct Failure<'a> {
    pub cause: &'a Cause,
    /// `None` if the client has given up.
    pub code: Option<u16>,
    /// It must quote no object and no credential.
    pub message: &'a str,
    pub path: &'a str,
    pub namespace: &'a str,
    pub duration: Duration,
}

/// Whose requests a share is taken of.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
enum Scope {
    Action,
    Client,
    ActionOfClient,
}

impl Scope {
    /// The widest is first, so that it gets its place while there is one.
    const ALL: [Scope; 3] = [Scope::Action, Scope::Client, Scope::ActionOfClient];
}

/// The hash of a scope and of its part of a [`Key`].
type ScopeId = u64;

/// A cause without its names.
type Family = (Discriminant<Cause>, Option<Discriminant<Dependency>>);

fn family(cause: &Cause) -> Family {
    let dependency = match cause {
        Cause::Dependency(dependency) => Some(discriminant(dependency)),
        _ => None,
    };
    (discriminant(cause), dependency)
}

/// The recent failures of one front-end.
#[derive(Default)]
pub(crate) struct Failures {
    hasher: RandomState,
    /// By the hash of the cause, and the scope.
    streaks: HashMap<(u64, ScopeId), Streak>,
    family_sizes: HashMap<Family, usize>,
    /// The requests of this tick, for the scopes that have a streak.
    requests: HashMap<ScopeId, u64>,
}

impl Failures {
    pub fn add(&mut self, key: &Arc<Key>, failure: &Failure<'_>) {
        let cause_id = self.hasher.hash_one(failure.cause);
        for scope in Scope::ALL {
            let scope_id = self.scope_id(scope, key);
            if let Some(streak) = self.streaks.get_mut(&(cause_id, scope_id)) {
                streak.add(key, failure);
                continue;
            }

            let size = self.family_sizes.entry(family(failure.cause)).or_default();
            if *size < STREAKS_PER_FAMILY_MAX {
                *size += 1;
                self.streaks.insert((cause_id, scope_id), Streak::begin(scope, key, failure));
                self.requests.entry(scope_id).or_default();
            }
        }
    }

    /// Counts requests, whatever their outcome. The condensed tables cannot tell, because they fold light rows.
    pub fn count_requests(&mut self, key: &Key, count: u64) {
        if self.requests.is_empty() {
            return;
        }
        for scope in Scope::ALL {
            let scope_id = self.scope_id(scope, key);
            if let Some(requests) = self.requests.get_mut(&scope_id) {
                *requests += count;
            }
        }
    }

    fn scope_id(&self, scope: Scope, key: &Key) -> ScopeId {
        let client = (scope != Scope::Action).then_some((&key.user, &key.user_agent));
        let action = (scope != Scope::Client).then_some((&key.verb, &key.resource));
        self.hasher.hash_one((client, action))
    }

    /// Ends the current tick, and returns a finding for each cause that has lasted.
    pub fn tick(&mut self) -> Vec<Problem> {
        let requests = std::mem::take(&mut self.requests);
        self.family_sizes.clear();
        self.streaks.retain(|(_, scope_id), streak| {
            let goes_on = streak.tick(requests.get(scope_id).copied().unwrap_or_default());
            if goes_on {
                *self.family_sizes.entry(family(&streak.cause)).or_default() += 1;
                self.requests.insert(*scope_id, 0);
            }
            goes_on
        });
        self.problems()
    }

    fn problems(&self) -> Vec<Problem> {
        let mut by_cause = HashMap::<&Cause, Vec<&Streak>>::new();
        for streak in self.streaks.values().filter(|streak| streak.has_lasted()) {
            by_cause.entry(&streak.cause).or_default().push(streak);
        }

        let mut by_family = HashMap::<Family, Vec<Problem>>::new();
        let hit = self
            .streaks
            .values()
            .filter(|streak| streak.is_hit())
            .map(|streak| &streak.cause);
        // Front-ends tick at different times. A suspicion keeps the first that reports an outage from being blamed.
        for cause in HashSet::<&Cause>::from_iter(hit)
            .into_iter()
            .filter(|cause| !by_cause.contains_key(cause))
        {
            if let Cause::Dependency(dependency) = cause {
                let suspicion = dependency_problem(dependency).severity(Severity::Suspicion);
                by_family.entry(family(cause)).or_default().push(suspicion);
            }
        }
        for (cause, streaks) in by_cause {
            by_family.entry(family(cause)).or_default().extend(problem(cause, streaks));
        }
        by_family.into_values().flat_map(abridge).collect()
    }
}

fn problem(cause: &Cause, mut streaks: Vec<&Streak>) -> Option<Problem> {
    let class = Class::of(cause);
    let does_harm = |streak: &Streak| class != Class::Denial || streak.stops_its_scope();
    // The oldest leads, so that the subject does not change with each tick.
    streaks.sort_by_key(|streak| (Reverse(does_harm(streak)), streak.since, streak.scope != Scope::ActionOfClient));
    let first = streaks.first()?;

    let (mut problem, advice) = explain(cause, &first.key.user, &first.commonest_message());
    if !does_harm(first) {
        problem.severity = Severity::Note;
    }
    let worst = streaks.iter().max_by_key(|streak| streak.failed)?;
    let latest = streaks.iter().max_by_key(|streak| streak.last)?;
    let age = format_duration(first.since.elapsed());
    problem.details = vec![
        format!("it began {age} ago, and {} of {} requests have failed", worst.failed, worst.requests),
        format!("affected: {}", affected(&streaks)),
        format!("last error: {}", latest.last_error()),
    ];
    problem
        .details
        .extend(latest.last_path().map(|path| format!("last path: {path}")));
    problem.details.extend(advice.map(str::to_owned));
    Some(problem.naming_clients())
}

fn affected(streaks: &[&Streak]) -> String {
    let mut keys: Vec<&Key> = Vec::new();
    for streak in streaks {
        if keys.iter().all(|key| key.user != streak.key.user) {
            keys.push(&streak.key);
        }
    }

    let named = keys.iter().take(NAMED_CLIENTS_MAX).map(|key| key.describe());
    let others = (keys.len() > NAMED_CLIENTS_MAX).then(|| "and others".to_owned());
    Vec::from_iter(named.chain(others)).join(", ")
}

/// Keeps a few problems of a family, and has the last tell of the rest.
fn abridge(mut problems: Vec<Problem>) -> Vec<Problem> {
    problems.sort_by(|a, b| b.severity.cmp(&a.severity).then_with(|| a.subject.cmp(&b.subject)));
    let shown = problems.iter().filter(|problem| problem.severity > Severity::Suspicion);
    let left_out = shown.count().saturating_sub(PROBLEMS_PER_FAMILY_MAX);
    problems.truncate(PROBLEMS_PER_FAMILY_MAX);
    if left_out > 0
        && let Some(last) = problems.last_mut()
    {
        last.details.push(format!("at least {left_out} more are like this one"));
    }
    problems
}
