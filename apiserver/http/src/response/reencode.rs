//! Converts compact JSON to indented JSON, YAML or CBOR while the response is sent.
//!
//! Indentation can make a deeply nested object 250 times as large, so no more than one part of the output is ever held.

use std::sync::Arc;

use bytes::Bytes;
use kuorum_schema::codec::Indenter;
use kuorum_schema::{Map, Value, cbor, codec, yaml};

use super::parse_own;
use crate::body::Body;

/// The size of a part. A shorter body is one buffer with a `Content-Length`.
pub const PART_BYTES: usize = 128 << 10;
/// So much JSON is indented at a time. At the greatest depth, the output is about one part.
const INDENTED_BYTES: usize = 256;

/// Indents a JSON document that arrives in pieces.
pub fn indented(mut pieces: impl Iterator<Item = Bytes> + Send + 'static) -> Body {
    let mut indenter = Indenter::default();
    let mut piece = Bytes::new();
    body(move |out| {
        if piece.is_empty() {
            piece = pieces.next()?;
        }
        indenter.write(&piece.split_to(piece.len().min(INDENTED_BYTES)), out);
        Some(())
    })
}

/// Writes JSON documents as YAML, one after the other and without a separator.
pub fn yaml(documents: impl Iterator<Item = Arc<str>> + Send + 'static) -> Body {
    let mut writers = documents.map(yaml::Writer::new);
    let mut writer = yaml::Writer::default();
    let mut text = String::new();
    body(move |out| {
        text.clear();
        if !writer.write_next(&mut text) {
            writer = writers.next()?;
        }
        out.extend_from_slice(text.as_bytes());
        Some(())
    })
}

/// A list whose items are rendered one at a time.
pub struct List<I> {
    /// The JSON of the list without its items.
    pub envelope: Vec<u8>,
    /// The member that holds the items.
    pub items_key: &'static str,
    /// The number of items, at least one.
    pub len: usize,
    /// The JSON of each item.
    pub items: I,
}

impl<I: Iterator<Item = Vec<u8>> + Send + 'static> List<I> {
    /// A YAML mapping is the concatenation of its members, and a sequence that of its items.
    pub fn into_yaml(self) -> Body {
        let document = |members: Map| {
            let mut json = Vec::new();
            (!members.is_empty()).then(|| codec::print(&Value::Object(members), &mut json))?;
            Some(json)
        };
        let [before, after] = self.other_members().map(document);
        let key = self.items_key;
        let items = self.items.enumerate().map(move |(index, item)| match index {
            0 => [b"{\"", key.as_bytes(), b"\":[", &item, b"]}"].concat(),
            _ => [b"[", &item[..], b"]"].concat(),
        });

        let documents = before.into_iter().chain(items).chain(after);
        yaml(documents.map(|json| String::from_utf8_lossy(&json).into()))
    }

    pub fn into_cbor(self) -> Body {
        let [before, after] = self.other_members();
        let (head, tail) = cbor::around_list(&before, self.items_key, self.len, &after);
        let schema =
            cbor::built_in_type(&parse_own(&self.envelope)).and_then(|list| list.at_path(&[self.items_key, "*"]));
        let mut head = Some(head);
        let mut items = self.items;
        let mut tail = Some(tail);
        body(move |out| {
            if let Some(head) = head.take() {
                out.extend(head);
            } else if let Some(item) = items.next() {
                cbor::encode_item(&parse_own(&item), schema.as_deref(), out);
            } else {
                out.extend(tail.take()?);
            }
            Some(())
        })
    }

    /// Returns the members that precede the items in sorted order, and those that follow them.
    fn other_members(&self) -> [Map; 2] {
        let envelope = parse_own(&self.envelope);
        [std::cmp::Ordering::Less, std::cmp::Ordering::Greater].map(|side| {
            let members = envelope.as_object().into_iter().flatten();
            let on_side = members.filter(|(key, _)| str::cmp(key, self.items_key) == side);
            on_side.map(|(key, value)| (key.clone(), value.clone())).collect()
        })
    }
}

/// Returns the body that `write` appends piece by piece, until it returns `None`.
fn body(mut write: impl FnMut(&mut Vec<u8>) -> Option<()> + Send + 'static) -> Body {
    let mut is_done = false;
    let mut parts = std::iter::from_fn(move || {
        let mut part = Vec::new();
        while !is_done && part.len() < PART_BYTES {
            is_done = write(&mut part).is_none();
        }
        (!part.is_empty()).then(|| Bytes::from(part))
    });

    let first = parts.next().unwrap_or_default();
    if first.len() < PART_BYTES {
        Body::full(first)
    } else {
        Body::pull(std::iter::once(first).chain(parts))
    }
}
