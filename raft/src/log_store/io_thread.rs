//! The thread that writes the raft log, with group commit: it passes all queued operations to the [`LogDisk`] as one
//! batch with one fsync, then runs their callbacks. After an error it never writes again.

use std::{io, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::{
    fatal::FatalReason,
    ports::{LogDisk, LogId, LogOp},
    threads::Worker,
};

/// Queue capacity. Each operation is a whole append from the Raft core, so the queue fills only if the disk stalls. The
/// core then blocks, which applies backpressure to proposers.
const QUEUE_OPS_MAX: usize = 1024;

/// A batch is closed when its payloads reach this size, which bounds memory and the latency of its first entry.
const BATCH_BYTES_MAX: usize = 8 << 20;

/// Completion callback of an operation. Runs on the IO thread and must not block.
pub(crate) type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

struct QueuedOp {
    op: LogOp,
    callback: Option<Callback>,
}

/// The pending commit index. It is only a hint, so it is written with the next batch and does not wake the thread.
type PendingCommit = Arc<Mutex<Option<LogOp>>>;

/// Handle for queueing operations. When it is dropped, the thread drains the queue and exits.
pub(crate) struct LogIo {
    jobs: mpsc::Sender<QueuedOp>,
    committed: PendingCommit,
}

/// Join handle of the IO thread. Joining blocks until the [`LogIo`] is dropped.
#[derive(Clone)]
pub(crate) struct LogIoThread(Arc<Mutex<Option<Worker>>>);

impl LogIoThread {
    /// Waits until everything queued is written and the disk is closed.
    pub(crate) async fn join(&self) {
        let handle = self.0.lock().take();
        if let Some(handle) = handle
            && !handle.join().await
        {
            tracing::error!("raft log thread panicked; this member is shutting down");
        }
    }
}

impl LogIo {
    /// Starts the thread. The first error is also sent to `fatal`.
    ///
    /// # Errors
    /// When no thread can be started.
    pub(crate) fn spawn(disk: Box<dyn LogDisk>, fatal: FatalReason) -> io::Result<(Self, LogIoThread)> {
        let (jobs, queue) = mpsc::channel(QUEUE_OPS_MAX);
        let committed = PendingCommit::default();
        let writer = LogWriter { disk, fatal, failed: None, committed: committed.clone() };
        let handle = Worker::spawn("raft-log", writer.run(queue))?;
        Ok((Self { jobs, committed }, LogIoThread(Arc::new(Mutex::new(Some(handle))))))
    }

    /// Queues an operation, waiting while the queue is full. `callback` runs once the operation is written (and
    /// durable, if it [`LogOp::needs_sync`]).
    ///
    /// # Errors
    /// If the IO thread has exited.
    pub(crate) async fn submit(&self, op: LogOp, callback: Option<Callback>) -> io::Result<()> {
        let exited = |_| io::Error::other("the log IO thread has exited");
        self.jobs.send(QueuedOp { op, callback }).await.map_err(exited)
    }

    /// Schedules the commit index to be written with a later batch.
    pub(crate) fn save_committed(&self, id: Option<LogId>) {
        *self.committed.lock() = Some(LogOp::SaveCommitted(id));
    }

    /// Queues an operation and waits until it is written.
    ///
    /// # Errors
    /// If the write fails or the IO thread has exited.
    pub(crate) async fn write(&self, op: LogOp) -> io::Result<()> {
        let (tx, rx) = tokio::sync::oneshot::channel();
        self.submit(op, Some(Box::new(move |result| drop(tx.send(result))))).await?;
        rx.await
            .unwrap_or_else(|_| Err(io::Error::other("the log IO thread has exited")))
    }
}

struct LogWriter {
    disk: Box<dyn LogDisk>,
    fatal: FatalReason,
    failed: Option<String>,
    committed: PendingCommit,
}

impl LogWriter {
    async fn run(mut self, mut queue: mpsc::Receiver<QueuedOp>) {
        let mut ops = Vec::new();
        let mut callbacks: Vec<Callback> = Vec::new();
        while let Some(first) = queue.recv().await {
            // The commit index is taken before the queue is drained, so that every entry up to it is in this batch or
            // on the disk.
            let committed = self.committed.lock().take();
            let mut next = Some(first);
            let mut bytes = 0;
            while let Some(QueuedOp { op, callback }) = next {
                bytes += op.payload_bytes();
                ops.push(op);
                callbacks.extend(callback);
                next = if bytes < BATCH_BYTES_MAX { queue.try_recv().ok() } else { None };
            }

            // A full batch may have left committed entries in the queue. The commit index must not reach the disk
            // before them, and it is only a hint, so it is dropped.
            if bytes < BATCH_BYTES_MAX {
                ops.extend(committed);
            }
            self.write(&ops).await;
            ops.clear();
            for callback in callbacks.drain(..) {
                callback(self.outcome());
            }
        }

        let committed = self.committed.lock().take();
        if let Some(op) = committed {
            self.write(&[op]).await;
        }
    }

    async fn write(&mut self, ops: &[LogOp]) {
        if self.failed.is_some() {
            return;
        }
        let sync = ops.iter().any(LogOp::needs_sync);
        if sync && let Some(delay) = self.disk.sync_delay() {
            delay.await;
        }

        if let Err(error) = crate::threads::catch_panic(|| self.disk.write(ops, sync)) {
            let reason = format!("cannot write the raft log: {error}");
            tracing::error!("{reason}; this member is shutting down");
            self.fatal.set(reason.clone());
            self.failed = Some(reason);
        }
    }

    fn outcome(&self) -> io::Result<()> {
        match &self.failed {
            None => Ok(()),
            Some(reason) => Err(io::Error::other(reason.clone())),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use bytes::Bytes;
    use futures_util::FutureExt;

    use super::*;
    use crate::ports::{LogDiskState, LogEntry, LogRead, Payload, Vote};

    /// A disk that records its writes. They block while the test holds the lock.
    #[derive(Clone, Default)]
    struct MockDisk(Arc<Mutex<Writes>>);

    #[derive(Default)]
    struct Writes {
        ops: Vec<LogOp>,
        syncs: u64,
        failing: bool,
    }

    impl LogDisk for MockDisk {
        fn load(&mut self) -> io::Result<LogDiskState> {
            unreachable!("the thread only writes")
        }

        fn write(&mut self, ops: &[LogOp], sync: bool) -> io::Result<()> {
            let mut writes = self.0.lock();
            if writes.failing {
                return Err(io::Error::other("injected disk failure"));
            }
            writes.ops.extend_from_slice(ops);
            writes.syncs += u64::from(sync);
            Ok(())
        }

        fn reader(&self) -> Arc<dyn LogRead> {
            unreachable!("the thread only writes")
        }
    }

    fn append(index: u64) -> LogOp {
        LogOp::Append(vec![LogEntry {
            id: LogId { term: 1, node_id: 1, index },
            payload: Payload::Command(Bytes::from_static(b"x")),
        }])
    }

    #[tokio::test]
    async fn queued_operations_share_one_fsync() {
        let disk = MockDisk::default();
        let gate = disk.0.lock();
        let (io, thread) = LogIo::spawn(Box::new(disk.clone()), FatalReason::default()).unwrap();
        for index in 0..100 {
            io.submit(append(index), None).now_or_never().unwrap().unwrap();
        }

        drop(gate);
        io.write(LogOp::SaveVote(Vote::default())).await.unwrap();
        drop(io);
        thread.join().await;
        let syncs = disk.0.lock().syncs;
        assert!(syncs <= 3, "{syncs} fsyncs for 101 changes");
    }

    #[tokio::test]
    async fn never_writes_again_after_an_error() {
        let disk = MockDisk::default();
        let fatal = FatalReason::default();
        let (io, thread) = LogIo::spawn(Box::new(disk.clone()), fatal.clone()).unwrap();
        io.write(append(0)).await.unwrap();
        disk.0.lock().failing = true;
        let error = io.write(append(1)).await.unwrap_err().to_string();
        assert!(error.contains("injected disk failure"), "{error}");

        disk.0.lock().failing = false;
        let error = io.write(append(1)).await.unwrap_err().to_string();
        assert!(error.contains("injected disk failure"), "{error}");

        assert!(fatal.subscribe().borrow().as_deref().unwrap().contains("cannot write"));

        drop(io);
        thread.join().await;
        assert_eq!(disk.0.lock().ops.len(), 1);
    }

    #[tokio::test]
    async fn commit_index_is_flushed_on_shutdown() {
        let disk = MockDisk::default();
        let (io, thread) = LogIo::spawn(Box::new(disk.clone()), FatalReason::default()).unwrap();
        let id = LogId { term: 1, node_id: 1, index: 0 };
        io.write(append(0)).await.unwrap();
        io.save_committed(Some(id));
        drop(io);
        thread.join().await;

        let writes = disk.0.lock();
        assert_matches!(writes.ops.last(), Some(LogOp::SaveCommitted(saved)) if *saved == Some(id));
        assert_eq!(writes.syncs, 1);
    }
}
