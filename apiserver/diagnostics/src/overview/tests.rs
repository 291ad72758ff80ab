use kuorum_proto::v1::{FrontEnd, StatusResponse};

use super::*;
use crate::accounts::tests::{SUCCESS, pods};
use crate::{Accounts, RequestCost, Target};

fn member(name: &str, diagnosis: Diagnosis) -> MemberState {
    let status = StatusResponse { diagnosis: Some(diagnosis), ..StatusResponse::default() };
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
        id: address.to_owned(),
        address: address.to_owned(),
        last_minute: accounts.windows().minute.to_wire(),
        age_ms: age_seconds * 1000,
        ..FrontEndReport::default()
    }
}

fn overview(members: &[MemberState], own: Option<&FrontEndReport>) -> Overview {
    Overview::new(members, &"/registry".parse().unwrap(), own)
}

#[test]
fn each_front_end_counts_once_and_a_loop_is_found_in_their_sum() {
    let members =
        [keeping("m1", vec![report("a", 9, 1000), report("b", 4, 1000)]), keeping("m2", vec![report("a", 2, 60)])];
    let overview = overview(&members, Some(&report("b", 0, 50)));

    assert_eq!(overview.front_ends, ["a", "b"]);
    assert_eq!(overview.server_problems, [""; 0]);
    assert!(overview.client_problems[0].contains("110 lists"), "{:?}", overview.client_problems);
    assert_eq!(overview.to_json(Window::Minute, Dimension::Cpu, 1)["clients"][0]["cost"]["requests"], json!(110));
}

#[test]
fn what_cannot_be_asked_is_a_problem_unless_it_has_stopped() {
    let stopped = FrontEndReport { stopped: true, ..report("stopped", 100, 500) };
    let mut current = keeping("m1", vec![report("silent", 40, 500), stopped]);
    let session = |prefix: &str, version: &str| FrontEnd {
        prefix: prefix.to_owned(),
        version: version.to_owned(),
        ..FrontEnd::default()
    };
    current.status.as_mut().unwrap().front_ends = vec![session("/registry/", "0.5.0"), session("/other/", "0.4.0")];

    let status = StatusResponse { version: "0.5.0".to_owned(), ..StatusResponse::default() };
    let earlier = MemberState { name: "m2".to_owned(), is_voter: true, status: Ok(status) };
    let lost = MemberState {
        name: "m3".to_owned(),
        is_voter: true,
        status: Err("no response".to_owned()),
    };

    assert_eq!(
        overview(&[current, earlier, lost], None).problems().collect::<Vec<_>>(),
        [
            "m2: it runs release 0.5.0, which reports neither its slowness nor the front-ends that use it",
            "m3: no response",
            "a front-end runs release 0.5.0, which reports neither its problems nor its clients",
            "front-end silent: it has not reported for 40 s, so it is down or cannot reach the store",
        ]
    );
}

#[test]
fn a_silent_lease_stands_in_for_a_report_that_was_lost_with_its_member() {
    let mut overview = overview(&[keeping("m1", vec![report("known", 40, 0)])], None);
    for (name, seconds) in [("known", 40), ("lost", 41), ("forgotten", 1000)] {
        overview.add_silent(name, name, Duration::from_secs(seconds));
    }
    let named: Vec<_> = overview.problems().filter_map(|problem| problem.split(':').next()).collect();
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
    let few = overview(&[seen("m1", 2..4), seen("m2", 3..4), seen("m3", 3..4)], None);
    let causes: Vec<_> = few.elections.iter().map(|election| election.cause.as_str()).collect();
    assert_eq!(causes, ["as m2 saw it", "as m1 saw it"]);
    assert_eq!(few.server_problems, [""; 0]);

    let many = overview(&[seen("m1", 2..9)], None);
    assert_eq!(many.server_problems, ["the store has held 7 elections in the last two minutes"]);
}
