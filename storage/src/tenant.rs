//! Limits on what the certificates of one prefix, a tenant, take of the resources that all front-ends share
//! (`docs/decisions/shared-store.md`). Each member counts for itself.

mod call;
mod prefix_restriction;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256, digest};
use bytes::Bytes;
use kuorum_proto::Prefix;
use kuorum_raft::threads::spawn_blocking;
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, OwnedSemaphorePermit, Semaphore};
use tokio::task::JoinError;
use tokio::time::Instant;

pub use self::call::{Call, is_write_stream, limit_calls};
pub use self::prefix_restriction::PrefixRestriction;
use crate::mvcc::{CLIENT_ID_BYTES, CLIENT_IDLE_MS};
use crate::timing::Throttle;
use crate::transport::listen::Connection;

/// Maximum connections. A front-end has up to three, and each can hold a flow-control window of unread requests.
pub const CONNECTIONS_MAX: usize = 96;
/// Maximum sessions and write streams. A front-end has one of each.
pub const STREAMS_MAX: usize = 64;
/// Maximum other calls, most of which wait for their turn to read.
const CALLS_MAX: usize = 1_024;
/// Maximum HTTP/2 streams of a connection, unless a flag sets it. It is above the limits on calls, which give a reason.
/// Without it, HTTP/2 would queue their refusals for a client that never reads them.
pub const CONNECTION_STREAMS_MAX: u32 = 2_048;
/// Maximum bytes of the buffers for the messages of all calls.
const BUFFER_BYTES_MAX: usize = 256 << 20;
/// Maximum cost of the transactions whose results are not sent yet.
const WRITE_BYTES_MAX: usize = 32 << 20;
/// Maximum cost of the transactions that are queued or in the log, and not applied yet. The log is applied in order, so
/// this is what a write of another tenant can wait behind. A larger transaction goes alone.
const UNAPPLIED_BYTES_MAX: usize = 256 << 10;
/// Maximum pause before a larger transaction, so that a stall of the log is not doubled.
const PAUSE_MAX: Duration = Duration::from_millis(100);
/// Maximum concurrent `Range` and `History` calls. A client that does not read its responses keeps them, so they do
/// not count towards the member's.
const READS_MAX: usize = 2;
/// Maximum threads for sessions that catch up from disk, which takes long if other prefixes have many events.
const CATCH_UPS_MAX: usize = 2;
/// Maximum threads for the other reads of the engine, which are short.
const LOOKUPS_MAX: usize = 2;
/// Maximum entries in the replicated client table. Each start of a front-end adds one for 15 minutes.
const CLIENTS_MAX: usize = 128;
const CLIENT_IDLE: Duration = Duration::from_millis(CLIENT_IDLE_MS);
const REFUSAL_LOG_INTERVAL: Duration = Duration::from_secs(60);

/// By prefix. Only the CA and the members can add one. Clones share state.
#[derive(Clone, Default)]
pub struct Tenants(Arc<Mutex<HashMap<Prefix, Arc<Tenant>>>>);

pub struct Tenant {
    pub prefix: Prefix,
    /// Names the share of the writes that all of the tenant's front-ends have together.
    pub flow: Bytes,
    connections: Arc<Semaphore>,
    /// How many connections the tenant has opened, and how many of them before the last fence on its behalf.
    opened: AtomicU64,
    fenced: AtomicU64,
    streams: Arc<Semaphore>,
    calls: Arc<Semaphore>,
    buffer_bytes: Arc<Semaphore>,
    pub write_bytes: Arc<Semaphore>,
    unapplied_bytes: Arc<Semaphore>,
    submitting: Arc<tokio::sync::Mutex<()>>,
    pub reads: Arc<Semaphore>,
    pub catch_ups: Arc<Semaphore>,
    pub lookups: Arc<Semaphore>,
    /// When each client last wrote through this member.
    clients: Mutex<HashMap<Bytes, Instant>>,
    refusal_log: Throttle,
}

impl Tenants {
    fn get(&self, prefix: &Prefix) -> Arc<Tenant> {
        let mut tenants = self.0.lock();
        if let Some(tenant) = tenants.get(prefix) {
            return tenant.clone();
        }

        // Clusters come and go under new prefixes.
        tenants.retain(|_, tenant| Arc::strong_count(tenant) > 1 || tenant.is_active());
        let tenant = Arc::new(Tenant::new(prefix.clone()));
        tenants.insert(prefix.clone(), tenant.clone());
        tenant
    }

    /// Counts a connection against its tenant, if it has one. Returns `None` if that has too many.
    pub fn admit(&self, connection: Connection) -> Option<Connection> {
        let Some(tenant) = connection.prefix().map(|prefix| self.get(prefix)) else {
            return Some(connection);
        };

        tenant.opened.fetch_add(1, Ordering::Relaxed);
        let slot = tenant
            .connections
            .clone()
            .try_acquire_owned()
            .inspect_err(|_| tenant.log_refusal("connections"));
        Some(connection.holding(slot.ok()?))
    }
}

impl Tenant {
    fn new(prefix: Prefix) -> Self {
        let limit = |permits| Arc::new(Semaphore::new(permits));
        Self {
            flow: prefix.key(""),
            prefix,
            connections: limit(CONNECTIONS_MAX),
            opened: AtomicU64::new(0),
            fenced: AtomicU64::new(0),
            streams: limit(STREAMS_MAX),
            calls: limit(CALLS_MAX),
            buffer_bytes: limit(BUFFER_BYTES_MAX),
            write_bytes: limit(WRITE_BYTES_MAX),
            unapplied_bytes: limit(UNAPPLIED_BYTES_MAX),
            submitting: Arc::default(),
            reads: limit(READS_MAX),
            catch_ups: limit(CATCH_UPS_MAX),
            lookups: limit(LOOKUPS_MAX),
            clients: Mutex::default(),
            refusal_log: Throttle::new(REFUSAL_LOG_INTERVAL),
        }
    }

    /// Whether anything still counts against the tenant's limits. Each permit holds a reference to its semaphore.
    fn is_active(&self) -> bool {
        let limits = [
            &self.connections,
            &self.streams,
            &self.calls,
            &self.buffer_bytes,
            &self.write_bytes,
            &self.unapplied_bytes,
            &self.reads,
            &self.catch_ups,
            &self.lookups,
        ];

        limits.into_iter().any(|limit| Arc::strong_count(limit) > 1)
            || Arc::strong_count(&self.submitting) > 1
            || self.clients.lock().values().any(|wrote| wrote.elapsed() < CLIENT_IDLE)
    }

    fn log_refusal(&self, limit: &str) {
        if let Some(suppressed) = self.refusal_log.admit() {
            tracing::warn!(prefix = %self.prefix, limit, suppressed, "the certificates of a prefix have reached a limit");
        }
    }

    /// Awaits `fence` once after each new connection. That may be the next tenant's, to whom a member that lags would
    /// otherwise show the former one's data.
    pub async fn fence_new_connections<T, E>(&self, fence: impl Future<Output = Result<T, E>>) -> Result<(), E> {
        let opened = self.opened.load(Ordering::Relaxed);
        if self.fenced.load(Ordering::Acquire) < opened {
            fence.await?;
            self.fenced.fetch_max(opened, Ordering::Release);
        }
        Ok(())
    }

    /// Waits for the tenant's turn to submit, and runs `measure` on a blocking thread. Keep the turn until the
    /// transactions are submitted, so that no more than `write_bytes` of other writes can outdate the measurement. The
    /// thread holds it meanwhile, so that a cancelled call does not make way for a second thread.
    pub async fn begin_submitting<T: Send + 'static>(
        &self,
        measure: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(OwnedMutexGuard<()>, T), JoinError> {
        let turn = self.submitting.clone().lock_owned().await;
        spawn_blocking(move || (turn, measure())).await
    }

    /// Waits until a transaction of this cost may be proposed. Keep the permit until it has been applied.
    ///
    /// A transaction above the limit waits as long again, so that a series of them leaves the log free half of the
    /// time.
    pub async fn admit_to_log(&self, cost: usize) -> Option<OwnedSemaphorePermit> {
        let bytes = cost.min(UNAPPLIED_BYTES_MAX) as u32;
        if let Ok(permit) = self.unapplied_bytes.clone().try_acquire_many_owned(bytes) {
            return Some(permit);
        }

        let started = Instant::now();
        let permit = self.unapplied_bytes.clone().acquire_many_owned(bytes).await.ok();
        if cost > UNAPPLIED_BYTES_MAX {
            tokio::time::sleep(started.elapsed().min(PAUSE_MAX)).await;
        }
        permit
    }

    /// Returns the id under which the client table knows a client, or `None` if the prefix has too many. The id depends
    /// on the prefix, so that no choice of `claimed` reaches the results of another prefix.
    pub fn client_id(&self, claimed: &[u8], now: Instant) -> Option<Bytes> {
        let mut hash = Context::new(&SHA256);
        hash.update(digest(&SHA256, self.prefix.as_bytes()).as_ref());
        hash.update(claimed);

        let id = Bytes::copy_from_slice(&hash.finish().as_ref()[..CLIENT_ID_BYTES]);
        let mut clients = self.clients.lock();
        if !clients.contains_key(&id) {
            clients.retain(|_, wrote| now.duration_since(*wrote) < CLIENT_IDLE);
            if clients.len() >= CLIENTS_MAX {
                return None;
            }
        }

        clients.insert(id.clone(), now);
        Some(id)
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;

    use super::*;

    #[test]
    fn only_tenants_in_use_are_kept() {
        let tenants = Tenants::default();
        let get = |name: &str| tenants.get(&name.parse::<Prefix>().unwrap());
        let _held = get("held");
        let _connection = get("connected").connections.clone().try_acquire_owned().unwrap();
        get("writer").clients.lock().insert(Bytes::new(), Instant::now());

        for number in 0..100 {
            get(&format!("gone-{number}"));
        }
        assert_eq!(tenants.0.lock().len(), 4, "those in use, and the newest");
    }

    #[tokio::test]
    async fn writes_are_measured_on_one_thread_that_no_read_can_take() {
        let tenant = Tenant::new("/a".parse().unwrap());
        for reads in [&tenant.reads, &tenant.catch_ups, &tenant.lookups] {
            reads.forget_permits(usize::MAX);
        }
        let (finish, finished) = std::sync::mpsc::channel();
        assert!(tenant.begin_submitting(move || finished.recv()).now_or_never().is_none());
        assert!(tenant.submitting.try_lock().is_err(), "the thread of the cancelled call still has the turn");

        finish.send(()).unwrap();
        assert_eq!(tenant.begin_submitting(|| 7).await.unwrap().1, 7);
    }

    #[test]
    fn a_tenant_has_one_large_transaction_in_the_log_or_several_small_ones() {
        let tenant = Tenant::new("/a".parse().unwrap());
        let other = Tenant::new("/b".parse().unwrap());
        let admit = |tenant: &Tenant, cost| tenant.admit_to_log(cost).now_or_never().flatten();
        let large = admit(&tenant, 8 * UNAPPLIED_BYTES_MAX).unwrap();
        assert!(admit(&tenant, 1).is_none() && admit(&other, 1).is_some());

        drop(large);
        let small: Vec<_> = std::iter::from_fn(|| admit(&tenant, UNAPPLIED_BYTES_MAX / 4)).take(5).collect();
        assert_eq!(small.len(), 4);
    }

    #[test]
    fn clients_are_limited_per_prefix_until_they_are_idle() {
        let tenants = Tenants::default();
        let now = Instant::now();
        let id = |prefix: &str, n: usize, at| tenants.get(&prefix.parse().unwrap()).client_id(&n.to_le_bytes(), at);
        assert!((0..CLIENTS_MAX).all(|n| id("/a", n, now).is_some()));
        assert_eq!(id("/a", CLIENTS_MAX, now), None);
        assert_ne!(id("/a", 0, now).unwrap(), id("/b", 0, now).unwrap());
        assert!(id("/a", CLIENTS_MAX, now + CLIENT_IDLE).is_some());
    }
}
