//! JSON Patch (RFC 6902), with the deviations that Kubernetes clients rely on.
//!
//! Upstream's library, evanphx/json-patch, is laxer than the RFC: a path may lack its first slash, a missing member
//! reads as `null`, `replace` creates missing members, and negative indices count from the end. Upstream's limits apply
//! too.

use crate::{Map, Value};

use super::numbers::NumberLiterals;
use super::{PATCH_DEPTH_MAX, PatchError};
use crate::codec::document;
use crate::codec::{depth, too_deep};
use crate::gofmt::json_kind;

/// Maximum number of operations in a patch. Upstream: `maxJSONPatchOperations`.
pub const OPERATIONS_MAX: usize = 10_000;
/// Maximum number of JSON bytes that the `copy` operations of a patch may add. Without it, a small patch could exhaust
/// memory by copying its own copies.
pub const COPIED_BYTES_MAX: usize = 3 * 1024 * 1024;

/// Limit on the work of a patch beyond its own size: shifted list items, plus document bytes that are measured again
/// after a move. 10,000 operations on the first item of a list of 10,000 stay within it.
const STEPS_MAX: usize = 200_000_000;

/// The cost of measuring one byte of a document, in shifted items.
const STEPS_PER_BYTE: usize = 4;

/// A decoded JSON Patch.
#[derive(Clone, Debug, PartialEq)]
pub struct JsonPatch {
    operations: Vec<Operation>,
    numbers: NumberLiterals,
    /// Errors that `fieldValidation=Strict` rejects and `Warn` reports: `json patch unknown field "[0].x"`.
    pub strict_errors: Vec<String>,
}

/// Decodes `patch` and applies it to `doc`.
pub fn apply(doc: &Value, patch: &[u8]) -> Result<Value, PatchError> {
    JsonPatch::decode(patch)?.apply(doc.clone())
}

#[derive(Clone, Debug, PartialEq)]
struct Operation {
    kind: Kind,
    /// `None` if the patch has none or `null`.
    path: Option<String>,
    from: Option<String>,
    /// A missing value is `null`, as in upstream's library.
    value: Value,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Kind {
    Add,
    Remove,
    Replace,
    Move,
    Copy,
    Test,
    Unknown(String),
}

/// Why an operation does not apply.
enum OperationError {
    /// The parent of this path does not exist.
    MissingPath(String),
    TestFailed,
    /// The message of upstream's library.
    Other(String),
}

impl From<String> for OperationError {
    fn from(message: String) -> Self {
        OperationError::Other(message)
    }
}

impl JsonPatch {
    /// Decodes a patch. `null` has no operations.
    pub fn decode(patch: &[u8]) -> Result<Self, PatchError> {
        let bad_request = |message: String| PatchError::BadRequest(format!("error decoding patch: {message}"));
        let document = document::parse(patch).map_err(bad_request)?;
        let items = match document.value {
            Value::Null => Vec::new(),
            Value::Array(items) => items.into_vec(),
            other => {
                let kind = json_kind(&other);
                return Err(bad_request(format!(
                    "json: cannot unmarshal {kind} into Go value of type []handlers.jsonPatchOp"
                )));
            }
        };

        let mut strict_errors = Vec::new();
        let mut duplicates = document.duplicates.iter().peekable();
        let mut operations = Vec::with_capacity(items.len());
        for (index, item) in items.into_iter().enumerate() {
            // Errors are reported in the order of the operations.
            while let Some(path) = duplicates.next_if(|path| path.starts_with(&format!("[{index}]"))) {
                strict_errors.push(format!("json patch duplicate field {path:?}"));
            }
            operations.push(Operation::decode(item, index, &mut strict_errors).map_err(bad_request)?);
        }

        if operations.len() > OPERATIONS_MAX {
            return Err(PatchError::TooLarge(format!(
                "The allowed maximum operations in a JSON patch is {OPERATIONS_MAX}, got {}",
                operations.len()
            )));
        }

        Ok(JsonPatch {
            operations,
            numbers: NumberLiterals::find(patch),
            strict_errors,
        })
    }

    /// Decodes the patch of an admission webhook, which upstream passes to its library without the checks of a PATCH
    /// request: it may have any number of operations, and a member of the wrong type only matters if it is needed.
    pub fn decode_from_webhook(patch: &[u8]) -> Result<Self, String> {
        let wrong_type = |value: &Value, name: &str| {
            format!("json: cannot unmarshal {} into Go value of type jsonpatch.{name}", json_kind(value))
        };
        let items = match document::parse(patch)?.value {
            Value::Null => Vec::new(),
            Value::Array(items) => items.into_vec(),
            other => return Err(wrong_type(&other, "Patch")),
        };

        let operation = |mut item: Value| {
            match &mut item {
                Value::Object(members) => members.retain(|name, value| name == "value" || value.is_string()),
                Value::Null => {}
                other => return Err(wrong_type(other, "Operation")),
            }
            Operation::decode(item, 0, &mut Vec::new())
        };

        let operations = items.into_iter().map(operation).collect::<Result<_, _>>()?;
        Ok(JsonPatch {
            operations,
            numbers: NumberLiterals::find(patch),
            strict_errors: Vec::new(),
        })
    }

    /// Whether the patch does nothing.
    pub fn is_empty(&self) -> bool {
        self.operations.is_empty()
    }

    /// Returns a copy whose values come from `operations`, another reading of the same patch.
    pub(super) fn with_values_of(&self, operations: &Value) -> Self {
        let mut patch = self.clone();
        for (index, operation) in patch.operations.iter_mut().enumerate() {
            operation.value = operations[index]["value"].clone();
        }
        patch
    }

    /// Serializes the patched document.
    pub fn print(&self, patched: &Value) -> Vec<u8> {
        let mut json = Vec::with_capacity(1024);
        self.numbers.print(patched, &mut json);
        json
    }

    /// Applies all operations, in order, or none.
    pub fn apply(&self, mut doc: Value) -> Result<Value, PatchError> {
        let mut budget = Budget { copied: 0, steps: 0, depth: depth(&doc) };
        for operation in &self.operations {
            operation
                .apply(&mut doc, &mut budget)
                .map_err(|error| operation.patch_error(error))?;
            budget.check()?;
        }
        Ok(doc)
    }
}

/// The resources that the operations of one patch have consumed.
struct Budget {
    /// Bytes of JSON that `copy` has added.
    copied: usize,
    /// See [`STEPS_MAX`].
    steps: usize,
    /// An upper bound on the depth of the document.
    depth: usize,
}

impl Budget {
    fn record_copy(&mut self, value: &Value) -> Result<(), String> {
        self.copied += json_length(value);
        if self.copied > COPIED_BYTES_MAX {
            return Err(format!(
                "unable to complete the copy, the accumulated size increase of copy is {}, exceeding the limit \
                 {COPIED_BYTES_MAX}",
                self.copied
            ));
        }
        Ok(())
    }

    /// Records that a value of depth `value_depth` is now at `path`. Without this, repeated moves could nest the
    /// document one level deeper with every operation.
    fn track_depth(&mut self, doc: &Value, path: &str, value_depth: usize) {
        self.depth = self.depth.max(levels(path) + value_depth);
        if self.depth > PATCH_DEPTH_MAX {
            // Moves inflate the estimate, so measure the actual depth.
            self.depth = depth(doc);
            self.steps += STEPS_PER_BYTE * json_length(doc);
        }
    }

    fn check(&self) -> Result<(), PatchError> {
        if self.depth > PATCH_DEPTH_MAX {
            return Err(PatchError::BadRequest(format!("the patched document {}", too_deep(PATCH_DEPTH_MAX))));
        }
        if self.steps > STEPS_MAX {
            return Err(PatchError::TooLarge(format!("the JSON patch exceeds the limit of {STEPS_MAX} moved items")));
        }
        Ok(())
    }
}

/// How many containers a path leads through.
fn levels(path: &str) -> usize {
    path.bytes().filter(|&b| b == b'/').count()
}

impl Operation {
    fn decode(item: Value, index: usize, strict_errors: &mut Vec<String>) -> Result<Self, String> {
        let mut fields = match item {
            Value::Null => Map::new(),
            Value::Object(fields) => fields,
            other => {
                let kind = json_kind(&other);
                return Err(format!("json: cannot unmarshal {kind} into Go value of type handlers.jsonPatchOp"));
            }
        };

        let mut text = |name: &str| match fields.remove(name) {
            None | Some(Value::Null) => Ok(None),
            Some(Value::String(text)) => Ok(Some(text.into_string())),
            Some(other) => {
                let kind = json_kind(&other);
                Err(format!("json: cannot unmarshal {kind} into Go struct field jsonPatchOp.{name} of type string"))
            }
        };

        let kind = text("op")?;
        let path = text("path")?;
        let from = text("from")?;
        let kind = match kind.as_deref() {
            Some("add") => Kind::Add,
            Some("remove") => Kind::Remove,
            Some("replace") => Kind::Replace,
            Some("move") => Kind::Move,
            Some("copy") => Kind::Copy,
            Some("test") => Kind::Test,
            other => Kind::Unknown(other.unwrap_or("unknown").to_owned()),
        };

        let value = fields.remove("value").unwrap_or_default();
        strict_errors.extend(
            fields
                .keys()
                .map(|name| format!("json patch unknown field \"[{index}].{name}\"")),
        );
        Ok(Operation { kind, path, from, value })
    }

    fn apply(&self, doc: &mut Value, budget: &mut Budget) -> Result<(), OperationError> {
        match &self.kind {
            Kind::Add => {
                let path = self.path()?;
                add(doc, path, self.value.clone(), budget)?;
                budget.track_depth(doc, path, depth(&self.value));
                Ok(())
            }
            Kind::Remove => remove(doc, self.path()?, budget).map(drop),
            Kind::Replace => {
                let path = self.path()?;
                replace(doc, path, &self.value)?;
                budget.track_depth(doc, path, depth(&self.value));
                Ok(())
            }
            Kind::Move => {
                let from = self.from()?;
                let path = self.path()?;
                let value = remove(doc, from, budget)?;
                add(doc, path, value, budget)?;
                budget.track_depth(doc, path, budget.depth.saturating_sub(levels(from)));
                Ok(())
            }
            Kind::Copy => {
                let from = self.from()?;
                let path = self.path()?;
                let value = get(doc, from)?;
                budget.record_copy(value)?;
                let value_depth = depth(value);
                let value = value.clone();
                add(doc, path, value, budget)?;
                budget.track_depth(doc, path, value_depth);
                Ok(())
            }
            Kind::Test => {
                let path = self.path()?;
                let actual = if path.is_empty() { &*doc } else { get(doc, path)? };
                if *actual == self.value {
                    Ok(())
                } else {
                    Err(OperationError::TestFailed)
                }
            }
            Kind::Unknown(kind) => Err(format!("Unexpected kind: {kind}").into()),
        }
    }

    /// Formats an error like upstream's library, because authors of webhooks and policies see it.
    fn patch_error(&self, error: OperationError) -> PatchError {
        let path = self.path.as_deref().unwrap_or_default();
        PatchError::Unprocessable(match (error, &self.kind) {
            (OperationError::TestFailed, _) => return PatchError::TestFailed(path.to_owned()),
            (OperationError::MissingPath(missing), _) => self.format_missing_path(&missing),
            (OperationError::Other(reason), Kind::Add) => format!("error in add for path: '{path}': {reason}"),
            (OperationError::Other(reason), Kind::Remove) => format!("error in remove for path: '{path}': {reason}"),
            (OperationError::Other(reason), _) => reason,
        })
    }

    fn format_missing_path(&self, missing: &str) -> String {
        let end = if self.from.as_deref() == Some(missing) {
            "from"
        } else {
            "destination"
        };

        let (name, detail) = match self.kind {
            Kind::Add => ("add", format!("doc is missing path: \"{missing}\"")),
            Kind::Remove => ("remove", format!("doc is missing path: \"{missing}\"")),
            Kind::Move => ("move", format!("doc is missing {end} path: {missing}")),
            Kind::Copy => ("copy", format!("doc is missing {end} path: {missing}")),
            Kind::Test => ("test", format!("is missing path: {missing}")),
            Kind::Replace | Kind::Unknown(_) => ("replace", format!("doc is missing path: {missing}")),
        };
        format!("{name} operation does not apply: {detail}: missing value")
    }

    fn path(&self) -> Result<&str, String> {
        self.path.as_deref().ok_or_else(|| "operation missing path field".to_owned())
    }

    fn from(&self) -> Result<&str, String> {
        self.from.as_deref().ok_or_else(|| "operation missing from field".to_owned())
    }
}

/// Returns the parent container of `path` and the last path segment.
///
/// Text before the first slash is ignored. A path without a slash is missing.
fn find_parent<'d>(doc: &'d mut Value, path: &str) -> Result<(&'d mut Value, String), OperationError> {
    let missing = || OperationError::MissingPath(path.to_owned());
    let (_, tail) = path.split_once('/').ok_or_else(missing)?;
    let mut container = doc;
    let mut segments = tail.split('/');
    let mut last = segments.next().unwrap_or_default();

    for (depth, segment) in segments.enumerate() {
        if depth >= PATCH_DEPTH_MAX {
            return Err(missing());
        }

        let key = unescape(last);
        container = match container {
            Value::Object(fields) => fields.get_mut(&key),
            Value::Array(items) => existing_index(&key, items.len()).ok().and_then(|at| items.get_mut(at)),
            _ => None,
        }
        .ok_or_else(missing)?;
        last = segment;
    }

    match container {
        Value::Object(fields) => fields.forget_text(),
        Value::Array(_) => {}
        _ => return Err(missing()),
    }
    Ok((container, unescape(last)))
}

/// The value at `path`; a missing member of an object reads as `null`.
fn get<'d>(doc: &'d mut Value, path: &str) -> Result<&'d Value, OperationError> {
    let (container, key) = find_parent(doc, path)?;
    match container {
        Value::Object(fields) => Ok(fields.get(&key).unwrap_or(&Value::Null)),
        Value::Array(items) => Ok(&items[existing_index(&key, items.len())?]),
        _ => Err(OperationError::MissingPath(path.to_owned())),
    }
}

fn add(doc: &mut Value, path: &str, value: Value, budget: &mut Budget) -> Result<(), OperationError> {
    let (container, key) = find_parent(doc, path)?;
    match container {
        Value::Object(fields) => {
            fields.insert(key, value);
        }
        Value::Array(items) if key == "-" => items.push(value),
        Value::Array(items) => {
            // An index may be one past the end; a negative one counts from there.
            let at = existing_index(&key, items.len() + 1)?;
            budget.steps += items.len() - at;
            items.insert(at, value);
        }
        _ => return Err(OperationError::MissingPath(path.to_owned())),
    }
    Ok(())
}

/// Removes and returns the value at `path`, which must exist.
fn remove(doc: &mut Value, path: &str, budget: &mut Budget) -> Result<Value, OperationError> {
    let (container, key) = find_parent(doc, path)?;
    match container {
        Value::Object(fields) => fields
            .remove(&key)
            .ok_or_else(|| format!("Unable to remove nonexistent key: {key}: missing value").into()),
        Value::Array(items) => {
            let at = existing_index(&key, items.len())?;
            budget.steps += items.len() - at;
            Ok(items.remove(at))
        }
        _ => Err(OperationError::MissingPath(path.to_owned())),
    }
}

fn replace(doc: &mut Value, path: &str, value: &Value) -> Result<(), OperationError> {
    if path.is_empty() {
        // Upstream's library ignores a replacement document that is not an object or a list.
        if matches!(value, Value::Object(_) | Value::Array(_)) {
            *doc = value.clone();
        }
        return Ok(());
    }

    let (container, key) = find_parent(doc, path)?;
    match container {
        Value::Object(fields) => {
            fields.insert(key, value.clone());
        }
        Value::Array(items) => {
            let at = existing_index(&key, items.len())?;
            items[at] = value.clone();
        }
        _ => return Err(OperationError::MissingPath(path.to_owned())),
    }
    Ok(())
}

/// An index below `len`; negative ones count from the end.
fn existing_index(key: &str, len: usize) -> Result<usize, String> {
    let index: i64 = key
        .parse()
        .map_err(|_| format!("value was not a proper array index: '{key}'"))?;
    let position = if index < 0 {
        index.checked_add_unsigned(len as u64)
    } else {
        Some(index)
    };
    position
        .and_then(|at| usize::try_from(at).ok())
        .filter(|&at| at < len)
        .ok_or_else(|| format!("Unable to access invalid index: {index}: invalid index referenced"))
}

/// Unescapes `~1` to a slash and `~0` to a tilde. Other tildes are literal.
fn unescape(segment: &str) -> String {
    let mut key = String::with_capacity(segment.len());
    let mut rest = segment;
    while let Some(at) = rest.find('~') {
        key.push_str(&rest[..at]);
        let (c, used) = match rest.as_bytes().get(at + 1) {
            Some(b'1') => ('/', 2),
            Some(b'0') => ('~', 2),
            _ => ('~', 1),
        };
        key.push(c);
        rest = &rest[at + used..];
    }

    key.push_str(rest);
    key
}

/// The number of bytes of a value's compact JSON.
pub(super) fn json_length(value: &Value) -> usize {
    struct Counter(usize);
    impl std::io::Write for Counter {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0 += bytes.len();
            Ok(bytes.len())
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    let mut counter = Counter(0);
    // A counter cannot fail, and every key is a string.
    _ = serde_json::to_writer(&mut counter, value);
    counter.0
}

#[cfg(test)]
mod tests;
