//! Key-value separation. A large value is written once, as a *blob row*. The current row and later the undo row only
//! refer to it, so an update neither reads nor copies the value that it replaces. See `docs/decisions/storage.md`.

use bytes::Bytes;
use kuorum_proto::release::BLOB_LEVEL;

use super::row::{EventRow, Meta, Object, Value};
use super::{Bounds, key};
use crate::engine::{Batch, Engine, Error, Read, Result};

/// Smaller values, such as Pods and Nodes, are cheaper to copy than to look up one by one in a scan.
pub const BLOB_BYTES_MIN: usize = 32 << 10;

/// Returns whether a new value gets a row of its own.
pub(super) fn is_blob(value: &[u8], feature_level: u64) -> bool {
    value.len() >= BLOB_BYTES_MIN && feature_level >= BLOB_LEVEL
}

/// Reads the blob to which a row of the same view refers.
pub(super) fn read(view: &dyn Read, user_key: &[u8], meta: Meta) -> Result<Vec<u8>> {
    view.get(&key::blob(user_key, meta.mod_revision))?
        .ok_or_else(|| missing_value(user_key, meta.mod_revision))
}

/// Returns an object's value, wherever it is stored.
pub(super) fn value_of(view: &dyn Read, user_key: &[u8], object: Object) -> Result<Bytes> {
    match object.value {
        Value::Inline(value) => Ok(value),
        Value::Blob { .. } => read(view, user_key, object.meta).map(Bytes::from),
    }
}

pub(super) fn missing_value(user_key: &[u8], revision: u64) -> Error {
    Error::Corrupt(format!("no value of {} at revision {revision}", user_key.escape_ascii()))
}

/// Deletes the blob that a change has replaced, if any.
pub(super) fn delete_replaced(change: &EventRow, batch: &mut Batch) {
    if change.replaces_blob {
        batch.delete(&key::blob(&change.key, change.prev_revision));
    }
}

/// Deletes the current rows whose blobs a damaged database has lost, and returns their keys.
pub fn delete_keys_without_blob(engine: &dyn Engine) -> Result<Vec<Vec<u8>>> {
    let bounds = Bounds::everything();
    let mut batch = Batch::default();
    let mut lost = Vec::new();
    let mut rows = engine.cursor(&key::current(&bounds.start), &key::current(&bounds.end))?;

    while let Some((row_key, row)) = rows.current()? {
        let user_key = key::current_user(row_key);
        if let Some((meta, Value::Blob { .. })) = Object::split(row)
            && engine.get(&key::blob(user_key, meta.mod_revision))?.is_none()
        {
            batch.delete(row_key);
            lost.push(user_key.to_vec());
        }
        rows.advance()?;
    }

    drop(rows);
    engine.write(batch)?;
    Ok(lost)
}
