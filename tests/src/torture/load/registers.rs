//! Objects that many workers create, read, replace, patch and delete at once, through the balancer and past it. Each
//! object's history is judged when it is complete; then another object takes its place.

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::json;
use tokio::sync::watch;

use super::super::api::{Answer, Api, Reply};
use super::super::history::History;
use super::super::kinds::{Kind, RegisterObject};
use super::super::linear::Span;
use super::super::record::Count;
use super::super::register::{Call, Op, Outcome, Value};

/// Enough for workers to meet; the checker's search grows exponentially with it.
const WORKERS_PER_OBJECT: usize = 3;
/// Operations on an object before another one takes its place: long enough to meet a fault, short enough to judge.
const OPERATIONS: usize = 150;
/// Bytes of an object besides its value, so that entries have the size of real objects.
const PADDING_BYTES: usize = 300;
/// Behind a request that was refused or met nobody, as a client's back-off would be.
const BACK_OFF: Duration = Duration::from_millis(20);

/// An object that is in use.
pub struct Key {
    /// Its name.
    pub name: String,
    history: Mutex<Vec<Span<Op>>>,
    /// Value and revision as somebody has seen them last.
    latest: Mutex<Option<(Value, u64)>>,
    /// Values that were sent are below it.
    next_value: AtomicU32,
    judge: Sender<Judged>,
}

/// An object that nobody will use again, and its history.
pub struct Judged {
    /// Its name.
    pub name: String,
    /// All that was done to it.
    pub history: Vec<Span<Op>>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Drop for Key {
    fn drop(&mut self) {
        let history = std::mem::take(&mut *lock(&self.history));
        // Nobody judges any more when the run has failed.
        let _ = self.judge.send(Judged { name: std::mem::take(&mut self.name), history });
    }
}

/// All workers' objects.
pub struct Registers {
    api: Api,
    history: Arc<History<RegisterObject>>,
    objects: Vec<Mutex<Arc<Key>>>,
    made: AtomicU32,
    judge: Sender<Judged>,
}

/// What an answer says.
enum Said {
    /// How the request ended, and the object where there is one.
    Ended(Outcome, Option<RegisterObject>),
    Refused,
    Unknown,
    Wrong(String),
}

impl Registers {
    /// Objects of their own for a time of the run that no other has named so.
    pub fn new(
        api: Api,
        history: Arc<History<RegisterObject>>,
        epoch: u32,
        workers: usize,
        judge: Sender<Judged>,
    ) -> Arc<Self> {
        let made = AtomicU32::new(epoch * 1_000_000);
        let key = || Mutex::new(Arc::new(new_key(&made, &judge)));
        let objects = (0..workers.div_ceil(WORKERS_PER_OBJECT)).map(|_| key()).collect();
        Arc::new(Self { api, history, objects, made, judge })
    }

    /// One request after another until it is told to stop.
    pub async fn work(self: Arc<Self>, seed: u64, stop: watch::Receiver<bool>) {
        let mut random = StdRng::seed_from_u64(seed);
        let mut way = random.random_range(0..self.api.ways());
        while !*stop.borrow() {
            let (key, complete) = self.key(&mut random);
            if let Some(complete) = complete {
                // Its last request; others may still be on their way.
                self.operate(&complete, Call::Delete(None), 0, way).await;
            }
            let (call, revision) = choose(&key, &mut random);
            if !self.operate(&key, call, revision, way).await {
                way = random.random_range(0..self.api.ways());
                tokio::time::sleep(BACK_OFF).await;
            } else if random.random_ratio(1, 100) {
                way = random.random_range(0..self.api.ways());
            }
            let think = self.history.record.think();
            if !think.is_zero() {
                tokio::time::sleep(think).await;
            }
        }
    }

    /// One of the objects in use, and the one whose place it has just taken because its history is long enough.
    fn key(&self, random: &mut StdRng) -> (Arc<Key>, Option<Arc<Key>>) {
        let mut key = lock(&self.objects[random.random_range(0..self.objects.len())]);
        let is_complete = lock(&key.history).len() >= OPERATIONS;
        let complete = is_complete.then(|| std::mem::replace(&mut *key, Arc::new(new_key(&self.made, &self.judge))));
        (key.clone(), complete)
    }

    /// Sends one request and remembers how it ended; whether this server should be asked again.
    async fn operate(&self, key: &Key, call: Call, revision: u64, way: usize) -> bool {
        let record = &self.history.record;
        let (method, path, body) = request(&key.name, call, revision);
        let (floor, called) = (record.newest(), record.now());
        let reply = self.api.send(way, method, &path, body).await;
        let returned = record.now();
        record.answered(way, called, &reply);
        let (said, served) = match reply {
            Reply::Answer(answer) => (self.read(call, &answer), true),
            Reply::NotSent => {
                record.count(Count::NotSent);
                return false;
            }
            Reply::Lost(_) => (Said::Unknown, false),
        };
        let span = |outcome, returned| Span { op: Op { call, outcome }, called, returned };
        match said {
            Said::Ended(outcome, object) => {
                record.count(Count::Checked);
                lock(&key.history).push(span(outcome, Some(returned)));
                if let Some(object) = &object {
                    if outcome == Outcome::Done {
                        record.acknowledged(&key.name, object.metadata().revision(), floor, called);
                    }
                    self.history.witness(object, None);
                }
                self.remember(key, outcome, object);
                true
            }
            Said::Refused => {
                record.count(Count::Refused);
                false
            }
            Said::Unknown => {
                record.count(Count::Unknown);
                // A read without an answer says nothing.
                if call != Call::Get {
                    lock(&key.history).push(span(Outcome::Unknown, None));
                }
                served
            }
            Said::Wrong(what) => {
                record.find(format!("{call:?} of {}: {what}", key.name));
                false
            }
        }
    }

    fn remember(&self, key: &Key, outcome: Outcome, object: Option<RegisterObject>) {
        let seen = object.and_then(|object| Some((object.value()?, object.metadata().revision())));
        let mut latest = lock(&key.latest);
        match (seen, outcome) {
            (Some(seen), _) if latest.is_none_or(|(_, revision)| revision < seen.1) => *latest = Some(seen),
            (None, Outcome::Done | Outcome::Missing) => *latest = None,
            _ => {}
        }
    }

    /// What an answer means for a request like this.
    fn read(&self, call: Call, answer: &Answer) -> Said {
        let reason = || answer.status().reason;
        match (answer.code, call) {
            (200 | 201, Call::Delete(_)) => Said::Ended(Outcome::Done, None),
            (200 | 201, _) => {
                let object: RegisterObject = match serde_json::from_slice(&answer.body) {
                    Ok(object) => object,
                    Err(error) => return Said::Wrong(format!("an object that is none: {error}")),
                };
                let Some(value) = object.value() else { return Said::Wrong("an object without a value".to_owned()) };
                let outcome = match call {
                    Call::Get => Outcome::Read(value),
                    Call::Create(sent) | Call::Patch(sent) | Call::Replace { to: sent, .. } if sent == value => {
                        Outcome::Done
                    }
                    _ => return Said::Wrong(format!("{value} came back")),
                };
                Said::Ended(outcome, Some(object))
            }
            (404, _) => Said::Ended(Outcome::Missing, None),
            (409, Call::Create(_)) if reason() == "AlreadyExists" => Said::Ended(Outcome::Exists, None),
            (409, Call::Replace { .. } | Call::Patch(_) | Call::Delete(_)) if reason() == "Conflict" => {
                Said::Ended(Outcome::Conflict, None)
            }
            _ if answer.is_refusal() => Said::Refused,
            (504, _) => Said::Unknown,
            (code, _) => Said::Wrong(format!("{code} {}", answer.status().message)),
        }
    }
}

fn new_key(made: &AtomicU32, judge: &Sender<Judged>) -> Key {
    let name = format!("r{}", made.fetch_add(1, Ordering::Relaxed));
    let (history, latest, next_value) = (Mutex::default(), Mutex::default(), AtomicU32::new(1));
    Key { name, history, latest, next_value, judge: judge.clone() }
}

/// What to ask next, and the revision of the value that it expects, where it expects one.
fn choose(key: &Key, random: &mut StdRng) -> (Call, u64) {
    let latest = *lock(&key.latest);
    let new = || key.next_value.fetch_add(1, Ordering::Relaxed);
    let dice = random.random_range(0..100);
    let Some((value, revision)) = latest else {
        let call = match dice {
            0..60 => Call::Create(new()),
            60..75 => Call::Patch(new()),
            75..80 => Call::Delete(None),
            _ => Call::Get,
        };
        return (call, 0);
    };
    let call = match dice {
        0..35 => Call::Replace { from: value, to: new() },
        35..50 => Call::Patch(new()),
        50..53 => Call::Create(new()),
        53..56 => Call::Delete(None),
        56..59 => Call::Delete(Some(value)),
        _ => Call::Get,
    };
    (call, revision)
}

/// Method, path and body of a request.
fn request(name: &str, call: Call, revision: u64) -> (Method, String, String) {
    let path = format!("{}/{name}", RegisterObject::PATH);
    let object = |value: Value, revision: Option<String>| {
        let padding = "x".repeat(PADDING_BYTES);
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
            let only = json!({"preconditions": {"resourceVersion": revision.to_string()}});
            (Method::DELETE, path, only.to_string())
        }
        Call::Get => (Method::GET, path, String::new()),
    }
}
