//! The stored format: `0x01`, little-endian `u32` offset, JSON without `metadata.resourceVersion`.
//!
//! The offset, from the start of the JSON, is where `"resourceVersion":"<mod revision>",` belongs. The front-end
//! splices it in once, when the object arrives.

use core::fmt::NumBuffer;

use bytes::Bytes;

const FORMAT: u8 = 1;
const HEADER_LEN: usize = 5;

/// The value is not in the stored format.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ValueError {
    #[error("value of {0} bytes is too short")]
    Short(usize),
    #[error("value has the unknown format {0}")]
    Format(u8),
    #[error("offset {offset} is beyond the value's {len} bytes")]
    Offset { offset: u32, len: usize },
    #[error("value is not UTF-8")]
    Encoding,
}

/// Builds the stored value of `json`, which lacks `metadata.resourceVersion`. `offset` is where that field is inserted.
pub fn pack(json: &[u8], offset: u32) -> Bytes {
    let mut value = Vec::with_capacity(HEADER_LEN + json.len());
    value.push(FORMAT);
    value.extend_from_slice(&offset.to_le_bytes());
    value.extend_from_slice(json);
    Bytes::from(value)
}

/// Splits a stored value into the offset of the resourceVersion and the JSON.
pub fn unpack(value: &[u8]) -> Result<(u32, &[u8]), ValueError> {
    let Some((header, json)) = value.split_at_checked(HEADER_LEN) else {
        return Err(ValueError::Short(value.len()));
    };
    if header[0] != FORMAT {
        return Err(ValueError::Format(header[0]));
    }

    let offset = u32::from_le_bytes([header[1], header[2], header[3], header[4]]);
    if offset as usize > json.len() {
        return Err(ValueError::Offset { offset, len: json.len() });
    }
    Ok((offset, json))
}

/// The JSON of an object with its resourceVersion in place. `offset` is clamped to the text.
pub fn splice(json: &[u8], offset: u32, revision: u64) -> Bytes {
    let (head, tail) = json.split_at((offset as usize).min(json.len()));
    [head, revision_member(revision).as_bytes(), tail].concat().into()
}

/// Reverses [`splice`]: removes the resourceVersion and returns the stored value.
pub fn unsplice(json: &[u8], offset: u32, revision: u64) -> Bytes {
    let start = (offset as usize).min(json.len());
    let end = (start + revision_member(revision).len()).min(json.len());
    let mut value = Vec::with_capacity(HEADER_LEN + json.len() - (end - start));
    value.push(FORMAT);
    value.extend_from_slice(&offset.to_le_bytes());
    value.extend_from_slice(&json[..start]);
    value.extend_from_slice(&json[end..]);
    Bytes::from(value)
}

/// The text that [`splice`] inserts.
pub(crate) fn revision_member(revision: u64) -> String {
    ["\"resourceVersion\":\"", revision.format_into(&mut NumBuffer::new()), "\","].concat()
}

/// Returns the stored value for one of kuorum's own keys that has nothing but a name.
pub fn named(name: &str) -> Bytes {
    const HEAD: &str = r#"{"metadata":{"#;
    let name = kuorum_schema::Value::from(name);
    pack(format!("{HEAD}\"name\":{name}}}}}").as_bytes(), HEAD.len() as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    const JSON: &[u8] = br#"{"kind":"Pod","metadata":{"name":"a","uid":"u"}}"#;
    const OFFSET: u32 = 37;

    #[test]
    fn pack_then_unpack_gives_the_parts() {
        let value = pack(JSON, OFFSET);
        assert_eq!(unpack(&value), Ok((OFFSET, JSON)));
    }

    #[test]
    fn splice_inserts_resource_version_at_offset() {
        let spliced = splice(JSON, OFFSET, 120);
        assert_eq!(spliced, &br#"{"kind":"Pod","metadata":{"name":"a","resourceVersion":"120","uid":"u"}}"#[..]);
    }

    #[test]
    fn unsplice_reverses_splice() {
        for old in [0, 9, 10, 99, 100, u64::MAX] {
            let spliced = splice(JSON, OFFSET, old);
            assert_eq!(unsplice(&spliced, OFFSET, old), pack(JSON, OFFSET));
        }
    }

    #[test]
    fn malformed_values_are_rejected() {
        assert_eq!(unpack(&[1, 0]), Err(ValueError::Short(2)));
        assert_eq!(unpack(&[7, 0, 0, 0, 0, b'{']), Err(ValueError::Format(7)));
        assert_eq!(unpack(&[1, 9, 0, 0, 0, b'{']), Err(ValueError::Offset { offset: 9, len: 1 }));
    }
}
