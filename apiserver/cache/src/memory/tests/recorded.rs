//! One sequence of readings for each rule.

use tokio::time::{Duration, Instant};

use super::super::level::Level;
use super::super::policy::Job;
use super::super::reserve::{Ledger, Limit, NAMESPACES, Purpose, Room};
use super::{Action, Decision, Held, Replay, ResourceReadings, UNIT};

impl Replay {
    /// Like [`Replay::step`], in seconds and 32nds.
    fn at(&mut self, seconds: u64, heap: usize, objects: usize) -> Decision {
        self.step(seconds * 1000, heap * UNIT, objects * UNIT)
    }

    fn job_at(&mut self, seconds: u64, heap: usize) -> Option<Job> {
        let actions = self.at(seconds, heap, 10).actions;
        actions
            .into_iter()
            .find_map(|action| if let Action::Start(job) = action { Some(job) } else { None })
    }
}

const EVICTABLE: ResourceReadings = ResourceReadings {
    bytes: UNIT,
    weighted_bytes: Some(UNIT),
    freed_bytes: 0,
    is_evictable: true,
    can_free_bodies: true,
    has_readers: false,
};

#[test]
fn the_level_follows_the_heap_but_what_users_are_charged_pauses_nobody() {
    let mut replay = Replay::new();
    let levels = [18, 19, 27, 29, 10].map(|heap| replay.at(1, heap, 1).level);
    assert_eq!(levels, [Level::Free, Level::Tight, Level::Overfull, Level::Exhausted, Level::Free]);

    replay.readings.held = Held { requests: UNIT, clients: UNIT };
    let Decision { level, actions, .. } = replay.at(1, 30, 1);
    assert_eq!(level, Level::Overfull);
    assert!(actions.contains(&Action::Disconnect) && actions.contains(&Action::AbortResponses));
}

#[test]
fn schemas_go_first_then_bodies_then_encodings_and_all_return_with_a_margin() {
    let mut replay = Replay::new();
    replay.readings.resources[0] = EVICTABLE;
    assert_eq!(replay.at(1, 19, 10).actions, [Action::ReleaseSchemas, Action::Start(Job::Evict(0))]);

    replay.readings.resources[0].is_evictable = false;
    replay.readings.running = Some(Job::Evict(0));
    assert_eq!(replay.at(1, 19, 10).actions, []);
    replay.readings.running = None;
    assert_eq!(replay.at(1, 19, 10).actions, [Action::DropEncodings]);
    assert_eq!(replay.at(1, 21, 12).actions, [Action::ReleaseSchemas, Action::ReleaseEventIndexes]);

    assert!(replay.at(1, 15, 10).actions.is_empty() && replay.policy.are_encodings_suspended);
    assert_eq!(replay.at(5, 13, 10).actions, [Action::Start(Job::Restore)]);
    assert!(!replay.policy.are_encodings_suspended);
    assert_eq!(replay.at(9, 13, 10).actions, []);
}

#[test]
fn an_eviction_waits_for_a_list_then_takes_another_resource_and_at_last_goes_ahead() {
    let mut replay = Replay::new();
    replay.readings.resources = vec![ResourceReadings { has_readers: true, ..EVICTABLE }, EVICTABLE];
    assert_eq!([19, 22, 24].map(|heap| replay.job_at(0, heap)), [None, Some(Job::Evict(1)), Some(Job::Evict(0))]);
}

#[test]
fn a_repacking_is_due_sooner_in_an_exhausted_heap_and_yields_to_an_eviction() {
    let mut replay = Replay::new();
    replay.readings.resources[0].freed_bytes = UNIT;
    assert_eq!([29, 24].map(|heap| replay.job_at(0, heap)), [Some(Job::Repack(0)), None]);
    replay.readings.resources[0].freed_bytes = 2 * UNIT;
    assert_eq!([18, 19].map(|heap| replay.job_at(0, heap)), [None, Some(Job::Repack(0))]);

    replay.readings.running = Some(Job::Repack(0));
    assert_eq!(replay.job_at(0, 19), None);
    replay.readings.resources.push(EVICTABLE);
    assert_eq!(replay.job_at(0, 19), Some(Job::Evict(1)));
}

#[test]
fn data_that_stays_too_large_closes_a_front_end_but_a_peak_does_not() {
    for (freed_bytes, seconds) in [(0, 3), (UNIT, 15)] {
        let mut replay = Replay::new();
        replay.readings.resources[0].freed_bytes = freed_bytes;
        replay.at(0, 21, 15);
        // A deletion adds timestamps, and leaves gaps.
        assert!(!replay.at(1, 29, 16).closes() && !replay.at(seconds, 29, 16).closes());
        assert!(!replay.at(1, 27, 16).closes());
        assert!(!replay.at(1, 29, 17).closes() && replay.at(seconds + 1, 29, 17).closes());
    }
}

#[test]
fn data_from_another_front_end_closes_one_at_once_unless_an_eviction_helps() {
    for can_free_bodies in [false, true] {
        let mut replay = Replay::new();
        replay.readings.resources[0].can_free_bodies = can_free_bodies;
        replay.at(0, 20, 18);
        // A deletion just before, whose memory is not free yet, must not hide the growth.
        replay.at(0, 20, 2);
        assert_eq!(replay.at(0, 29, 8).closes(), !can_free_bodies);
    }
}

#[test]
fn small_resources_are_not_unloaded_for_what_a_large_one_has_left_behind() {
    let mut replay = Replay::new();
    replay.at(0, 20, 5);
    assert!(replay.at(0, 30, 10).closes());
    assert!(!replay.at(1, 30, 1).closes() && !replay.at(60, 30, 1).closes());
}

#[test]
fn the_room_of_an_absent_resource_is_not_free_and_a_front_end_opens_once_it_is_back() {
    let mut replay = Replay::new();
    assert_eq!(replay.at(0, 22, 20).room.free, UNIT);
    replay.readings.has_absent = true;
    replay.readings.is_closed = true;
    assert_eq!((replay.at(1, 2, 1).room.free, replay.job_at(20, 2)), (UNIT, None));

    replay.readings.has_absent = false;
    assert_eq!((replay.at(1, 13, 10).room.free, replay.job_at(0, 13)), (10 * UNIT, Some(Job::Open)));
}

fn later() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn short_ledger() -> Ledger {
    let mut ledger = Ledger::new(Limit::Quota);
    ledger.set_room(Room { free: 500, reserve: 1000 });
    ledger
}

#[test]
fn new_namespaces_share_an_account_in_whatever_order_their_events_come() {
    let mut ledger = short_ledger();
    ledger.record("a", 150);
    ledger.record_namespace("a", true);
    ledger.record_namespace("b", true);
    ledger.record("b", 150);
    let admits = |name| ledger.admits(name, 1, Purpose::Growth);
    assert_eq!(["a", "b", NAMESPACES, "old", "/registry/core/nodes/"].map(admits), [false, false, false, true, true]);
    assert!(
        ledger
            .refuse("a", 1, Instant::now())
            .to_string()
            .contains(r#"resource "namespaces" (with the contents of new ones)"#)
    );
}

#[test]
fn a_refusal_names_who_has_grown_until_there_is_room() {
    let mut ledger = short_ledger();
    ledger.record("/registry/example.com/disks/", 50_000);
    assert_eq!(ledger.refusals(later()), []);

    let refusal = ledger.refuse("shop", 400, Instant::now());
    assert_eq!(refusal.occupant.to_string(), r#"resource "disks.example.com""#);
    assert_eq!(ledger.refusals(later()), [refusal]);
    ledger.set_room(Room { free: 1400, reserve: 1000 });
    assert_eq!(ledger.refusals(Instant::now()).len(), 1);
    assert_eq!(ledger.refusals(later()), []);
}

#[test]
fn a_refusal_for_growth_extends_to_smaller_writes_but_one_for_a_large_write_does_not() {
    let mut ledger = short_ledger();
    ledger.record("ci", 200);
    for name in ["ci", "shop"] {
        assert!(ledger.admits(name, 1, Purpose::Growth) && !ledger.admits(name, 200, Purpose::Growth));
        ledger.refuse(name, 200, Instant::now());
    }
    assert_eq!(["ci", "shop"].map(|name| ledger.admits(name, 1, Purpose::Growth)), [false, true]);
    assert!(ledger.admits("ci", 200, Purpose::Upkeep) && ledger.refusals(later()).len() == 1);

    ledger.record("ci", -100);
    assert!(ledger.admits("ci", 1, Purpose::Growth));
}

#[test]
fn a_namespace_takes_back_what_it_has_given_up_even_if_deletion_marks_have_taken_the_room() {
    let mut ledger = short_ledger();
    ledger.record("shop", -300);
    ledger.set_room(Room { free: 0, reserve: 1000 });
    assert_eq!([300, 301].map(|bytes| ledger.admits("shop", bytes, Purpose::Growth)), [true, false]);
}

#[test]
fn the_accounts_last_until_two_reserves_are_free() {
    for (free, is_forgotten) in [(1999, false), (2000, true)] {
        let mut ledger = short_ledger();
        ledger.record("a", 300);
        ledger.forget_room();
        ledger.set_room(Room { free, reserve: 1000 });
        ledger.set_room(Room { free: 500, reserve: 1000 });
        assert_eq!(ledger.admits("a", 1, Purpose::Growth), is_forgotten);
    }
}
