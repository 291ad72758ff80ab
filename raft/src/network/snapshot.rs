//! Snapshot streaming between members: a header, then each file in checksummed chunks.

use std::{
    collections::BTreeSet,
    fs::{self, File},
    io::{self, Read, Write},
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use futures_util::Stream;
use kuorum_proto::v1::{
    self, RaftSnapshotChunk,
    raft_client::RaftClient,
    raft_snapshot_chunk::{Chunk, Data, Start},
};
use tokio::{sync::mpsc, time::Instant};
use tonic::{Request, Status, Streaming, transport::Channel};

use super::vote_to_wire;
use crate::{
    observed::transfer::Attempt,
    snapshot::{SnapshotDir, check_files, meta_from_wire, meta_to_wire},
    threads::spawn_blocking_future,
    types::{SnapshotMeta, Vote},
};

/// Payload bytes per chunk: large enough for efficient IO, and small enough to cross a slow link within a timeout.
const CHUNK_BYTES: usize = 256 << 10;
/// Chunks read ahead of the network, or received ahead of the disk.
const CHUNKS_AHEAD: usize = 16;
/// Received data is synced in steps of this size. One large writeback would delay every other fsync on the disk,
/// including those of the raft log.
const SYNC_BYTES: u64 = 2 << 20;
/// A transfer that makes no progress for this long, including installation, is aborted and retried.
const SEND_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval between progress checks.
const SEND_POLL: Duration = Duration::from_secs(2);
/// Maximum wait for the next chunk from the sender.
const RECEIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// The outgoing chunk stream. Progress is counted here, so that a transfer starts only once it has a connection.
struct ChunkStream {
    chunks: mpsc::Receiver<RaftSnapshotChunk>,
    attempt: Arc<Attempt>,
}

impl Stream for ChunkStream {
    type Item = RaftSnapshotChunk;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<RaftSnapshotChunk>> {
        let chunk = ready!(self.chunks.poll_recv(cx));
        self.attempt.start();
        if let Some(RaftSnapshotChunk { chunk: Some(Chunk::Data(data)) }) = &chunk {
            self.attempt.add(data.data.len());
        }
        Poll::Ready(chunk)
    }
}

/// The future of a transfer in progress.
pub(super) type SendFuture = Pin<Box<dyn Future<Output = Result<v1::VoteState, Status>> + Send>>;

/// A snapshot to send.
pub(super) struct OutgoingSnapshot {
    pub(super) vote: Vote,
    pub(super) meta: SnapshotMeta,
    /// The files in `dir`.
    pub(super) files: Vec<v1::SnapshotFile>,
    pub(super) dir: Arc<SnapshotDir>,
}

/// Streams the snapshot to a peer, which installs it. Returns the peer's vote.
///
/// # Errors
/// Connection errors, errors from the peer, and errors reading the files.
pub(super) fn send(
    client: RaftClient<Channel>,
    envelope: Request<()>,
    snapshot: OutgoingSnapshot,
    attempt: Arc<Attempt>,
) -> SendFuture {
    // Boxed because the compiler cannot prove the unboxed future `Send` inside openraft's trait.
    Box::pin(transmit(client, envelope, snapshot, attempt))
}

async fn transmit(
    mut client: RaftClient<Channel>,
    envelope: Request<()>,
    snapshot: OutgoingSnapshot,
    attempt: Arc<Attempt>,
) -> Result<v1::VoteState, Status> {
    let (chunks, receiver) = mpsc::channel(CHUNKS_AHEAD);
    let reading = spawn_blocking_future(async move { read_files(&snapshot, &chunks).await });
    let (metadata, extensions, ()) = envelope.into_parts();
    let outgoing = ChunkStream { chunks: receiver, attempt: attempt.clone() };
    let request = Request::from_parts(metadata, extensions, outgoing);
    let response = tokio::select! {
        response = client.install_snapshot(request) => response,
        () = stalled(&attempt) => Err(Status::deadline_exceeded(format!("peer accepted no data for {SEND_TIMEOUT:?}"))),
    };

    // The reader stops when the stream is dropped. Its error explains a truncated stream better than the peer's.
    match reading.await {
        Ok(Err(error)) if error.kind() != io::ErrorKind::BrokenPipe => {
            Err(Status::internal(format!("cannot read the snapshot: {error}")))
        }
        _ => response.map(tonic::Response::into_inner),
    }
}

/// Resolves when the transfer has made no progress for [`SEND_TIMEOUT`].
async fn stalled(attempt: &Attempt) {
    let mut last_done = attempt.bytes_done();
    let mut progressed_at = Instant::now();
    while progressed_at.elapsed() < SEND_TIMEOUT {
        tokio::time::sleep(SEND_POLL).await;
        let done = attempt.bytes_done();
        if done != last_done {
            last_done = done;
            progressed_at = Instant::now();
        }
    }
}

async fn read_files(snapshot: &OutgoingSnapshot, chunks: &mpsc::Sender<RaftSnapshotChunk>) -> io::Result<()> {
    let send = |chunk| async move {
        let broken_pipe = |_| io::Error::from(io::ErrorKind::BrokenPipe);
        chunks.send(RaftSnapshotChunk { chunk: Some(chunk) }).await.map_err(broken_pipe)
    };

    let meta = meta_to_wire(&snapshot.meta, snapshot.files.clone());
    send(Chunk::Start(Start { vote: Some(vote_to_wire(snapshot.vote)), meta: Some(meta) })).await?;
    for (number, file) in (0u32..).zip(&snapshot.files) {
        let mut reader = File::open(snapshot.dir.path().join(&file.name))?;
        let mut remaining = file.size_bytes;
        while remaining > 0 {
            let size = usize::try_from(remaining).unwrap_or(CHUNK_BYTES).min(CHUNK_BYTES);
            let mut data = vec![0; size];
            reader.read_exact(&mut data)?;
            remaining -= size as u64;
            send(Chunk::Data(Data {
                file: number,
                crc32: crc32fast::hash(&data),
                data: Bytes::from(data),
            }))
            .await?;
        }
    }
    Ok(())
}

/// The first message of a snapshot stream.
#[derive(Debug)]
pub(crate) struct SnapshotHeader {
    pub(crate) vote: v1::VoteState,
    pub(crate) meta: SnapshotMeta,
    pub(crate) files: Vec<v1::SnapshotFile>,
}

impl SnapshotHeader {
    /// Reads the first message of the stream.
    ///
    /// # Errors
    /// If the message is not a header or lists invalid file names.
    pub(crate) async fn read(stream: &mut Streaming<RaftSnapshotChunk>) -> Result<Self, Status> {
        let start = match next_chunk(stream).await? {
            Some(RaftSnapshotChunk { chunk: Some(Chunk::Start(start)) }) => start,
            _ => return Err(Status::invalid_argument("snapshot stream must start with a header")),
        };
        let invalid = |reason: String| Status::invalid_argument(format!("invalid snapshot: {reason}"));
        let vote = start.vote.ok_or_else(|| invalid("no vote".into()))?;
        let wire_meta = start.meta.ok_or_else(|| invalid("no metadata".into()))?;
        check_files(&wire_meta.files).map_err(invalid)?;

        let files = wire_meta.files.clone();
        Ok(Self {
            vote,
            meta: meta_from_wire(wire_meta).map_err(invalid)?,
            files,
        })
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.files.iter().fold(0, |sum, file| sum.saturating_add(file.size_bytes))
    }
}

async fn next_chunk(stream: &mut Streaming<RaftSnapshotChunk>) -> Result<Option<RaftSnapshotChunk>, Status> {
    let timed_out = |_| Status::deadline_exceeded(format!("no data received for {RECEIVE_TIMEOUT:?}"));
    tokio::time::timeout(RECEIVE_TIMEOUT, stream.message())
        .await
        .map_err(timed_out)?
}

/// Receives a snapshot's files into `dir`, which is removed on failure.
///
/// # Errors
/// If the stream ends early, a chunk is corrupt or out of order, or the disk is full.
pub(crate) async fn receive(
    mut stream: Streaming<RaftSnapshotChunk>,
    files: Vec<v1::SnapshotFile>,
    dir: SnapshotDir,
    attempt: &Attempt,
) -> Result<SnapshotDir, Status> {
    let (chunks, incoming) = mpsc::channel::<Data>(CHUNKS_AHEAD);
    let writing = spawn_blocking_future(async move { write_files(&files, incoming, dir).await });
    let streamed = async {
        while let Some(message) = next_chunk(&mut stream).await? {
            let Some(Chunk::Data(data)) = message.chunk else {
                return Err(Status::invalid_argument("expected a data chunk after the snapshot header"));
            };

            let bytes = data.data.len();
            if chunks.send(data).await.is_err() {
                break; // the writer returns the error
            }
            attempt.add(bytes);
        }
        Ok(())
    }
    .await;
    drop(chunks);

    let written = writing.await.map_err(|e| Status::internal(e.to_string()))?;
    streamed?;
    written.map_err(|e| match e.kind() {
        io::ErrorKind::InvalidData => Status::data_loss(e.to_string()),
        io::ErrorKind::StorageFull => Status::resource_exhausted(format!("cannot write the snapshot: {e}")),
        _ => Status::internal(format!("cannot write the snapshot: {e}")),
    })
}

async fn write_files(
    files: &[v1::SnapshotFile],
    mut chunks: mpsc::Receiver<Data>,
    dir: SnapshotDir,
) -> io::Result<SnapshotDir> {
    let corrupt = |reason: String| io::Error::new(io::ErrorKind::InvalidData, format!("corrupt snapshot: {reason}"));
    let mut dirs = BTreeSet::from([dir.path().to_owned()]);
    for (number, file) in (0u32..).zip(files) {
        let path = dir.path().join(&file.name);
        create_parent_dirs(&path, &mut dirs)?;
        let mut writer = File::create_new(&path)?;
        let mut remaining = file.size_bytes;
        let mut unsynced = 0;

        while remaining > 0 {
            let chunk = chunks
                .recv()
                .await
                .ok_or_else(|| corrupt(format!("{remaining} bytes missing")))?;
            if chunk.file != number || chunk.data.is_empty() || chunk.data.len() as u64 > remaining {
                return Err(corrupt(format!("got a chunk of file {} while expecting file {number}", chunk.file)));
            }
            if crc32fast::hash(&chunk.data) != chunk.crc32 {
                return Err(corrupt(format!("checksum mismatch in {:?}", file.name)));
            }

            writer.write_all(&chunk.data)?;
            remaining -= chunk.data.len() as u64;
            unsynced += chunk.data.len() as u64;
            if unsynced >= SYNC_BYTES {
                writer.sync_data()?;
                unsynced = 0;
            }
        }
        writer.sync_all()?;
    }

    if chunks.recv().await.is_some() {
        return Err(corrupt("more data than the header lists".into()));
    }

    // File names are durable only once their directories are synced.
    dirs.iter().try_for_each(|parent| File::open(parent)?.sync_all())?;
    Ok(dir)
}

/// Creates the parent directories of `file` that are not in `created`, and adds them to it.
fn create_parent_dirs(file: &Path, created: &mut BTreeSet<PathBuf>) -> io::Result<()> {
    let missing: Vec<&Path> = file
        .ancestors()
        .skip(1)
        .take_while(|parent| !created.contains(*parent))
        .collect();
    for parent in missing.into_iter().rev() {
        fs::create_dir(parent)?;
        created.insert(parent.to_owned());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;
    use crate::snapshot::SnapshotStore;

    fn file(name: &str, size_bytes: u64) -> v1::SnapshotFile {
        v1::SnapshotFile { name: name.into(), size_bytes }
    }

    fn data(file: u32, bytes: &'static [u8]) -> Data {
        Data {
            file,
            crc32: crc32fast::hash(bytes),
            data: Bytes::from_static(bytes),
        }
    }

    fn write(files: &[v1::SnapshotFile], chunks: Vec<Data>) -> io::Result<()> {
        let root = tempfile::tempdir().unwrap();
        let store = SnapshotStore::open(root.path()).unwrap();
        let (tx, rx) = mpsc::channel(chunks.len() + 1);
        chunks.into_iter().for_each(|chunk| tx.try_send(chunk).unwrap());
        drop(tx);

        let dir = write_files(files, rx, store.create_partial().unwrap())
            .now_or_never()
            .unwrap()?;
        for file in files {
            assert_eq!(std::fs::metadata(dir.path().join(&file.name))?.len(), file.size_bytes);
        }
        Ok(())
    }

    #[test]
    fn only_complete_in_order_files_are_accepted() {
        let files = [file("a", 4), file("state/empty", 0), file("state/b", 2)];
        write(&files, vec![data(0, b"aa"), data(0, b"aa"), data(2, b"bb")]).unwrap();
        let mut flipped = data(0, b"aa");
        flipped.crc32 ^= 1;

        for (chunks, reason) in [
            (vec![data(0, b"aa")], "2 bytes missing"),
            (vec![data(0, b"aa"), data(2, b"bb")], "a chunk of file 2"),
            (vec![data(0, b"aaaaa")], "a chunk of file 0"),
            (vec![data(0, b"")], "a chunk of file 0"),
            (vec![data(0, b"aaaa"), data(2, b"bb"), data(2, b"b")], "more data"),
            (vec![flipped], "checksum"),
        ] {
            let error = write(&files, chunks).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            assert!(error.to_string().contains(reason), "{error}");
        }
    }
}
