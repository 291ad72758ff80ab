//! Raw JSON, which Go stores without parsing it. Controllers compare the data of a ControllerRevision byte by byte.

use super::{document, print};
use crate::Value;
use crate::model::lazy::Source;

/// Makes a list or map remember the JSON from which it was decoded, if printing it would give another text.
pub(crate) fn keep_text(value: Value, sent: &[u8]) -> Value {
    let json = compact(sent);
    let mut printed = Vec::with_capacity(sent.len());
    print(&value, &mut printed);

    // Every reader of the stored text must see the value that was validated.
    let is_unambiguous = || document::parse_strictly(&json).is_some_and(|parsed| parsed.duplicates.is_empty());
    if printed == sent || !is_unambiguous() {
        return value;
    }

    let removed_bytes = sent.len().saturating_sub(json.len()) as u32;
    let mut source = Source::printed(String::from_utf8_lossy_owned(json));
    source.removed_bytes = removed_bytes;
    value.with_source(source)
}

/// Returns the size of raw JSON with the space that the request had between its tokens, which Go's limits count.
pub fn size_as_sent(raw: &Value) -> usize {
    raw.to_string().len() + raw.source().map_or(0, |source| source.removed_bytes as usize)
}

/// Removes the space between tokens and escapes HTML, as Go does with raw JSON.
pub(crate) fn compact(json: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(json.len());
    let mut in_string = false;
    let mut is_escaped = false;
    for &byte in json {
        in_string ^= byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        match byte {
            b'<' | b'>' | b'&' => out.extend(format!("\\u{byte:04x}").bytes()),
            _ if in_string || !byte.is_ascii_whitespace() => out.push(byte),
            _ => {}
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use crate::{catalog, codec, protobuf};

    #[test]
    fn the_size_of_raw_json_includes_its_spaces() {
        let schema = catalog().kind("apps", "v1", "ControllerRevision").unwrap();
        let revision = codec::decode_json(br#"{"data": { "a": 1 } }"#, &schema).unwrap().value;
        assert_eq!(codec::size_as_sent(&revision["data"]), 10);
    }

    #[test]
    fn raw_json_keeps_its_keys_and_numbers() {
        let schema = catalog().kind("apps", "v1", "ControllerRevision").unwrap();
        for (sent, expected) in [(r#"{"z": 1.0, "a": 1}"#, r#"{"z":1.0,"a":1}"#), (r#"{"a":1,"a":2}"#, r#"{"a":2}"#)] {
            let revision = codec::decode_json(format!(r#"{{"data":{sent}}}"#).as_bytes(), &schema)
                .unwrap()
                .value;
            let mut message = Vec::new();
            let mut json = Vec::new();
            protobuf::encode(&revision, &schema, &mut message);
            codec::encode(&protobuf::decode(&message, &schema).unwrap(), &schema, &mut json);
            assert!(String::from_utf8(json).unwrap().contains(expected), "{sent}");
        }
    }
}
