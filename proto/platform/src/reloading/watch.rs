//! Polls a group of files, and applies each change.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use super::contents::{Contents, ReadError, Source};
use super::scan::{self, Group, POLL_INTERVAL};
use super::status::Status;

/// A group also reads its files by itself, because the scan may hang on another group's disk.
const OWN_POLL_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Why new content was not applied.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReloadError {
    /// Only other content can succeed.
    #[error("{0}")]
    Invalid(String),
    /// The same content may succeed later, for example once a server that it names responds.
    #[error("{0}")]
    Transient(String),
}

impl ReloadError {
    pub fn invalid(error: impl ToString) -> Self {
        ReloadError::Invalid(error.to_string())
    }

    pub fn transient(error: impl ToString) -> Self {
        ReloadError::Transient(error.to_string())
    }
}

impl From<ReadError> for ReloadError {
    fn from(error: ReadError) -> Self {
        ReloadError::invalid(error)
    }
}

/// Files that are loaded together. The constructors read them, so that no later change is missed.
pub struct WatchedFiles {
    /// What the files hold, such as `client CA`.
    subject: &'static str,
    pub(super) group: Arc<Group>,
    pub(super) can_change: bool,
}

impl WatchedFiles {
    pub fn new(subject: &'static str, paths: impl IntoIterator<Item = impl Into<PathBuf>>) -> Self {
        Self::read(subject, Source::Files(paths.into_iter().map(Into::into).collect()))
    }

    /// Watches the files of a directory that have one of the `extensions`.
    pub fn directory(subject: &'static str, path: &Path, extensions: &'static [&'static str]) -> Self {
        Self::read(subject, Source::Directory { path: path.to_owned(), extensions })
    }

    fn read(subject: &'static str, source: Source) -> Self {
        let can_change = source.can_change();
        let group = Arc::new(Group {
            handled: Mutex::new(source.read()),
            source,
            differs: Notify::new(),
        });
        WatchedFiles { subject, group, can_change }
    }

    /// Returns the contents to load at startup.
    pub fn contents(&self) -> Contents {
        self.group.handled.lock().clone()
    }

    /// Calls `apply` with each new content, and cancels it for a newer one. If it fails, it must leave the previous
    /// content in force. The future never ends, and blocks on the disk, so it must not run on a worker thread.
    pub async fn watch<F>(&self, apply: impl Fn(Contents) -> F)
    where
        F: Future<Output = Result<(), ReloadError>>,
    {
        if !self.can_change {
            return std::future::pending().await;
        }

        scan::add(&self.group);
        let status = Status::new(self.subject, self.group.source.path());
        let mut contents = self.changed().await;
        loop {
            let mut changed = pin!(self.changed());
            contents = tokio::select! {
                () = apply_until_decided(contents, &apply, &status) => changed.await,
                newer = &mut changed => newer,
            };
        }
    }

    /// Waits for new content that two polls in a row have seen. The first half of a file that is being rewritten can be
    /// valid, and lack the rules that restrict it.
    async fn changed(&self) -> Contents {
        let Group { source, handled, differs } = &*self.group;
        let mut previous = None;
        loop {
            match previous {
                Some(_) => sleep(POLL_INTERVAL).await,
                None => _ = timeout(OWN_POLL_INTERVAL, differs.notified()).await,
            }
            let contents = source.read();
            if contents.is_unknown() {
                continue;
            }

            let mut handled = handled.lock();
            if contents != *handled && previous.as_ref() == Some(&contents) {
                handled.clone_from(&contents);
                return contents;
            }
            previous = (contents != *handled).then_some(contents);
        }
    }
}

async fn apply_until_decided<F>(contents: Contents, apply: &impl Fn(Contents) -> F, status: &Status)
where
    F: Future<Output = Result<(), ReloadError>>,
{
    status.record_change();
    loop {
        match apply(contents.clone()).await {
            Ok(()) => return status.record_success(),
            Err(ReloadError::Invalid(error)) => return status.record_failure(&error),
            Err(ReloadError::Transient(error)) => status.record_failure(&error),
        }
        sleep(RETRY_INTERVAL).await;
    }
}
