//! The failures with one cause in one scope, from the first until the scope has recovered.

use std::sync::Arc;
use std::time::Duration;

use kuorum_platform::problems::has_ceased;
use kuorum_proto::v1::Tally;
use kuorum_schema::request::Cause;
use tokio::time::Instant;

use super::explain::{Class, one_line};
use super::{Failure, Scope};
use crate::table::Key;
use crate::{TICK, tally};

/// A scope's last six ticks with requests are judged.
const HISTORY_MASK: u8 = 0b11_1111;
/// A streak ends without a failure for this long. The longest pause of an informer is a minute.
const SILENCE_MAX: Duration = Duration::from_secs(75);
/// A denial is no longer one client's own affair if it hits this many pairs of a user and a namespace.
const WIDESPREAD_ORIGINS: usize = 3;
const MESSAGE_CHARS_MAX: usize = 400;
/// The part of a message that stands for an unforeseen cause.
const GIST_CHARS_MAX: usize = 80;

pub(super) struct Streak {
    pub cause: Cause,
    pub scope: Scope,
    /// That of the last failure.
    pub key: Arc<Key>,
    pub since: Instant,
    pub last: Instant,
    pub failed: u64,
    pub requests: u64,
    /// A bit for each tick with requests, which is set if a large share has failed. The newest is the lowest.
    history: u8,
    failed_in_tick: u64,
    /// Whether a request that has failed in this tick was already waiting before the previous one.
    spans_ticks: bool,
    last_code: Option<u16>,
    last_message: String,
    last_path: String,
    /// The longest time from one failure to the next, which tells how far the clients back off.
    gap_max: Duration,
    gists: Vec<Tally>,
    origins: Vec<u64>,
}

impl Streak {
    pub fn begin(scope: Scope, key: &Arc<Key>, failure: &Failure<'_>) -> Self {
        let now = Instant::now();
        let mut streak = Streak {
            cause: failure.cause.clone(),
            scope,
            key: key.clone(),
            since: now.checked_sub(failure.duration).unwrap_or(now),
            last: now,
            failed: 0,
            requests: 0,
            history: 0,
            failed_in_tick: 0,
            spans_ticks: false,
            last_code: None,
            last_message: String::new(),
            last_path: String::new(),
            gap_max: Duration::ZERO,
            gists: Vec::new(),
            origins: Vec::new(),
        };
        streak.add(key, failure);
        streak
    }

    pub fn add(&mut self, key: &Arc<Key>, failure: &Failure<'_>) {
        self.key = key.clone();
        self.gap_max = self.gap_max.max(self.last.elapsed()).max(failure.duration);
        self.last = Instant::now();
        self.failed_in_tick += 1;
        self.spans_ticks |= failure.duration >= 2 * TICK;
        self.last_code = failure.code;
        self.last_message.clear();
        self.last_message.extend(failure.message.chars().take(MESSAGE_CHARS_MAX));
        self.last_path.clear();
        self.last_path.extend(failure.path.chars().take(MESSAGE_CHARS_MAX));

        if self.cause == Cause::Unforeseen {
            let gist = gist(&self.last_message);
            tally::add(&mut self.gists, tally::fingerprint(&gist), 1, || gist);
        }
        let origin = tally::fingerprint((&key.user, failure.namespace));
        if self.origins.len() < WIDESPREAD_ORIGINS && !self.origins.contains(&origin) {
            self.origins.push(origin);
        }
    }

    /// Ends a tick in which the scope has had this many requests, and returns whether the streak goes on.
    pub fn tick(&mut self, requests: u64) -> bool {
        let failed = std::mem::take(&mut self.failed_in_tick);
        // A request can be counted in the tick after its failure.
        let requests = requests.max(failed);
        self.failed += failed;
        self.requests += requests;

        if requests > 0 {
            let is_hit = failed * Class::of(&self.cause).one_in() >= requests;
            // A client that waits for each timeout has few requests, and has been failing all the while.
            let ticks = if std::mem::take(&mut self.spans_ticks) { 2 } else { 1 };
            for _ in 0..ticks {
                self.history = (self.history << 1 | u8::from(is_hit)) & HISTORY_MASK;
            }
        }
        self.history != 0 && self.last.elapsed() < SILENCE_MAX
    }

    /// Whether the scope's last tick with requests has counted.
    pub fn is_hit(&self) -> bool {
        self.history & 1 == 1
    }

    pub fn has_lasted(&self) -> bool {
        let class = Class::of(&self.cause);
        let (ticks_min, duration_min) = class.lasting();
        // A client that is repaired may leave its scope, as one does that is no longer unauthenticated.
        let goes_on = class == Class::Certain || !has_ceased(self.last.elapsed(), self.gap_max);
        goes_on && self.history.count_ones() >= ticks_min && self.last - self.since >= duration_min
    }

    /// Whether a whole client is affected, or a resource for many. Many programs try something that they can do without.
    pub fn stops_its_scope(&self) -> bool {
        match self.scope {
            Scope::Client => true,
            Scope::Action => self.origins.len() >= WIDESPREAD_ORIGINS,
            Scope::ActionOfClient => false,
        }
    }

    pub fn last_error(&self) -> String {
        let message = one_line(&self.last_message);
        match self.last_code {
            Some(code) => format!("{code} {message}"),
            None => message,
        }
    }

    pub fn last_path(&self) -> Option<String> {
        (!self.last_path.is_empty()).then(|| one_line(&self.last_path))
    }

    pub fn commonest_message(&self) -> String {
        one_line(&tally::heaviest(&self.gists).map_or_else(|| gist(&self.last_message), |tally| tally.text.clone()))
    }
}

/// Returns the start of a message without what it quotes, which differs from one request to the next.
fn gist(message: &str) -> String {
    let message = message.trim_prefix("Internal error occurred: ");
    let unquoted = Vec::from_iter(message.split('"').step_by(2)).join("\"…\"");
    unquoted.chars().take(GIST_CHARS_MAX).collect()
}
