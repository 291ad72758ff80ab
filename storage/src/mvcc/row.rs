//! Row encodings: fixed little-endian headers followed by opaque bytes, so that values are never parsed.

use bytes::Bytes;
use kuorum_proto::Record;
use kuorum_proto::v1::KeyValue;

/// The metadata of an existing key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Meta {
    pub create_revision: u64,
    pub mod_revision: u64,
    /// 1 after a create, one more with every put.
    pub version: u64,
    /// The store time at which the key expires, in milliseconds; 0 for never.
    pub expires_ms: u64,
}

const META_BYTES: usize = 32;
/// Precedes a row that has the size of a blob instead of a value. Other rows begin with a revision, which is never 0.
const BLOB_MARKER: [u8; 8] = [0; 8];

/// What a row holds of its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Value<B = Bytes> {
    Inline(B),
    /// The value is in the blob row of the key and its mod revision.
    Blob {
        size: usize,
    },
}

impl<B: AsRef<[u8]>> Value<B> {
    /// Returns the size of the value in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Inline(value) => value.as_ref().len(),
            Self::Blob { size } => *size,
        }
    }
}

/// The content of a current row or an undo row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    pub meta: Meta,
    pub value: Value,
}

impl Object {
    pub fn has_blob(&self) -> bool {
        matches!(self.value, Value::Blob { .. })
    }

    pub fn encode(&self, out: &mut Vec<u8>) {
        let Meta { create_revision, mod_revision, version, expires_ms } = self.meta;
        out.clear();
        if self.has_blob() {
            out.extend_from_slice(&BLOB_MARKER);
        }

        for number in [create_revision, mod_revision, version, expires_ms] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        match &self.value {
            Value::Inline(value) => out.extend_from_slice(value),
            Value::Blob { size } => out.extend_from_slice(&(*size as u64).to_le_bytes()),
        }
    }

    /// Returns the parts of a row without copying its value.
    pub fn split(row: &[u8]) -> Option<(Meta, Value<&[u8]>)> {
        let (row, value) = match row.strip_prefix(&BLOB_MARKER) {
            Some(row) => (row, Value::Blob { size: read_u64(row, META_BYTES)?.try_into().ok()? }),
            None => (row, Value::Inline(row.get(META_BYTES..)?)),
        };
        let meta = Meta {
            create_revision: read_u64(row, 0)?,
            mod_revision: read_u64(row, 8)?,
            version: read_u64(row, 16)?,
            expires_ms: read_u64(row, 24)?,
        };
        Some((meta, value))
    }

    pub fn decode(row: Vec<u8>) -> Option<Self> {
        let (meta, value) = Self::split(&row)?;
        let value = match value {
            Value::Inline(_) => Value::Inline(Bytes::from(row).slice(META_BYTES..)),
            Value::Blob { size } => Value::Blob { size },
        };
        Some(Self { meta, value })
    }
}

fn read_u64(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(offset..offset + 8)?.try_into().ok()?))
}

impl Meta {
    pub fn key_value(self, key: Bytes, value: Bytes) -> KeyValue {
        let Self { create_revision, mod_revision, version, .. } = self;
        KeyValue { key, value, create_revision, mod_revision, version }
    }

    /// Returns the key as a record, with the time to live that remains at the store time `now_ms`.
    pub fn record(self, key: &[u8], value: &[u8], now_ms: u64) -> Record {
        // A key that is overdue must still expire.
        let remaining_seconds = self.expires_ms.saturating_sub(now_ms).div_ceil(1000).max(1);
        Record {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            create_revision: self.create_revision,
            mod_revision: self.mod_revision,
            version: self.version,
            ttl_seconds: if self.expires_ms == 0 { 0 } else { remaining_seconds },
        }
    }
}

/// The change made by one operation. A put's value is in the current row, or in the undo row of the key's next change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct EventRow {
    pub delete: bool,
    pub create_revision: u64,
    /// 0 for a delete.
    pub version: u64,
    /// Mod revision before the change; 0 when the key did not exist.
    pub prev_revision: u64,
    /// Whether the value before the change is a blob, which is deleted with this row.
    pub replaces_blob: bool,
    /// Cumulative bytes of the change log, including this row. Subtracting two rows gives the size between them.
    pub change_log_bytes: u64,
    /// The leader's wall clock, in milliseconds since the Unix epoch; 0 if unknown.
    pub time_ms: u64,
    pub key: Vec<u8>,
}

const EVENT_BYTES: usize = 33;
/// The bits of an event row's first byte. A time precedes the key only from feature level 2.
const IS_DELETE: u8 = 1;
const HAS_TIME: u8 = 2;
const REPLACES_BLOB: u8 = 4;

impl EventRow {
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        let flag = |bit, is_set| if is_set { bit } else { 0 };
        out.push(
            flag(IS_DELETE, self.delete) | flag(HAS_TIME, self.time_ms != 0) | flag(REPLACES_BLOB, self.replaces_blob),
        );
        for number in [self.create_revision, self.version, self.prev_revision, self.change_log_bytes] {
            out.extend_from_slice(&number.to_le_bytes());
        }

        if self.time_ms != 0 {
            out.extend_from_slice(&self.time_ms.to_le_bytes());
        }
        out.extend_from_slice(&self.key);
    }

    pub fn decode(row: &[u8]) -> Option<Self> {
        let flags = row
            .first()
            .filter(|flags| **flags & !(IS_DELETE | HAS_TIME | REPLACES_BLOB) == 0)?;
        let (time_ms, key_offset) = match flags & HAS_TIME {
            0 => (0, EVENT_BYTES),
            _ => (read_u64(row, EVENT_BYTES)?, EVENT_BYTES + size_of::<u64>()),
        };

        Some(Self {
            delete: flags & IS_DELETE != 0,
            create_revision: read_u64(row, 1)?,
            version: read_u64(row, 9)?,
            prev_revision: read_u64(row, 17)?,
            replaces_blob: flags & REPLACES_BLOB != 0,
            change_log_bytes: read_u64(row, 25)?,
            time_ms,
            key: row.get(key_offset..)?.to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_round_trip_and_short_rows_are_rejected() {
        let object = Object {
            meta: Meta {
                create_revision: 1,
                mod_revision: 5,
                version: 3,
                expires_ms: 9,
            },
            value: Value::Inline(Bytes::from_static(b"v")),
        };

        let mut row = Vec::new();
        object.encode(&mut row);
        assert_eq!(Object::decode(row.clone()), Some(object.clone()));
        assert_eq!(Object::decode(row[..31].to_vec()), None);

        let object = Object { value: Value::Blob { size: 70_000 }, ..object };
        object.encode(&mut row);
        assert_eq!(Object::decode(row.clone()), Some(object));
        assert_eq!(Object::decode(row[..47].to_vec()), None);

        let event = EventRow {
            delete: true,
            create_revision: 1,
            version: 0,
            prev_revision: 4,
            replaces_blob: false,
            change_log_bytes: 77,
            time_ms: 0,
            key: b"/a".to_vec(),
        };
        event.encode(&mut row);
        assert_eq!((row[0], row.len()), (1, 35), "without a time, the row is that of release 0.1");
        assert_eq!(EventRow::decode(&row), Some(event.clone()));

        let event = EventRow { time_ms: 1_800_000_000_000, replaces_blob: true, ..event };
        event.encode(&mut row);
        assert_eq!(EventRow::decode(&row), Some(event));
        assert_eq!(EventRow::decode(&row[..40]), None);
        assert_eq!(EventRow::decode(&row[..32]), None);
        row[0] = 8;
        assert_eq!(EventRow::decode(&row), None);
    }
}
