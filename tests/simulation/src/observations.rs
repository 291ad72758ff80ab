//! Everything that clients observed and members applied, and the checks of it with the torture suite's checkers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kuorum_cache::{Object, value};
use kuorum_checker::linearizability::{self, CheckResult, Span};
use kuorum_checker::register::{self, Call, Op, Outcome, Register, Value};
use kuorum_checker::timeline::{Change, ListResult, Timeline, WatchLog};
use kuorum_proto::v1::event::Kind;
use kuorum_storage::engine::Read;
use kuorum_storage::mvcc::{self, ChangeLogReader, EventQuery, MvccState};
use serde::Deserialize;

use crate::encryption::plaintext;
use crate::report::{self, Check};
use crate::streams::{COLOR, Event, Stream, color};

/// The key prefix of the objects that serve as registers.
pub const REGISTERS: &str = "/registry/simulation/registers/";

const JSON_HEAD: &str = r#"{"metadata":{"#;

/// Returns the stored form of an object.
pub fn encode(name: &str, value: Value) -> Bytes {
    encode_padded(name, value, "")
}

pub fn encode_padded(name: &str, value: Value, padding: &str) -> Bytes {
    let labels = format!(r#"{{"{COLOR}":"{}"}}"#, color(value));
    let json = format!(r#"{JSON_HEAD}"name":"{name}","labels":{labels}}},"value":{value},"padding":"{padding}"}}"#);
    value::pack(json.as_bytes(), JSON_HEAD.len() as u32)
}

/// Returns the value in an object's JSON.
pub fn decode(json: &[u8]) -> Value {
    #[derive(Deserialize)]
    struct Contents {
        value: Value,
    }
    serde_json::from_slice::<Contents>(json)
        .expect("an object is as a client wrote it")
        .value
}

/// Identifies a request that has begun.
#[derive(Clone, Copy)]
pub struct RequestId(u64);

pub struct Observations {
    /// The last timestamp, in nanoseconds. Timestamps also order the events within one step.
    clock: u64,
    last_value: Value,
    /// The requests and their keys, by the time of their call.
    requests: BTreeMap<u64, (&'static str, Span<Op>)>,
    /// The values of writes that were reported as not applied.
    rejected: BTreeSet<Value>,
    /// The revisions at which members wrote each value.
    applied: BTreeMap<Value, BTreeSet<u64>>,
    /// The changes of the registers that members have applied, by revision.
    changes: BTreeMap<u64, Event>,
    timeline: Timeline<Value>,
    lists: Vec<ListResult<Value>>,
    pub watches: Vec<WatchLog>,
    pub streams: Vec<Stream>,
}

impl Observations {
    pub fn new() -> Self {
        Self {
            clock: 0,
            last_value: 0,
            requests: BTreeMap::new(),
            rejected: BTreeSet::new(),
            applied: BTreeMap::new(),
            changes: BTreeMap::new(),
            timeline: Timeline::new(ListResult {
                source: "the empty store".into(),
                revision: 0,
                items: Vec::new(),
            }),
            lists: Vec::new(),
            watches: Vec::new(),
            streams: Vec::new(),
        }
    }

    /// Returns a value that no write has used.
    pub fn new_value(&mut self) -> Value {
        self.last_value += 1;
        self.last_value
    }

    /// Returns the last revision at which a member changed a register.
    pub fn last_revision(&self) -> u64 {
        self.timeline.last()
    }

    fn timestamp(&mut self) -> u64 {
        self.clock = (self.clock + 1).max(report::now().as_nanos() as u64);
        self.clock
    }

    /// Records a call. Its outcome stays unknown if the front-end crashes.
    pub fn begin(&mut self, key: &'static str, call: Call) -> RequestId {
        let called = self.timestamp();
        self.requests.insert(
            called,
            (
                key,
                Span {
                    op: Op { call, outcome: Outcome::Unknown },
                    called,
                    returned: None,
                },
            ),
        );
        RequestId(called)
    }

    pub fn end(&mut self, request: RequestId, outcome: Outcome) {
        let returned = (outcome != Outcome::Unknown).then(|| self.timestamp());
        let (key, span) = self.requests.get_mut(&request.0).expect("the request has begun");
        span.op.outcome = outcome;
        span.returned = returned;

        let kind = match (span.op.call, outcome) {
            (Call::Get, _) => "operation, read",
            (_, Outcome::Done) => "operation, write",
            (_, Outcome::Unknown) => "operation, write with unknown outcome",
            _ => {
                self.rejected.extend(span.op.call.value());
                "operation, write with conflict"
            }
        };
        report::event(kind, format_args!("{key}: {}", span.op));
    }

    /// Records that a request failed without any effect.
    pub fn fail(&mut self, request: RequestId, reason: impl std::fmt::Display) {
        let (key, span) = self.requests.remove(&request.0).expect("the request has begun");
        self.rejected.extend(span.op.call.value());
        report::event("operation, unavailable", format_args!("{key}: {:?}: {reason}", span.op.call));
    }

    /// Records that `name` had `value` at `revision`.
    pub fn observe(&mut self, revision: u64, name: &str, value: Value, change: Option<Change>) {
        if let Err(contradiction) = self.timeline.observe(revision, name, value, change) {
            report::violation(Check::Revisions, contradiction);
        }
    }

    /// Records an object from a response, and returns its value.
    pub fn observe_object(&mut self, object: &Object) -> Value {
        let value = decode(&object.json());
        self.observe(object.revision(), object.name(), value, None);
        value
    }

    pub fn observe_list(&mut self, source: &str, revision: u64, objects: &[Arc<Object>]) {
        let items = objects
            .iter()
            .map(|object| (object.name().to_owned(), object.revision(), decode(&object.json())));
        self.lists
            .push(ListResult { source: source.to_owned(), revision, items: items.collect() });
        report::event("operation, list", revision);
    }

    /// Records what a member has just applied after revision `after`. Watches can miss revisions that were compacted,
    /// so only this makes the timeline complete.
    pub fn observe_applied(&mut self, state: &dyn Read, after: u64) -> mvcc::Result<()> {
        let MvccState { revision, compact_revision, .. } = MvccState::load_counters(state)?;
        let query = EventQuery::new(REGISTERS.as_bytes(), after.max(compact_revision), revision).with_previous();
        let mut reader = ChangeLogReader::new(state, query, revision, compact_revision)?;

        while let Some(applied) = reader.next_txn()? {
            for event in &applied.events {
                let (change, stored) = match event.kind() {
                    Kind::Put if event.version == 1 => (Change::Added, &event.value),
                    Kind::Put => (Change::Modified, &event.value),
                    Kind::Delete => (Change::Deleted, &event.prev_value),
                };
                let value = decode(value::unpack(plaintext(stored)).expect("a value is as a client wrote it").1);
                let name = String::from_utf8_lossy(&event.key[REGISTERS.len()..]);
                self.observe(event.revision, &name, value, Some(change));
                self.changes.insert(
                    event.revision,
                    Event {
                        change,
                        revision: event.revision,
                        name: name.into_owned(),
                        value,
                    },
                );
                if change != Change::Deleted {
                    self.applied.entry(value).or_default().insert(event.revision);
                }
            }
        }
        Ok(())
    }

    pub fn check(&self) {
        self.check_linearizability();
        self.check_exactly_once();
        for violation in self.timeline.check_watchers(&self.watches) {
            report::violation(Check::WatchOrder, violation);
        }
        for violation in self.streams.iter().filter_map(|stream| stream.check(&self.changes)) {
            report::violation(Check::WatchContents, violation);
        }
        for violation in self.timeline.check(&[], &self.lists) {
            report::violation(Check::Revisions, violation);
        }
    }

    fn check_linearizability(&self) {
        let mut by_key: BTreeMap<&str, Vec<Span<Op>>> = BTreeMap::new();
        for (key, span) in self.requests.values() {
            // A read without a response shows nothing.
            if span.returned.is_some() || span.op.call != Call::Get {
                by_key.entry(key).or_default().push(span.clone());
            }
        }

        for (key, spans) in by_key {
            let problem = match linearizability::check::<Register>(&None, spans) {
                CheckResult::Linearizable => continue,
                CheckResult::Violated(spans) => format!("has no valid order:{}", register::format_excerpt(&spans)),
                CheckResult::Undecided => "is too complex to check".to_owned(),
            };
            report::violation(Check::Linearizability, format!("the history of {key} {problem}"));
        }
    }

    fn check_exactly_once(&self) {
        for (value, revisions) in &self.applied {
            if revisions.len() > 1 {
                report::violation(Check::ExactlyOnce, format!("value {value} was written at revisions {revisions:?}"));
            } else if self.rejected.contains(value) {
                report::violation(Check::ExactlyOnce, format!("the write of {value} failed, but is at {revisions:?}"));
            }
        }
    }
}
