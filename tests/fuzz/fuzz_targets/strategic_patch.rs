//! Fuzzes strategic merge patch against objects of every built-in kind.
#![no_main]

use kuorum_fuzz::{add_recorded_seeds, check_patched, object};
use kuorum_schema::patch::StrategicPatch;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: add_recorded_seeds("strategic_patch", |step| step.patch("application/strategic")), |input| run(input));

fn run(input: &[u8]) {
    let Some((kind, object, patch)) = object(input) else { return };
    let Ok(patch) = StrategicPatch::decode(patch) else { return };
    let Ok(patched) = patch.apply(object.clone(), &kind.schema) else {
        return;
    };

    if patch.is_empty() {
        assert_eq!(patched, object);
    }
    patch.to_go_string(&object, &kind.schema);
    check_patched(&patched, &kind.schema);
}
