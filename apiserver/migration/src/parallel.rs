//! Converts a stream of records on all cores, with bounded memory, and keeps its order.

use std::collections::VecDeque;
use std::sync::mpsc;

use kuorum_proto::Record;

use crate::conversion::{Error, Records};

/// A batch ends at the first of these limits.
const BATCH_RECORDS_MAX: usize = 256;
const BATCH_BYTES_MAX: usize = 512 << 10;
/// Enough that a worker does not run dry while the caller's thread is writing.
const BATCHES_PER_WORKER: usize = 4;
/// One thread reads and writes, and cannot keep more workers busy.
const WORKERS_MAX: usize = 8;

/// Passes `convert(record)` to `consume` for each record. Only `convert` runs on other threads.
pub fn convert_in_order<T: Send>(
    mut records: Records<'_>,
    convert: impl Fn(Record) -> T + Sync,
    mut consume: impl FnMut(T) -> Result<(), Error>,
) -> Result<(), Error> {
    let worker_count = kuorum_platform::cores::count().min(WORKERS_MAX);
    std::thread::scope(|scope| {
        let convert = &convert;
        let spawn_worker = |_| {
            let (batches, inbox) = mpsc::channel::<Vec<Record>>();
            let (outbox, results) = mpsc::channel::<Vec<T>>();
            scope.spawn(move || {
                inbox
                    .iter()
                    .all(|batch| outbox.send(batch.into_iter().map(convert).collect()).is_ok())
            });
            (batches, results)
        };
        let workers: Vec<_> = (0..worker_count).map(spawn_worker).collect();

        // The channels fail only if a worker has panicked, which the scope passes on.
        let mut consume_next =
            |results: &mpsc::Receiver<Vec<T>>| results.recv().into_iter().flatten().try_for_each(&mut consume);
        let mut in_flight = VecDeque::new();

        for (batches, results) in workers.iter().cycle() {
            let batch = next_batch(&mut records)?;
            if batch.is_empty() || batches.send(batch).is_err() {
                break;
            }

            in_flight.push_back(results);
            if in_flight.len() >= worker_count * BATCHES_PER_WORKER {
                in_flight.pop_front().map_or(Ok(()), &mut consume_next)?;
            }
        }
        in_flight.into_iter().try_for_each(consume_next)
    })
}

fn next_batch(records: &mut Records<'_>) -> Result<Vec<Record>, Error> {
    let mut batch = Vec::new();
    let mut bytes = 0;
    while batch.len() < BATCH_RECORDS_MAX && bytes < BATCH_BYTES_MAX {
        let Some(record) = records.next().transpose()? else { break };
        bytes += record.value.len();
        batch.push(record);
    }
    Ok(batch)
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn order_is_kept_and_reading_stays_close_to_writing() {
        let read = Cell::new(0);
        let mut consumed = 0;
        let records = (0..50_000)
            .inspect(|n| read.set(*n))
            .map(|version| Ok(Record { version, ..Record::default() }));

        let consume = |version: u64| {
            assert_eq!(version, consumed);
            assert!(read.get() - version <= (WORKERS_MAX * BATCHES_PER_WORKER * BATCH_RECORDS_MAX) as u64);
            consumed += 1;
            Ok(())
        };
        convert_in_order(Box::new(records.fuse()), |record| record.version, consume).unwrap();
        assert_eq!(consumed, 50_000);
    }
}
