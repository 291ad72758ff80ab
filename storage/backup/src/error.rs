//! The errors of reading and writing backups.

use kuorum_proto::error::failure_reason;
use kuorum_proto::v1::TimeCandidate;

use crate::identity::Id;
use crate::moment::{Moment, When, format_time};

type BoxError = Box<dyn std::error::Error + Send + Sync>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The backup's directory or bucket, or a temporary file, failed.
    #[error("{operation} {path}: {source}")]
    Io { operation: &'static str, path: String, source: BoxError },
    /// The bucket rejects the credentials, or they lack a permission.
    #[error("{operation} {path}: {reason}")]
    Denied { operation: &'static str, path: String, reason: String },
    #[error("{0} has no restorable backup: check the location, or wait for `kuorum ctl backup run` to write a base")]
    Empty(String),
    #[error("{when} is outside the ranges that `kuorum ctl backup list` shows{}", advice(Some(nearest)))]
    Outside { when: When, nearest: Moment },
    #[error("{when} is ambiguous, because the backup has several clusters or histories. Name one:{choices}")]
    Ambiguous { when: When, choices: String },
    #[error(
        "{} is ambiguous, because a leader's clock was wrong and the recorded times are out of order. The candidates \
         are:{}",
        format_time(*time_ms),
        candidates.iter().map(candidate_line).collect::<String>()
    )]
    AmbiguousTime { time_ms: u64, candidates: Vec<TimeCandidate> },
    #[error("the backup has no restorable chain {0}: see `kuorum ctl backup list`")]
    NoChain(u32),
    #[error(
        "{location} holds the backup of another cluster ({cluster}), from which this store (history {history}) was not \
         restored. {}",
        other_cluster_advice(*is_restored)
    )]
    OtherCluster { location: String, cluster: Id, history: Id, is_restored: bool },
    #[error(
        "another backup{} is writing to {location}. Stop it, choose another location, or replace it with --take-over",
        name.as_ref().map(|name| format!(", named {name:?},")).unwrap_or_default()
    )]
    OtherWriter { location: String, name: Option<String> },
    #[error(
        "{location} has a backup of the cluster from which this store was restored, and that cluster went on until \
         {until}, so this store is a copy, unless a clock was wrong at the restore. Choose another location, or \
         let it replace that cluster with --take-over"
    )]
    Copy { location: String, until: Moment },
    #[error(
        "nothing is backed up to {location}, because another backup named {name:?} is running and does not write \
         there. Give each location its own --backup-name"
    )]
    NameTaken { location: String, name: String },
    /// It is not yet clear who writes to the location.
    #[error("{0}")]
    Contested(String),
    #[error(
        "the changes after {last}, up to {unreachable}, cannot be restored, because a segment or a base is missing"
    )]
    CutShort { last: Moment, unreachable: Moment },
    #[error("{file} {problem}{}", advice(nearest.as_ref()))]
    Damaged { file: String, problem: String, nearest: Option<Moment> },
    #[error("{}", failure_reason(.0))]
    Store(Box<tonic::Status>),
    #[error(transparent)]
    Restore(#[from] kuorum_storage::engine::Error),
}

pub type Result<T, E = Error> = std::result::Result<T, E>;

fn advice(nearest: Option<&Moment>) -> String {
    let advise = |moment: &Moment| format!(". The nearest good moment is {moment}: use --revision {}", moment.revision);
    nearest.map(advise).unwrap_or_default()
}

/// A store that was restored from elsewhere is a recovery, which a restore from this location would discard.
fn other_cluster_advice(is_restored: bool) -> &'static str {
    if is_restored {
        "Choose another location, or add this cluster to that one with --take-over"
    } else {
        "If the store has lost its data, restore it from there. Otherwise choose another location, or add this cluster \
         to that one with --take-over"
    }
}

fn candidate_line(candidate: &TimeCandidate) -> String {
    let until = match candidate.next_time_ms {
        u64::MAX => "the end of the history".to_owned(),
        time_ms => format_time(time_ms),
    };
    match candidate.revision {
        0 => format!("\n  none: the history begins at {until}"),
        revision => format!("\n  --revision {revision}: from {} until {until}", format_time(candidate.time_ms)),
    }
}

impl Error {
    pub(crate) fn io<E: Into<BoxError>>(operation: &'static str, path: impl ToString) -> impl FnOnce(E) -> Self {
        move |error| Self::Io { operation, path: path.to_string(), source: error.into() }
    }

    pub(crate) fn damaged(file: impl ToString, problem: impl ToString, nearest: Option<Moment>) -> Self {
        Self::Damaged {
            file: file.to_string(),
            problem: problem.to_string(),
            nearest,
        }
    }
}

impl From<tonic::Status> for Error {
    fn from(status: tonic::Status) -> Self {
        Self::Store(Box::new(status))
    }
}

/// Runs `work` on a blocking thread. A panic continues in the caller.
pub(crate) async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    match tokio::task::spawn_blocking(work).await.map_err(|error| error.try_into_panic()) {
        Ok(result) => result,
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        // The runtime is shutting down, and drops the caller.
        Err(Err(_)) => std::future::pending().await,
    }
}
