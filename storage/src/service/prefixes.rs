//! The `Prefixes` service: lists, saves, restores and drops the Kubernetes clusters that share the store
//! (`docs/decisions/0039-shared-store.md`).

mod rewrite;
mod survey;

use kuorum_proto::Prefix;
use kuorum_proto::prefix::{INCOMPLETE_KEY, RESTORED_KEY};
use kuorum_proto::v1::prefixes_server::Prefixes;
use kuorum_proto::v1::restore_prefix_request::{Begin, Request as RestoreStep};
use kuorum_proto::v1::{
    ListPrefixesRequest, ListPrefixesResponse, PrefixProgress, PrefixRequest, RecordChunk, RestorePrefixRequest,
    StoredRecord,
};
use kuorum_raft::threads::blocking_send;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use self::rewrite::Rewrite;
use self::survey::Content;
pub(super) use self::survey::Survey;
use super::StoreService;
use super::range::{self, CHUNK_BYTES_MAX, Responses, Sender};
use super::status::{from_mvcc, from_propose, from_read};
use crate::confinement::Confinement;
use crate::mvcc::Bounds;
use crate::tls::Role;

#[tonic::async_trait]
impl Prefixes for StoreService {
    type SaveStream = Responses<RecordChunk>;
    type RemoveStream = Responses<PrefixProgress>;

    async fn list(&self, request: Request<ListPrefixesRequest>) -> Result<Response<ListPrefixesResponse>, Status> {
        self.check_access(&request, &[Role::Operator])?;
        self.catch_up().await?;
        let prefixes = survey::read(self, survey::usage).await?;
        Ok(Response::new(ListPrefixesResponse { prefixes }))
    }

    async fn save(&self, request: Request<PrefixRequest>) -> Result<Response<Self::SaveStream>, Status> {
        let confinement = self.check_access(&request, &[Role::Operator])?;
        let survey = self.survey_cluster(&request.get_ref().prefix).await?;
        let read = move |service: &Self, sender: &Sender<RecordChunk>| send_records(service, &survey, sender);
        Ok(Response::new(range::stream(self.clone(), &confinement, read).await?))
    }

    async fn restore(
        &self,
        request: Request<Streaming<RestorePrefixRequest>>,
    ) -> Result<Response<PrefixProgress>, Status> {
        self.check_access(&request, &[Role::Operator])?;
        let restored = self.stop.run_until_cancelled(self.restore_cluster(request.into_inner())).await;
        restored.unwrap_or_else(|| Err(Status::unavailable("this member is shutting down"))).map(Response::new)
    }

    async fn remove(&self, request: Request<PrefixRequest>) -> Result<Response<Self::RemoveStream>, Status> {
        self.check_access(&request, &[Role::Operator])?;
        let rewrite = Rewrite::new(self.clone(), self.survey_cluster(&request.get_ref().prefix).await?);
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(async move {
            // The drop continues if the client goes away. A slow client misses reports, but not the last one.
            let dropped = rewrite.drop_cluster(|progress| drop(sender.try_send(Ok(progress)))).await;
            let _ = sender.send(dropped).await;
        }));
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }
}

impl StoreService {
    /// Waits until this member has every acknowledged write.
    async fn catch_up(&self) -> Result<(), Status> {
        self.history.admit(None, &Confinement::default()).await?;
        self.fences.read().await.map(drop).map_err(from_read)
    }

    async fn survey(&self, prefix: &str) -> Result<Survey, Status> {
        let prefix = parse_prefix(prefix)?;
        self.catch_up().await?;
        survey::read(self, move |store| Survey::take(store, prefix)).await
    }

    async fn survey_cluster(&self, prefix: &str) -> Result<Survey, Status> {
        let survey = self.survey(prefix).await?;
        match survey.content {
            Content::Cluster | Content::Incomplete => Ok(survey),
            Content::Nothing | Content::OtherKeys => {
                Err(Status::not_found(format!("no cluster has the prefix {}", survey.prefix)))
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

    /// Leaves the prefix empty and marked as incomplete.
    async fn begin_restore(&self, begin: &Begin) -> Result<Rewrite, Status> {
        let survey = self.survey(&begin.prefix).await?;
        let prefix = &survey.prefix;
        match survey.content {
            Content::Cluster if !begin.overwrite => {
                return Err(Status::already_exists(format!("a cluster has the prefix {prefix} already")));
            }
            Content::OtherKeys => {
                return Err(Status::already_exists(format!("the prefix {prefix} holds keys that are not a cluster")));
            }
            Content::Cluster | Content::Incomplete | Content::Nothing => {}
        }
        let revision = self.history.revision_above(begin.source_revision);
        let revision = revision.ok_or_else(|| Status::invalid_argument("the snapshot's revision is too high"))?;
        self.history.raise_revision(revision).await.map_err(from_propose)?;
        let mut rewrite = Rewrite::new(self.clone(), survey);
        rewrite.clear().await?;
        Ok(rewrite)
    }
}

pub(super) fn parse_prefix(prefix: &str) -> Result<Prefix, Status> {
    // An empty field must not stand for the prefix that contains all others.
    let parsed = prefix.parse::<Prefix>().ok().filter(|_| prefix.starts_with('/'));
    parsed.ok_or_else(|| Status::invalid_argument("the prefix is invalid"))
}

/// Sends the keys of a cluster from one view.
fn send_records(service: &StoreService, survey: &Survey, sender: &Sender<RecordChunk>) -> Result<(), Status> {
    let prefix = &survey.prefix;
    let (incomplete_key, restored_key) = (prefix.key(INCOMPLETE_KEY), prefix.key(RESTORED_KEY));
    let now_ms = service.store.clock().now_ms();
    let (mut records, mut bytes, mut is_incomplete) = (Vec::new(), 0, false);
    let bounds = Bounds::new(prefix.as_bytes(), &prefix.end());
    let scanned = service.store.scan(&bounds, |revision, key, meta, value| {
        is_incomplete = key == incomplete_key;
        if is_incomplete || key == restored_key || !survey.owns(key) {
            return !is_incomplete;
        }
        bytes += key.len() + value.len();
        records.push(StoredRecord {
            key: key.to_vec().into(),
            value: value.to_vec().into(),
            create_revision: meta.create_revision,
            mod_revision: meta.mod_revision,
            version: meta.version,
            // A key that is due must not become permanent.
            ttl_seconds: if meta.expires_ms == 0 {
                0
            } else {
                meta.expires_ms.saturating_sub(now_ms).div_ceil(1000).max(1)
            },
        });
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
