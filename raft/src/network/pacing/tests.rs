use kuorum_proto::v1::{LogEntry, LogId, log_entry::Payload};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::*;

const MS: Duration = Duration::from_millis(1);

fn id(index: u64) -> Option<LogId> {
    Some(LogId { index, ..LogId::default() })
}

/// A pacer, and a Raft core that feeds it.
struct Leader {
    pacer: Pacer,
    now: Instant,
    last: u64,
    committed: u64,
}

impl Leader {
    /// Starts just after an entry has been sent and acknowledged.
    fn new(role: Role, has_subscribers: bool) -> Self {
        let mut leader = Self {
            pacer: Pacer::default(),
            now: Instant::now(),
            last: 0,
            committed: 0,
        };
        leader.append(1).expect("the first entry is sent at once");
        leader.pacer.set_role(role);
        leader.pacer.set_no_subscribers(!has_subscribers);
        leader
    }

    fn append(&mut self, bytes: usize) -> Option<AppendRequest> {
        let entry = LogEntry {
            id: id(self.last + 1),
            payload: Some(Payload::Command(vec![0; bytes].into())),
        };
        self.offer(vec![entry])
    }

    fn commit(&mut self) -> Option<AppendRequest> {
        self.committed = self.last;
        self.offer(Vec::new())
    }

    fn offer(&mut self, entries: Vec<LogEntry>) -> Option<AppendRequest> {
        let prev = id(self.last);
        self.last += entries.len() as u64;
        let request = AppendRequest {
            prev,
            entries,
            commit: id(self.committed),
            ..AppendRequest::default()
        };
        self.pacer.hold(request, self.now);
        self.pacer.take_due(self.now)
    }

    fn wait(&mut self, time: Duration) -> Option<AppendRequest> {
        self.now += time;
        self.pacer.take_due(self.now)
    }

    /// Returns whether the next append, which is sent at once, carries the commit index.
    fn announces(&mut self, bytes: usize) -> bool {
        self.append(bytes)
            .expect("a needed follower gets entries at once")
            .commit
            .is_some()
    }
}

#[test]
fn a_follower_with_subscribers_gets_each_entry_and_each_commit_at_once() {
    for role in [Role::Needed, Role::Redundant] {
        let mut leader = Leader::new(role, true);
        assert_eq!(leader.commit().unwrap().commit, id(1));
        assert_eq!(leader.append(1).unwrap().entries.len(), 1);
        assert_eq!(leader.commit().unwrap().commit, id(2));
    }
}

#[test]
fn a_commit_update_is_held_until_the_follower_reports_a_subscriber() {
    let mut leader = Leader::new(Role::Needed, false);
    leader.commit();
    assert_eq!(leader.pacer.due_at(), None);

    leader.pacer.set_no_subscribers(false);
    assert_eq!(leader.wait(Duration::ZERO).unwrap().commit, id(1));
}

#[test]
fn commit_index_is_announced_once_per_interval_or_batch() {
    let mut leader = Leader::new(Role::Needed, false);
    leader.wait(BATCH_INTERVAL - MS);
    assert!(!leader.announces(1));

    leader.wait(MS);
    assert!(leader.announces(1));
    assert!(!leader.announces(APPLY_BATCH_BYTES));
    assert!(leader.announces(1));
}

#[test]
fn a_redundant_follower_gets_committed_entries_in_one_batch() {
    let mut leader = Leader::new(Role::Redundant, false);
    for _ in 0..4 {
        assert_eq!(leader.wait(BATCH_INTERVAL / 5), None);
        assert_eq!(leader.append(1), None);
        assert_eq!(leader.commit(), None);
    }

    let batch = leader.wait(BATCH_INTERVAL / 5).unwrap();
    assert_eq!((batch.prev, batch.entries.len(), batch.commit), (id(1), 4, id(5)));

    leader.wait(BATCH_INTERVAL);
    assert!(leader.append(1).is_some(), "the first entry after a quiet interval is sent at once");
}

#[test]
fn an_entry_that_stays_uncommitted_is_sent_early_despite_later_ones() {
    let mut leader = Leader::new(Role::Redundant, false);
    leader.commit();
    leader.wait(5 * MS);
    leader.append(1);

    assert_eq!(leader.wait(HEDGE_DELAY - MS), None);
    assert_eq!(leader.append(1), None);
    assert_eq!(leader.wait(MS).unwrap().entries.len(), 2);
}

#[test]
fn a_full_batch_is_sent_at_once() {
    let mut leader = Leader::new(Role::Redundant, false);
    assert_eq!(leader.append(BATCH_BYTES / 2), None);
    assert_eq!(leader.append(BATCH_BYTES / 2).unwrap().entries.len(), 2);
}

#[test]
fn a_read_ends_every_delay_once() {
    let mut leader = Leader::new(Role::Redundant, false);
    leader.append(1);
    leader.pacer.hurry();
    assert_eq!(leader.wait(Duration::ZERO).unwrap().commit, id(0));
    assert_eq!(leader.commit(), None);

    leader.pacer.hurry();
    assert_eq!(leader.wait(Duration::ZERO).unwrap().commit, id(2));
    assert_eq!(leader.append(1), None);
}

#[test]
fn generated_histories_send_each_entry_once_in_order_and_in_time() {
    for seed in 0..200 {
        let mut random = StdRng::seed_from_u64(seed);
        let has_subscribers = random.random();
        let interval = if has_subscribers { Duration::ZERO } else { BATCH_INTERVAL };
        let mut leader = Leader::new(Role::Redundant, has_subscribers);
        let mut sent = leader.last;
        let mut unsent_since = None;

        for _ in 0..500 {
            let request = match random.random_range(0..20) {
                0 => leader.append(random.random_range(0..200_000)),
                1 | 2 => leader.commit(),
                3 => {
                    let role = if random.random_ratio(1, 4) { Role::Needed } else { Role::Redundant };
                    leader.pacer.set_role(role);
                    leader.wait(Duration::ZERO)
                }
                _ => leader.wait(MS),
            };

            if let Some(request) = request {
                assert_eq!(request.prev, id(sent), "seed {seed}");
                let ids: Vec<_> = request.entries.iter().map(|entry| entry.id).collect();
                assert_eq!(ids, (sent + 1..=leader.last).map(id).collect::<Vec<_>>(), "seed {seed}");
                sent = leader.last;
                unsent_since = None;
            } else if sent < leader.last {
                let waited = leader.now - *unsent_since.get_or_insert(leader.now);
                assert!(waited < interval, "seed {seed}: an entry has waited for {waited:?}");
            }
        }
    }
}
