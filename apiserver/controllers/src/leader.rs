//! Leader election, which picks one front-end to run the controllers. The leader renews a Lease. Another front-end
//! takes over when the Lease is released or, by its own clock, has not been renewed for the lease duration.
//!
//! A leader that was frozen does not know that it has been replaced. Each new leader therefore begins a *term* by
//! rewriting a key, whose revision is a precondition of all its controllers' writes. The Lease's own revision would not
//! do, because it changes with each renewal.

use std::cmp::Ordering;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock;
use kuorum_apiserver_state::last_change::LastChange;
use kuorum_apiserver_state::loopback::{Client, LoopbackError, Precondition, Term};
use kuorum_cache::{CommitOutcome, Expect, Resource, ResourceSpec, Txn, value};
use kuorum_schema::api::coordination_v1::{Lease, LeaseSpec};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::time::Timestamp;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, object};
use tokio::time::Instant;

use crate::{ControllerError, caches};

/// The defaults of kube-controller-manager's `--leader-elect-lease-duration`, `-renew-deadline` and `-retry-period`.
const LEASE_DURATION: Duration = Duration::from_secs(15);
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_secs(2);
/// Failures to acquire the Lease are normal for a moment, such as while the store elects a leader. Those that last get
/// a warning at this interval.
const WARNING_INTERVAL: Duration = Duration::from_secs(30);

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";
/// The prefix of the terms' keys, which are named like their Leases.
const TERMS: &str = "/registry/kuorum/terms/";

/// Runs `work` whenever this front-end holds the Lease `name`, until it drains, which must end `work`. `term` is set
/// before each run. A front-end that is closed or reloads leaves the Lease to the others.
pub async fn run<F>(app: &Arc<App>, name: &str, identity: &str, term: &Term, work: impl Fn() -> F)
where
    F: Future<Output = ()>,
{
    let terms = app.cache.register(ResourceSpec {
        prefix: TERMS.to_owned(),
        namespaced: false,
        fields: Vec::new(),
    });
    let mut election = Election {
        app,
        client: Client::new(app.clone()),
        name,
        identity: identity.to_owned(),
        terms,
    };

    loop {
        let Some(revision) = app.drain.run_until_cancelled(election.acquire()).await else {
            return;
        };
        term.begin(Precondition { key: election.term_key(), revision });

        let holder = election.identity.as_str();
        tracing::info!(
            lease = name,
            identity = holder,
            "controller lease acquired; this front-end runs the controllers"
        );

        let loss = tokio::select! {
            () = work() => return election.release().await,
            () = app.cache.wait_for_residence(|| !app.cache.is_intact()) => Loss::Incomplete,
            loss = election.renew_until_lost(revision) => loss,
        };
        if loss == Loss::Incomplete {
            tracing::warn!(
                lease = name,
                identity = holder,
                "the caches are incomplete; releasing the controller lease"
            );
            election.release().await;
            continue;
        }

        tracing::warn!(
            lease = name,
            identity = holder,
            "failed to renew controller lease; stopping controllers until it is reacquired"
        );

        if loss == Loss::SameIdentity {
            election.identity = format!("{identity}_{}", uuid::Uuid::new_v4());
        }
    }
}

/// Why a term has ended.
#[derive(PartialEq, Eq)]
enum Loss {
    NotRenewed,
    /// The controllers cannot run here, because the front-end is closed or reloads.
    Incomplete,
    /// The Lease is still this front-end's, but a restore has brought back an earlier term.
    Restored,
    /// A front-end with the same advertised address has begun a term. The two would keep deposing each other.
    SameIdentity,
}

struct Election<'a> {
    app: &'a App,
    client: Client,
    terms: Resource,
    name: &'a str,
    identity: String,
}

impl Election<'_> {
    /// Waits until this front-end is the leader, and returns the revision of its term.
    async fn acquire(&self) -> u64 {
        self.terms.loaded().await;

        let mut observed = LastChange::default();
        let mut next_warning = Instant::now() + WARNING_INTERVAL;
        loop {
            self.app.wait_for_all_resources().await;
            match self.try_begin_term(&mut observed).await {
                Ok(Some(term)) => return term,
                Ok(None) => next_warning = Instant::now() + WARNING_INTERVAL,
                Err(error) if Instant::now() >= next_warning => {
                    tracing::warn!(lease = self.name, %error, "cannot acquire controller lease; retrying");
                    next_warning = Instant::now() + WARNING_INTERVAL;
                }
                Err(error) => tracing::debug!(%error, "failed to acquire controller lease"),
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    async fn try_begin_term(&self, observed: &mut LastChange<Value>) -> Result<Option<u64>, ControllerError> {
        let Some(lease_revision) = self.try_acquire(observed).await? else {
            return Ok(None);
        };

        let (_, leases) = self.app.resource_named("coordination.k8s.io", "v1", "leases")?;
        let txn = Txn::new()
            .expect(leases.key("kube-system", self.name), Expect::ModRevision(lease_revision))
            .put(self.term_key(), value::named(self.name));

        Ok(match self.app.cache.commit(txn, caches::deadline()).await? {
            CommitOutcome::Committed(revision) => Some(revision),
            CommitOutcome::Conflict { .. } => None,
        })
    }

    fn term_key(&self) -> String {
        self.terms.key("", self.name)
    }

    /// Renews the lease, and returns when leadership is lost.
    async fn renew_until_lost(&self, term: u64) -> Loss {
        let mut renewed = Instant::now();
        while renewed.elapsed() < RENEW_DEADLINE {
            tokio::time::sleep(RETRY_PERIOD).await;
            match self.try_acquire(&mut LastChange::default()).await {
                Ok(Some(_)) => match self.current_term().cmp(&term) {
                    Ordering::Equal => renewed = Instant::now(),
                    Ordering::Less => return Loss::Restored,
                    Ordering::Greater => return Loss::SameIdentity,
                },
                Ok(None) => break,
                Err(error) => tracing::warn!(lease = self.name, %error, "a renewal of the controller lease has failed"),
            }
        }
        Loss::NotRenewed
    }

    fn current_term(&self) -> u64 {
        self.terms
            .view()
            .ok()
            .and_then(|terms| terms.get("", self.name))
            .map_or(0, |key| key.revision())
    }

    /// Acquires or renews the lease if it is free, expired or already held, and returns its revision. Of concurrent
    /// writers, only one succeeds.
    async fn try_acquire(&self, observed: &mut LastChange<Value>) -> Result<Option<u64>, LoopbackError> {
        let path = format!("{LEASES}/{}", self.name);
        let now = Timestamp { seconds: clock::unix_now(), nanos: 0 }.to_rfc3339_micro();
        let mut lease = match self.client.get(&path).await {
            Ok(lease) => lease,
            Err(error) if error.code == 404 => {
                let spec = spec_held_by(LeaseSpec::of(&Value::Null), &self.identity, &now);
                let lease = object!(Lease {
                    API_VERSION: "coordination.k8s.io/v1",
                    KIND: "Lease",
                    METADATA: ObjectMeta { NAME: self.name },
                    SPEC: spec,
                });
                return acquired(self.client.post(LEASES, &lease).await);
            }
            Err(error) => return Err(error),
        };

        let spec = Lease::of(&lease).spec().to_value();
        observed.observe(spec.clone(), Instant::now());

        let duration = lease_duration(LeaseSpec::of(&spec));
        let expired = observed.age(Instant::now()).is_some_and(|age| age >= duration);
        let holder = LeaseSpec::of(&spec).holder_identity().unwrap_or_default();
        if !(holder.is_empty() || holder == self.identity || expired) {
            return Ok(None);
        }

        Lease::of_mut(&mut lease)
            .spec_mut()
            .set(spec_held_by(LeaseSpec::of(&spec), &self.identity, &now));
        acquired(self.client.put(&path, &lease).await)
    }

    /// Releases the lease, so that another front-end can take over immediately.
    async fn release(&self) {
        if let Err(error) = self.try_release().await {
            tracing::warn!(lease = self.name, %error, "failed to release controller lease; it will expire instead");
        }
    }

    async fn try_release(&self) -> Result<(), LoopbackError> {
        let path = format!("{LEASES}/{}", self.name);
        let mut lease = self.client.get(&path).await?;
        if Lease::of(&lease).spec().holder_identity().unwrap_or_default() != self.identity {
            return Ok(());
        }

        let spec = Lease::of_mut(&mut lease).spec_mut().or_insert();
        spec.holder_identity_mut().set("");
        spec.lease_duration_seconds_mut().set(1);

        match self.client.put(&path, &lease).await {
            // A conflict means that another front-end already holds the lease.
            Err(error) if error.code != 409 => Err(error),
            _ => Ok(()),
        }
    }
}

/// Maps a conflict to `Ok(None)`, because losing the race is not an error.
fn acquired(written: Result<Value, LoopbackError>) -> Result<Option<u64>, LoopbackError> {
    match written {
        Ok(lease) => Ok(Lease::of(&lease).metadata().resource_version().parse().ok()),
        Err(error) if error.code == 409 => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the duration of a lease.
fn lease_duration(spec: &LeaseSpec) -> Duration {
    let seconds = spec.lease_duration_seconds().and_then(|seconds| u64::try_from(seconds).ok());
    seconds.map_or(LEASE_DURATION, Duration::from_secs)
}

/// Returns the lease spec with `identity` as its holder.
fn spec_held_by(before: &LeaseSpec, identity: &str, now: &str) -> Value {
    let is_renewal = before.holder_identity().unwrap_or_default() == identity;
    let transitions = before.lease_transitions().unwrap_or(0);
    let first = before.is_null();
    object!(LeaseSpec {
        HOLDER_IDENTITY: identity,
        LEASE_DURATION_SECONDS: LEASE_DURATION.as_secs(),
        ACQUIRE_TIME: if is_renewal { before.acquire_time() } else { Some(now) },
        RENEW_TIME: now,
        LEASE_TRANSITIONS: if is_renewal || first {
            transitions
        } else {
            transitions.saturating_add(1)
        },
    })
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn transitions_are_counted() {
        let first = spec_held_by(LeaseSpec::of(&Value::Null), "a", "t1");
        assert_eq!((&first["leaseTransitions"], &first["acquireTime"]), (&json!(0), &json!("t1")));
        let renewed = spec_held_by(LeaseSpec::of(&first), "a", "t2");
        assert_eq!((&renewed["acquireTime"], &renewed["renewTime"]), (&json!("t1"), &json!("t2")));
        assert_eq!(renewed["leaseTransitions"], 0);
        let taken = spec_held_by(LeaseSpec::of(&renewed), "b", "t3");
        assert_eq!((&taken["acquireTime"], &taken["leaseTransitions"]), (&json!("t3"), &json!(1)));
    }

    #[test]
    fn a_released_lease_is_short() {
        assert_eq!(lease_duration(LeaseSpec::of(&json!({"leaseDurationSeconds": 1}))), Duration::from_secs(1));
        assert_eq!(lease_duration(LeaseSpec::of(&json!({"leaseDurationSeconds": -1}))), LEASE_DURATION);
    }
}
