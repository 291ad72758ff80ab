//! The log backend, which writes one line per event to a file or to standard output.

use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::{Arc, mpsc};

use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};

use super::batch::{BatchConfig, Mode};
use super::rotation::{Cleanup, Retention, RotatingFile, RotationLimits};
use super::truncate::TruncateConfig;
use super::webhook::SendError;
use crate::event::Event;

/// The lines that wait for the writer. Further ones stay with their requests.
const QUEUED_BYTES_MAX: usize = 16 << 20;

/// Waiting lines are written together up to this size, which is below the smallest size of a rotated file.
const BATCH_BYTES_MAX: usize = 256 << 10;

/// The format of a log line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    Json,
    /// `<time> AUDIT: id="…" stage="…" …`
    Legacy,
}

impl Format {
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "json" => Some(Format::Json),
            "legacy" => Some(Format::Legacy),
            _ => None,
        }
    }

    pub fn line(self, event: &Event) -> Vec<u8> {
        match self {
            Format::Json => event.json_line(),
            Format::Legacy => event.legacy_line(),
        }
    }
}

/// Settings of the log.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// `-` means standard output.
    pub path: PathBuf,
    pub format: Format,
    /// The rotation size in MiB. 0 disables rotation.
    pub max_size: u64,
    /// It applies until [`Auditor::set_retention`](crate::Auditor::set_retention) is called.
    pub retention: Retention,
    pub compress: bool,
    pub mode: Mode,
    pub batch: BatchConfig,
    pub truncate: Option<TruncateConfig>,
}

/// Writes the log on a thread of its own, so that a disk or a pipe that blocks delays only those who wait for a line.
#[derive(Clone)]
pub struct Writer {
    queue: mpsc::Sender<Pending>,
    room: Arc<Semaphore>,
    /// Standard output has none.
    pub cleanup: Option<Cleanup>,
}

/// Whole lines in the queue.
struct Pending {
    lines: Bytes,
    written: oneshot::Sender<Result<(), SendError>>,
    _room: OwnedSemaphorePermit,
}

impl Writer {
    pub fn open(config: &LogConfig) -> io::Result<Self> {
        let limits = RotationLimits {
            bytes_max: config.max_size.saturating_mul(1 << 20),
            retention: config.retention,
            compress: config.compress,
        };

        let is_stdout = config.path.as_os_str() == "-";
        let mut file = (!is_stdout).then(|| RotatingFile::open(&config.path, limits)).transpose()?;
        let cleanup = file.as_ref().map(|file| file.cleanup.clone());
        let write = move |lines: &[u8]| match &mut file {
            Some(file) => file.write(lines),
            None => io::stdout().write_all(lines).and_then(|()| io::stdout().flush()),
        };

        let (queue, pending) = mpsc::channel();
        std::thread::Builder::new()
            .name("audit-log".to_owned())
            .spawn(|| write_pending(pending, write))?;
        Ok(Writer {
            queue,
            room: Arc::new(Semaphore::new(QUEUED_BYTES_MAX)),
            cleanup,
        })
    }

    /// Writes whole lines. If the queue has room, they take their place in it at the first poll.
    pub async fn write(&self, lines: Bytes) -> Result<(), SendError> {
        let room = self.room.clone().acquire_many_owned(lines.len().min(QUEUED_BYTES_MAX) as u32);
        let (written, result) = oneshot::channel();
        let pending = Pending {
            lines,
            written,
            _room: tokio::task::coop::unconstrained(room).await?,
        };
        self.queue.send(pending).map_err(|_| "the writer of the log has ended")?;
        result.await?
    }
}

/// Runs until the writer is dropped.
fn write_pending(queue: mpsc::Receiver<Pending>, mut write: impl FnMut(&[u8]) -> io::Result<()>) {
    let mut left_over = None;
    while let Some(first) = left_over.take().or_else(|| queue.recv().ok()) {
        let mut bytes = first.lines.len();
        let mut batch = vec![first];
        for pending in queue.try_iter() {
            bytes += pending.lines.len();
            if bytes > BATCH_BYTES_MAX {
                left_over = Some(pending);
                break;
            }
            batch.push(pending);
        }

        let result = match &*batch {
            [only] => write(&only.lines),
            batch => write(&batch.iter().map(|pending| &*pending.lines).collect::<Vec<_>>().concat()),
        };
        for pending in batch {
            let _ = pending
                .written
                .send(result.as_ref().copied().map_err(|error| error.to_string().into()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_lines_are_written_together_and_share_their_result() {
        let room = Arc::new(Semaphore::new(4));
        let (queue, pending) = mpsc::channel();
        let results = [10, 20, BATCH_BYTES_MAX + 1, 5].map(|len| {
            let (written, result) = oneshot::channel();
            let _room = room.clone().try_acquire_owned().unwrap();
            queue.send(Pending { lines: vec![b'x'; len].into(), written, _room }).unwrap();
            result
        });
        drop(queue);

        let mut writes = Vec::new();
        write_pending(pending, |lines| {
            writes.push(lines.len());
            if lines.len() == 30 {
                Err(io::ErrorKind::StorageFull.into())
            } else {
                Ok(())
            }
        });
        assert_eq!(writes, [30, BATCH_BYTES_MAX + 1, 5]);
        assert_eq!(results.map(|mut result| result.try_recv().unwrap().is_ok()), [false, false, true, true]);
    }
}
