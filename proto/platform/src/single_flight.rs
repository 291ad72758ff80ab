//! Blocking calls that may hang. A caller that gives up leaves its thread behind, so callers share the call in
//! progress. Otherwise their retries would take all of the runtime's blocking threads.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::watch;

type Outcome<T> = Option<Result<T, Arc<io::Error>>>;

/// The calls in progress, by their argument.
pub(crate) struct SingleFlight<K, T>(Mutex<BTreeMap<K, watch::Receiver<Outcome<T>>>>);

impl<K: Ord + Clone + Send, T: Clone + Send + Sync> SingleFlight<K, T> {
    pub const fn new() -> Self {
        SingleFlight(Mutex::new(BTreeMap::new()))
    }

    /// Returns the result of `call`, or of the call that is in progress for `key`.
    pub async fn run(&'static self, key: K, call: fn(&K) -> io::Result<T>) -> io::Result<T> {
        let mut outcome = self.join(key, call);
        let outcome = outcome.wait_for(Option::is_some).await.ok().and_then(|outcome| outcome.clone());
        outcome
            .ok_or(io::ErrorKind::Interrupted)?
            .map_err(|error| io::Error::new(error.kind(), error.to_string()))
    }

    fn join(&'static self, key: K, call: fn(&K) -> io::Result<T>) -> watch::Receiver<Outcome<T>> {
        let mut calls = self.0.lock();
        // A call is dropped without a result if its runtime shuts down.
        if let Some(running) = calls.get(&key).filter(|outcome| outcome.has_changed().is_ok()) {
            return running.clone();
        }

        let (done, outcome) = watch::channel(None);
        calls.insert(key.clone(), outcome.clone());
        tokio::task::spawn_blocking(move || {
            let result = call(&key);
            self.0.lock().remove(&key);
            done.send_replace(Some(result.map_err(Arc::new)));
        });
        outcome
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::time::Duration;

    use super::*;

    async fn read(path: &Path) -> io::Result<Vec<u8>> {
        static READS: SingleFlight<PathBuf, Vec<u8>> = SingleFlight::new();
        READS.run(path.to_owned(), |path| std::fs::read(path)).await
    }

    #[tokio::test]
    async fn callers_share_a_read_that_hangs() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pipe");
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        for _ in 0..20 {
            assert!(tokio::time::timeout(Duration::ZERO, read(&path)).await.is_err());
        }

        // With several readers, another one would get the text.
        let (text, ()) = tokio::join!(read(&path), async { std::fs::write(&path, "text").unwrap() });
        assert_eq!(text.unwrap(), b"text");
        std::fs::remove_file(&path).unwrap();
        assert_eq!(read(&path).await.unwrap_err().kind(), io::ErrorKind::NotFound);
    }
}
