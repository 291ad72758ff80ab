//! Counts work that a cached result normally saves. A rate that stays high shows a shortcut that no longer applies.

/// Each is counted once for each object.
#[derive(Clone, Copy)]
pub enum SlowPath {
    /// Converting or defaulting a stored object.
    Conversion,
    /// Encoding a stored object as protobuf for a reader.
    ProtobufEncoding,
    /// Decoding an object from the store that a cache could have had.
    StoreRead,
    /// Reading an object to recount a quota.
    QuotaUsage,
}

impl SlowPath {
    pub fn count(self) {
        self.count_all(1);
    }

    pub fn count_all(self, objects: usize) {
        let path = match self {
            SlowPath::Conversion => "conversion",
            SlowPath::ProtobufEncoding => "protobuf_encoding",
            SlowPath::StoreRead => "store_read",
            SlowPath::QuotaUsage => "quota_usage",
        };
        metrics::counter!("kuorum_slow_path_objects_total", "path" => path).increment(objects as u64);
    }
}
