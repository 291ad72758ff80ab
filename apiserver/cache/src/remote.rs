//! The gRPC store backend: an event session, a transaction stream, and reads of past revisions.
//!
//! Three loops run in the background. `session` follows the events of one member, and carries the fences.
//! `write::stream` sends the transactions to the same member. `survey` asks all members for their status, so that the
//! session can move to a nearer member or a new leader. They share what they learn through `members`, and `position`
//! keeps them away from a member with another history.

mod batching;
mod clock_skew;
pub mod connect;
mod contact;
mod fence;
mod keyspace;
mod lineage;
mod member_status;
mod members;
mod nearest;
mod position;
mod read;
mod read_client;
mod report;
mod rotation;
mod session;
mod survey;
mod usage;
mod validation;
mod write;

use std::ops::Range;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use kuorum_proto::v1;
use kuorum_schema::features::Release;
use tokio::time::Instant;
use tokio_util::sync::{CancellationToken, DropGuard};

use self::connect::Config;
use self::contact::LeaderContact;
use self::fence::Fences;
use self::keyspace::Keyspace;
use self::members::Members;
use self::position::Position;
use self::write::TxnWriter;
use crate::backend::{Backend, Caches, Detail, MemberState, PastEvents, PastKeys, PastRead, PastReader};
use crate::error::StoreError;
use crate::inner::CacheInner;
use crate::resource::Resource;
use crate::txn::{CommitOutcome, Txn};

/// Maximum message size accepted from a member. A batch of events may carry many objects.
pub(crate) const MESSAGE_BYTES_MAX: usize = 256 << 20;

pub(crate) struct Remote {
    cache: Weak<CacheInner>,
    members: Arc<Members>,
    fences: Arc<Fences>,
    writer: Arc<TxnWriter>,
    contact: Arc<LeaderContact>,
    position: Arc<Position>,
    keyspace: Arc<Keyspace>,
    last_usage: usage::LastUsage,
    stop: CancellationToken,
    /// Ends the background tasks when the store is dropped.
    _stop_on_drop: DropGuard,
}

impl Remote {
    pub fn new(config: Config, Caches(cache): Caches) -> Self {
        let stop = CancellationToken::new();
        let contact = Arc::new(LeaderContact::new());
        let position = Arc::new(Position::default());
        let keyspace = Arc::new(Keyspace::new(config.prefix.clone()));
        Remote {
            cache,
            writer: Arc::new(TxnWriter::new(config.client_id, contact.clone(), position.clone(), keyspace.clone())),
            members: Arc::new(Members::new(config)),
            fences: Arc::new(Fences::new(contact.clone())),
            contact,
            position,
            keyspace,
            last_usage: usage::LastUsage::default(),
            _stop_on_drop: stop.clone().drop_guard(),
            stop,
        }
    }
}

impl Backend for Remote {
    fn start(&self) {
        let session = session::run(
            self.cache.clone(),
            self.members.clone(),
            self.fences.clone(),
            self.contact.clone(),
            self.writer.clone(),
        );

        let writes = write::stream::run(self.writer.clone(), self.members.clone());
        // A transaction's event and result arrive together. Waking two tasks at once would wake a second thread.
        let both = futures_util::future::join(session, writes);
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(both));

        let survey = survey::run(self.members.clone(), self.fences.clone(), self.contact.clone(), self.writer.clone());
        tokio::spawn(self.stop.clone().run_until_cancelled_owned(survey));
    }

    fn stop(&self) {
        self.stop.cancel();
    }

    fn load(&self, _: &Resource) {
        if let Some(cache) = self.cache.upgrade() {
            cache.registered.notify_one();
        }
    }

    /// A fence takes a leader, a quorum and a working session. Its member may still fail to forward writes.
    fn available(&self) -> bool {
        !self.contact.is_lost() && !self.contact.is_cut_off(self.fences.silence()) && !self.writer.is_failing()
    }

    fn is_stale(&self) -> bool {
        self.contact.is_stale()
    }

    fn members(&self, detail: Detail) -> BoxFuture<'_, Vec<MemberState>> {
        let reports_of = match detail {
            Detail::Status => String::new(),
            Detail::WithReports => self.keyspace.prefix.to_string(),
        };
        Box::pin(member_status::query_all(&self.members, v1::StatusRequest { reports_of }))
    }

    fn report(&self, report: v1::FrontEndReport) -> BoxFuture<'_, Result<v1::ReportResponse, String>> {
        let report = v1::FrontEndReport { prefix: self.keyspace.prefix.to_string(), ..report };
        Box::pin(report::send(&self.members, report))
    }

    fn size_bytes(&self) -> BoxFuture<'_, Option<u64>> {
        Box::pin(member_status::size_bytes(&self.members))
    }

    fn announce_served(&self, release: Release) {
        self.fences.announce_served(release.minor().into());
    }

    fn usage(&self) -> BoxFuture<'_, Result<v1::UsageReport, String>> {
        Box::pin(self.recent_usage())
    }

    fn fence(&self, deadline: Instant) -> BoxFuture<'_, Result<u64, StoreError>> {
        Box::pin(self.fences.wait(deadline))
    }

    fn commit(&self, txn: Txn, deadline: Instant) -> BoxFuture<'_, Result<CommitOutcome, StoreError>> {
        Box::pin(async move {
            let cache = self.cache.upgrade().ok_or(StoreError::Deadline)?;
            self.writer.commit(txn, deadline, &cache).await
        })
    }
}

impl PastReader for Remote {
    fn range_at(&self, keys: Range<Bytes>, revision: u64, limit: usize) -> PastRead<'_, PastKeys> {
        Box::pin(self.past_range(keys, revision, limit))
    }

    fn events<'a>(&'a self, prefix: &'a str, after: u64, up_to: u64, bytes_max: usize) -> PastRead<'a, PastEvents> {
        Box::pin(self.past_events(prefix, after, up_to, bytes_max))
    }
}
