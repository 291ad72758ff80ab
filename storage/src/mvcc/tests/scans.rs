//! How much of the database a scan touches.

use std::cell::RefCell;
use std::ops::Range;

use super::*;
use crate::engine::{self, Cursor};

/// Records the key range of each read. RocksDB may step over every tombstone in it.
struct RecordingView<'a> {
    view: Box<dyn Read + 'a>,
    ranges: RefCell<Vec<Range<Vec<u8>>>>,
}

impl<'a> RecordingView<'a> {
    fn new(fixture: &'a Fixture) -> Self {
        Self { view: fixture.engine.view(), ranges: RefCell::default() }
    }

    fn reads_of(&self, row_key: Vec<u8>) -> usize {
        self.ranges.borrow().iter().filter(|range| range.contains(&row_key)).count()
    }
}

impl Read for RecordingView<'_> {
    fn get(&self, key: &[u8]) -> engine::Result<Option<Vec<u8>>> {
        let Bounds { start, end } = Bounds::single(key);
        self.ranges.borrow_mut().push(start..end);
        self.view.get(key)
    }

    fn cursor<'a>(&'a self, start: &[u8], end: &[u8]) -> engine::Result<Box<dyn Cursor + 'a>> {
        self.ranges.borrow_mut().push(start.to_vec()..end.to_vec());
        self.view.cursor(start, end)
    }
}

fn write_at(fixture: &mut Fixture, time_ms: u64, op: v1::Op) {
    let seq = fixture.state.revision;
    fixture.apply(time_ms, vec![batch(vec![txn(seq, &[], vec![op])])]);
}

#[test]
fn expiry_scans_pass_a_tombstone_once() {
    for is_idle in [true, false] {
        let mut fixture = Fixture::memory();
        write_at(&mut fixture, 0, put("event", "", 5));
        write_at(&mut fixture, 0, delete("event"));

        let mut scanner = ExpiryScanner::default();
        let mut passes = 0;
        for now_ms in (500..20_000).step_by(1000) {
            if !is_idle {
                write_at(&mut fixture, now_ms, put("lease", "", 0));
            }
            let view = RecordingView::new(&fixture);
            assert!(scanner.scan(&view, now_ms, 10).unwrap().is_empty());
            passes += view.reads_of(key::expiry(5000, b"event"));
        }
        assert_eq!(passes, 1);
    }
}

proptest! {
    /// The clocks of writes and scans are unrelated and jump both ways, and some expiry commands are lost.
    #[test]
    fn a_resumed_expiry_scan_finds_what_a_full_scan_finds(
        steps in prop::collection::vec((0..3u8, 0..20u64, 0..6u8, 0..4u64), 1..40),
    ) {
        let mut fixture = Fixture::memory();
        let mut scanner = ExpiryScanner::default();
        for (action, seconds, name, ttl_seconds) in steps {
            let time_ms = seconds * 1000;
            if action == 0 {
                write_at(&mut fixture, time_ms, put(&name.to_string(), "", ttl_seconds));
                continue;
            }

            let keys = scanner.scan(fixture.engine.as_ref(), time_ms, 2).unwrap();
            let expected = ExpiryScanner::default().scan(fixture.engine.as_ref(), time_ms, 2).unwrap();
            prop_assert_eq!(&keys, &expected);
            if action == 1 && !keys.is_empty() {
                fixture.apply(time_ms, vec![command::Body::Expire(command::Expire { keys })]);
            }
        }
    }
}
