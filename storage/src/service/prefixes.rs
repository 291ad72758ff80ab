//! The `Prefixes` service: lists, saves, restores and drops the Kubernetes clusters that share the store
//! (`docs/decisions/shared-store.md`).

mod rewrite;
mod scan;

use kuorum_proto::Prefix;
use kuorum_proto::prefix::{INCOMPLETE_KEY, RESTORED_KEY};
use kuorum_proto::v1::prefixes_server::Prefixes;
use kuorum_proto::v1::restore_prefix_request::{Begin, Request as RestoreStep};
use kuorum_proto::v1::{
    ListPrefixesRequest, ListPrefixesResponse, PrefixProgress, PrefixRequest, RecordChunk, RestorePrefixRequest,
};
use kuorum_raft::threads::blocking_send;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::rewrite::{Rewrite, store_is_full};
use self::scan::Content;
pub(super) use self::scan::{PrefixInfo, is_owns_nested_key};
use super::StoreService;
use super::range::{self, CHUNK_BYTES_MAX, Responses, Sender};
use super::status::{from_mvcc, from_propose, from_read};
use crate::mvcc::{Alarm, Bounds};
use crate::tenant::PrefixRestriction;
use crate::tls::Role;

#[tonic::async_trait]
impl Prefixes for StoreService {
    type SaveStream = Responses<RecordChunk>;
    type RemoveStream = Responses<PrefixProgress>;
    type RemoveAllStream = Responses<PrefixProgress>;

    async fn list(&self, request: Request<ListPrefixesRequest>) -> Result<Response<ListPrefixesResponse>, Status> {
        self.check_access(&request, &[Role::Operator])?;
        self.catch_up().await?;
        let prefixes = scan::read(self, scan::usage).await?;
        Ok(Response::new(ListPrefixesResponse { prefixes }))
    }

    async fn save(&self, request: Request<PrefixRequest>) -> Result<Response<Self::SaveStream>, Status> {
        let restriction = self.check_access(&request, &[Role::Operator])?;
        let info = self.cluster_info(&request.get_ref().prefix).await?;
        let read = move |service: &Self, sender: &Sender<RecordChunk>| send_records(service, &info, sender);
        Ok(Response::new(range::stream(self.clone(), &restriction, read).await?))
    }

    async fn restore(
        &self,
        request: Request<Streaming<RestorePrefixRequest>>,
    ) -> Result<Response<PrefixProgress>, Status> {
        self.check_access(&request, &[Role::Operator])?;
        let restored = self.stop.run_until_cancelled(self.restore_cluster(request.into_inner())).await;
        restored
            .unwrap_or_else(|| Err(Status::unavailable("this member is shutting down")))
            .map(Response::new)
    }

    async fn remove(&self, request: Request<PrefixRequest>) -> Result<Response<Self::RemoveStream>, Status> {
        self.check_access(&request, &[Role::Operator])?;
        let info = self.cluster_info(&request.get_ref().prefix).await?;
        Ok(Response::new(self.start_drop(info)))
    }

    async fn remove_all(&self, request: Request<PrefixRequest>) -> Result<Response<Self::RemoveAllStream>, Status> {
        self.check_access(&request, &[Role::Operator])?;
        let info = self.prefix_info(&request.get_ref().prefix).await?;
        if info.content == Content::Nothing && info.nested.is_empty() {
            return Err(Status::not_found(format!("no key has the prefix {}", info.prefix)));
        }
        Ok(Response::new(self.start_drop(PrefixInfo { is_recursive: true, ..info })))
    }
}

impl StoreService {
    fn start_drop(&self, info: PrefixInfo) -> Responses<PrefixProgress> {
        let rewrite = Rewrite::new(self.clone(), info);
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            // The drop continues if the client goes away. A slow client misses reports, but not the last one.
            let dropped = rewrite.drop_cluster(|progress| drop(sender.try_send(Ok(progress)))).await;
            let _ = sender.send(dropped).await;
        }));
        Box::pin(ReceiverStream::new(receiver))
    }

    /// Waits until this member has every acknowledged write.
    async fn catch_up(&self) -> Result<(), Status> {
        self.history.admit(None, &PrefixRestriction::default()).await?;
        self.fences.read().await.map(drop).map_err(from_read)
    }

    async fn prefix_info(&self, prefix: &str) -> Result<PrefixInfo, Status> {
        let prefix = parse_prefix(prefix)?;
        self.catch_up().await?;
        scan::read(self, move |store| PrefixInfo::read(store, prefix)).await
    }

    async fn cluster_info(&self, prefix: &str) -> Result<PrefixInfo, Status> {
        let info = self.prefix_info(prefix).await?;
        match info.content {
            Content::Cluster | Content::Incomplete => Ok(info),
            Content::Nothing | Content::OtherKeys => {
                Err(Status::not_found(format!("no cluster has the prefix {}", info.prefix)))
            }
        }
    }

    async fn restore_cluster(&self, mut requests: Streaming<RestorePrefixRequest>) -> Result<PrefixProgress, Status> {
        let mut next = async || Ok::<_, Status>(requests.message().await?.and_then(|message| message.request));
        let Some(RestoreStep::Begin(begin)) = next().await? else {
            return Err(Status::invalid_argument("the first message must be begin"));
        };

        let mut rewrite = self.begin_restore(&begin).await?;
        let mut keys = 0;
        loop {
            match next().await? {
                Some(RestoreStep::Chunk(chunk)) => {
                    keys += chunk.records.len() as u64;
                    rewrite.put(chunk.records).await?;
                }
                Some(RestoreStep::End(_)) => return Ok(PrefixProgress { keys, revision: rewrite.finish().await? }),
                _ => return Err(Status::invalid_argument("the restore ended early, and the cluster is incomplete")),
            }
        }
    }

    /// Leaves the prefix marked as incomplete, and empty apart from the nested clusters that it does not own.
    async fn begin_restore(&self, begin: &Begin) -> Result<Rewrite, Status> {
        let info = self.prefix_info(&begin.prefix).await?;
        let prefix = &info.prefix;
        match info.content {
            Content::Cluster if !begin.overwrite => {
                return Err(Status::already_exists(format!("a cluster has the prefix {prefix} already")));
            }
            Content::OtherKeys => {
                return Err(Status::already_exists(format!("the prefix {prefix} holds keys that are not a cluster")));
            }
            Content::Cluster | Content::Incomplete | Content::Nothing => {}
        }

        if self.store.counters().alarms.iter().any(|alarm| alarm.kind == Alarm::NO_SPACE) {
            return Err(store_is_full());
        }

        let revision = self.history.revision_above(begin.source_revision);
        let revision = revision.ok_or_else(|| Status::invalid_argument("the snapshot's revision is too high"))?;
        self.history.raise_revision(revision).await.map_err(from_propose)?;
        let mut rewrite = Rewrite::new(self.clone(), PrefixInfo { is_recursive: info.owns_nested, ..info });
        rewrite.clear().await?;
        Ok(rewrite)
    }
}

pub(super) fn parse_prefix(prefix: &str) -> Result<Prefix, Status> {
    match prefix.parse::<Prefix>() {
        // An empty field must not stand for the prefix that contains all others.
        Ok(parsed) if prefix.starts_with('/') => Ok(parsed),
        _ => Err(Status::invalid_argument("the prefix is invalid")),
    }
}

/// Sends the keys of a cluster from one view.
fn send_records(service: &StoreService, info: &PrefixInfo, sender: &Sender<RecordChunk>) -> Result<(), Status> {
    let prefix = &info.prefix;
    let incomplete_key = prefix.key(INCOMPLETE_KEY);
    let restored_key = prefix.key(RESTORED_KEY);
    let now_ms = service.store.clock().now_ms();
    let mut records = Vec::new();
    let mut bytes = 0;
    let mut is_incomplete = false;
    let bounds = Bounds::new(prefix.as_bytes(), &prefix.end());
    let scanned = service.store.scan(&bounds, |revision, key, meta, value| {
        is_incomplete = key == incomplete_key;
        if is_incomplete || key == restored_key || !info.owns(key) {
            return !is_incomplete;
        }

        bytes += key.len() + value.len();
        records.push(meta.record(key, value, now_ms));
        if bytes < CHUNK_BYTES_MAX {
            return true;
        }
        bytes = 0;
        blocking_send(sender, Ok(RecordChunk { revision, records: std::mem::take(&mut records) })).is_ok()
    });

    let revision = scanned.map_err(from_mvcc)?;
    if is_incomplete {
        return Err(Status::failed_precondition(format!("a restore or a drop of {prefix} is unfinished")));
    }

    let _ = blocking_send(sender, Ok(RecordChunk { revision, records }));
    Ok(())
}
