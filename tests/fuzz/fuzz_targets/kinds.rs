//! Fuzzes defaulting and validation of every built-in kind, for a create followed by an update.
#![no_main]

use std::sync::LazyLock;

use kuorum_fuzz::{Step, add_recorded_seeds, object, rules, with_object};
use kuorum_kinds::registry::Registry;
use libfuzzer_sys::fuzz_target;

static REGISTRY: LazyLock<Registry> = LazyLock::new(|| Registry::builtin().expect("every kind has a type"));

fuzz_target!(init: add_recorded_seeds("kinds", seed), |input| run(input));

fn seed(step: &Step) -> Option<Vec<u8>> {
    with_object(&serde_json::from_slice(&step.body).ok()?, &step.body)
}

fn run(input: &[u8]) {
    let Some((kind, old, new)) = object(input) else { return };
    let (group, version) = kind.api_version.split_once('/').unwrap_or(("", &kind.api_version));
    let Some(kind) = REGISTRY
        .kind(group, version, kind.name)
        .filter(|kind| kind.descriptor.is_stored())
    else {
        return;
    };

    if let Some(old) = rules::create(kind, old.to_string().as_bytes()) {
        rules::update(kind, &old, new);
    }
}
