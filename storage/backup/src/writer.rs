//! Writes a backup. A session lasts for one connection to the leader, and starts from what the files say, so that a
//! leader change, a failed write and a crash are all handled alike.

mod base;
mod claim;
mod maintenance;
mod segments;
mod session;
mod standby;
mod start;

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

use kuorum_platform::backoff::Backoff;
use serde::Serialize;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status};

use self::session::Session;
use crate::error::{Error, Result};
use crate::location::Location;
use crate::moment::Moment;
use crate::name::Claim;
use crate::retention::RetentionClock;

/// The pause before the next session doubles between these.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// The pause before the next base after the location has failed, so that a full disk does not keep the leader reading.
const BASE_RETRY: Duration = Duration::from_secs(60);
/// How long a bucket may deny the credentials. They are read only at the start, so a restart is the remedy.
const DENIAL_MAX: Duration = Duration::from_secs(3);
/// How often a failure that lasts is reported again.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);

#[derive(Debug, Clone)]
pub struct Options {
    /// Identifies the backup to the leader.
    pub name: String,
    pub base_interval: Duration,
    /// How long a segment collects changes.
    pub segment_interval: Duration,
    /// How long a moment stays restorable.
    pub retention: Duration,
    /// Writes a base at the start, even if none is due.
    pub new_base: bool,
    /// Starts even if the location has another cluster or an active writer.
    pub take_over: bool,
    /// Takes a restored store for the successor of the location's cluster, wherever its data has come from.
    pub follow_restores: bool,
}

/// What a writer reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Following { after: Moment },
    Waiting { seconds: u64 },
    Gap { reason: String },
    BaseProgress { keys: u64 },
    Base { moment: Moment, keys: u64 },
    Expired { bases: usize },
    NotDeleted { error: String },
    ClockLeap { seconds: u64 },
    BaseFromTheFuture { base: Moment },
    SegmentMissing { after_revision: u64 },
    Unrestorable,
    Retrying { error: String },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Following { after } => write!(f, "Following the changes after {after}."),
            Self::Waiting { seconds } => write!(f, "Watching the location for {seconds} s, for another writer."),
            Self::Gap { reason } => write!(f, "Starting a new range after a gap, because {reason}."),
            Self::BaseProgress { keys } => write!(f, "Writing a base: {keys} keys so far."),
            Self::Base { moment, keys } => write!(f, "Wrote a base of {keys} keys: {moment}."),
            Self::Expired { bases } => write!(f, "Deleted expired bases: {bases}."),
            Self::NotDeleted { error } => write!(
                f,
                "Keeping files that are no longer needed. If that lasts, set --segment-interval to 10s or more, so that \
                 listing them stays fast. The error: {error}"
            ),
            Self::ClockLeap { seconds } => {
                write!(f, "The clocks have leapt ahead by {seconds} s. The retention ignores that.")
            }
            Self::BaseFromTheFuture { base } => {
                write!(f, "The base of {base} is from the future, so a clock was wrong. It expires with later bases.")
            }
            Self::SegmentMissing { after_revision } => {
                write!(f, "The segment after revision {after_revision} is missing, so the backup has a gap there.")
            }
            Self::Unrestorable => {
                write!(f, "Files are missing, so the latest changes cannot be restored without a new base.")
            }
            Self::Retrying { error } => write!(f, "Retrying after an error: {error}"),
        }
    }
}

pub struct Writer<'a> {
    location: Location,
    options: Options,
    report: &'a dyn Fn(Event),
    is_base_requested: Cell<bool>,
    is_writing_base: Cell<bool>,
    base_due: Cell<Option<Instant>>,
    base_not_before: Cell<Instant>,
    clock: RefCell<RetentionClock>,
    /// The revisions after which segments were reported to be missing.
    holes: RefCell<BTreeSet<u64>>,
    /// The failures that were reported within the last [`REPEAT_INTERVAL`].
    failures: RefCell<Vec<(Event, Instant)>>,
    /// Only until the first claim, so that a running backup never follows another cluster.
    may_take_over: Cell<bool>,
    held: Cell<Option<HeldClaim>>,
}

/// This writer's last claim, and the chain that it is for.
#[derive(Clone, Copy)]
struct HeldClaim {
    claim: Claim,
    chain: u32,
}

impl<'a> Writer<'a> {
    pub fn new(location: Location, options: Options, report: &'a dyn Fn(Event)) -> Self {
        Self {
            location,
            report,
            is_base_requested: Cell::new(options.new_base),
            is_writing_base: Cell::new(false),
            base_due: Cell::new(None),
            base_not_before: Cell::new(Instant::now()),
            clock: RefCell::new(RetentionClock::new(crate::now_ms(), Instant::now())),
            holes: RefCell::default(),
            failures: RefCell::default(),
            may_take_over: Cell::new(options.take_over),
            held: Cell::new(None),
            options,
        }
    }

    /// Writes until `stop` is cancelled. `connect` returns a channel to the current leader, or why there is none.
    ///
    /// # Errors
    /// Only those that waiting does not cure: a location that cannot be listed at the start or belongs to another
    /// cluster or writer, credentials that a bucket keeps denying, a certificate or a name that the store rejects, and
    /// the name of a backup to another location.
    pub async fn run(
        &self,
        connect: impl AsyncFn() -> Result<Channel, Status>,
        stop: &CancellationToken,
    ) -> Result<()> {
        if let Err(error) = self.location.0.list().await {
            // The leader exports a growing lag only for a backup that it has heard of.
            stop.run_until_cancelled(async { Session::new(self, connect().await.ok()?).follow(None).await.ok() })
                .await;
            return Err(error);
        }

        let mut backoff = Backoff::doubling(RETRY_MIN, RETRY_MAX);
        let mut denied_since = None;
        let mut standby = None;
        loop {
            let open = async { Session::new(self, connect().await?).open().await };
            let Some(opened) = stop.run_until_cancelled(open).await else {
                return Ok(());
            };

            let earlier = standby.take();
            let ended = match opened {
                Ok((session, stream)) => {
                    let ended = session.run(stream, stop).await;
                    if session.has_written() {
                        backoff.reset();
                        denied_since = None;
                        self.failures
                            .borrow_mut()
                            .retain(|(event, _)| matches!(event, Event::NotDeleted { .. }));
                    }
                    ended
                }
                Err(Error::Store(status)) if status.code() == Code::AlreadyExists => {
                    let Some(checked) = stop.run_until_cancelled(self.stand_by(earlier)).await else {
                        return Ok(());
                    };
                    checked.and_then(|next| {
                        standby = Some(next);
                        Err(Error::Store(status))
                    })
                }
                Err(error) => Err(error),
            };
            let is_denied = matches!(ended, Err(Error::Denied { .. }));
            denied_since = is_denied.then(|| denied_since.unwrap_or_else(Instant::now));

            let is_lasting = denied_since.is_some_and(|since| since.elapsed() >= DENIAL_MAX);
            match ended {
                Err(error) if !is_lasting && !is_final(&error) => self.note_failure(&error),
                ended => return ended,
            }

            stop.run_until_cancelled(sleep(backoff.delay())).await;
            backoff.grow();
        }
    }

    /// Reports an error that is retried.
    fn note_failure(&self, error: &Error) {
        if self.is_writing_base.take() && matches!(error, Error::Io { .. } | Error::Denied { .. }) {
            self.base_not_before
                .set(Instant::now() + BASE_RETRY.min(self.options.base_interval));
        }
        self.report_rarely(Event::Retrying { error: error.to_string() });
    }

    fn report_rarely(&self, event: Event) {
        let mut failures = self.failures.borrow_mut();
        failures.retain(|(_, reported)| reported.elapsed() < REPEAT_INTERVAL);
        if failures.iter().all(|(reported, _)| *reported != event) {
            failures.push((event.clone(), Instant::now()));
            (self.report)(event);
        }
    }
}

/// Returns whether waiting does not cure the error.
fn is_final(error: &Error) -> bool {
    match error {
        Error::Store(status) => matches!(status.code(), Code::PermissionDenied | Code::InvalidArgument),
        Error::OtherCluster { .. } | Error::OtherWriter { .. } | Error::Copy { .. } | Error::NameTaken { .. } => true,
        _ => false,
    }
}
