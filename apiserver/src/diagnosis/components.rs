//! Finds controllers that do not do their work: the built-in ones, and the components that hold a Lease.

use std::collections::BTreeMap;
use std::time::Duration;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::last_change::LastChange;
use kuorum_platform::problems::{Kind, Problem, Severity, format_duration};
use kuorum_schema::api::coordination_v1::Lease;
use tokio::time::Instant;

/// The names of their Leases in `kube-system`.
const COMPONENTS: [&str; 3] = ["kube-controller-manager", "kube-scheduler", "cloud-controller-manager"];
/// After a Lease has lapsed, a standby or a restarted process needs some seconds to take it.
const TAKEOVER_TIME: Duration = Duration::from_secs(15);
/// By then a controller has retried a dozen times.
const STUCK_TIME: Duration = Duration::from_secs(30);

/// When each component's Lease has last changed.
#[derive(Default)]
pub struct Leases([LastChange<u64>; COMPONENTS.len()]);

impl Leases {
    /// A component that has no Lease is not expected to run.
    pub fn lapsed(&mut self, app: &App) -> Vec<Problem> {
        let leases = app.resource_named("coordination.k8s.io", "v1", "leases").ok();
        let sees_renewals = app.cache.available() && !app.cache.is_closed() && !app.config.is_read_only();
        let view = match leases.as_ref().map(|(_, leases)| leases.view()) {
            Some(Ok(view)) if sees_renewals => view,
            _ => {
                *self = Leases::default();
                return Vec::new();
            }
        };

        let now = Instant::now();
        let check = |(name, renewal): (&str, &mut LastChange<u64>)| {
            let lease = view.get("kube-system", name)?;
            renewal.observe(lease.revision(), now);
            let silence = renewal.age(now).filter(|silence| *silence > TAKEOVER_TIME)?;
            let seconds = Lease::of(&lease.value()).spec().lease_duration_seconds().unwrap_or_default();
            (silence - TAKEOVER_TIME > Duration::from_secs(seconds.unsigned_abs())).then(|| lapse(name, silence))
        };
        COMPONENTS.into_iter().zip(&mut self.0).filter_map(check).collect()
    }
}

fn lapse(name: &str, silence: Duration) -> Problem {
    Problem::new(Kind::Component, format!("{name} has no leader"))
        .detail(format!("its Lease has not been renewed for at least {}", format_duration(silence)))
        .detail("start it and read its log, or delete its Lease in kube-system if it is gone for good")
}

/// Returns a finding for each built-in controller that is stuck, about its oldest object.
pub fn stuck_controllers(app: &App) -> Vec<Problem> {
    let mut stuck = app.work_queues.stuck_keys();
    stuck.retain(|key| key.duration >= STUCK_TIME);
    stuck.sort_by_key(|key| (key.failures > 0, key.duration));

    let oldest = BTreeMap::from_iter(stuck.iter().map(|key| (&key.controller, key)));
    let problems = oldest.into_iter().map(|(controller, key)| {
        // To wait for somebody's finalizer is a controller's job.
        let (state, severity) = match key.failures {
            0 => ("waits", Severity::Note),
            _ => ("keeps failing", Severity::Symptom),
        };
        let cause = key.cause.replace(char::is_control, " ");
        Problem::new(Kind::Component, format!("the built-in controller {controller:?} {state}"))
            .detail(format!("{:?} has been stuck for {}: {cause}", key.key, format_duration(key.duration)))
            .severity(severity)
            .naming_clients()
    });
    problems.collect()
}
