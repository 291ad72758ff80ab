//! Writes a backup. A session lasts for one connection to the leader, and starts from what the files say, so that a
//! leader change, a failed write and a crash are all handled alike.

mod base;
mod segments;
mod session;

use std::cell::Cell;
use std::fmt;
use std::time::Duration;

use serde::Serialize;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use tonic::{Code, Status};

use self::session::Session;
use crate::catalog::{self, Chain};
use crate::error::{Error, Result};
use crate::location::Location;
use crate::moment::Moment;
use crate::name::Content;
use crate::retention;

/// The pause before the next session doubles between these.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(2);
/// The pause before the next base after the location has failed, so that a full disk does not keep the leader reading.
const BASE_RETRY: Duration = Duration::from_secs(60);

#[derive(Debug, Clone)]
pub struct Options {
    /// Identifies the backup to the leader.
    pub name: String,
    pub base_interval: Duration,
    /// How long a moment stays restorable.
    pub retention: Duration,
    /// Writes a base at the start, even if none is due.
    pub new_base: bool,
}

/// What a writer reports.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum Event {
    Following { after: Moment },
    Gap { reason: String },
    BaseProgress { keys: u64 },
    Base { moment: Moment, keys: u64 },
    Expired { bases: usize },
    Retrying { error: String },
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Following { after } => write!(f, "Following the changes after {after}."),
            Self::Gap { reason } => write!(f, "Starting a new range after a gap, because {reason}."),
            Self::BaseProgress { keys } => write!(f, "Writing a base: {keys} keys so far."),
            Self::Base { moment, keys } => write!(f, "Wrote a base of {keys} keys: {moment}."),
            Self::Expired { bases } => write!(f, "Deleted expired bases: {bases}."),
            Self::Retrying { error } => write!(f, "Retrying after an error: {error}"),
        }
    }
}

pub struct Writer<'a> {
    location: Location,
    options: Options,
    report: &'a dyn Fn(Event),
    is_base_requested: Cell<bool>,
    base_not_before: Cell<Instant>,
}

impl<'a> Writer<'a> {
    pub fn new(location: Location, options: Options, report: &'a dyn Fn(Event)) -> Self {
        let is_base_requested = Cell::new(options.new_base);
        Self { location, options, report, is_base_requested, base_not_before: Cell::new(Instant::now()) }
    }

    /// Writes until `stop` is cancelled. `connect` returns a channel to the current leader, or why there is none.
    ///
    /// # Errors
    /// Only those that waiting does not cure: a location that cannot be listed at the start, and a certificate or a
    /// name that the store rejects.
    pub async fn run(
        &self,
        connect: impl AsyncFn() -> Result<Channel, String>,
        stop: &CancellationToken,
    ) -> Result<()> {
        self.location.list().await?;
        let (mut pause, mut reported) = (RETRY_MIN, String::new());
        loop {
            let open = async { Session::open(self, connect().await.map_err(Status::unavailable)?).await };
            let Some(opened) = stop.run_until_cancelled(open).await else { return Ok(()) };
            let ended = match opened {
                Ok((session, stream)) => {
                    let ended = session.run(stream, stop).await;
                    if session.has_written() {
                        (pause, reported) = (RETRY_MIN, String::new());
                    }
                    ended
                }
                Err(error) => Err(error),
            };
            match ended {
                Err(Error::Store(status))
                    if matches!(status.code(), Code::PermissionDenied | Code::InvalidArgument) =>
                {
                    return Err(Error::Store(status));
                }
                Err(error) => {
                    self.delay_base_after(&error);
                    if std::mem::replace(&mut reported, error.to_string()) != reported {
                        (self.report)(Event::Retrying { error: reported.clone() });
                    }
                }
                Ok(()) => return Ok(()),
            }
            stop.run_until_cancelled(sleep(pause)).await;
            pause = (pause * 2).min(RETRY_MAX);
        }
    }

    fn delay_base_after(&self, error: &Error) {
        if let Error::Io { .. } = error {
            self.base_not_before.set(Instant::now() + BASE_RETRY.min(self.options.base_interval));
        }
    }

    /// Deletes the files that are no longer needed when the leader's clock shows `time_ms`. Returns the chains as they
    /// were before.
    async fn clean(&self, time_ms: u64) -> Result<Vec<Chain>> {
        let mut chains = catalog::load(&self.location).await?;
        // A manifest that an earlier session has left in flight may have arrived after its parts were deleted.
        for Chain { bases, files, .. } in &mut chains {
            bases.retain(|base| files.binary_search(&Content::Part(*base, 0)).is_ok());
        }
        // One clock that is ahead must not expire anything.
        let cutoff_ms = time_ms.min(crate::now_ms()).saturating_sub(self.options.retention.as_millis() as u64);
        let (bases, rest): (Vec<_>, Vec<_>) = retention::expired(&chains, cutoff_ms)
            .into_iter()
            .partition(|name| matches!(name.content, Content::Base(_)));
        // Manifests go first, so that an interruption leaves no range without its files.
        self.location.delete(&bases).await?;
        self.location.delete(&rest).await?;
        if !bases.is_empty() {
            (self.report)(Event::Expired { bases: bases.len() });
        }
        Ok(chains)
    }
}
