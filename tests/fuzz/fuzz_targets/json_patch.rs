//! Fuzzes JSON Patch against objects of every built-in kind.
#![no_main]

use kuorum_fuzz::{add_recorded_seeds, check_patched, object};
use kuorum_schema::patch::JsonPatch;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: add_recorded_seeds("json_patch", |step| step.patch("application/json-patch")), |input| run(input));

fn run(input: &[u8]) {
    let Some((kind, object, text)) = object(input) else { return };
    let Ok(patch) = JsonPatch::decode(text) else { return };
    let Ok(patched) = patch.apply(object.clone()) else { return };
    if patch.is_empty() {
        assert_eq!(patched, object);
    }

    patch.format_patched(text, &object, &kind.schema);
    check_patched(&patched, &kind.schema);
}
