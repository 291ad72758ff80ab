//! Compares the front-ends' problems. What all have is one problem of the cluster, and what only some have is theirs.

use std::collections::{BTreeMap, BTreeSet};

use kuorum_platform::problems::{Kind, Problem, Severity};

use crate::problem_of;
use crate::report::{Assessment, Trusted};

pub(super) struct FrontEnd {
    pub address: String,
    pub assessment: Assessment,
}

impl FrontEnd {
    fn name(&self) -> String {
        name(&self.address, &self.assessment.host)
    }

    fn fingerprint(&self, trusted: Trusted) -> Option<u64> {
        let trust = self.assessment.trust.iter().find(|trust| trust.name == trusted.name())?;
        Some(trust.fingerprint)
    }
}

pub(super) fn name(address: &str, host: &str) -> String {
    match host.split('.').next().unwrap_or_default() {
        "" => address.to_owned(),
        host => format!("{host} ({address})"),
    }
}

pub(super) fn problems(front_ends: &[FrontEnd]) -> Vec<Problem> {
    let mut by_subject = BTreeMap::<&str, Vec<(&FrontEnd, &Problem)>>::new();
    for front_end in front_ends {
        for problem in &front_end.assessment.problems {
            by_subject.entry(&problem.subject).or_default().push((front_end, problem));
        }
    }

    let differences = differences(front_ends);
    let merged = by_subject
        .values()
        .filter_map(|reports| merge(reports, front_ends.len(), &differences));
    let notes = differences.iter().map(|trusted| {
        Problem::new(Kind::Configuration, format!("the front-ends differ in their {}", trusted.name()))
            .detail("that is normal only during a rotation")
            .severity(Severity::Note)
    });
    merged.chain(notes).collect()
}

/// Returns what the front-ends should have in common, and do not.
fn differences(front_ends: &[FrontEnd]) -> Vec<Trusted> {
    let differs = |trusted: &Trusted| {
        BTreeSet::from_iter(front_ends.iter().filter_map(|front_end| front_end.fingerprint(*trusted))).len() > 1
    };
    Trusted::ALL.into_iter().filter(differs).collect()
}

/// Whether a difference in `trusted` can cause the problem. Other keys do not explain a rejected certificate.
fn explains(trusted: Trusted, problem: &Problem) -> bool {
    problem.subject == problem_of(&trusted.cause(), "").subject
}

/// Makes one problem of those that have the same subject.
fn merge(reports: &[(&FrontEnd, &Problem)], front_end_count: usize, differences: &[Trusted]) -> Option<Problem> {
    let (front_end, problem) = reports.iter().max_by_key(|(_, problem)| problem.severity)?;
    if problem.severity == Severity::Suspicion {
        return None;
    }

    let mut problem = Problem::clone(problem);
    let is_on_all = reports.len() == front_end_count;

    let is_grave = problem.severity > Severity::Note;
    let difference = differences.iter().find(|trusted| explains(**trusted, &problem));
    if is_grave && let Some(trusted) = difference {
        // The clients are not to blame, and the advice for them would be wrong.
        problem.details.insert(0, problem.subject);
        problem.details.pop();
        problem.subject = format!("it rejects clients, and differs from the others in its {}", trusted.name());
        problem.kind = Kind::Configuration;
        problem.details.push("give all front-ends the same files".to_owned());
    } else if is_grave && !is_on_all && problem.kind == Kind::Dependency {
        problem
            .details
            .push("if other front-ends serve the same requests, compare this one's flags and network".to_owned());
    }

    Some(match reports {
        _ if is_of_the_cluster(&problem) || (is_on_all && !is_about_its_server(problem.kind)) => problem,
        [_] => problem.of(&format!("front-end {}", front_end.name())),
        _ if is_on_all => problem.of("every front-end"),
        _ => {
            let names = Vec::from_iter(reports.iter().map(|(front_end, _)| front_end.name()));
            problem.details.insert(0, format!("they are {}", names.join(", ")));
            problem.of(&format!("{} of {front_end_count} front-ends", reports.len()))
        }
    })
}

/// Whether it is chance which front-end has seen the problem.
fn is_of_the_cluster(problem: &Problem) -> bool {
    match problem.kind {
        Kind::Client | Kind::Component => true,
        // A front-end says "it" of its own limits.
        Kind::Limit => !problem.subject.starts_with("it"),
        _ => false,
    }
}

/// Whether the subject says "it", and thus needs a server.
fn is_about_its_server(kind: Kind) -> bool {
    matches!(kind, Kind::Store | Kind::Limit | Kind::Configuration | Kind::Slowness | Kind::Unforeseen)
}
