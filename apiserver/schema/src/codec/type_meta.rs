//! Reads the `apiVersion` and `kind` of a document before its schema is known.

use super::{DecodeError, TypeMeta};
use crate::json_text::reader::{NotJson, Reader};
use crate::json_text::scan;

/// The Go type into which upstream decodes `apiVersion` and `kind`, as error messages print it.
const TYPE_META: &str =
    r#"struct { APIVersion string "json:\"apiVersion,omitempty\""; Kind string "json:\"kind,omitempty\"" }"#;

/// Which keys supply the values. Keys in any case must hold strings.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Keys {
    /// As in Go's `encoding/json`.
    AnyCase,
    Exact,
}

/// Reads `apiVersion` and `kind`.
pub(super) fn read(text: &str, original: &[u8], keys: Keys) -> Result<TypeMeta, DecodeError> {
    let mut meta = TypeMeta::default();
    match read_members(&mut Reader::new(text), keys, &mut meta) {
        Ok(None) => Ok(meta),
        Ok(Some(message)) => {
            scan::check(original).map_err(DecodeError::Syntax)?;
            Err(DecodeError::Type(message))
        }
        Err(NotJson) => {
            scan::check(original).map_err(DecodeError::Syntax)?;
            Err(DecodeError::Syntax("invalid JSON".to_owned()))
        }
    }
}

fn read_members(reader: &mut Reader<'_>, keys: Keys, meta: &mut TypeMeta) -> Result<Option<String>, NotJson> {
    let mut error = None;
    match reader.peek() {
        b'{' => {
            reader.advance();
            let mut first = true;
            while reader.next_element(b'}', first)? {
                first = false;
                let key = reader.key()?;
                let (name, target) = if key.eq_ignore_ascii_case("apiVersion") {
                    ("apiVersion", &mut meta.api_version)
                } else if key.eq_ignore_ascii_case("kind") {
                    ("kind", &mut meta.kind)
                } else {
                    reader.skip(1)?;
                    continue;
                };

                match reader.peek() {
                    b'"' if keys == Keys::Exact && key != name => reader.skip(1)?,
                    b'"' => *target = reader.string()?.into_owned(),
                    other => {
                        reader.skip(1)?;
                        if let (None, Some(json_type)) = (&error, json_type_name(other)) {
                            let message = format!(
                                "json: cannot unmarshal {json_type} into Go struct field .{name} of type string"
                            );
                            error = Some(message);
                        }
                    }
                }
            }
        }
        other => {
            reader.skip(0)?;
            error = json_type_name(other)
                .map(|json_type| format!("json: cannot unmarshal {json_type} into Go value of type {TYPE_META}"));
        }
    }

    reader.end()?;
    Ok(error)
}

/// Returns Go's name for the JSON type that starts with the byte `first`, or `None` for `null` and invalid bytes.
pub(super) fn json_type_name(first: u8) -> Option<&'static str> {
    match first {
        b'"' => Some("string"),
        b'{' => Some("object"),
        b'[' => Some("array"),
        b't' | b'f' => Some("bool"),
        b'-' | b'0'..=b'9' => Some("number"),
        _ => None,
    }
}
