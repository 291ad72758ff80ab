//! Reloads the authentication or authorization configuration, or the revocation list, when its file changes.

use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::{Either, select};
use kuorum_schema::messages::with_causes;
use parking_lot::Mutex;

use super::auth_metrics::record_reload;

const POLL_INTERVAL: Duration = Duration::from_millis(500);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// A valid configuration names a server that cannot be used now.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Unavailable(pub String);

/// The content of a file, or the reason why it cannot be read.
type Content = Result<Vec<u8>, String>;

pub struct WatchedFile {
    /// `authentication`, `authorization` or `revocation`
    subject: &'static str,
    path: PathBuf,
    /// What was last loaded or rejected. Times and lengths do not tell, because a copy may keep both.
    handled: Mutex<Content>,
}

impl WatchedFile {
    /// Call this before the file is first loaded, so that no change in between is missed.
    pub fn new(subject: &'static str, path: &Path) -> Self {
        let handled = Mutex::new(std::fs::read(path).map_err(|error| error.to_string()));
        WatchedFile { subject, path: path.to_owned(), handled }
    }

    /// Calls `apply` with each new content, and cancels it for a newer one. If it fails, it must leave the previous
    /// configuration in effect. After an [`Unavailable`] error, it is called again.
    pub async fn watch<F: Future<Output = anyhow::Result<()>>>(&self, apply: impl Fn(Vec<u8>) -> F) {
        let mut content = self.changed().await;
        loop {
            let applying = Box::pin(self.apply_until_decided(content, &apply));
            content = match select(applying, Box::pin(self.changed())).await {
                Either::Left(((), next)) => next.await,
                Either::Right((newer, _)) => newer,
            };
        }
    }

    async fn apply_until_decided<F>(&self, content: Content, apply: &impl Fn(Vec<u8>) -> F)
    where
        F: Future<Output = anyhow::Result<()>>,
    {
        let (subject, path) = (self.subject, self.path.display());
        loop {
            let result = async { apply(content.clone().map_err(anyhow::Error::msg)?).await }.await;
            record_reload(subject, result.is_ok());
            let Err(error) = result else { return tracing::info!(%path, "{subject} configuration reloaded") };
            let (is_transient, error) = (error.is::<Unavailable>(), with_causes(&error));
            tracing::error!(%path, %error, "{subject} configuration failed to reload; keeping the old one");
            if !is_transient {
                return;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Waits for new content that two polls in a row have seen. The first half of a file that is being rewritten can be
    /// valid, and lack the rules that restrict it.
    async fn changed(&self) -> Content {
        let mut previous = None;
        loop {
            tokio::time::sleep(POLL_INTERVAL).await;
            let content = tokio::fs::read(&self.path).await.map_err(|error| error.to_string());
            let mut handled = self.handled.lock();
            if content != *handled && previous.as_ref() == Some(&content) {
                handled.clone_from(&content);
                return content;
            }
            previous = Some(content);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_change_is_seen_before_the_watch_begins_and_whatever_its_time_and_length() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "old").unwrap();
        let modified = file.as_file().metadata().unwrap().modified().unwrap();
        let watched = WatchedFile::new("authentication", file.path());
        std::fs::write(file.path(), "new").unwrap();
        file.as_file().set_modified(modified).unwrap();
        assert_eq!(watched.changed().await.unwrap(), b"new");
        drop(file);
        assert!(watched.changed().await.is_err());
    }
}
