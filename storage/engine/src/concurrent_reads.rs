//! Reads many rows on several threads.
//!
//! In a large store, nearly every update reads and decompresses a block of its own, and may wait for the disk. One after
//! the other, these reads would take most of the time of the only task that applies entries.

use std::thread;

use crate::{Read, Result};

/// Fewer reads take less time than the start of a thread.
const KEYS_PER_THREAD_MIN: usize = 8;
const THREADS_MAX: usize = 8;

/// Returns the value of each key, in their order.
pub(super) fn get_all(rows: &(impl Read + Sync), keys: &[Vec<u8>], cores: usize) -> Result<Vec<Option<Vec<u8>>>> {
    let get = |keys: &[Vec<u8>]| keys.iter().map(|key| rows.get(key)).collect::<Result<Vec<_>>>();
    let threads = (keys.len() / KEYS_PER_THREAD_MIN).clamp(1, cores.min(THREADS_MAX));
    let (own, others) = keys.split_at(keys.len().div_ceil(threads));
    if others.is_empty() {
        return get(own);
    }

    thread::scope(|scope| {
        let spawn = |share| {
            thread::Builder::new()
                .name("store-read".to_owned())
                .spawn_scoped(scope, move || get(share))
        };
        let readers = Vec::from_iter(others.chunks(own.len()).map(|share| (share, spawn(share))));

        let mut values = get(own)?;
        for (share, reader) in readers {
            values.extend(match reader {
                Ok(reader) => reader.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?,
                // A limit on threads must not stop the member.
                Err(_) => get(share)?,
            });
        }
        Ok(values)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Batch, Engine, RocksEngine};

    #[test]
    fn any_number_of_keys_gets_its_values_in_order() {
        let root = tempfile::tempdir().unwrap();
        let engine = RocksEngine::open(&root.path().join("database")).unwrap();
        let value = |number: u8| (!number.is_multiple_of(3)).then(|| vec![number; 2]);
        let mut batch = Batch::default();
        for (number, value) in (0..100).filter_map(|number| Some((number, value(number)?))) {
            batch.put(&[number], &value);
        }
        engine.write(batch).unwrap();

        for (count, cores) in (0..100).zip([1, 2, 3, 64].into_iter().cycle()) {
            let keys = Vec::from_iter((0..count).rev().map(|number| vec![number]));
            let expected = Vec::from_iter((0..count).rev().map(value));
            assert_eq!(get_all(&engine, &keys, cores).unwrap(), expected, "{count} keys on {cores} cores");
        }
    }
}
