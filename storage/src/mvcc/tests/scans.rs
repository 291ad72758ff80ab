//! How much of the database a scan touches.

use std::cell::RefCell;
use std::ops::Range;

use super::*;
use crate::engine::{self, Cursor};
use crate::mvcc::range::WINDOW_KEYS_MAX;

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

fn names_of_four_windows() -> Vec<String> {
    (0..4 * WINDOW_KEYS_MAX).map(|number| format!("{number:05}")).collect()
}

fn write_all(fixture: &mut Fixture, ops: Vec<v1::Op>) {
    for ops in ops.chunks(TXN_OPS_MAX) {
        let seq = fixture.state.revision;
        committed(fixture.txn(txn(seq, &[], ops.to_vec())));
    }
}

#[test]
fn a_page_scans_only_the_undo_rows_of_its_window() {
    let mut fixture = Fixture::memory();
    let names = names_of_four_windows();
    for value in ["created", "updated"] {
        write_all(&mut fixture, names.iter().map(|name| put(name, value, 0)).collect());
    }
    let revision = fixture.state.revision;
    write_at(&mut fixture, 0, put("lease", "", 0));

    let view = RecordingView::new(&fixture);
    let mut reader = RangeReader::new(&view, &Bounds::everything(), revision, revision + 1, 0).unwrap();
    assert_eq!(reader.next_key().unwrap().unwrap().value, "updated");

    let scanned: usize = names
        .iter()
        .map(|name| view.reads_of(key::undo(name.as_bytes(), revision)))
        .sum();
    assert_eq!(scanned, WINDOW_KEYS_MAX);
}

#[test]
fn changes_are_undone_across_windows() {
    let mut fixture = Fixture::memory();
    let names = names_of_four_windows();
    write_all(&mut fixture, names.iter().step_by(2).map(|name| put(name, "old", 0)).collect());
    let revision = fixture.state.revision;
    let expected = fixture.range(revision).unwrap();

    write_all(&mut fixture, names.iter().map(|name| put(name, "new", 0)).collect());
    for step in [7, 3, 2, 1] {
        write_all(&mut fixture, names.iter().step_by(step).map(|name| delete(name)).collect());
        assert_eq!(fixture.range(revision).unwrap(), expected);
    }
}

#[test]
fn counting_keys_reads_no_blob() {
    let mut fixture = Fixture::memory();
    fixture.raise_level(BLOB_LEVEL);
    write_at(&mut fixture, 0, put("a", &large(1), 0));
    write_at(&mut fixture, 0, put("a", &large(2), 0));

    let view = RecordingView::new(&fixture);
    let mut cursor = ObjectCursor::new(&view, &Bounds::everything()).unwrap();
    assert_eq!(cursor.current_stat().unwrap().unwrap().value_bytes, BLOB_BYTES_MIN);

    for revision in [2, 3] {
        let mut reader = RangeReader::new(&view, &Bounds::everything(), revision, 3, 0).unwrap();
        let entry = reader.next_entry().unwrap().unwrap();
        assert_eq!(entry.data_bytes(), 1 + BLOB_BYTES_MIN);
        assert_eq!(view.reads_of(key::blob(b"a", revision)), 0);

        entry.load().unwrap();
        assert_eq!(view.reads_of(key::blob(b"a", revision)), 1);
    }
}
