//! Registers: objects that several workers create, read, replace, patch and delete concurrently, both through the load
//! balancer and directly. Once an object's history is complete, it is checked and a new object replaces it.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::sync::watch;

use super::super::api::{Api, BufferedResponse, SendOutcome};
use super::super::kinds::{Kind, RegisterObject};
use super::super::linearizability::Span;
use super::super::lock;
use super::super::observations::Observations;
use super::super::recorder::Counter;
use super::super::register::{Call, Op, Outcome, Value};

/// Enough for contention. The checker's search grows exponentially with this number.
const WORKERS_PER_OBJECT: usize = 3;
/// The number of operations per object: enough to overlap a fault, and few enough to check.
const OPERATIONS: usize = 150;
/// Padding that gives the objects a realistic size.
const PADDING_BYTES: usize = 300;
/// One value in this many is so large that the store keeps it in a blob row.
const LARGE_VALUE_INTERVAL: Value = 50;
const LARGE_PADDING_BYTES: usize = 32 << 10;
/// The delay after a request that was rejected or not sent.
const BACKOFF: Duration = Duration::from_millis(20);

/// A register that is in use.
pub struct ActiveRegister {
    /// The object's name.
    pub name: String,
    history: Mutex<Vec<Span<Op>>>,
    /// The latest value and revision that any worker has observed.
    latest: Mutex<Option<(Value, u64)>>,
    /// The next unused value.
    next_value: AtomicU32,
    checker: Sender<CompletedHistory>,
}

/// The complete history of a retired register.
pub struct CompletedHistory {
    /// The object's name.
    pub name: String,
    /// All operations on the object.
    pub history: Vec<Span<Op>>,
}

impl Drop for ActiveRegister {
    fn drop(&mut self) {
        let history = std::mem::take(&mut *lock(&self.history));
        // The checker has already exited if the run has failed.
        let _ = self
            .checker
            .send(CompletedHistory { name: std::mem::take(&mut self.name), history });
    }
}

/// The registers shared by all workers.
pub struct Registers {
    api: Api,
    observations: Arc<Observations<RegisterObject>>,
    objects: Vec<Mutex<Arc<ActiveRegister>>>,
    next_id: AtomicU32,
    checker: Sender<CompletedHistory>,
}

/// The interpretation of a response.
enum Interpreted {
    /// A definite outcome, with the returned object if there is one.
    Completed(Outcome, Option<RegisterObject>),
    Rejected,
    Unknown,
    Unexpected(String),
}

impl Registers {
    /// Creates the registers. `epoch` keeps their names unique across restores.
    pub fn new(
        api: Api,
        observations: Arc<Observations<RegisterObject>>,
        epoch: u32,
        workers: usize,
        checker: Sender<CompletedHistory>,
    ) -> Arc<Self> {
        let next_id = AtomicU32::new(epoch * 1_000_000);
        let register = || Mutex::new(Arc::new(new_register(&next_id, &checker)));
        let objects = (0..workers.div_ceil(WORKERS_PER_OBJECT)).map(|_| register()).collect();
        Arc::new(Self { api, observations, objects, next_id, checker })
    }

    /// Sends one request at a time until `stop` is set.
    pub async fn run(self: Arc<Self>, seed: u64, stop: watch::Receiver<bool>) {
        let mut rng = StdRng::seed_from_u64(seed);
        let mut server = rng.random_range(0..self.api.server_count());
        while !*stop.borrow() {
            let (register, retired) = self.pick_register(&mut rng);
            if let Some(retired) = retired {
                // Delete the retired register. Other requests to it may still be in flight.
                self.operate(&retired, Call::Delete(None), 0, server).await;
            }

            let (call, revision) = choose_call(&register, &mut rng);
            if !self.operate(&register, call, revision, server).await {
                server = rng.random_range(0..self.api.server_count());
                tokio::time::sleep(BACKOFF).await;
            } else if rng.random_ratio(1, 100) {
                server = rng.random_range(0..self.api.server_count());
            }

            let think = self.observations.recorder.think_time();
            if !think.is_zero() {
                tokio::time::sleep(think).await;
            }
        }
    }

    /// Picks a random register. If its history is full, replaces it and also returns the retired register.
    fn pick_register(&self, rng: &mut StdRng) -> (Arc<ActiveRegister>, Option<Arc<ActiveRegister>>) {
        let mut register = lock(&self.objects[rng.random_range(0..self.objects.len())]);
        let is_complete = lock(&register.history).len() >= OPERATIONS;
        let retired = is_complete
            .then(|| std::mem::replace(&mut *register, Arc::new(new_register(&self.next_id, &self.checker))));
        (register.clone(), retired)
    }

    /// Sends one request and records its outcome. Returns whether to keep using this server.
    async fn operate(&self, register: &ActiveRegister, call: Call, revision: u64, server: usize) -> bool {
        let recorder = &self.observations.recorder;
        let (method, path, body) = build_request(&register.name, call, revision);
        let floor = recorder.newest_revision();
        let called = recorder.now();
        let attempt = self.api.send(server, method, &path, body).await;
        let returned = recorder.now();
        let (interpreted, served) = match attempt {
            SendOutcome::Response(response) => (self.interpret(call, &response), true),
            SendOutcome::NotSent => {
                recorder.increment(Counter::NotSent);
                return false;
            }
            SendOutcome::Lost(_) => (Interpreted::Unknown, false),
        };

        let span = |outcome, returned| Span { op: Op { call, outcome }, called, returned };
        match interpreted {
            Interpreted::Completed(outcome, object) => {
                recorder.increment(Counter::Checked);
                lock(&register.history).push(span(outcome, Some(returned)));
                if let Some(object) = &object {
                    if outcome == Outcome::Done {
                        recorder.record_ack(&register.name, object.metadata().revision(), floor, called);
                    }
                    self.observations.observe(object, None);
                }

                self.update_latest(register, outcome, object);
                true
            }
            Interpreted::Rejected => {
                recorder.increment(Counter::Rejected);
                false
            }
            Interpreted::Unknown => {
                recorder.increment(Counter::Unknown);
                // A read without a response carries no information.
                if call != Call::Get {
                    lock(&register.history).push(span(Outcome::Unknown, None));
                }
                served
            }
            Interpreted::Unexpected(detail) => {
                recorder.report_violation(format!("{call:?} of {}: {detail}", register.name));
                false
            }
        }
    }

    fn update_latest(&self, register: &ActiveRegister, outcome: Outcome, object: Option<RegisterObject>) {
        let observed = object.and_then(|object| Some((object.value()?, object.metadata().revision())));
        let mut latest = lock(&register.latest);
        match (observed, outcome) {
            (Some((_, revision)), _) if latest.is_none_or(|(_, known)| known < revision) => *latest = observed,
            (None, Outcome::Done | Outcome::Missing) => *latest = None,
            _ => {}
        }
    }

    /// Interprets the response to `call`.
    fn interpret(&self, call: Call, response: &BufferedResponse) -> Interpreted {
        let reason = || response.status().reason;
        match (response.code, call) {
            (200 | 201, Call::Delete(_)) => Interpreted::Completed(Outcome::Done, None),
            (200 | 201, _) => {
                let object: RegisterObject = match serde_json::from_slice(&response.body) {
                    Ok(object) => object,
                    Err(error) => return Interpreted::Unexpected(format!("malformed object: {error}")),
                };
                let Some(value) = object.value() else {
                    return Interpreted::Unexpected("an object without a value".to_owned());
                };

                let outcome = match call {
                    Call::Get => Outcome::Read(value),
                    Call::Create(sent) | Call::Patch(sent) | Call::Replace { to: sent, .. } if sent == value => {
                        Outcome::Done
                    }
                    _ => return Interpreted::Unexpected(format!("the response has the unexpected value {value}")),
                };
                Interpreted::Completed(outcome, Some(object))
            }
            (404, _) => Interpreted::Completed(Outcome::Missing, None),
            (409, Call::Create(_)) if reason() == "AlreadyExists" => Interpreted::Completed(Outcome::Exists, None),
            (409, Call::Replace { .. } | Call::Patch(_) | Call::Delete(_)) if reason() == "Conflict" => {
                Interpreted::Completed(Outcome::Conflict, None)
            }
            _ if response.is_rejection() => Interpreted::Rejected,
            (504, _) => Interpreted::Unknown,
            (code, _) => Interpreted::Unexpected(format!("{code} {}", response.status().message)),
        }
    }
}

fn new_register(next_id: &AtomicU32, checker: &Sender<CompletedHistory>) -> ActiveRegister {
    let name = format!("r{}", next_id.fetch_add(1, Ordering::Relaxed));
    let history = Mutex::default();
    let latest = Mutex::default();
    let next_value = AtomicU32::new(1);
    ActiveRegister { name, history, latest, next_value, checker: checker.clone() }
}

/// Chooses the next operation, with the revision of its expected value if it has one.
fn choose_call(register: &ActiveRegister, rng: &mut StdRng) -> (Call, u64) {
    let latest = *lock(&register.latest);
    let new = || register.next_value.fetch_add(1, Ordering::Relaxed);
    let roll = rng.random_range(0..100);
    let Some((value, revision)) = latest else {
        let call = match roll {
            0..60 => Call::Create(new()),
            60..75 => Call::Patch(new()),
            75..80 => Call::Delete(None),
            _ => Call::Get,
        };
        return (call, 0);
    };

    let call = match roll {
        0..35 => Call::Replace { from: value, to: new() },
        35..50 => Call::Patch(new()),
        50..53 => Call::Create(new()),
        53..56 => Call::Delete(None),
        56..59 => Call::Delete(Some(value)),
        _ => Call::Get,
    };
    (call, revision)
}

/// Returns the method, path and body of a request.
fn build_request(name: &str, call: Call, revision: u64) -> (Method, String, String) {
    let path = format!("{}/{name}", RegisterObject::PATH);
    let object = |value: Value, revision: Option<String>| {
        let is_large = value.is_multiple_of(LARGE_VALUE_INTERVAL);
        let padding = "x".repeat(if is_large { LARGE_PADDING_BYTES } else { PADDING_BYTES });
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": {"name": name, "resourceVersion": revision},
            "data": {"value": value.to_string(), "padding": padding},
        })
        .to_string()
    };

    match call {
        Call::Create(value) => (Method::POST, RegisterObject::PATH.to_owned(), object(value, None)),
        Call::Replace { to, .. } => (Method::PUT, path, object(to, Some(revision.to_string()))),
        Call::Patch(value) => (Method::PATCH, path, json!({"data": {"value": value.to_string()}}).to_string()),
        Call::Delete(None) => (Method::DELETE, path, String::new()),
        Call::Delete(Some(_)) => {
            let options = json!({"preconditions": {"resourceVersion": revision.to_string()}});
            (Method::DELETE, path, options.to_string())
        }
        Call::Get => (Method::GET, path, String::new()),
    }
}
