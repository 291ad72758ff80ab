//! The name of a segment's file, from which the tag of its records follows.
//!
//! A recycled segment keeps its old bytes, and recovery searches them for records with the segment's tag. If a client
//! could predict that tag, a value that it has stored could pass for a record. The tag is therefore random, and part of
//! the name. Release 0.3 derives it from the number, so that remains until feature level 3.

use std::fmt;

use crate::Result;
use crate::data_dir::FormatFile;

const RANDOM_TAG_LEVEL: u64 = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SegmentName {
    pub number: u32,
    random_tag: Option<u64>,
}

impl SegmentName {
    pub fn new(number: u32, format: Option<&FormatFile>) -> Result<Self> {
        let is_random = format.map_or(Ok(false), |format| format.requires(RANDOM_TAG_LEVEL))?;
        Ok(Self { number, random_tag: is_random.then(rand::random) })
    }

    /// Parses a file name without its extension.
    pub fn parse(stem: &str) -> Option<Self> {
        let (number, random_tag) = match stem.split_once('-') {
            Some((number, tag)) => (number, Some(u64::from_str_radix(tag, 16).ok()?)),
            None => (stem, None),
        };
        Some(Self { number: number.parse().ok()?, random_tag })
    }

    pub fn tag(self) -> u64 {
        self.random_tag
            .unwrap_or_else(|| xxhash_rust::xxh3::xxh3_64(&self.number.to_le_bytes()))
    }
}

impl fmt::Display for SegmentName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010}", self.number)?;
        self.random_tag.map_or(Ok(()), |tag| write!(f, "-{tag:016x}"))
    }
}
