//! Fuzzes CRD validation and then, for a valid CRD, the validation of its custom resources.
#![no_main]

use std::sync::{Arc, LazyLock};

use kuorum_fuzz::{add_recorded_seeds, rules};
use kuorum_kinds::custom;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::Value;
use libfuzzer_sys::fuzz_target;

static DEFINITION: LazyLock<Arc<Kind>> = LazyLock::new(|| {
    let registry = Registry::builtin().expect("every kind has a type");
    registry
        .kind("apiextensions.k8s.io", "v1", "CustomResourceDefinition")
        .expect("it is built in")
        .clone()
});

fuzz_target!(init: seeds(), |input| run(input));

/// Builds the seeds by pairing each recorded CRD with each object that its scenario sent afterwards.
fn seeds() {
    let mut definition = Vec::new();
    add_recorded_seeds("custom", |step| {
        let sent: Value = serde_json::from_slice(&step.body).ok()?;
        if sent["kind"] == "CustomResourceDefinition" {
            definition = step.body.clone();
        }
        (!definition.is_empty()).then(|| [&definition[..], b"\0", &step.body].concat())
    });
}

fn run(input: &[u8]) {
    let Some(end) = input.iter().position(|&byte| byte == 0) else {
        return;
    };
    let Some(mut definition) = rules::create(&DEFINITION, &input[..end]) else {
        return;
    };

    definition["status"]["acceptedNames"] = definition["spec"]["names"].clone();
    for kind in custom::build_kinds(&definition, definition.to_string().into(), None) {
        if let Some(object) = rules::create(&kind, &input[end + 1..]) {
            rules::update(&kind, &object, &input[end + 1..]);
        }
    }
}
