//! Helpers for the fuzz targets: decoding an input into an object of a built-in kind, and invariant checks.
//!
//! The first two bytes of a typed target's input select the kind. If a target takes an object and a second document (a
//! patch), they are separated by a zero byte, which cannot occur in JSON.

pub mod rules;
mod seeds;

use std::sync::{Arc, LazyLock};

use kuorum_schema::Value;
use kuorum_schema::codec::{self, DecodeError};
use kuorum_schema::{Schema, catalog};

pub use seeds::{Step, add_generated_seeds, add_recorded_seeds};

/// The test keys of `kuorum-auth` in PKCS #8: P-256, P-384, RSA and P-521. Fixed keys keep a corpus valid between runs.
pub const KEYS: [&str; 4] = [
    include_str!("../../../apiserver/auth/src/jwt/testdata/p256.pem"),
    include_str!("../../../apiserver/auth/src/jwt/testdata/p384.pem"),
    include_str!("../../../apiserver/auth/src/jwt/testdata/rsa.pem"),
    include_str!("../../../apiserver/auth/src/jwt/testdata/p521.pem"),
];

/// Every `group/version/kind`, sorted so that an index selects the same kind in every run.
static KINDS: LazyLock<Vec<&'static str>> = LazyLock::new(|| {
    let mut names: Vec<_> = catalog().kind_names().collect();
    names.sort_unstable();
    names
});

/// The kind selected by an input.
pub struct Kind {
    pub api_version: String,
    pub name: &'static str,
    pub schema: Arc<Schema>,
}

/// Splits an input into its kind and the remaining bytes.
pub fn kind(input: &[u8]) -> Option<(Kind, &[u8])> {
    let (number, rest) = input.split_first_chunk()?;
    let full_name = KINDS[usize::from(u16::from_le_bytes(*number)) % KINDS.len()];
    let (group_version, name) = full_name.rsplit_once('/')?;
    let (group, version) = group_version.split_once('/')?;
    let schema = catalog().kind(group, version, name)?;

    // The core group's `apiVersion` has no group and no slash.
    Some((
        Kind {
            api_version: group_version.trim_start_matches('/').to_owned(),
            name,
            schema,
        },
        rest,
    ))
}

/// Splits an input into its kind, an object of that kind, and the trailing document.
pub fn object(input: &[u8]) -> Option<(Kind, Value, &[u8])> {
    let (kind, rest) = kind(input)?;
    let end = rest.iter().position(|&byte| byte == 0)?;
    let mut object = codec::decode_json(&rest[..end], &kind.schema).ok()?.value;
    let members = object.as_object_mut()?;
    members.insert("apiVersion".to_owned(), kind.api_version.as_str().into());
    members.insert("kind".to_owned(), kind.name.into());
    Some((kind, object, &rest[end + 1..]))
}

/// Builds an input for [`kind`]. Returns `None` if the object is not of a built-in kind.
pub fn with_kind(object: &Value, rest: &[u8]) -> Option<Vec<u8>> {
    let api_version = object["apiVersion"].as_str()?;
    let slash = if api_version.contains('/') { "" } else { "/" };
    let full_name = format!("{slash}{api_version}/{}", object["kind"].as_str()?);
    let number = u16::try_from(KINDS.binary_search(&full_name.as_str()).ok()?).ok()?;
    Some([&number.to_le_bytes()[..], rest].concat())
}

/// Builds an input for [`object`].
pub fn with_object(object: &Value, document: &[u8]) -> Option<Vec<u8>> {
    with_kind(object, &[object.to_string().as_bytes(), &b"\0"[..], document].concat())
}

/// Asserts that a decoded object survives both printing and encoding.
pub fn check_decoded(object: &Value, schema: &Schema) {
    let Some(again) = decode_again(print(object).as_bytes(), schema) else {
        return;
    };
    assert_eq!(print(&again), print(object));
    let encoded = to_json(object, schema);
    let again = decode_again(encoded.as_bytes(), schema).expect("the same times could be read before");
    assert_eq!(to_json(&again, schema), encoded);
}

/// Encodes an object as in a response. Round trips compare this form, because every encoding drops invalid field paths
/// from `managedFields`.
pub fn to_json(object: &Value, schema: &Schema) -> String {
    let mut json = Vec::new();
    codec::encode(object, schema, &mut json);
    String::from_utf8(json).expect("JSON is text")
}

/// Decodes previously decoded JSON. Returns `None` if a time zone offset has moved a timestamp outside the four-digit
/// years.
fn decode_again(json: &[u8], schema: &Schema) -> Option<Value> {
    match codec::decode_json(json, schema) {
        Ok(decoded) => Some(decoded.value),
        Err(why) if why.to_string().starts_with("parsing time") => None,
        Err(why) => panic!("{why}: {}", String::from_utf8_lossy(json)),
    }
}

/// Asserts that a patch result is well-formed. It may have type errors, but otherwise it must pass [`check_decoded`].
pub fn check_patched(patched: &Value, schema: &Schema) {
    match codec::decode_value(patched, schema) {
        Ok(decoded) => check_decoded(&decoded.value, schema),
        Err(DecodeError::Type(_)) => {}
        Err(DecodeError::Syntax(why)) => panic!("{why}: {patched}"),
    }
}

/// Formats a value as JSON in which `1.0` and `1` are identical.
pub fn print(value: &Value) -> String {
    let mut json = Vec::new();
    codec::print(value, &mut json);
    String::from_utf8(json).expect("JSON is text")
}
