//! What the model does not show of large values.

use std::assert_matches;

use super::*;
use crate::engine::Batch;

/// The key `a` has three large versions. The first was written before the level was raised.
fn upgraded() -> Fixture {
    let mut fixture = Fixture::memory();
    for seed in 1..=3 {
        committed(fixture.txn(txn(seed.into(), &[], vec![put("a", &large(seed), 0)])));
        fixture.raise_level(BLOB_LEVEL);
    }
    fixture
}

#[test]
fn inline_values_and_blobs_are_read_and_counted_alike() {
    let fixture = upgraded();
    assert_eq!(fixture.blob_count(), 2);
    assert_eq!(fixture.change_log(1, false).unwrap(), fixture.events);
    let view = fixture.engine.view();
    let mut bytes = 0;
    assert_eq!(stat(view.as_ref(), b"a").unwrap().unwrap().1, BLOB_BYTES_MIN);

    let mut cursor = ObjectCursor::new(view.as_ref(), &Bounds::everything()).unwrap();
    assert_eq!(cursor.current().unwrap().unwrap().2, large(3).as_bytes());

    let add = |_: &[u8], footprint: Footprint| {
        bytes += footprint.bytes + footprint.change_log_bytes;
        true
    };
    footprints(view.as_ref(), &Bounds::everything(), 0, &Default::default(), add).unwrap();
    assert_eq!((bytes, bytes as usize / BLOB_BYTES_MIN), (fixture.state.used_bytes(), 3));
}

#[test]
fn a_failed_compare_returns_the_current_value_also_within_a_batch() {
    let conflict = |seq| txn(seq, &[("a", 0)], vec![]);
    let update = |seq, value: &str| txn(seq, &[], vec![put("a", value, 0)]);
    let txns = vec![conflict(4), update(5, &large(4)), conflict(6), update(7, "small"), conflict(8)];
    let CommandResult::Txns(results) = upgraded().apply(0, vec![batch(txns)]).remove(0) else {
        panic!()
    };

    let values = results.into_iter().filter_map(|result| match result.outcome? {
        txn_result::Outcome::Failed(failed) => Some(failed.current?.value),
        _ => None,
    });
    assert_eq!(Vec::from_iter(values), [large(3), large(4), "small".into()]);
}

#[test]
fn deleting_the_change_log_keeps_only_the_current_blob() {
    let fixture = upgraded();
    let mut batch = Batch::default();
    delete_change_log(fixture.engine.as_ref(), &mut batch).unwrap();
    fixture.engine.write(batch).unwrap();
    assert_eq!(fixture.blob_count(), 1);
    assert_eq!(fixture.range(4).unwrap()[0].value, large(3));
}

#[test]
fn a_missing_blob_is_corruption() {
    let fixture = upgraded();
    let mut batch = Batch::default();
    batch.delete(&key::blob(b"a", 4));
    fixture.engine.write(batch).unwrap();
    assert_matches!(fixture.range(4), Err(Error::Engine(crate::engine::Error::Corrupt(_))));
}
