//! Streams a snapshot file to an operator.

use std::io::{ErrorKind, Read};

use kuorum_proto::v1;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::cluster::ClusterService;
use super::status::{from_engine, from_join};
use crate::engine;
use crate::snapshot::{LocalSnapshot, SnapshotEncoder};

/// Bytes of one message of a snapshot.
const CHUNK_BYTES: usize = 512 << 10;

type Chunk = Result<v1::SnapshotChunk, Status>;

impl ClusterService {
    /// Streams the applied state or, with `local`, the state with the whole log applied.
    pub(super) fn stream_snapshot(&self, local: bool) -> ReceiverStream<Chunk> {
        let (sender, receiver) = mpsc::channel(2);
        let service = self.clone();
        kuorum_raft::threads::spawn(async move {
            let failed = sender.clone();
            let sent = kuorum_raft::threads::spawn_blocking(move || service.send_snapshot(local, &sender)).await;
            if let Err(status) = sent.map_err(from_join).flatten() {
                let _ = failed.send(Err(status)).await;
            }
        });
        ReceiverStream::new(receiver)
    }

    fn send_snapshot(&self, local: bool, sender: &mpsc::Sender<Chunk>) -> Result<(), Status> {
        if !local {
            return send_file(&mut SnapshotEncoder::new(&self.store, &self.saves).map_err(from_save)?, None, sender);
        }

        let mut snapshot = LocalSnapshot::of_member(&self.store, self.log.as_ref(), &self.saves).map_err(from_save)?;
        let log = v1::LocalLog {
            last: Some(snapshot.last_entry.into()),
            replayed_entries: snapshot.replayed_entries,
        };

        tracing::warn!(
            revision = snapshot.revision(),
            "sending this member's own data as a snapshot, without a quorum"
        );
        send_file(snapshot.encoder(), Some(log), sender)
    }
}

/// A full disk is the operator's to mend, so its error keeps its text.
fn from_save(error: engine::Error) -> Status {
    match &error {
        engine::Error::Io { source, .. } if source.kind() == ErrorKind::StorageFull => {
            Status::resource_exhausted(format!("no room for a snapshot: {error}"))
        }
        _ => from_engine(error),
    }
}

/// Sends the file in checksummed chunks. The last chunk is empty and carries the file's SHA-256.
fn send_file(
    file: &mut SnapshotEncoder,
    mut local_log: Option<v1::LocalLog>,
    sender: &mpsc::Sender<Chunk>,
) -> Result<(), Status> {
    let mut offset = 0;
    let file_bytes = file.size_bytes();
    loop {
        let mut data = vec![0; CHUNK_BYTES];
        let length = file.read(&mut data).map_err(|e| Status::internal(e.to_string()))?;
        data.truncate(length);

        let last = length == 0;
        let chunk = v1::SnapshotChunk {
            crc32: crc32fast::hash(&data),
            data: data.into(),
            offset,
            sha256: if last { file.digest().into() } else { Default::default() },
            file_bytes,
            revision: file.revision(),
            local_log: local_log.take(),
        };

        offset += length as u64;
        if sender.blocking_send(Ok(chunk)).is_err() || last {
            return Ok(());
        }
    }
}
