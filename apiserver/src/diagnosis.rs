//! Finds this front-end's problems, and reports them to the store together with its accounts.

mod memory;

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_overload::throttled::Cause;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::diagnostics::FrontEndIdentity;
use kuorum_cache::MemberState;
use kuorum_diagnostics::{Overview, StoreSpace, TICK, Windows, certificate_problem, client_problems, reload_problem};
use kuorum_platform::problems::{Problem, ProblemLog};
use kuorum_platform::{cpu_shortage, reloading};
use kuorum_proto::v1::{CertificateExpiry, FrontEndReport, UsageReport};

pub use memory::{deletion_path, too_large};

/// How long a front-end that stops tries to say so.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);

/// Checks, logs and reports in every tick.
pub async fn run(app: Arc<App>) {
    // The overview finds these problems again, in the costs of all front-ends. This front-end only logs them.
    let mut of_clients = ProblemLog::default();
    let _ = tokio::time::timeout(TICK, app.store.wait_ready()).await;

    let mut usage = memory::Usage::default();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let windows = app.diagnostics.accounts.tick();
        let found = check(&app, usage.current(&app));
        app.diagnostics.problems.lock().update(found);

        let space = deliver(&app, report(&app, &windows)).await;
        of_clients.update(client_problems(&windows.minute.table, &windows.five_minutes.table, space));
    }
}

/// A failure shows on the other front-ends, as a missing report.
async fn deliver(app: &App, report: FrontEndReport) -> StoreSpace {
    let error = match tokio::time::timeout(TICK, app.store.report(report)).await {
        Ok(Ok(response)) => {
            return StoreSpace {
                used_bytes: response.used_bytes,
                quota_bytes: response.quota_bytes,
            };
        }
        Ok(Err(error)) => error,
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::debug!(error, "no member has taken this front-end's report");
    StoreSpace::default()
}

/// Tells the store that this front-end stops on purpose, so that it is not reported as missing.
pub async fn report_stop(app: &App) {
    let FrontEndIdentity { lease, address } = identity(app);
    let report = FrontEndReport {
        id: lease,
        address,
        stopped: true,
        ..FrontEndReport::default()
    };
    if app.store.available() {
        let _ = tokio::time::timeout(FAREWELL_TIMEOUT, deliver(app, report)).await;
    }
}

/// Adds this front-end's present state to what the `members` have reported. This is too long for a worker thread.
pub fn overview(app: &App, members: &[MemberState]) -> Overview {
    Overview::new(members, &app.config.etcd_prefix, Some(&report(app, &app.diagnostics.accounts.windows())))
}

fn identity(app: &App) -> FrontEndIdentity {
    let unbound = || FrontEndIdentity { lease: String::new(), address: app.external_address.clone() };
    app.diagnostics.identity.get().cloned().unwrap_or_else(unbound)
}

fn report(app: &App, windows: &Windows) -> FrontEndReport {
    let FrontEndIdentity { lease, address } = identity(app);
    FrontEndReport {
        id: lease,
        address,
        problems: problems(app),
        last_minute: windows.minute.to_wire(),
        last_five_minutes: windows.five_minutes.to_wire(),
        ..FrontEndReport::default()
    }
}

/// Returns the results of [`check`], and the problems that their own mechanisms log.
fn problems(app: &App) -> Vec<String> {
    let mut problems = Vec::new();
    if !app.store.available() {
        problems.push("no leader answers it, so it refuses writes and consistent reads".to_owned());
    }
    problems.extend(cpu_shortage::current());
    problems.extend(app.diagnostics.problems.lock().texts());
    problems.extend(certificates(app).iter().filter_map(certificate_problem));
    problems.extend(reloading::failures().iter().map(|file| reload_problem(file)));

    for gate in app.config.unbuilt_gates(app.features().release()) {
        problems.push(format!("the feature gate {} is turned on, but not implemented", gate.name()));
    }
    problems
}

pub fn certificates(app: &App) -> Vec<CertificateExpiry> {
    let expiries = app.expiries.list().into_iter().map(|(name, expiry)| CertificateExpiry {
        name: name.to_owned(),
        not_after: expiry.not_after(),
        lifetime_seconds: expiry.lifetime_seconds(),
    });
    expiries.collect()
}

fn check(app: &App, usage: Option<&UsageReport>) -> Vec<Problem> {
    let cpu = cpu_queues(app);
    if cpu.is_some() || cpu_shortage::distorts_latencies() {
        app.diagnostics.webhooks.discard();
    }
    cpu.into_iter()
        .chain(memory::problems(app, usage))
        .chain(app.diagnostics.webhooks.tick())
        .collect()
}

fn cpu_queues(app: &App) -> Option<Problem> {
    let throttled = app.overload.throttled.latest();
    let is_short = throttled
        .iter()
        .any(|(_, cause, counts)| *cause == Cause::Cpu && counts.age() < TICK);
    is_short.then(|| {
        Problem::new("it is short of CPU for its requests", "stop the heaviest client, or add cores or front-ends")
    })
}
