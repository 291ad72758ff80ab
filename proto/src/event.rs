//! The size of an event, from which a client knows whether a limit has ended a `History` stream.

use crate::v1::{Event, KeyValue};

impl Event {
    /// Returns the bytes of the key, the value and the previous value.
    pub fn data_bytes(&self) -> u64 {
        (self.key.len() + self.value.len() + self.prev_value.len()) as u64
    }
}

impl KeyValue {
    /// Returns the bytes of the key and the value.
    pub fn data_bytes(&self) -> usize {
        self.key.len() + self.value.len()
    }
}
