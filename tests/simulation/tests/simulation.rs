//! Runs a few dozen seeds, and shows that seeds are repeatable and that the checks find planted defects.

use std::collections::BTreeSet;
use std::process::Command;

/// Returns whether the run passed, and its output.
fn simulate(arguments: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_simulate")).args(arguments).output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Returns the line with a seed's verdict and digest.
fn verdict(output: &str) -> &str {
    output
        .lines()
        .find(|line| line.starts_with("seed "))
        .unwrap_or_else(|| panic!("no verdict in {output}"))
}

#[test]
fn seeds_pass_and_exercise_the_cluster() {
    let (passed, output) = simulate(&["--seeds", "36", "--plan", "crashes"]);
    assert!(passed, "{output}");

    let count = |kind: &str| {
        let count = output
            .lines()
            .find_map(|line| line.strip_suffix(kind)?.trim().parse::<u64>().ok());
        count.unwrap_or_default()
    };

    for (kind, least) in [
        ("raft, leader elected", 80),
        ("raft, snapshot installed", 3),
        ("raft, log truncated", 1),
        ("operation, write", 300),
        ("operation, write of several objects", 20),
        ("operation, read", 300),
        ("watch, event", 1000),
        ("watch, initial events", 50),
        ("watch, finished", 20),
        ("watch, failed", 1),
        ("cache, key lost", 10),
    ] {
        assert!(count(kind) >= least, "fewer than {least} of {kind:?}:\n{output}");
    }
}

#[test]
fn each_lasting_fault_and_reverted_disk_is_survived() {
    for plan in [
        "isolated-zone",
        "followers-only",
        "partial-partition",
        "one-way-partition",
        "flapping-links",
        "long-round-trips",
        "narrow-links",
        "slow-disk",
        "repeated-election",
        "removed-members",
    ] {
        let (passed, output) = simulate(&["--seed", "1", "--plan", plan]);
        assert!(passed, "{output}");
    }
}

#[test]
fn a_seed_repeats_exactly_and_other_seeds_differ() {
    let mut digests = BTreeSet::new();
    for seed in ["1", "2", "3", "4"] {
        let (_, quiet) = simulate(&["--seed", seed]);
        let (_, traced) = simulate(&["--seed", seed, "--trace"]);
        assert_eq!(verdict(&quiet), verdict(&traced));
        assert!(digests.insert(verdict(&quiet).rsplit(' ').next().unwrap().to_owned()), "{quiet}");
    }
}

/// Runs seeds until `check` finds the defect, and then that seed again.
fn assert_found(defect: &str, check: &str) {
    let run = |seed: u32| simulate(&["--defect", defect, "--seed", &seed.to_string()]);
    let finding = (1..=200)
        .map(|seed| (seed, run(seed)))
        .find(|(_, (_, output))| output.contains(&format!("  {check}: ")));
    let (seed, (passed, output)) = finding.unwrap_or_else(|| panic!("the check {check} did not find {defect}"));
    assert!(!passed, "{output}");
    assert_eq!(run(seed), (false, output));
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_disk_that_lies_about_fsync() {
    assert_found("lying-fsync", "Linearizability");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_forgotten_vote() {
    assert_found("forgotten-vote", "Votes");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_diverged_member() {
    assert_found("diverged-member", "Convergence");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_lost_event() {
    assert_found("lost-event", "WatchOrder");
    assert_found("lost-event", "WatchContents");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_stale_fence() {
    assert_found("stale-fence", "Linearizability");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_write_that_is_applied_twice() {
    assert_found("repeated-write", "ExactlyOnce");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_front_end_that_serves_watches_on_a_frozen_cache() {
    assert_found("silent-session", "WatchLag");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_followers_that_do_not_forward_writes() {
    assert_found("no-forwarding", "Progress");
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn finds_a_member_that_keeps_what_a_reverted_majority_has_lost() {
    assert_found("unnoticed-divergence", "Convergence");
}
