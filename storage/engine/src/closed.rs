//! The engine of a stopped member. Every call fails, so that a late reader gets an error instead of an empty result.

use std::path::Path;

use crate::{Batch, Cursor, Engine, Error, Read, Result};

/// An engine that fails every operation.
pub struct ClosedEngine;

fn closed<T>(operation: &'static str) -> Result<T> {
    Err(Error::Database { operation, message: "this member is shutting down".into() })
}

impl Read for ClosedEngine {
    fn get(&self, _key: &[u8]) -> Result<Option<Vec<u8>>> {
        closed("read")
    }

    fn cursor<'a>(&'a self, _start: &[u8], _end: &[u8]) -> Result<Box<dyn Cursor + 'a>> {
        closed("iterate")
    }
}

impl Engine for ClosedEngine {
    fn write(&self, _batch: Batch) -> Result<()> {
        closed("write")
    }

    fn view(&self) -> Box<dyn Read + '_> {
        Box::new(Self)
    }

    fn flush(&self) -> Result<()> {
        closed("flush")
    }

    fn checkpoint(&self, _directory: &Path) -> Result<()> {
        closed("checkpoint")
    }

    fn size_bytes(&self) -> u64 {
        0
    }
}
