//! Finds this front-end's problems, and reports them to the store together with its accounts.

mod components;
mod dependencies;
mod load;
mod memory;

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::diagnostics::FrontEndIdentity;
use kuorum_cache::MemberState;
use kuorum_diagnostics::report::{self, Assessment, Trusted};
use kuorum_diagnostics::{Overview, StoreSpace, TICK, Windows, certificate_problem, client_problems, reload_problem};
use kuorum_platform::listener::CANNOT_ACCEPT;
use kuorum_platform::problems::{self, Kind, Problem, ProblemLog, Recurring};
use kuorum_platform::{cpu_shortage, reloading};
use kuorum_proto::v1::{CertificateExpiry, FrontEndReport};

pub use memory::{deletion_path, too_large};

/// How long a front-end that stops tries to say so.
const FAREWELL_TIMEOUT: Duration = Duration::from_secs(1);
/// A user with fewer is not why a front-end has no descriptor left.
const MANY_CONNECTIONS: u64 = 100;

/// Checks, logs and reports in every tick.
pub async fn run(app: Arc<App>) {
    // The overview finds these problems again, in the costs of all front-ends. This front-end only logs them.
    let mut of_clients = ProblemLog::default();
    let _ = tokio::time::timeout(TICK, app.cache.wait_ready()).await;

    let mut checks = Checks::new();
    let mut ticks = tokio::time::interval(TICK);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (windows, failing) = app.diagnostics.accounts.tick();
        let found = checks.run(&app, &windows, failing);
        app.diagnostics.problems.lock().update(found);

        let space = deliver(&app, report(&app, &windows)).await;
        of_clients.update(client_problems(&windows.minute.table, &windows.five_minutes.table, space));
    }
}

/// What the checks remember from one tick to the next.
struct Checks {
    usage: memory::Usage,
    load: load::Load,
    leases: components::Leases,
    services: Recurring,
}

impl Checks {
    fn new() -> Self {
        Checks {
            usage: memory::Usage::default(),
            load: load::Load::default(),
            leases: components::Leases::default(),
            services: Recurring::new(2 * TICK),
        }
    }

    /// Adds to the causes of failed requests. These stay in front, because they also tell who is affected.
    fn run(&mut self, app: &App, windows: &Windows, mut found: Vec<Problem>) -> Vec<Problem> {
        dependencies::services(app)
            .into_iter()
            .for_each(|problem| self.services.record(problem));
        found.extend(self.services.findings());
        found.extend(
            problems::of_background()
                .into_iter()
                .map(|problem| with_connections(app, problem)),
        );
        found.extend(memory::problems(app, self.usage.current(app)));
        found.extend(self.leases.lapsed(app));
        found.extend(components::stuck_controllers(app));

        let load = self.load.check(app, &windows.minute.table);
        let is_short_of_cpu = load
            .as_ref()
            .is_some_and(|load| load.subject.starts_with(cpu_shortage::SHORT_OF_CPU));
        if is_short_of_cpu || cpu_shortage::distorts_latencies() {
            app.diagnostics.slow_calls.discard();
        }
        let slow = app.diagnostics.slow_calls.tick(&found);
        found.into_iter().chain(load).chain(slow).collect()
    }
}

fn with_connections(app: &App, mut problem: Problem) -> Problem {
    if problem.subject == CANNOT_ACCEPT
        && let Some((user, count)) = app.diagnostics.accounts.most_connected()
        && count >= MANY_CONNECTIONS
    {
        problem.details.insert(0, format!("user {user:?} holds most of them, {count}"));
        problem.names_clients = true;
    }
    problem
}

/// A failure shows on the other front-ends, as a missing report.
async fn deliver(app: &App, report: FrontEndReport) -> StoreSpace {
    let error = match tokio::time::timeout(TICK, app.cache.report(report)).await {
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
    if app.cache.available() {
        let _ = tokio::time::timeout(FAREWELL_TIMEOUT, deliver(app, report)).await;
    }
}

/// Adds this front-end's present state to what the `members` have reported. This is too long for a worker thread.
pub fn overview(app: &App, members: &[MemberState]) -> Overview {
    Overview::new(members, Some(&report(app, &app.diagnostics.accounts.windows())))
}

fn identity(app: &App) -> FrontEndIdentity {
    let unbound = || FrontEndIdentity { lease: String::new(), address: app.external_address.clone() };
    app.diagnostics.identity.get().cloned().unwrap_or_else(unbound)
}

fn report(app: &App, windows: &Windows) -> FrontEndReport {
    let FrontEndIdentity { lease, address } = identity(app);
    let mut report = FrontEndReport { id: lease, address, ..FrontEndReport::default() };
    report::fill(&mut report, assessment(app), windows);
    report
}

fn assessment(app: &App) -> Assessment {
    let mut assessment = Assessment {
        host: kuorum_platform::hostname().unwrap_or_default(),
        problems: problems(app),
        trust: Vec::new(),
    };

    let keys = app.authenticator.service_account_keys.all();
    assessment.trusts(Trusted::ServiceAccountKeys, keys.iter().map(|key| key.key.id().as_bytes()));
    let roots = app.authenticator.client_ca.as_ref().and_then(|ca| ca.roots());
    assessment.trusts(Trusted::ClientCa, roots.iter().flat_map(|roots| roots.certificates()));
    assessment
}

/// Returns the results of the [`Checks`], and the problems that their own mechanisms log.
fn problems(app: &App) -> Vec<Problem> {
    let mut problems = Vec::from_iter(app.diagnostics.problems.lock().problems().cloned());
    for problem in dependencies::data(app) {
        if problems
            .iter()
            .all(|known| known.subject != problem.subject || known.severity < problem.severity)
        {
            problems.retain(|known| known.subject != problem.subject);
            problems.push(problem);
        }
    }

    let mut settings = Vec::from_iter(certificates(app).iter().filter_map(certificate_problem));
    settings.extend(reloading::failures().iter().map(|file| reload_problem(file)));
    for gate in app.config.unbuilt_gates(app.features().release()) {
        settings.push(format!("the feature gate {} is turned on, but not implemented", gate.name()));
    }
    problems.extend(settings.into_iter().map(|text| Problem::new(Kind::Configuration, text)));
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
