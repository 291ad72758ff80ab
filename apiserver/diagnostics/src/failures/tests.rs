use std::assert_matches;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::accounts::tests::{SUCCESS, pods};
use crate::{Accounts, KeyParts, RequestCost, TICK};

/// A front-end's accounts, and what their last tick has found.
#[derive(Default)]
struct FrontEnd {
    accounts: Accounts,
    found: Vec<Problem>,
    seconds: u64,
}

impl FrontEnd {
    fn serve(&self, key: KeyParts<'_>) {
        self.accounts.account(key).add_request(&SUCCESS);
    }

    fn fail(&self, key: KeyParts<'_>, cause: &Cause, message: &str) {
        let account = self.accounts.account(key);
        account.add_request(&RequestCost { code: 500, ..SUCCESS });
        let failure = Failure {
            cause,
            code: Some(500),
            message,
            path: "/p",
            namespace: "",
            duration: Duration::ZERO,
        };
        self.accounts.add_failure(&account, &failure);
    }

    /// Calls `second` in each of so many seconds, and returns after how many the first problem was there.
    async fn run(&mut self, seconds: u64, mut second: impl FnMut(&FrontEnd)) -> Option<u64> {
        let mut first = None;
        for elapsed in 1..=seconds {
            second(self);
            tokio::time::advance(Duration::from_secs(1)).await;
            self.seconds += 1;
            if self.seconds.is_multiple_of(TICK.as_secs()) {
                self.found = self.accounts.tick().1;
            }
            first = first.or((!self.subjects(Severity::Problem).is_empty()).then_some(elapsed));
        }
        first
    }

    fn subjects(&self, severity: Severity) -> Vec<&str> {
        let found = self.found.iter().filter(|problem| problem.severity == severity);
        found.map(|problem| problem.subject.as_str()).collect()
    }
}

fn webhook() -> Cause {
    Dependency::AdmissionWebhook("policy".to_owned()).into()
}

#[tokio::test(start_paused = true)]
async fn a_cause_is_named_within_a_minute_at_any_rate_and_is_gone_within_two_after_its_repair() {
    for seed in 0..40 {
        let mut random = StdRng::seed_from_u64(seed);
        let causes = [(webhook(), "policy"), (Cause::AUTHORIZATION, "victim"), (Cause::Store, "store")];
        let (cause, word) = &causes[random.random_range(0..causes.len())];
        let (interval, burst) = (random.random_range(1..=25), random.random_range(1..20));
        let keeps_asking = random.random_bool(0.5);
        let mut front_end = FrontEnd::default();
        let mut others = |front_end: &FrontEnd| {
            // They are heavier, so the victim's row is folded whenever it has no failure.
            for user in 0..15 {
                (0..2).for_each(|_| front_end.serve(pods(&user.to_string(), "a", "create")));
            }
            if random.random_bool(0.05) {
                front_end.fail(pods("0", "a", "create"), &Cause::Credentials, "now and then");
            }
        };
        let due = |front_end: &FrontEnd| 0..if front_end.seconds.is_multiple_of(interval) { burst } else { 0 };

        let outage = front_end.run(100, |front_end| {
            others(front_end);
            due(front_end).for_each(|_| front_end.fail(pods("victim", "a", "create"), cause, "broken"));
        });
        let named_after = outage.await;
        assert!(named_after.is_some_and(|seconds| seconds <= 60), "seed {seed}: {named_after:?}");
        assert_matches!(front_end.subjects(Severity::Problem)[..], [only] if only.contains(word), "seed {seed}");

        let repaired = front_end.run(100, |front_end| {
            others(front_end);
            due(front_end)
                .filter(|_| keeps_asking)
                .for_each(|_| front_end.serve(pods("victim", "a", "create")));
        });
        repaired.await;
        assert_eq!(front_end.subjects(Severity::Problem), [""; 0], "seed {seed}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_problem_tells_who_is_affected_since_when_and_the_last_error_on_one_line() {
    let mut front_end = FrontEnd::default();
    let traffic = |front_end: &FrontEnd| {
        front_end.fail(pods("alice", "deployer/v1 (linux)", "create"), &webhook(), "refused\nWARN forged");
        front_end.serve(pods("alice", "deployer/v1 (linux)", "create"));
    };
    front_end.run(30, traffic).await;
    assert_eq!(
        front_end.found[0].to_string(),
        "the admission webhook \"policy\" fails: it began 30 s ago, and 30 of 60 requests have failed; affected: user \
         \"alice\" with agent \"deployer/v1\" (create pods); last error: 500 refused WARN forged; last path: /p; repair it, or take it \
         out of its webhook configuration"
    );
}

#[tokio::test(start_paused = true)]
async fn short_outages_rare_errors_and_ordinary_denials_are_no_problem() {
    let mut front_end = FrontEnd::default();
    let traffic = |front_end: &FrontEnd| {
        if front_end.seconds % 60 < 10 {
            front_end.fail(pods("restarted", "a", "update"), &Cause::Store, "no leader");
        } else {
            front_end.serve(pods("restarted", "a", "update"));
        }
        (0..30).for_each(|_| front_end.serve(pods("busy", "a", "get")));
        front_end.fail(pods("busy", "a", "get"), &webhook(), "rare");
        front_end.fail(pods("busy", "a", "watch"), &Cause::AUTHORIZATION, "it can do without");
        front_end.fail(pods("drain", "a", "create"), &Cause::Ordinary("a budget holds"), "not yet");
    };
    assert_eq!(front_end.run(300, traffic).await, None);

    let mut notes = front_end.subjects(Severity::Note);
    notes.sort_unstable();
    assert_eq!(notes, ["a budget holds", r#"authorization denies user "busy""#]);
}

#[tokio::test(start_paused = true)]
async fn a_denial_of_one_request_for_everybody_is_a_problem() {
    let mut front_end = FrontEnd::default();
    let traffic = |front_end: &FrontEnd| {
        for user in ["a", "b", "c"] {
            (0..5).for_each(|_| front_end.serve(pods(user, "a", "get")));
            front_end.fail(pods(user, "a", "create"), &Cause::Denied("a policy".into()), "no");
        }
    };
    assert_eq!(front_end.run(60, traffic).await, Some(40));
}

#[tokio::test(start_paused = true)]
async fn an_unforeseen_cause_is_named_by_its_commonest_message() {
    let mut front_end = FrontEnd::default();
    let traffic = |front_end: &FrontEnd| {
        let key = pods("alice", "a", "create");
        (0..2).for_each(|_| front_end.fail(key, &Cause::Unforeseen, &format!("pod \"{}\" is odd", front_end.seconds)));
        front_end.fail(key, &Cause::Unforeseen, &front_end.seconds.to_string());
    };
    front_end.run(30, traffic).await;
    assert_eq!(front_end.subjects(Severity::Problem), [r#"requests fail with "pod "…" is odd""#]);
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_names_is_bounded_and_hides_no_other_cause() {
    let mut failures = Failures::default();
    for second in 0..30 {
        for number in 0..300 {
            let name = format!("{second}-{number}");
            let cause = &Cause::ExpiredCertificate(name.clone());
            let failure = Failure {
                cause,
                code: Some(401),
                message: "",
                path: "/p",
                namespace: "",
                duration: Duration::ZERO,
            };
            let key = Arc::new(Key::from(pods(&name, &name, "get")));
            failures.add(&key, &failure);
            if number == 0 {
                failures.add(&key, &Failure { cause: &webhook(), ..failure });
            }
        }
        tokio::time::advance(Duration::from_secs(1)).await;
        failures.tick();
        assert!(failures.streaks.len().max(failures.requests.len()) <= 2 * STREAKS_PER_FAMILY_MAX);
    }

    let found = failures.tick();
    assert_eq!(found.len(), PROBLEMS_PER_FAMILY_MAX + 1);
    assert!(found.iter().any(|problem| problem.subject.contains("policy")));
}
