//! Converts YAML to JSON values, like `sigs.k8s.io/yaml` (go-yaml v2).
//!
//! Supports YAML 1.1 scalars (`yes`, `0777`, `~`), merge keys, anchors, and aliases with bounded expansion. Nesting
//! uses an explicit stack, so no input can overflow the call stack.

mod error;
mod parser;
mod scalar;
mod scanner;
pub mod source;
mod writer;

use std::collections::HashMap;

use crate::codec::{self, DOCUMENT_DEPTH_MAX, DecodeError, Decoded, STRICT_ERRORS_MAX, document, too_deep};
use crate::{Map, Schema, Value, gofmt};
pub use error::YamlError;
use parser::{Event, Parser, Properties};
use scalar::Scalar;
pub use writer::{Writer, write};

/// Maximum number of bytes that aliases may add to a document: a few times the size of the largest request.
pub const ALIAS_BYTES_MAX: usize = 16 * 1024 * 1024;

/// Maximum total size of anchored values. Each is kept as a copy, and nested anchors multiply the copies.
const ANCHOR_BYTES_MAX: usize = 4 * ALIAS_BYTES_MAX;

/// A document of a YAML stream.
#[derive(Debug, Default)]
pub struct Document {
    /// Its value; `null` when the stream is empty.
    pub value: Value,
    /// Errors for duplicate keys, of which the last wins: `line 4: key "k" already set in map`.
    pub duplicates: Vec<String>,
    /// The line on which it begins, from 1.
    pub line: usize,
}

impl Document {
    /// Returns the error of go-yaml's strict mode if there are duplicate keys.
    pub fn strict_error(&self) -> Option<String> {
        duplicate_keys_error(&self.duplicates)
    }
}

/// Joins [`Document::duplicates`] into the one error of go-yaml's strict mode.
pub fn duplicate_keys_error(duplicates: &[String]) -> Option<String> {
    let list = duplicates.join("\n  ");
    (!list.is_empty()).then(|| format!("yaml: unmarshal errors:\n  {list}"))
}

/// Splits a stream before each `---` that begins a document. The first part may be empty.
pub fn split_documents(stream: &str) -> Vec<&str> {
    let mut documents = Vec::new();
    let mut start = 0;
    let mut offset = 0;
    for line in stream.split_inclusive('\n') {
        if line
            .strip_prefix("---")
            .is_some_and(|rest| rest.chars().next().is_none_or(char::is_whitespace))
        {
            documents.push(&stream[start..offset]);
            start = offset;
        }
        offset += line.len();
    }

    documents.push(&stream[start..]);
    documents
}

/// Reads the first document of `yaml`.
///
/// Errors print as go-yaml's (`yaml: line 3: mapping values are not allowed in this context`); the callers that wrap
/// them put `error converting YAML to JSON: ` before.
pub fn to_json(yaml: &[u8]) -> Result<Document, YamlError> {
    let text = error::read(yaml)?;
    if let Some(value) = read_json(&text) {
        return Ok(Document { value, duplicates: Vec::new(), line: 1 });
    }
    Ok(next_document(&mut Parser::new(&text))?.unwrap_or_default())
}

/// Reads the documents of `yaml` that are not empty. An error is the last item, because the rest cannot be parsed.
pub fn documents(yaml: &[u8]) -> Vec<Result<Document, YamlError>> {
    let text = match error::read(yaml) {
        Ok(text) => text,
        Err(error) => return vec![Err(error)],
    };

    let mut parser = Parser::new(&text);
    let mut documents = Vec::new();
    loop {
        match next_document(&mut parser) {
            Ok(Some(document)) if document.value.is_null() => {}
            Ok(Some(document)) => documents.push(Ok(document)),
            Ok(None) => return documents,
            Err(error) => {
                documents.push(Err(error));
                return documents;
            }
        }
    }
}

/// Returns `None` at the end of the stream.
fn next_document(parser: &mut Parser<'_>) -> Result<Option<Document>, YamlError> {
    let mut builder = Builder::default();
    let mut start = 0;
    loop {
        let (event, line) = parser.next()?;
        match event {
            Event::DocumentStart => start = line,
            Event::DocumentEnd => break,
            Event::StreamEnd => return Ok(None),
            // The rest is only parsed, because upstream's errors about it come first.
            _ if builder.abandoned => {}
            _ => builder.handle_event(event, line)?,
        }
    }

    // go-yaml decodes after it has parsed, so syntax errors anywhere win over these.
    match builder.failure {
        Some(failure) => Err(failure),
        None => Ok(Some(Document {
            value: builder.root,
            duplicates: builder.duplicates,
            line: start + 1,
        })),
    }
}

/// Decodes the first document of a YAML stream. Duplicate keys are strict errors with the YAML library's message.
pub fn decode(yaml: &[u8], schema: &Schema) -> Result<Decoded, DecodeError> {
    let document = to_json(yaml).map_err(|error| DecodeError::Syntax(error.to_string()))?;
    let mut decoded = codec::decode_value(&document.value, schema)?;
    let duplicates = document.duplicates.into_iter().take(STRICT_ERRORS_MAX);
    decoded.strict_errors.splice(0..0, duplicates);
    Ok(decoded)
}

/// Fast path for JSON, which clients often send as YAML and which parses ten times faster. Input with duplicate keys or
/// YAML-specific behavior is left to the YAML parser.
fn read_json(text: &str) -> Option<Value> {
    if !text.starts_with('{') || !is_same_in_yaml(text) {
        return None;
    }
    let parsed = document::parse_strictly(text.as_bytes()).filter(|parsed| parsed.duplicates.is_empty())?;
    let mut value = parsed.value;
    normalize_whole_floats(&mut value);
    Some(value)
}

/// Returns whether JSON text has the same meaning in YAML 1.1, which rejects escaped surrogates, escaped slashes and
/// trailing tabs, and has more kinds of line breaks.
fn is_same_in_yaml(json: &str) -> bool {
    !json.contains(['\u{85}', '\u{2028}', '\u{2029}'])
        && !json.contains("\\ud")
        && !json.contains("\\uD")
        && !json.contains("\\/")
        && json.rsplit('}').next().is_none_or(|tail| !tail.contains('\t'))
}

/// Converts whole floats to integers, as Go's YAML-to-JSON conversion does.
fn normalize_whole_floats(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(normalize_whole_floats),
        Value::Object(fields) => fields.values_mut().for_each(normalize_whole_floats),
        Value::Number(number) if number.is_f64() => {
            if let Some(Ok(whole)) = number.as_f64().map(|float| Scalar::Float(float).into_json()) {
                *value = whole;
            }
        }
        _ => {}
    }
}

/// A finished value and how many nodes it has.
#[derive(Clone)]
struct SizedNode {
    node: Node,
    nodes: usize,
    /// The size of its text plus a fixed overhead per node.
    bytes: usize,
    /// Its nesting depth.
    depth: usize,
}

#[derive(Clone)]
enum Node {
    Scalar(Scalar),
    Collection(Value),
}

/// A collection that is being read.
struct Frame<'t> {
    anchor: Option<&'t str>,
    nodes: usize,
    bytes: usize,
    depth: usize,
    /// The 0-based start line. An error about a value reports the value's first line.
    line: usize,
    kind: FrameKind,
}

enum FrameKind {
    Sequence(Vec<Value>),
    Mapping { fields: Map, key: KeyState },
}

/// The role of the next node in a mapping.
enum KeyState {
    /// A key.
    None,
    /// The value of this key. `formatted` is the key as Go prints it.
    Name { name: String, formatted: String },
    /// The value of a merge key.
    Merge,
    /// The value of an invalid key, whose error is already recorded.
    Invalid,
}

#[derive(Default)]
struct Builder<'t> {
    stack: Vec<Frame<'t>>,
    root: Value,
    /// Values by anchor. `None` while the value is being read, when an alias to it would be cyclic.
    anchors: HashMap<&'t str, Option<SizedNode>>,
    duplicates: Vec<String>,
    failure: Option<YamlError>,
    /// The total node count and the count of nodes from aliases, for go-yaml's alias limit.
    decoded: usize,
    aliased: usize,
    aliased_bytes: usize,
    anchored_bytes: usize,
    /// The document has exceeded a limit, and nothing more is built.
    abandoned: bool,
}

impl<'t> Builder<'t> {
    fn handle_event(&mut self, event: Event<'t>, line: usize) -> Result<(), YamlError> {
        match event {
            Event::Scalar { value, plain, properties } => self.handle_scalar(&value, plain, &properties, line),
            Event::Alias(anchor) => self.handle_alias(anchor, line)?,
            Event::SequenceStart(properties) => {
                self.open_collection(properties.anchor, FrameKind::Sequence(Vec::new()), line);
            }
            Event::MappingStart(properties) => {
                self.open_collection(
                    properties.anchor,
                    FrameKind::Mapping { fields: Map::new(), key: KeyState::None },
                    line,
                );
            }
            Event::CollectionEnd => self.close_collection(),
            Event::DocumentStart | Event::DocumentEnd | Event::StreamEnd => {}
        }
        Ok(())
    }

    fn handle_scalar(&mut self, text: &str, plain: bool, properties: &Properties<'t>, line: usize) {
        let tag = properties.tag.as_deref();
        if self.expects_key() && scalar::is_merge(text, plain, tag) {
            self.set_key(KeyState::Merge);
            return;
        }

        self.decoded += 1;
        let resolved = scalar::resolve(text, plain, tag).unwrap_or_else(|message| {
            self.fail(YamlError::Decode(message));
            Scalar::Null
        });
        let sized = SizedNode {
            node: Node::Scalar(resolved),
            nodes: 1,
            bytes: text.len() + NODE_BYTES,
            depth: 0,
        };
        self.finish(sized, properties.anchor, line);
    }

    fn handle_alias(&mut self, anchor: &'t str, line: usize) -> Result<(), YamlError> {
        let sized = match self.anchors.get(anchor) {
            Some(Some(sized)) => sized,
            Some(None) => {
                self.fail(YamlError::Decode(format!("anchor '{anchor}' value contains itself")));
                self.finish(
                    SizedNode {
                        node: Node::Scalar(Scalar::Null),
                        nodes: 1,
                        bytes: NODE_BYTES,
                        depth: 0,
                    },
                    None,
                    line,
                );
                return Ok(());
            }
            None => return Err(YamlError::Syntax(format!("unknown anchor '{anchor}' referenced"))),
        };

        self.decoded += sized.nodes;
        self.aliased += sized.nodes;
        self.aliased_bytes += sized.bytes;

        if self.aliased_bytes > ALIAS_BYTES_MAX || is_excessive_aliasing(self.aliased, self.decoded) {
            return Err(YamlError::Decode("document contains excessive aliasing".to_owned()));
        }

        let sized = sized.clone();
        self.finish(sized, None, line);
        Ok(())
    }

    fn open_collection(&mut self, anchor: Option<&'t str>, kind: FrameKind, line: usize) {
        if self.stack.len() >= DOCUMENT_DEPTH_MAX {
            return self.abandon(too_deep(DOCUMENT_DEPTH_MAX));
        }

        if let Some(anchor) = anchor {
            self.anchors.insert(anchor, None);
        }
        self.decoded += 1;
        self.stack
            .push(Frame { anchor, nodes: 1, bytes: NODE_BYTES, depth: 1, line, kind });
    }

    fn close_collection(&mut self) {
        let Some(frame) = self.stack.pop() else { return };
        let value = match frame.kind {
            FrameKind::Sequence(items) => Value::from(items),
            FrameKind::Mapping { fields, .. } => Value::Object(fields),
        };
        let sized = SizedNode {
            node: Node::Collection(value),
            nodes: frame.nodes,
            bytes: frame.bytes,
            depth: frame.depth,
        };
        self.finish(sized, frame.anchor, frame.line);
    }

    /// Attaches a finished value to its parent, or makes it the root.
    fn finish(&mut self, sized: SizedNode, anchor: Option<&'t str>, line: usize) {
        // An alias can make the value deeper than the source text.
        if self.stack.len() + sized.depth > DOCUMENT_DEPTH_MAX {
            return self.abandon(too_deep(DOCUMENT_DEPTH_MAX));
        }

        if let Some(anchor) = anchor {
            self.anchored_bytes += sized.bytes;
            if self.anchored_bytes > ANCHOR_BYTES_MAX {
                return self.abandon(format!("anchored values exceed the limit of {ANCHOR_BYTES_MAX} bytes"));
            }
            self.anchors.insert(anchor, Some(sized.clone()));
        }

        let Some(frame) = self.stack.last_mut() else {
            self.root = self.value_of(sized.node);
            return;
        };

        frame.nodes += sized.nodes;
        frame.bytes += sized.bytes;
        frame.depth = frame.depth.max(sized.depth + 1);

        let key = match &mut frame.kind {
            FrameKind::Sequence(_) => None,
            FrameKind::Mapping { key, .. } => Some(std::mem::replace(key, KeyState::None)),
        };

        match key {
            None => {
                let value = self.value_of(sized.node);
                if let Some(Frame { kind: FrameKind::Sequence(items), .. }) = self.stack.last_mut() {
                    items.push(value);
                }
            }
            Some(KeyState::None) => {
                let key = self.key_of(sized.node);
                self.set_key(key);
            }
            Some(KeyState::Invalid) => {}
            Some(KeyState::Merge) => self.merge(sized.node),
            Some(KeyState::Name { name, formatted }) => {
                let value = self.value_of(sized.node);
                let Some(Frame { kind: FrameKind::Mapping { fields, .. }, .. }) = self.stack.last_mut() else {
                    return;
                };

                if fields.insert(name, value).is_some() {
                    self.duplicates
                        .push(format!("line {}: key {formatted} already set in map", line + 1));
                }
            }
        }
    }

    fn expects_key(&self) -> bool {
        matches!(self.stack.last(), Some(Frame { kind: FrameKind::Mapping { key: KeyState::None, .. }, .. }))
    }

    fn set_key(&mut self, new: KeyState) {
        if let Some(Frame { kind: FrameKind::Mapping { key, .. }, .. }) = self.stack.last_mut() {
            *key = new;
        }
    }

    /// Converts a node to a JSON key. Numbers and booleans become strings, as in sigs.k8s.io/yaml.
    fn key_of(&mut self, node: Node) -> KeyState {
        match node {
            Node::Scalar(scalar) => match scalar.into_key() {
                Ok((name, formatted)) => KeyState::Name { name, formatted },
                Err(message) => {
                    self.fail(YamlError::Convert(message));
                    KeyState::Invalid
                }
            },
            Node::Collection(value) => {
                self.fail(YamlError::Decode(format!("invalid map key: {}", gofmt::format_go_syntax(&value))));
                KeyState::Invalid
            }
        }
    }

    fn value_of(&mut self, node: Node) -> Value {
        match node {
            Node::Collection(value) => value,
            Node::Scalar(scalar) => scalar.into_json().unwrap_or_else(|message| {
                self.fail(YamlError::Convert(message));
                Value::Null
            }),
        }
    }

    /// Handles `<<: *a` and `<<: [*a, *b]`, where the first source wins. As in go-yaml v2, a merge overrides the keys
    /// before it.
    fn merge(&mut self, node: Node) {
        let sources = match node {
            Node::Collection(Value::Object(source)) => vec![source],
            Node::Collection(Value::Array(items)) if items.iter().all(Value::is_object) => items
                .into_iter()
                .rev()
                .filter_map(|item| if let Value::Object(source) = item { Some(source) } else { None })
                .collect(),
            _ => {
                self.fail(YamlError::Decode("map merge requires map or sequence of maps as the value".to_owned()));
                return;
            }
        };

        if let Some(Frame { kind: FrameKind::Mapping { fields, .. }, .. }) = self.stack.last_mut() {
            for mut source in sources {
                // Move the smaller map; otherwise each level of nested merges would move all entries again.
                if source.len() <= fields.len() {
                    fields.extend(source);
                    continue;
                }

                std::mem::swap(fields, &mut source);
                for (name, value) in source {
                    fields.entry(name).or_insert(value);
                }
            }
        }
    }

    fn abandon(&mut self, reason: String) {
        self.fail(YamlError::Decode(reason));
        self.abandoned = true;
    }

    /// Keeps the first failure.
    fn fail(&mut self, failure: YamlError) {
        self.failure.get_or_insert(failure);
    }
}

/// The estimated overhead of a node, excluding its text.
const NODE_BYTES: usize = 64;

/// go-yaml's guard against "billion laughs" attacks: the allowed share of aliased nodes shrinks as the document grows.
fn is_excessive_aliasing(aliased: usize, decoded: usize) -> bool {
    const SMALL: f64 = 400_000.0;
    const LARGE: f64 = 4_000_000.0;

    if aliased <= 100 || decoded <= 1000 {
        return false;
    }

    let nodes = decoded as f64;
    let allowed = if nodes <= SMALL {
        0.99
    } else if nodes >= LARGE {
        0.10
    } else {
        0.99 - 0.89 * (nodes - SMALL) / (LARGE - SMALL)
    };
    aliased as f64 / nodes > allowed
}

#[cfg(test)]
mod tests;
