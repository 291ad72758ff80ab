//! Streams kuorum's snapshot file in the frame that `etcdctl snapshot save` demands. The file is no bbolt database, so
//! etcd's tools fail to open it.

use aws_lc_rs::digest::{Context, SHA256};
use bytes::Bytes;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, TryStreamExt};
use kuorum_etcd::api::SnapshotResponse;
use kuorum_proto::v1;
use kuorum_proto::v1::cluster_server::Cluster as _;
use tonic::{Code, Status};

use super::{Caller, ETCD_API_VERSION, EtcdService};
use crate::snapshot::etcd_padding;

impl EtcdService {
    /// Unlike etcd, fails without a quorum, because the backup could then lack acknowledged writes.
    pub(super) async fn stream_snapshot(
        &self,
        caller: &Caller,
    ) -> Result<BoxStream<'static, Result<SnapshotResponse, Status>>, Status> {
        let chunks = self
            .cluster
            .snapshot(caller.request(v1::SnapshotRequest { local: false }))
            .await;

        // Clients would repeat the call a hundred times after UNAVAILABLE.
        let chunks = chunks.map_err(|status| match status.code() {
            Code::Unavailable => Status::failed_precondition(format!(
                "{}; without a quorum, `kuorum ctl snapshot save --allow-no-quorum` saves this member's data",
                status.message()
            )),
            _ => status,
        })?;

        let header = self.header();
        let mut hash = Context::new(&SHA256);
        let responses = chunks.into_inner().map_ok(move |chunk| {
            let (blob, remaining_bytes) = frame(chunk, &mut hash);
            SnapshotResponse {
                header,
                remaining_bytes,
                blob,
                version: ETCD_API_VERSION.into(),
            }
        });
        Ok(responses.boxed())
    }
}

/// Returns the bytes to send for a chunk, and how many follow them. The last chunk is empty, and becomes the padding
/// and the hash.
fn frame(chunk: v1::SnapshotChunk, hash: &mut Context) -> (Bytes, u64) {
    let padding = etcd_padding(chunk.file_bytes);
    if chunk.sha256.is_empty() {
        hash.update(&chunk.data);
        let remaining = chunk.file_bytes.saturating_sub(chunk.offset + chunk.data.len() as u64);
        return (chunk.data, remaining + (padding + SHA256.output_len()) as u64);
    }

    let mut trailer = vec![0; padding];
    hash.update(&trailer);
    trailer.extend(hash.clone().finish().as_ref());
    (trailer.into(), 0)
}
