//! Runs a kind's defaulting, preparation and validation hooks in the same order as the verbs. They must handle any
//! object without panicking.

use kuorum_kinds::field::FieldError;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::kind::Kind;
use kuorum_schema::codec;
use kuorum_schema::{Value, json};

const NOW: &str = "2026-01-01T00:00:00Z";
const NOW_UNIX: i64 = 1_767_225_600;

/// Returns the object that a create request with this JSON would store, or `None` if it is rejected.
pub fn create(kind: &Kind, json: &[u8]) -> Option<Value> {
    let mut object = decode(kind, json)?;
    let context = context("");
    kind.prepare_create(&mut object, &context);
    let errors = kind.validate_create(&object, &context);
    kind.warnings(&object, None, "", &errors);
    if !is_fine(&errors) {
        return None;
    }

    let mut stored = object.clone();
    kind.to_storage(&mut stored);
    kind.cells(&stored, NOW_UNIX);
    kind.row_conditions(&stored);
    Some(object)
}

/// Updates `old` with the object in `json`, through both the main resource and the status subresource.
pub fn update(kind: &Kind, old: &Value, json: &[u8]) {
    let Some(object) = decode(kind, json) else { return };
    for subresource in ["", "status"] {
        let mut new = object.clone();
        let context = context(subresource);
        kind.prepare_update(&mut new, old, &context);
        let errors = kind.validate_update(&new, old, &context);
        kind.warnings(&new, Some(old), subresource, &errors);
        is_fine(&errors);
    }
}

fn context(subresource: &str) -> Context<'_> {
    Context {
        subresource,
        user: "me",
        uid: "1",
        now: NOW,
        ..Context::default()
    }
}

/// Decodes the object, sets the server-populated fields and applies defaults, asserting that defaulting is idempotent.
fn decode(kind: &Kind, json: &[u8]) -> Option<Value> {
    let mut object = codec::decode_json(json, &kind.schema).ok()?.value;
    let metadata = object
        .as_object_mut()?
        .entry("metadata")
        .or_insert_with(|| json!({}))
        .as_object_mut()?;
    metadata.insert("creationTimestamp".to_owned(), NOW.into());
    metadata.insert("uid".to_owned(), "01234567-89ab-cdef-0123-456789abcdef".into());
    kind.default(&mut object);

    let once = object.clone();
    kind.default(&mut object);
    assert_eq!(object, once);
    Some(object)
}

/// Returns whether there are no validation errors, and checks that each error can be formatted.
fn is_fine(errors: &[FieldError]) -> bool {
    errors.iter().for_each(|error| drop(error.full_message()));
    errors.is_empty()
}
