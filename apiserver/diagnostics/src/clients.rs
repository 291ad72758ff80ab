//! Recognizes clients that are at fault, as opposed to busy.
//!
//! A loop is counted in identical requests from one process, so that neither a controller with much work nor a DaemonSet
//! with many replicas is in one.

use std::collections::HashMap;
use std::time::Duration;

use kuorum_platform::problems::{Kind, Problem, Severity};
use kuorum_proto::v1::{Cost, Tally};

use crate::cost::Dimension;
use crate::table::{Key, OTHERS, Table};
use crate::tally;
use crate::units::format_bytes;

// Per minute.
const IDENTICAL_LISTS_MAX: u64 = 100;
const WRITES_OF_ONE_OBJECT_MAX: u64 = 240;
/// client-go's default rate limit lets a loop reach 300. Nothing holds back a faster one, and lists cost most.
const UNCHECKED_LISTS: u64 = 400;
/// A loop is at least one in this many of its client's requests. Otherwise it is part of the client's work.
const LOOP_ONE_IN: u64 = 4;
/// An informer needs one.
const IDENTICAL_WATCHES_MAX: u64 = 50;

/// Shares of the store's quota. A client fills the store if it creates the first within five minutes. Once the store
/// has reached the second, the third is enough.
const FAST_GROWTH: f64 = 0.25;
const NEARLY_FULL: f64 = 0.8;
const STEADY_GROWTH: f64 = 0.001;

/// A user with less than a twentieth of a core in the last minute is not why a front-end is busy.
const HEAVY_TIME_MIN: Duration = Duration::from_secs(3);

/// Only the worst are reported, because clients choose how many there are.
const PROBLEMS_MAX: usize = 10;

/// How full the store is. The default is for a store that has not responded.
#[derive(Clone, Copy, Debug, Default)]
pub struct StoreSpace {
    pub used_bytes: u64,
    pub quota_bytes: u64,
}

/// Returns the problems that the costs of the last minute and of the last five minutes show.
pub fn client_problems(minute: &Table, five_minutes: &Table, space: StoreSpace) -> Vec<Problem> {
    let mut problems = Vec::from_iter(growth(five_minutes, space));
    for client in minute.clients(Dimension::Requests) {
        if client.user == OTHERS {
            continue;
        }
        for (key, cost) in client.rows {
            problems.extend(repetition(key, cost, client.total.requests));
        }
    }

    problems.sort_by_key(|problem| std::cmp::Reverse(problem.severity));
    problems.into_iter().take(PROBLEMS_MAX).map(Problem::naming_clients).collect()
}

/// Returns the user who has most of the CPU time, however many processes share it, and the size of that share.
pub fn heaviest_user(minute: &Table) -> Option<(&str, f64)> {
    let mut by_user = HashMap::<&str, Duration>::new();
    for (key, cost) in minute.rows() {
        *by_user.entry(&key.user).or_default() += Duration::from_micros(cost.cpu_micros);
    }

    let total: Duration = by_user.values().sum();
    let (user, time) = by_user.into_iter().max_by_key(|(_, time)| *time)?;
    let is_heavy = user != OTHERS && time > total / 2 && time > HEAVY_TIME_MIN;
    is_heavy.then(|| (user, time.div_duration_f64(total)))
}

/// A loop that is slow enough to harm nobody is a note.
fn repetition(key: &Key, cost: &Cost, client_requests: u64) -> Option<Problem> {
    let Tally { text: path, weight: count, .. } = tally::heaviest(&cost.repeats)?;
    let dominates = *count >= client_requests / LOOP_ONE_IN;
    let (fault, detail) = match key.verb.as_str() {
        "watch" if *count >= IDENTICAL_WATCHES_MAX => {
            ("leaks watches", format!("{count} watches of {path:?} are open"))
        }
        "list" if dominates && *count >= IDENTICAL_LISTS_MAX => {
            ("is in a loop of lists", format!("{count} lists of {path:?} in the last minute"))
        }
        "update" | "patch" if dominates && *count >= WRITES_OF_ONE_OBJECT_MAX => {
            ("is in a loop of writes", format!("{count} writes of {path:?} in the last minute"))
        }
        _ => return None,
    };

    let is_unchecked = key.verb == "list" && *count >= UNCHECKED_LISTS;
    let problem = Problem::new(Kind::Client, format!("user {:?} {fault} ({})", key.user, key.action().escape_debug()));
    let problem = problem.detail(detail).detail(format!("its agent is {:?}", key.user_agent));
    Some(problem.severity(if is_unchecked { Severity::Problem } else { Severity::Note }))
}

/// Names the namespace that grows fastest, and its writer.
fn growth(five_minutes: &Table, space: StoreSpace) -> Option<Problem> {
    if space.quota_bytes == 0 {
        return None;
    }

    let creators = five_minutes
        .rows()
        .filter_map(|(key, cost)| Some((key, tally::heaviest(&cost.namespaces)?)));
    let (key, namespace) = creators.max_by_key(|(_, namespace)| namespace.weight)?;

    let used = space.used_bytes as f64 / space.quota_bytes as f64;
    let growth_max = if used >= NEARLY_FULL { STEADY_GROWTH } else { FAST_GROWTH };
    if (namespace.weight as f64) < growth_max * space.quota_bytes as f64 {
        return None;
    }

    let place = match namespace.text.as_str() {
        "" => "outside of namespaces".to_owned(),
        name => format!("in namespace {name:?}"),
    };
    let size = format_bytes(namespace.weight);
    Some(
        Problem::new(Kind::Client, format!("user {:?} fills the store {place}", key.user))
            .detail(format!("{} has added {size} in the last five minutes", key.describe()))
            .detail(format!("{:.0}% of the quota is used, and `kuorum ctl usage` shows by what", 100.0 * used)),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::accounts::tests::{SUCCESS, pods};
    use crate::{Accounts, RequestCost, Target};

    const HALF_FULL: StoreSpace = StoreSpace { used_bytes: 500_000, quota_bytes: 1_000_000 };

    fn problems(accounts: &Accounts, space: StoreSpace) -> Vec<String> {
        let windows = accounts.windows();
        let problems = client_problems(&windows.minute.table, &windows.five_minutes.table, space);
        problems.iter().map(Problem::to_string).collect()
    }

    #[test]
    fn much_work_and_many_replicas_are_no_fault() {
        let accounts = Accounts::default();
        let mut watches = Vec::new();
        for number in 0..5000 {
            let object = format!("/api/v1/namespaces/a/pods/{number}");
            let update = RequestCost { target: Some(Target::new(&object, 0)), ..SUCCESS };
            accounts.account(pods("controller", "a", "update")).add_request(&update);
            if number % 10 == 0 {
                let list = RequestCost { target: Some(Target::new("/api/v1/pods", 0)), ..SUCCESS };
                accounts.account(pods("controller", "a", "list")).add_request(&list);
            }

            let of_replica = Target::new("/api/v1/pods", number);
            let list = RequestCost { target: Some(of_replica), ..SUCCESS };
            accounts.account(pods("daemon", "a", "list")).add_request(&list);
            watches.push(accounts.account(pods("daemon", "a", "watch")).open_watch(of_replica));
        }
        assert_eq!(problems(&accounts, HALF_FULL), [""; 0]);
    }

    #[test]
    fn loops_are_named_among_heavier_clients_and_their_text_stays_text() {
        let accounts = Accounts::default();
        for user in (0..500).map(|number| format!("busy-{number}")) {
            let account = accounts.account(pods(&user, "a", "get"));
            (0..400).for_each(|_| account.add_request(&SUCCESS));
        }

        let target = Target::new("/p", ());
        let repeat = |verb, count, charge: RequestCost<'_>| {
            (0..count).for_each(|_| accounts.account(pods("alice", "a\n\x1b", verb)).add_request(&charge));
        };
        repeat("update", 300, RequestCost { target: Some(target), ..SUCCESS });
        repeat("list", 200, RequestCost { target: Some(target), ..SUCCESS });
        let watcher = accounts.account(pods("alice", "a\n\x1b", "watch"));
        let _watches: Vec<_> = (0..60).map(|_| watcher.open_watch(target)).collect();

        let expected = [
            r#"is in a loop of writes (update pods): 300 writes of "/p" in the last minute"#,
            r#"is in a loop of lists (list pods): 200 lists of "/p" in the last minute"#,
            r#"leaks watches (watch pods): 60 watches of "/p" are open"#,
        ];
        let expected = expected.map(|text| format!(r#"user "alice" {text}; its agent is "a\n\u{{1b}}""#));
        assert_eq!(problems(&accounts, HALF_FULL), expected);

        let severities = || {
            let minute = accounts.windows().minute.table;
            Vec::from_iter(
                client_problems(&minute, &minute, HALF_FULL)
                    .iter()
                    .map(|problem| problem.severity),
            )
        };
        assert_eq!(severities(), [Severity::Note; 3]);
        repeat("list", 200, RequestCost { target: Some(target), ..SUCCESS });
        assert_eq!(severities(), [Severity::Problem, Severity::Note, Severity::Note]);
    }

    #[test]
    fn a_user_is_heavy_with_most_of_the_time_of_all_its_agents_unless_that_is_little() {
        let accounts = Accounts::default();
        let spend = |user, agent: &str, millis| {
            accounts
                .account(pods(user, agent, "list"))
                .add_cpu(Duration::from_millis(millis));
            heaviest_user(&accounts.windows().minute.table).map(|(user, _)| user.to_owned())
        };
        assert_eq!(spend("light", "a", 2000), None);
        assert_eq!(spend("single", "a", 8000).as_deref(), Some("single"));
        (1..40).for_each(|number| drop(spend("daemon", &number.to_string(), 500)));
        assert_eq!(spend("daemon", "40", 500).as_deref(), Some("daemon"));
    }

    #[test]
    fn slow_growth_matters_only_in_a_store_that_is_nearly_full() {
        let accounts = Accounts::default();
        let create = |namespace, created_bytes| {
            let charge = RequestCost { created_bytes, namespace, ..SUCCESS };
            accounts.account(pods("alice", "a", "create")).add_request(&charge);
        };
        create("small", 100);
        create("large", 2000);
        assert_eq!(problems(&accounts, HALF_FULL), [""; 0]);
        assert_eq!(problems(&accounts, StoreSpace::default()), [""; 0]);
        assert!(problems(&accounts, StoreSpace { used_bytes: 900_000, ..HALF_FULL })[0].contains(r#""large""#));

        create("large", 250_000);
        assert!(problems(&accounts, HALF_FULL)[0].contains(r#"fills the store in namespace "large""#));
    }
}
