//! Fuzzes server-side apply against an object owned by another field manager. A second apply must change nothing.
#![no_main]

use kuorum_apiserver_state::objects::managed_fields::keep_old_timestamps;
use kuorum_fuzz::{Kind, add_recorded_seeds, check_decoded, object};
use kuorum_schema::fields::{FieldTracker, ResetFields, SingleVersion};
use kuorum_schema::yaml;
use libfuzzer_sys::fuzz_target;

fuzz_target!(init: add_recorded_seeds("apply", |step| step.patch("application/apply-patch")), |input| run(input));

fn run(input: &[u8]) {
    let Some((kind, mut object, config)) = object(input) else { return };
    let has_owners = kind
        .schema
        .field("metadata")
        .is_some_and(|meta| meta.schema().go_type() == "v1.ObjectMeta");
    let Ok(config) = yaml::to_json(config) else { return };
    if !has_owners {
        return;
    }

    // Stored objects always have a name.
    object["metadata"]["name"] = "a".into();
    at("2026-01-01T00:00:01Z", &kind).update(None, &mut object, "other");
    let apply = |now, object, force| at(now, &kind).apply(Some(object), &config.value, "me", force);
    let Ok(once) = apply("2026-01-01T00:00:02Z", &object, true) else {
        return;
    };

    check_decoded(&once, &kind.schema);
    let mut twice = apply("2026-01-01T00:00:03Z", &once, false).expect("the manager owns its fields");
    // As upstream, a value that decoding drops, such as a null, renews the timestamp, and the server then restores it.
    keep_old_timestamps(&mut twice, &once);
    assert_eq!(twice, once);
}

fn at<'k>(now: &'k str, kind: &'k Kind) -> FieldTracker<'k> {
    FieldTracker {
        schema: &kind.schema,
        api_version: &kind.api_version,
        kind: kind.name,
        subresource: "",
        reset: ResetFields::NONE,
        versions: &SingleVersion,
        now,
    }
}
