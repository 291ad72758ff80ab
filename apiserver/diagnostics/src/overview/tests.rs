use kuorum_proto::v1::StatusResponse;
use kuorum_schema::request::{Cause, Dependency};

use super::*;
use crate::accounts::tests::{SUCCESS, pods};
use crate::report::Trusted;
use crate::{Accounts, RequestCost, Target, problem_of};

fn member(name: &str, diagnosis: Diagnosis) -> MemberState {
    let status = StatusResponse {
        diagnosis: Some(diagnosis),
        leader_id: 1,
        ..StatusResponse::default()
    };
    MemberState { name: name.to_owned(), is_voter: true, status: Ok(status) }
}

fn keeping(name: &str, reports: Vec<FrontEndReport>) -> MemberState {
    member(name, Diagnosis { reports, ..Diagnosis::default() })
}

/// The report of a front-end that has served this many identical lists.
fn report(address: &str, age_seconds: u64, lists: u32) -> FrontEndReport {
    let accounts = Accounts::default();
    let list = RequestCost { target: Some(Target::new("/api/v1/pods", ())), ..SUCCESS };
    (0..lists).for_each(|_| accounts.account(pods("alice", "a", "list")).add_request(&list));
    FrontEndReport {
        age_ms: age_seconds * 1000,
        ..assessed(address, Assessment::default(), &accounts)
    }
}

fn assessed(address: &str, assessment: Assessment, accounts: &Accounts) -> FrontEndReport {
    let mut report = FrontEndReport {
        id: address.to_owned(),
        address: address.to_owned(),
        ..FrontEndReport::default()
    };
    crate::report::fill(&mut report, assessment, &accounts.windows());
    report
}

/// The overview of front-ends that have these problems, and a service account key with this ID.
fn overview_of(front_ends: &[(&[&Problem], &str)]) -> Overview {
    let reports = front_ends.iter().enumerate().map(|(number, (problems, key))| {
        let mut assessment = Assessment {
            host: format!("cp-{number}.example.test"),
            problems: problems.iter().copied().cloned().collect(),
            trust: Vec::new(),
        };
        assessment.trusts(Trusted::ServiceAccountKeys, [key.as_bytes()].into_iter());
        assessment.trusts(Trusted::ClientCa, ["the same".as_bytes()].into_iter());
        assessed(&number.to_string(), assessment, &Accounts::default())
    });
    Overview::new(&[keeping("m1", reports.collect())], None)
}

fn subjects<'a>(problems: impl Iterator<Item = &'a Problem>) -> Vec<&'a str> {
    problems.map(|problem| problem.subject.as_str()).collect()
}

#[test]
fn a_problem_names_its_front_ends_unless_all_have_it() {
    let webhook = &Problem::new(Kind::Dependency, "the webhook fails");
    let memory = &Problem::new(Kind::Limit, "it is short of memory");
    let all = overview_of(&[(&[webhook, memory], ""), (&[webhook, memory], "")]);
    assert_eq!(subjects(all.problems()), ["the webhook fails", "every front-end: it is short of memory"]);

    let suspected = &webhook.clone().severity(Severity::Suspicion);
    assert_eq!(subjects(overview_of(&[(&[webhook], ""), (&[suspected], "")]).problems()), ["the webhook fails"]);
    assert_eq!(overview_of(&[(&[suspected], "")]).findings, []);

    let some = overview_of(&[(&[webhook], ""), (&[memory], ""), (&[memory], "")]);
    assert_eq!(
        subjects(some.problems()),
        ["front-end cp-0 (0): the webhook fails", "2 of 3 front-ends: it is short of memory"]
    );
}

#[test]
fn a_front_end_with_other_keys_is_blamed_for_the_clients_that_it_rejects() {
    let rotating = overview_of(&[(&[], "old"), (&[], "new")]);
    assert_eq!(subjects(rotating.problems()), [""; 0]);
    assert_eq!(subjects(rotating.notes()), ["the front-ends differ in their service account keys"]);

    let rejected = &problem_of(&Cause::ServiceAccountKey, "unknown key");
    let wrong = overview_of(&[(&[], "right"), (&[rejected], "wrong")]);
    assert_eq!(
        Vec::from_iter(wrong.problems().map(Problem::to_string)),
        ["front-end cp-1 (1): it rejects clients, and differs from the others in its service account keys: no \
          service account key verifies clients' tokens; last error: unknown key; give all front-ends the same files"]
    );
}

#[test]
fn other_keys_are_not_blamed_for_rejections_that_they_do_not_explain() {
    for cause in [Cause::ClientCa, Cause::Credentials] {
        let rejected = &problem_of(&cause, "invalid");
        let rotating = overview_of(&[(&[rejected], "old"), (&[rejected], "new")]);
        assert_eq!(Vec::from_iter(rotating.problems()), [rejected]);
        assert_eq!(subjects(rotating.notes()), ["the front-ends differ in their service account keys"]);
    }
}

#[test]
fn a_symptom_is_a_problem_only_without_another_and_every_viewer_gets_the_same_verdict() {
    let symptom = &Problem::new(Kind::Component, "a controller fails").severity(Severity::Symptom);
    let note = &Problem::new(Kind::Client, "alice loops")
        .severity(Severity::Note)
        .naming_clients();
    assert_eq!(subjects(overview_of(&[(&[note], "")]).problems()), [""; 0]);
    assert_eq!(subjects(overview_of(&[(&[symptom, note], "")]).problems()), ["a controller fails"]);

    let cause = &Problem::new(Kind::Dependency, "the webhook fails alice").naming_clients();
    let mut explained = overview_of(&[(&[symptom, note, cause], "")]);
    assert_eq!(subjects(explained.problems()), ["the webhook fails alice"]);
    explained.conceal_clients("concealed");
    assert_eq!(subjects(explained.problems()), ["concealed"]);
    assert_eq!(subjects(explained.notes()), ["a controller fails"]);
}

#[test]
fn a_viewer_learns_that_a_dependency_fails_but_not_what_it_has_said() {
    let webhook = Dependency::AdmissionWebhook("w".to_owned());
    let mut overview = overview_of(&[(&[&problem_of(&webhook.into(), "cannot decode alice's object")], "")]);
    assert!(overview.findings_json().to_string().contains("alice"));
    overview.conceal_clients("concealed");
    assert_eq!(subjects(overview.problems()), [r#"the admission webhook "w" fails"#]);
    assert!(!overview.findings_json().to_string().contains("alice"));
}

#[test]
fn a_front_end_of_the_previous_release_has_its_problems_as_text() {
    let earlier = FrontEndReport {
        address: "a".to_owned(),
        problems: vec!["it is short of memory: delete objects".to_owned()],
        ..FrontEndReport::default()
    };
    assert_eq!(subjects(Overview::new(&[], Some(&earlier)).problems()), ["front-end a: it is short of memory"]);
}

#[test]
fn each_front_end_counts_once_and_a_loop_is_found_in_their_sum() {
    let members =
        [keeping("m1", vec![report("a", 9, 1000), report("b", 4, 1000)]), keeping("m2", vec![report("a", 2, 60)])];
    let overview = Overview::new(&members, Some(&report("b", 0, 50)));

    assert_eq!(overview.front_ends, ["a", "b"]);
    assert_eq!(subjects(overview.problems()), [""; 0]);
    assert!(overview.notes().any(|note| note.to_string().contains("110 lists")), "{:?}", overview.findings);
    assert_eq!(overview.to_json(Window::Minute, Dimension::Cpu, 1)["clients"][0]["cost"]["requests"], json!(110));
}

#[test]
fn what_cannot_be_asked_is_a_problem_unless_it_has_stopped() {
    let stopped = FrontEndReport { stopped: true, ..report("stopped", 100, 500) };
    let current = keeping("m1", vec![report("silent", 40, 500), stopped]);
    let lost = MemberState {
        name: "m3".to_owned(),
        is_voter: true,
        status: Err("no response".to_owned()),
    };

    assert_eq!(
        Overview::new(&[current, lost], None)
            .problems()
            .map(Problem::to_string)
            .collect::<Vec<_>>(),
        ["m3: no response", "front-end silent: it is down or cannot reach the store: it has not reported for 40 s",]
    );
}

#[test]
fn a_silent_lease_stands_in_for_a_report_that_was_lost_with_its_member() {
    let mut overview = Overview::new(&[keeping("m1", vec![report("known", 40, 0)])], None);
    for (name, seconds) in [("known", 40), ("lost", 41), ("forgotten", 1000)] {
        overview.add_silent(name, name, "", Duration::from_secs(seconds));
    }
    let named: Vec<_> = overview
        .problems()
        .filter_map(|problem| problem.subject.split(':').next())
        .collect();
    assert_eq!(named, ["front-end known", "front-end lost"]);
}

#[test]
fn an_election_has_the_cause_that_its_winner_knows() {
    let seen = |name: &str, terms: std::ops::Range<u64>| {
        let election = |term| Election {
            term,
            leader: "m2".to_owned(),
            cause: format!("as {name} saw it"),
            ..Election::default()
        };
        member(
            name,
            Diagnosis {
                elections: terms.map(election).collect(),
                ..Diagnosis::default()
            },
        )
    };
    let few = Overview::new(&[seen("m1", 2..4), seen("m2", 3..4), seen("m3", 3..4)], None);
    let causes: Vec<_> = few.elections.iter().map(|election| election.cause.as_str()).collect();
    assert_eq!(causes, ["as m2 saw it", "as m1 saw it"]);
    assert_eq!(subjects(few.problems()), [""; 0]);

    let many = Overview::new(&[seen("m1", 2..9)], None);
    assert_eq!(subjects(many.problems()), ["the store has held 7 elections in the last two minutes"]);
}
