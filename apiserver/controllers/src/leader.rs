//! Leader election, which picks one front-end to run the controllers. The leader renews a Lease. Another front-end
//! takes over when the Lease is released or, by its own clock, has not been renewed for the lease duration.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::clock;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_schema::api::coordination_v1::{Lease, LeaseSpec};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::time::Timestamp;
use kuorum_schema::value::ToValue;
use kuorum_schema::{Value, object};
use tokio::time::Instant;

/// The defaults of kube-controller-manager's `--leader-elect-lease-duration`, `-renew-deadline` and `-retry-period`.
const LEASE_DURATION: Duration = Duration::from_secs(15);
const RENEW_DEADLINE: Duration = Duration::from_secs(10);
const RETRY_PERIOD: Duration = Duration::from_secs(2);

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases";

/// Runs `work` whenever this front-end holds the Lease `name`, until it drains.
pub async fn run<F: Future<Output = ()>>(app: &Arc<App>, name: &str, identity: &str, work: impl Fn() -> F) {
    let election = Election { client: Client::new(app.clone()), name, identity };
    loop {
        tokio::select! {
            () = election.acquire() => {}
            () = app.drain.cancelled() => return,
        }
        tracing::info!(lease = name, identity, "controller lease acquired; this front-end runs the controllers");
        tokio::select! {
            () = work() => {}
            () = election.renew_until_lost() => tracing::warn!(lease = name, identity, "failed to renew controller lease; stopping controllers until it is reacquired"),
            () = app.drain.cancelled() => return election.release().await,
        }
    }
}

/// The last observed lease spec, and when it was first observed.
struct ObservedLease {
    spec: Value,
    observed_at: Instant,
}

struct Election<'a> {
    client: Client,
    name: &'a str,
    identity: &'a str,
}

impl Election<'_> {
    /// Returns once this front-end is the leader.
    async fn acquire(&self) {
        let mut observed: Option<ObservedLease> = None;
        loop {
            match self.try_acquire(&mut observed).await {
                Ok(true) => return,
                Ok(false) => {}
                Err(error) => tracing::debug!(%error, "failed to acquire controller lease"),
            }
            tokio::time::sleep(RETRY_PERIOD).await;
        }
    }

    /// Renews the lease, and returns when leadership is lost.
    async fn renew_until_lost(&self) {
        let mut renewed = Instant::now();
        while renewed.elapsed() < RENEW_DEADLINE {
            tokio::time::sleep(RETRY_PERIOD).await;
            match self.try_acquire(&mut None).await {
                Ok(true) => renewed = Instant::now(),
                Ok(false) => return,
                Err(error) => tracing::debug!(%error, "failed to renew controller lease"),
            }
        }
    }

    /// Acquires or renews the lease if it is free, expired or already held. Of concurrent writers, only one succeeds.
    async fn try_acquire(&self, observed: &mut Option<ObservedLease>) -> Result<bool, LoopbackError> {
        let path = format!("{LEASES}/{}", self.name);
        let now = Timestamp { seconds: clock::unix_now(), nanos: 0 }.to_rfc3339_micro();
        let mut lease = match self.client.get(&path).await {
            Ok(lease) => lease,
            Err(error) if error.code == 404 => {
                let spec = spec_held_by(LeaseSpec::of(&Value::Null), self.identity, &now);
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
        if observed.as_ref().is_none_or(|observed| observed.spec != spec) {
            *observed = Some(ObservedLease { spec: spec.clone(), observed_at: Instant::now() });
        }
        let expired = observed
            .as_ref()
            .is_some_and(|observed| observed.observed_at.elapsed() >= lease_duration(LeaseSpec::of(&spec)));
        let holder = LeaseSpec::of(&spec).holder_identity().unwrap_or_default();
        if !(holder.is_empty() || holder == self.identity || expired) {
            return Ok(false);
        }
        Lease::of_mut(&mut lease).spec_mut().set(spec_held_by(LeaseSpec::of(&spec), self.identity, &now));
        acquired(self.client.put(&path, &lease).await)
    }

    /// Releases the lease, so that another front-end can take over immediately.
    async fn release(&self) {
        let path = format!("{LEASES}/{}", self.name);
        let Ok(mut lease) = self.client.get(&path).await else { return };
        if Lease::of(&lease).spec().holder_identity().unwrap_or_default() != self.identity {
            return;
        }
        let spec = Lease::of_mut(&mut lease).spec_mut().or_insert();
        spec.holder_identity_mut().set("");
        spec.lease_duration_seconds_mut().set(1);
        // Best effort: a conflict means that another front-end already holds the lease.
        let _ = self.client.put(&path, &lease).await;
    }
}

/// Maps a conflict to `Ok(false)`, because losing the race is not an error.
fn acquired(written: Result<Value, LoopbackError>) -> Result<bool, LoopbackError> {
    match written {
        Ok(_) => Ok(true),
        Err(error) if error.code == 409 => Ok(false),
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
        LEASE_TRANSITIONS: if is_renewal || first { transitions } else { transitions.saturating_add(1) },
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
