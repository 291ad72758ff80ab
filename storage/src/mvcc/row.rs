//! Row encodings: fixed little-endian headers followed by opaque bytes, so that values are never parsed.

use bytes::Bytes;
use kuorum_proto::Record;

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

/// The content of a current row or an undo row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    pub meta: Meta,
    pub value: Bytes,
}

impl Object {
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        out.reserve(META_BYTES + self.value.len());
        for number in [self.meta.create_revision, self.meta.mod_revision, self.meta.version, self.meta.expires_ms] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        out.extend_from_slice(&self.value);
    }

    /// Returns the parts of a row without copying its value.
    pub fn split(row: &[u8]) -> Option<(Meta, &[u8])> {
        Some((Meta::decode(row)?, row.get(META_BYTES..)?))
    }

    pub fn decode(row: Vec<u8>) -> Option<Self> {
        let meta = Meta::decode(&row)?;
        Some(Self { meta, value: Bytes::from(row).slice(META_BYTES..) })
    }
}

fn read_u64(bytes: &[u8], offset: usize) -> Option<u64> {
    Some(u64::from_le_bytes(bytes.get(offset..offset + 8)?.try_into().ok()?))
}

impl Meta {
    /// Reads the header of an object's row.
    pub fn decode(row: &[u8]) -> Option<Self> {
        Some(Self {
            create_revision: read_u64(row, 0)?,
            mod_revision: read_u64(row, 8)?,
            version: read_u64(row, 16)?,
            expires_ms: read_u64(row, 24)?,
        })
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

impl EventRow {
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.clear();
        out.push(if self.delete { IS_DELETE } else { 0 } | if self.time_ms != 0 { HAS_TIME } else { 0 });
        for number in [self.create_revision, self.version, self.prev_revision, self.change_log_bytes] {
            out.extend_from_slice(&number.to_le_bytes());
        }
        if self.time_ms != 0 {
            out.extend_from_slice(&self.time_ms.to_le_bytes());
        }
        out.extend_from_slice(&self.key);
    }

    pub fn decode(row: &[u8]) -> Option<Self> {
        let flags = row.first().filter(|flags| **flags & !(IS_DELETE | HAS_TIME) == 0)?;
        let (time_ms, key_offset) = match flags & HAS_TIME {
            0 => (0, EVENT_BYTES),
            _ => (read_u64(row, EVENT_BYTES)?, EVENT_BYTES + size_of::<u64>()),
        };
        Some(Self {
            delete: flags & IS_DELETE != 0,
            create_revision: read_u64(row, 1)?,
            version: read_u64(row, 9)?,
            prev_revision: read_u64(row, 17)?,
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
            meta: Meta { create_revision: 1, mod_revision: 5, version: 3, expires_ms: 9 },
            value: Bytes::from_static(b"v"),
        };
        let mut row = Vec::new();
        object.encode(&mut row);
        assert_eq!(Object::decode(row.clone()), Some(object));
        assert_eq!(Object::decode(row[..31].to_vec()), None);

        let event = EventRow {
            delete: true,
            create_revision: 1,
            version: 0,
            prev_revision: 4,
            change_log_bytes: 77,
            time_ms: 0,
            key: b"/a".to_vec(),
        };
        event.encode(&mut row);
        assert_eq!((row[0], row.len()), (1, 35), "without a time, the row is that of release 0.1");
        assert_eq!(EventRow::decode(&row), Some(event.clone()));
        let event = EventRow { time_ms: 1_800_000_000_000, ..event };
        event.encode(&mut row);
        assert_eq!(EventRow::decode(&row), Some(event));
        assert_eq!(EventRow::decode(&row[..40]), None);
        assert_eq!(EventRow::decode(&row[..32]), None);
        row[0] = 4;
        assert_eq!(EventRow::decode(&row), None);
    }
}
