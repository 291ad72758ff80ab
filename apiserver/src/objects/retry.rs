//! The one loop around every write.
//!
//! Writes are optimistic: an attempt works on the cached object and commits with a compare on its revision. The cache may
//! be a moment behind, so a refusal counts only once a fence has shown that the object is still the same.
//!
//! If all losers of a race retried at once, n writers would need n²/2 attempts. So a writer that has lost queues for its
//! [`Turn`], and while there is a queue new writers join it. A write without contention takes no turn.

use std::sync::Arc;

use kuorum_cache::Object;

use super::epoch::Epoch;
use super::transaction::{Failure, Reason, Transaction};
use super::{Current, Objects};
use crate::conversion;
use crate::status::ApiError;
use crate::turns::{TURN_DURATION_MAX, Turn};

/// How many races a write may lose before the client is asked to come back. Those against other writers of the same
/// object do not count: as in upstream's `GuaranteedUpdate`, only the deadline limits them.
const ATTEMPTS_MAX: usize = 256;

/// The object that an attempt works on.
#[derive(Clone)]
pub struct Seen<'a> {
    objects: &'a Objects<'a>,
    /// Namespace and name; `None` for a POST, which looks at no object.
    place: Option<(&'a str, &'a str)>,
    pub object: Option<Arc<Object>>,
    /// Whether the store had `object` at some moment during this request.
    confirmed: bool,
    /// Set when an attempt begins.
    epoch: Epoch,
    turn: Option<Turn>,
}

impl<'a> Seen<'a> {
    /// What the cache has under a name.
    pub fn cached(objects: &'a Objects<'a>, namespace: &'a str, name: &'a str) -> Self {
        Seen {
            objects,
            place: Some((namespace, name)),
            object: objects.resource.get(namespace, name),
            confirmed: objects.call.fenced,
            epoch: Epoch::default(),
            turn: None,
        }
    }

    /// For a write that makes a new object, whatever exists.
    pub fn nothing(objects: &'a Objects<'a>) -> Self {
        Seen { objects, place: None, object: None, confirmed: true, epoch: Epoch::default(), turn: None }
    }

    /// What is there behind a fence.
    pub async fn refreshed(&self) -> Result<Self, ApiError> {
        self.objects.fence().await?;
        let object = self.place.and_then(|(namespace, name)| self.objects.resource.get(namespace, name));
        Ok(Seen { object, confirmed: true, ..self.clone() })
    }

    /// For an answer that no commit backs: a conflict, unless the object is the newest.
    pub async fn confirm(&self) -> Result<(), Failure> {
        if self.confirmed && self.epoch.0.is_none() {
            return Ok(());
        }
        let fresh = self.refreshed().await.map_err(Failure::Final)?;
        self.check_epoch().await?;
        if self.confirmed || fresh.revision() == self.revision() {
            Ok(())
        } else {
            Err(Failure::Conflict { reason: Reason::Object, current: fresh.object })
        }
    }

    /// Behind a fence: a conflict, if webhooks or policies have changed since the attempt began.
    pub async fn check_epoch(&self) -> Result<(), Failure> {
        if Epoch::current(self.objects.call).await? == self.epoch {
            return Ok(());
        }
        Err(Failure::Conflict { reason: Reason::Admission, current: None })
    }

    /// A transaction that commits only if what was seen is still true.
    pub fn transaction(&self, key: String) -> Transaction {
        let mut transaction = Transaction::about(key, self.revision());
        self.epoch.guard(self.objects.call.kind, &mut transaction);
        if let Some(turn) = &self.turn {
            // The next writer starts from the cache, which has to show this write by then.
            transaction.hold(turn.clone());
        }
        transaction
    }

    /// The object, decoded; 404 where there is none.
    pub async fn existing(&self) -> Result<Current, ApiError> {
        let object = self.object.clone().ok_or_else(|| self.objects.not_found(self.name()))?;
        conversion::refresh(self.objects.call, &object).await?;
        self.objects.decode(object)
    }

    pub fn revision(&self) -> Option<u64> {
        self.object.as_ref().map(|object| object.revision())
    }

    fn key(&self) -> Option<String> {
        self.place.map(|(namespace, name)| self.objects.resource.key(namespace, name))
    }

    /// Lets queued writers go first, so that new ones cannot starve them. The wait is limited because all of them may be
    /// slow; a writer that then loses joins the queue for good.
    async fn yield_to_queue(&mut self) {
        if self.objects.call.app.turns.is_contended(|| self.key().unwrap_or_default()) {
            let _ = tokio::time::timeout(TURN_DURATION_MAX, self.take_turn(self.key())).await;
            self.catch_up();
        }
    }

    async fn take_turn(&mut self, key: Option<String>) {
        self.turn.take_if(|turn| turn.has_expired());
        if let Some(key) = key.filter(|_| self.turn.is_none()) {
            self.turn = Some(Box::pin(self.objects.call.app.turns.take(key)).await);
        }
    }

    /// Takes the cached object if it is newer: the writers ahead in the queue have changed it.
    fn catch_up(&mut self) {
        let cached = self.place.and_then(|(namespace, name)| self.objects.resource.get(namespace, name));
        if let Some(cached) = cached.filter(|cached| Some(cached.revision()) > self.revision()) {
            // If the object was seen to be absent, the cache may show it as it was before its deletion.
            self.confirmed &= self.object.is_some();
            self.object = Some(cached);
        }
    }

    /// Prepares the next attempt after a precondition has failed on a key that now holds `current`.
    async fn recover(mut self, reason: Reason, current: Option<Arc<Object>>) -> Result<Self, ApiError> {
        match reason {
            Reason::Object => {
                (self.object, self.confirmed) = (current, true);
                self.take_turn(self.key()).await;
                self.catch_up();
                Ok(self)
            }
            Reason::Budget => {
                self.take_turn(current.map(|budget| format!("poddisruptionbudgets/{}", budget.key()))).await;
                self.refreshed().await
            }
            _ => self.refreshed().await,
        }
    }

    fn is_late(&self) -> bool {
        self.objects.call.deadline <= tokio::time::Instant::now()
    }

    fn name(&self) -> &str {
        self.place.unwrap_or_default().1
    }
}

/// Runs `attempt` until it succeeds, or fails for good.
pub async fn retry<'a, T, F>(mut seen: Seen<'a>, attempt: impl Fn(Seen<'a>) -> F) -> Result<T, ApiError>
where
    F: Future<Output = Result<T, Failure>>,
{
    let mut contended = Reason::Object;
    let mut attempts = 0;
    seen.yield_to_queue().await;
    while attempts < ATTEMPTS_MAX {
        seen.epoch = Epoch::current(seen.objects.call).await?;
        let failure = match attempt(seen.clone()).await {
            Ok(done) => return Ok(done),
            // A webhook has used up the time: a fence could only fail, and blame the store.
            Err(Failure::Refused(error)) if error.code().is_server_error() && seen.is_late() => return Err(error),
            Err(refused @ Failure::Refused(_)) => seen.confirm().await.err().unwrap_or(refused),
            Err(failure) => failure,
        };
        let (reason, current) = match failure {
            Failure::Refused(error) | Failure::Final(error) => return Err(error),
            Failure::Conflict { reason, current } => (reason, current),
        };
        let is_overtaken =
            reason == Reason::Object && current.as_ref().map(|object| object.revision()) > seen.revision();
        attempts += usize::from(!is_overtaken || seen.is_late());
        (contended, seen) = (reason, seen.recover(reason, current).await?);
    }
    let row = &seen.objects.call.kind.row;
    Err(match contended {
        Reason::Object => ApiError::modified(row.group, row.plural, seen.name()),
        Reason::Budget => ApiError::too_many_requests("the disruption budget is changing, please try again", 10),
        _ => ApiError::too_many_requests("too many concurrent changes around this object, please try again", 1),
    })
}
