//! The `Inspect` service: who fills the store, and which keys were deleted. It reads this member's state without a
//! fence, so that it also works without a quorum. Only a tenant's new connection needs one.

mod aggregate;
mod recent;

use std::sync::Arc;

use kuorum_proto::Prefix;
use kuorum_proto::v1::inspect_server::Inspect;
use kuorum_proto::v1::{DeletedKeys, DeletionsRequest, NestedClusters, UsageReport, UsageRequest, UsageResponse};
use kuorum_raft::threads::blocking_send;
use tonic::{Request, Response, Status};

use self::aggregate::UsageAggregator;
pub(super) use self::recent::RecentRevisions;
use super::StoreService;
use super::prefixes::{PrefixInfo, is_owns_nested_key, parse_prefix};
use super::range::{self, CHUNK_BYTES_MAX, Responses, Sender};
use super::status::from_mvcc;
use crate::mvcc::{self, Bounds, PrefixEnds};
use crate::tls::Role;

/// Maximum rows of each ranking.
const LIMIT_MAX: u32 = 1_000;
/// Keys between two reports of progress, which also notice a client that has gone.
const PROGRESS_KEYS: u64 = 16_384;

#[tonic::async_trait]
impl Inspect for StoreService {
    type UsageStream = Responses<UsageResponse>;
    type DeletionsStream = Responses<DeletedKeys>;

    async fn usage(&self, request: Request<UsageRequest>) -> Result<Response<Self::UsageStream>, Status> {
        let restriction = self.check_access(&request, &[Role::Operator, Role::FrontEnd, Role::Confined])?;
        let UsageRequest { prefix, limit, recursive } = request.into_inner();
        let prefix = parse_prefix(&prefix)?;
        restriction.check_key(prefix.as_bytes())?;
        if limit > LIMIT_MAX {
            return Err(Status::invalid_argument(format!("the limit must be at most {LIMIT_MAX}")));
        }

        let ends = self.prefix_ends(&restriction).await?;
        // A former tenant's data is no business of the next one, but an operator needs to see what fills the quota.
        let ends = if restriction.prefix().is_some() { ends } else { Arc::default() };
        let read = move |service: &Self, sender: &Sender<UsageResponse>| {
            let query = UsageQuery { prefix, limit: limit as usize, recursive };
            send_usage(service, query, &ends, sender).map_err(from_mvcc)
        };
        Ok(Response::new(range::stream(self.clone(), &restriction, read).await?))
    }

    async fn deletions(&self, request: Request<DeletionsRequest>) -> Result<Response<Self::DeletionsStream>, Status> {
        let restriction = self.check_access(&request, &[Role::Operator])?;
        let request = request.into_inner();
        let ends = self.prefix_ends(&restriction).await?;
        range::check_not_ended(&ends, &request.prefix, request.revision)?;
        let read = move |service: &Self, sender: &Sender<DeletedKeys>| {
            send_deletions(service, &request, &ends, sender).map_err(from_mvcc)
        };
        Ok(Response::new(range::stream(self.clone(), &restriction, read).await?))
    }
}

struct UsageQuery {
    prefix: Prefix,
    limit: usize,
    recursive: bool,
}

fn send_usage(
    service: &StoreService,
    UsageQuery { prefix, limit, recursive }: UsageQuery,
    ends: &PrefixEnds,
    sender: &Sender<UsageResponse>,
) -> mvcc::Result<()> {
    let bounds = Bounds::new(prefix.as_bytes(), &prefix.end());
    let mut info = PrefixInfo::read(&service.store, prefix)?;
    info.is_recursive = recursive || info.owns_nested;

    let prefixes = info.nested.iter().take(limit).map(Prefix::to_string).collect();
    let nested = Some(NestedClusters {
        count: info.nested.len() as u64,
        prefixes,
        included: info.is_recursive,
    });

    let progress = service.store.hub().current_progress();
    let window = service.recent_revisions.oldest_from(progress.compact_revision);
    let (since, window_ms) = window.map_or((u64::MAX, 0), |(revision, age)| (revision, age.as_millis() as u64));

    let mut usage = UsageAggregator::new(limit);
    let mut scanned_keys = 0_u64;
    let state = service.store.read(|view| {
        mvcc::footprints(view, &bounds, since, ends, |key, footprint| {
            if !ends.is_unfinished(key) && info.owns(key) && !is_owns_nested_key(&info.prefix, key) {
                usage.add(&String::from_utf8_lossy(&key[bounds.start.len()..]), footprint);
            }
            scanned_keys += 1;
            !scanned_keys.is_multiple_of(PROGRESS_KEYS)
                || blocking_send(sender, Ok(UsageResponse { scanned_keys, report: None })).is_ok()
        })
    })?;

    let report = UsageReport {
        revision: state.revision,
        window_ms,
        store_bytes: state.used_bytes(),
        nested,
        ..usage.finish()
    };
    let _ = blocking_send(sender, Ok(UsageResponse { scanned_keys, report: Some(report) }));
    Ok(())
}

fn send_deletions(
    service: &StoreService,
    request: &DeletionsRequest,
    ends: &PrefixEnds,
    sender: &Sender<DeletedKeys>,
) -> mvcc::Result<()> {
    let mut keys = Vec::new();
    let mut bytes = 0;
    service.store.read(|view| {
        mvcc::deletions(view, &request.prefix, request.revision, |key| {
            if ends.hides(&key, request.revision) {
                return true;
            }

            bytes += key.len();
            keys.push(key.into());
            if bytes < CHUNK_BYTES_MAX {
                return true;
            }
            bytes = 0;
            blocking_send(sender, Ok(DeletedKeys { keys: std::mem::take(&mut keys) })).is_ok()
        })
    })?;
    let _ = blocking_send(sender, Ok(DeletedKeys { keys }));
    Ok(())
}
