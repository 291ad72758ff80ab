//! Fuzzes JSON Merge Patch. Applying the same patch repeatedly must reach a fixed point.
#![no_main]

use kuorum_fuzz::{add_recorded_seeds, check_patched, object};
use kuorum_schema::patch::MergePatch;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: add_recorded_seeds("merge_patch", |step| step.patch("application/merge-patch")), |input| run(input));

fn run(input: &[u8]) {
    let Some((kind, object, patch)) = object(input) else { return };
    let Ok(patch) = MergePatch::decode(patch) else { return };
    let Ok(patched) = patch.apply(object.clone()) else { return };
    if patch.is_empty() {
        assert_eq!(patched, object);
    }

    // The first application may replace an object with a list and keep the `null` members of its items, so idempotence
    // is checked from the second on.
    let again = patch.apply(patched.clone()).expect("what was merged can be merged again");
    assert_eq!(patch.apply(again.clone()).as_ref(), Ok(&again));
    patch.format_patched(&object, &kind.schema);
    check_patched(&patched, &kind.schema);
}
