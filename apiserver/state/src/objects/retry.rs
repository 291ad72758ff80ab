//! The retry loop around every write.
//!
//! Writes are optimistic: an attempt works on the cached object and commits with a compare on its revision. The cache
//! may lag, so a rejection is only returned once the object is known to have been current during the request. That
//! usually takes a *fence*, which waits until the cache has every write that the store has acknowledged.
//!
//! If all losers of a race retried at once, n writers would need n²/2 attempts. A writer that loses therefore queues
//! for a [`KeyLockGuard`], and new writers join an existing queue. An uncontended write takes no lock.
//!
//! An attempt depends on two things that may be outdated: the object, and the webhooks and policies, whose version is
//! the [`AdmissionEpoch`]. A commit checks both in the store. A result without a commit needs [`Observed::confirm`],
//! whose cost depends on these states:
//!
//! | the object is | after | `confirm` |
//! |---|---|---|
//! | `Unread` | a look-up in a cache that lacks it | is never reached: [`retry`] first reads the object after a fence |
//! | `Unconfirmed` | a look-up in the cache without a fence | fences, and conflicts if the revision has changed |
//! | `Confirmed` | a fence, or a conflict that has returned it; a create needs no object | accepts it |
//!
//! | the admission epoch is | if, when the attempt begins, | `confirm` |
//! |---|---|---|
//! | `Initial` | the cache has never seen a configuration change | checks it only if the object needs a fence |
//! | `Revision` | the cache has seen one | fences, and conflicts if the epoch has changed |
//! | `Fenced` | it is a dry run, or the previous attempt has conflicted on the epoch | accepts it |

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::bodies::Demand;
use kuorum_apiserver_overload::fair_queue::Permit;
use kuorum_cache::{Lookup, Object};
use kuorum_diagnostics::steps::Step;
use kuorum_schema::request::Limit;

use super::epoch::AdmissionEpoch;
use super::guard_inputs::is_read_by_guards;
use super::transaction::{AttemptError, PreconditionReason, Transaction};
use super::{CurrentObject, ObjectStorage};
use crate::app::key_locks::{HOLD_TIME_MAX, KeyLockGuard};
use crate::conversion;

/// Maximum number of conflicts before the client is told to retry. Conflicts with other writers of the same object
/// count only after the request's deadline: as in upstream's `GuaranteedUpdate`, nothing else limits them.
const ATTEMPTS_MAX: usize = 256;
/// How long a write waits for the event of the previous one. That follows the write's result closely, unless a link
/// or the follower is slow.
const OWN_WRITE_WAIT: Duration = Duration::from_millis(50);

/// The state of the object that one attempt is based on.
#[derive(Clone)]
pub struct Observed<'a> {
    objects: &'a ObjectStorage<'a>,
    /// Namespace and name. `None` for a create, which reads no existing object.
    namespaced_name: Option<(&'a str, &'a str)>,
    pub object: Option<Arc<Object>>,
    certainty: Certainty,
    /// Set when an attempt begins.
    epoch: AdmissionEpoch,
    lock: Option<KeyLockGuard>,
    _memory: Option<Arc<Permit>>,
}

/// How far [`Observed::object`] can be trusted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Certainty {
    /// The cache lacks the resource or the object's body, so only the store can tell.
    Unread,
    /// It comes from the cache, which may lag.
    Unconfirmed,
    /// It has been current at some point during this request.
    Confirmed,
}

impl<'a> Observed<'a> {
    /// Starts from the cached object, once there is memory to decode it.
    pub async fn cached(objects: &'a ObjectStorage<'a>, namespace: &'a str, name: &'a str) -> Result<Self, ApiError> {
        // A writer that waits must hold neither a version of the object nor its key's lock.
        let peek = || objects.resource.view().ok()?.peek(namespace, name);
        let memory = match peek().and_then(|object| Demand::of_stored(&object)) {
            Some(demand) => Box::pin(objects.request.base.reserve_for_stored(demand)).await?,
            None => None,
        };

        let cached = objects.resource.look_up(namespace, name);
        let certainty = match &cached {
            Lookup::Unknown => Certainty::Unread,
            Lookup::Found(_) | Lookup::Absent if objects.request.fenced => Certainty::Confirmed,
            Lookup::Found(_) | Lookup::Absent => Certainty::Unconfirmed,
        };

        Ok(Observed {
            objects,
            namespaced_name: Some((namespace, name)),
            object: cached.found(),
            certainty,
            epoch: AdmissionEpoch::default(),
            lock: None,
            _memory: memory.map(Arc::new),
        })
    }

    /// Starts without reading an object, for a create. Its commit checks that the key is free.
    pub fn for_create(objects: &'a ObjectStorage<'a>) -> Self {
        Observed {
            objects,
            namespaced_name: None,
            object: None,
            certainty: Certainty::Confirmed,
            epoch: AdmissionEpoch::default(),
            lock: None,
            _memory: None,
        }
    }

    /// Reads the object again after a fence.
    pub async fn refreshed(&self) -> Result<Self, ApiError> {
        self.objects.fence().await?;
        let object = match self.namespaced_name {
            Some((namespace, name)) => self.objects.get_in(namespace, name).await?,
            None => None,
        };
        Ok(Observed { object, certainty: Certainty::Confirmed, ..self.clone() })
    }

    /// Begins a dry run with a fence. No commit will check what it reads, so all of that must be current.
    pub async fn for_dry_run(&self) -> Result<Self, ApiError> {
        Ok(Observed { epoch: AdmissionEpoch::Fenced, ..self.refreshed().await? })
    }

    /// Confirms a result that was reached without a commit, such as a rejection or a no-op. Fails with a conflict
    /// if the object or the admission epoch turns out to be outdated. The module's tables show when each is checked.
    pub async fn confirm(&self) -> Result<(), AttemptError> {
        let is_confirmed = self.certainty == Certainty::Confirmed;
        if is_confirmed && matches!(self.epoch, AdmissionEpoch::Initial | AdmissionEpoch::Fenced) {
            return Ok(());
        }

        let fresh = self.refreshed().await.map_err(AttemptError::Final)?;
        self.check_epoch().await?;
        if is_confirmed || fresh.revision() == self.revision() {
            Ok(())
        } else {
            Err(AttemptError::Conflict { reason: PreconditionReason::Object, current: fresh.object })
        }
    }

    /// Fails with a conflict if the attempt may have used outdated webhooks or policies. Must be called after a fence.
    async fn check_epoch(&self) -> Result<(), AttemptError> {
        if self.epoch == AdmissionEpoch::Fenced || self.epoch == AdmissionEpoch::current(self.objects.request).await? {
            return Ok(());
        }
        Err(AttemptError::Conflict { reason: PreconditionReason::Admission, current: None })
    }

    /// Starts a transaction that only commits if the observed state is still current.
    pub fn transaction(&self, key: String) -> Transaction {
        let mut transaction = Transaction::for_object(key, self.revision());
        let kind = self.objects.request.kind;
        self.epoch.add_to(kind, &mut transaction);
        if is_read_by_guards(kind) {
            transaction.wait_for_caches();
        }
        if let Some(lock) = &self.lock {
            // The next writer starts from the cache, so the lock is held until the cache has this write.
            transaction.hold(lock.clone());
        }
        transaction
    }

    /// Decodes the object, or fails with 404.
    pub async fn existing(&self) -> Result<CurrentObject, ApiError> {
        let object = self.object.clone().ok_or_else(|| self.objects.not_found(self.name()))?;
        conversion::reconvert(self.objects.request, &object).await?;
        self.objects.decode(object)
    }

    pub fn revision(&self) -> Option<u64> {
        self.object.as_ref().map(|object| object.revision())
    }

    fn key(&self) -> Option<String> {
        self.namespaced_name
            .map(|(namespace, name)| self.objects.resource.key(namespace, name))
    }

    /// Waits briefly for the event of this front-end's last write of the object, which is cheaper than a conflict.
    async fn await_own_write(&mut self) {
        if self.namespaced_name.is_none() {
            return;
        }

        let request = self.objects.request;
        let Some(revision) = request.app.cache.unseen_write(|| self.key().unwrap_or_default()) else {
            return;
        };

        let until = request.deadline.min(tokio::time::Instant::now() + OWN_WRITE_WAIT);
        Box::pin(request.app.cache.wait_for_revision(revision, until)).await;
        self.catch_up();
    }

    /// Lets queued writers go first, so that new ones cannot starve them. The wait is bounded because they may all be
    /// slow; a writer that then conflicts queues without a bound.
    async fn yield_to_queue(&mut self) {
        let locks = &self.objects.request.app.key_locks;
        if locks.is_contended(|| self.key().unwrap_or_default()) {
            let _step = Step::Conflicts.begin();
            let _ = tokio::time::timeout(HOLD_TIME_MAX, self.acquire_lock()).await;
            self.catch_up();
        }
    }

    async fn acquire_lock(&mut self) {
        // An expired lock no longer holds other writers back, so its holder queues again.
        self.lock.take_if(|lock| lock.has_expired());
        if self.lock.is_none()
            && let Some(key) = self.key()
        {
            self.lock = Some(Box::pin(self.objects.request.app.key_locks.lock(key)).await);
        }
    }

    /// Switches to the cached object if it is newer, since writers ahead in the queue may have changed it.
    fn catch_up(&mut self) {
        let Some((namespace, name)) = self.namespaced_name else { return };
        let Some(cached) = self.objects.resource.view().ok().and_then(|view| view.get(namespace, name)) else {
            return;
        };

        match self.revision() {
            Some(revision) if cached.revision() <= revision => return,
            // A version that is newer than a confirmed one was written during this request, so it is confirmed too.
            Some(_) => {}
            // The object was observed as absent, and the cache may still show it from before its deletion.
            None => self.certainty = Certainty::Unconfirmed,
        }
        self.object = Some(cached);
    }

    /// Prepares the next attempt after a precondition has failed on a key that now holds `current`.
    async fn recover(mut self, reason: PreconditionReason, current: Option<Arc<Object>>) -> Result<Self, ApiError> {
        match reason {
            // The cache still shows an object that is gone, or lacks one that cannot be read. Without a fence, each
            // further attempt would conflict too.
            PreconditionReason::Object if current.is_none() && self.namespaced_name.is_some() => self.refreshed().await,
            PreconditionReason::Object => {
                // The conflict has brought the current object, so no fence is needed.
                self.object = current;
                self.certainty = Certainty::Confirmed;
                self.acquire_lock().await;
                self.catch_up();
                Ok(self)
            }
            // Another key has changed, such as the namespace or the admission epoch. The next attempt reads it from the
            // cache, which a fence brings up to date.
            _ => self.refreshed().await,
        }
    }

    fn is_past_deadline(&self) -> bool {
        self.objects.request.deadline <= tokio::time::Instant::now()
    }

    fn name(&self) -> &str {
        self.namespaced_name.map_or("", |(_, name)| name)
    }
}

/// Runs `attempt` until it succeeds or fails permanently.
pub async fn retry<'a, T, F>(mut observed: Observed<'a>, attempt: impl Fn(Observed<'a>) -> F) -> Result<T, ApiError>
where
    F: Future<Output = Result<T, AttemptError>>,
{
    let mut last_conflict = PreconditionReason::Object;
    let mut is_fenced = observed.epoch == AdmissionEpoch::Fenced;
    let mut attempts = 0;
    if observed.certainty == Certainty::Unread {
        observed = observed.refreshed().await?;
    }

    observed.await_own_write().await;
    observed.yield_to_queue().await;
    while attempts < ATTEMPTS_MAX {
        // An attempt that follows a fence need not compare the epoch. A later one must, because a raise of the
        // Kubernetes version changes the epoch too. A front-end that has missed the raise could otherwise get an object
        // of the new version from a conflict, and overwrite it.
        observed.epoch = if is_fenced {
            AdmissionEpoch::Fenced
        } else {
            AdmissionEpoch::current(observed.objects.request).await?
        };

        let failure = match attempt(observed.clone()).await {
            Ok(done) => return Ok(done),
            // A webhook used up the time. A fence could only fail, and the error would wrongly blame the store.
            Err(AttemptError::Rejected(error)) if error.code().is_server_error() && observed.is_past_deadline() => {
                return Err(error);
            }
            // A rejection stands only if what it is based on is current. Otherwise it becomes a conflict.
            Err(rejected @ AttemptError::Rejected(_)) => match observed.confirm().await {
                Ok(()) => rejected,
                Err(failure) => failure,
            },
            Err(failure) => failure,
        };

        let (reason, current) = match failure {
            AttemptError::Rejected(error) | AttemptError::Final(error) => return Err(error),
            AttemptError::Conflict { reason, current } => (reason, current),
        };

        // Losing to another writer of the object does not count, because that writer has made progress.
        let current_revision = current.as_ref().map(|object| object.revision());
        let is_overtaken = reason == PreconditionReason::Object && current_revision > observed.revision();
        if !is_overtaken || observed.is_past_deadline() {
            attempts += 1;
        }

        tracing::debug!(key = observed.key(), precondition = ?reason, attempts, "a write has conflicted; retrying");
        let _step = Step::Conflicts.begin();
        last_conflict = reason;
        is_fenced = reason == PreconditionReason::Admission;
        observed = observed.recover(reason, current).await?;
    }

    let descriptor = &observed.objects.request.kind.descriptor;
    Err(match last_conflict {
        PreconditionReason::Object => ApiError::modified(descriptor.group, descriptor.plural, observed.name()),
        _ => ApiError::too_many_requests(
            Limit::Contention,
            "too many concurrent changes to objects that this write depends on, please try again",
            1,
        ),
    })
}
