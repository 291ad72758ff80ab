//! Crosses every guard and every way into the server with the states in which the server cannot ask a guard. Each
//! request gets the healthy server's decision, or an error that clients retry.

mod backend;
mod guards;
mod requests;

use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kuorum_apiserver_controllers::bootstrap;
use kuorum_apiserver_options::Config;
use kuorum_cache::Cache;
use kuorum_cache_testing::InMemory;
use kuorum_test_support::wait::until_true;

use crate::harness::Server;
use backend::Backend;
use guards::{Credentials, GUARDS, Guard};
use requests::{Outcome, Request};

/// One user's share of the calls to a webhook: those in flight, and all.
const CALLS_MAX: (usize, usize) = (128, 1024);

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Healthy,
    /// Earlier requests of the same client wait for the guard's webhook.
    QueueFull,
    /// The client's timeout is shorter than the time that a webhook takes.
    ShortDeadline,
    /// Nothing is loaded yet, and no OIDC issuer has responded.
    Starting,
    /// Pods, Secrets and the other large resources are not loaded yet.
    Loading,
    StoreUnreachable,
    ShuttingDown,
}

struct Fixture {
    server: Server,
    backend: Backend,
    credentials: Credentials,
}

impl Fixture {
    async fn start(guard: &Guard, held_loads: &[&str]) -> Self {
        let backend = Backend::start().await;
        let cache = Cache::memory();
        held_loads
            .iter()
            .for_each(|prefix| cache.memory_backend().unwrap().hold_load(prefix));

        let server = Server::on_store(guard.config(&backend), cache);
        bootstrap::run(server.app.clone(), 6443).await;
        let credentials = guard.install(&server, &backend).await;
        Fixture { server, backend, credentials }
    }

    async fn send(&self, request: &Request, query: &str) -> Outcome {
        request.send(&self.server, &self.credentials, query).await
    }

    async fn send_all(&self, query: &str) -> Vec<Outcome> {
        join_all(requests::all().iter().map(|request| self.send(request, query))).await
    }

    /// Repeats `request` until it gets 429. The webhook never responds to those calls, and at once to later ones.
    async fn fill_queue<'a>(&'a self, request: &'a Request) -> impl Sized + use<'a> {
        self.backend.set_delay(Duration::MAX);
        let mut burst: FuturesUnordered<_> = (0..=CALLS_MAX.1).map(|_| self.send(request, "")).collect();
        assert_eq!(burst.next().await.unwrap().code, 429, "{}", request.name);
        until_true("the calls in flight", async || self.backend.delayed_calls() >= CALLS_MAX.0).await;
        self.backend.set_delay(Duration::ZERO);
        burst
    }
}

/// Returns the outcome of each request on a new server.
async fn outcomes(guard: &Guard, state: State) -> Vec<Outcome> {
    let held_loads: &[&str] = if state == State::Loading {
        &["/registry/core/pods/", "/registry/core/secrets/"]
    } else {
        &[]
    };
    let mut fixture = Fixture::start(guard, held_loads).await;

    match state {
        State::Healthy => {}
        State::QueueFull => {
            let request = requests::named(guard.example.0);
            let _burst = fixture.fill_queue(&request).await;
            return fixture.send_all("").await;
        }
        State::ShortDeadline => {
            fixture.backend.set_delay(Duration::from_millis(400));
            return fixture.send_all("timeout=200ms").await;
        }
        State::Starting => {
            let config = Config {
                request_timeout: Duration::from_millis(200),
                ..guard.config(&fixture.backend)
            };
            fixture.server = Server::before_loading(config, Cache::memory());
        }
        State::Loading => return fixture.send_all("timeout=500ms").await,
        State::StoreUnreachable => fixture.server.cache.memory_backend().unwrap().set_reads_unavailable(true),
        State::ShuttingDown => {
            fixture.server.app.stopping.store(true, Ordering::Release);
            fixture.server.app.drain.cancel();
        }
    }
    fixture.send_all("").await
}

/// Returns a line for each request whose outcome differs from the healthy one, and is final.
async fn violations(guard: &Guard) -> Vec<String> {
    let requests = requests::all();
    let healthy = outcomes(guard, State::Healthy).await;
    for (request, outcome) in requests.iter().zip(&healthy) {
        assert!(outcome.code < 500 && !outcome.is_retryable(), "{}, {}: {outcome:?}", guard.name, request.name);
        if request.name == guard.example.0 {
            assert_eq!((outcome.code, outcome.is_marked), guard.example.1, "{}: {outcome:?}", guard.name);
        }
    }

    let states = [State::ShortDeadline, State::Starting, State::Loading, State::StoreUnreachable, State::ShuttingDown];
    let states: Vec<_> = states.into_iter().chain(guard.has_queue.then_some(State::QueueFull)).collect();
    let results = join_all(states.iter().map(|state| outcomes(guard, *state))).await;
    let mut violations = Vec::new();
    for (state, outcomes) in states.iter().zip(results) {
        for ((request, expected), got) in requests.iter().zip(&healthy).zip(outcomes) {
            if !got.is_retryable() && (got.code, got.is_marked) != (expected.code, expected.is_marked) {
                violations.push(format!("{}, {state:?}, {}: {got:?}, not {}", guard.name, request.name, expected.code));
            }
        }
    }
    violations
}

#[tokio::test]
async fn a_guard_decides_as_on_a_healthy_server_or_the_client_retries() {
    let mut all = Vec::new();
    for guard in GUARDS {
        all.extend(violations(guard).await);
    }
    assert!(all.is_empty(), "{}", all.join("\n"));
}

#[tokio::test]
async fn one_user_s_burst_leaves_a_webhook_in_force_for_others() {
    let guard = GUARDS.iter().find(|guard| guard.name == "validating webhook").unwrap();
    let fixture = Fixture::start(guard, &[]).await;
    let create = requests::named("create");
    let _burst = fixture.fill_queue(&create).await;
    assert_eq!(create.send(&fixture.server, &Credentials::new(), "").await.code, 403);
}
