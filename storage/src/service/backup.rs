//! The `Backup` service: the read-only calls of a continuous backup (`docs/decisions/backup-and-undo.md`).

mod follow;
mod registry;

use std::cell::{LazyCell, OnceCell};

use kuorum_proto::v1::backup_server::Backup;
use kuorum_proto::v1::{
    BaseRequest, Change, ChangeBatch, Fingerprint, FollowRequest, HistoryIdentity, Position, RevisionAtRequest,
    RevisionAtResponse,
};
use kuorum_raft::threads::{blocking_send, spawn_blocking};
use tonic::{Request, Response, Status, Streaming};

pub use self::registry::Backups;
use super::StoreService;
use super::range::{self, CHUNK_BYTES_MAX, Responses, Sender};
use super::status::{from_engine, from_join, from_mvcc};
use crate::machine::Store;
use crate::mvcc::{Bounds, EventQuery};
use crate::timing::wall_clock_ms;
use crate::tls::Role;

const READERS: &[Role] = &[Role::Backup, Role::Operator];

#[tonic::async_trait]
impl Backup for StoreService {
    type FollowStream = Responses<ChangeBatch>;
    type BaseStream = Responses<ChangeBatch>;

    async fn follow(&self, request: Request<Streaming<FollowRequest>>) -> Result<Response<Self::FollowStream>, Status> {
        self.check_access(&request, READERS)?;
        follow::serve(self.clone(), request.into_inner()).await.map(Response::new)
    }

    async fn base(&self, request: Request<BaseRequest>) -> Result<Response<Self::BaseStream>, Status> {
        let restriction = self.check_access(&request, READERS)?;
        let history = self.history.admit_reader(None).await?;
        let read = move |service: &Self, sender: &Sender<ChangeBatch>| send_base(service, history, sender);
        range::stream(self.clone(), &restriction, read).await.map(Response::new)
    }

    async fn revision_at(&self, request: Request<RevisionAtRequest>) -> Result<Response<RevisionAtResponse>, Status> {
        self.check_access(&request, READERS)?;
        self.history.admit_reader(None).await?;
        let store = self.store.clone();
        let time_ms = request.get_ref().time_ms;
        let found = spawn_blocking(move || store.revision_at(time_ms))
            .await
            .map_err(from_join)?
            .map_err(from_mvcc)?;
        Ok(Response::new(found))
    }
}

/// One reading of both clocks. The store's time means nothing outside the store, so a backup gets wall clock times.
struct Now {
    wall_ms: u64,
    store_ms: u64,
}

impl Now {
    fn of(store: &Store) -> Self {
        Self { wall_ms: wall_clock_ms(), store_ms: store.clock().now_ms() }
    }

    fn expires_at_ms(&self, expires_ms: u64) -> u64 {
        if expires_ms == 0 {
            0
        } else {
            self.wall_ms.saturating_add(expires_ms.saturating_sub(self.store_ms))
        }
    }
}

/// Identifies the change at `revision`, unless it is compacted. Without that, a store that has gone back in time and
/// has passed the revision again would go on from it.
fn fingerprint_at(store: &Store, revision: u64) -> Vec<Fingerprint> {
    let (txns, _) = store
        .change_log(EventQuery::new(&[], revision.saturating_sub(1), revision), usize::MAX)
        .unwrap_or_default();
    let last = txns.iter().flat_map(|txn| &txn.events).next_back();
    last.map(|event| Fingerprint::new(revision, &event.key, &event.value))
        .into_iter()
        .collect()
}

/// Sends all keys from one view, and then the empty batch that tells a whole base from a part of one.
fn send_base(service: &StoreService, history: HistoryIdentity, sender: &Sender<ChangeBatch>) -> Result<(), Status> {
    // First used after the view is taken, so that no change in the base is later than its time.
    let now = LazyCell::new(|| Now::of(&service.store));
    let fingerprints = OnceCell::new();
    let send = |revision, changes| {
        let fingerprints = fingerprints.get_or_init(|| fingerprint_at(&service.store, revision)).clone();
        let position = Some(Position { history: Some(history), revision, fingerprints });
        blocking_send(sender, Ok(ChangeBatch { after_revision: 0, position, time_ms: now.wall_ms, changes })).is_ok()
    };

    let mut changes = Vec::new();
    let mut bytes = 0;
    let mut is_connected = true;
    let scanned = service.store.scan(&Bounds::everything(), |revision, key, meta, value| {
        bytes += key.len() + value.len();
        changes.push(Change {
            key: key.to_vec().into(),
            value: value.to_vec().into(),
            revision: meta.mod_revision,
            create_revision: meta.create_revision,
            version: meta.version,
            time_ms: 0,
            expires_at_ms: now.expires_at_ms(meta.expires_ms),
            is_partial: false,
        });

        if bytes >= CHUNK_BYTES_MAX {
            bytes = 0;
            is_connected = send(revision, std::mem::take(&mut changes));
        }
        is_connected
    });

    let revision = scanned.map_err(from_mvcc)?;
    let row = service.store.history_row().map_err(from_engine)?;
    if service.history.identity_of(row).conflicts_with(&history) {
        return Err(Status::unavailable("a new history began during the read"));
    }

    if is_connected && (changes.is_empty() || send(revision, changes)) {
        send(revision, Vec::new());
    }
    Ok(())
}
