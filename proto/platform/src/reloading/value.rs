//! A value that follows its files, for synchronous code such as a TLS handshake.

use std::collections::BTreeMap;
use std::future::ready;
use std::pin::Pin;
use std::sync::{Arc, Weak};
use std::{fmt, io};

use parking_lot::Mutex;
use tokio::sync::watch;

use super::contents::{Contents, ReadError};
use super::watch::{ReloadError, WatchedFiles};

type Values<T> = watch::Receiver<Arc<T>>;

/// A value that a thread reloads until its last clone is dropped.
pub struct Reloading<T>(Arc<Values<T>>);

impl<T: Send + Sync + 'static> Reloading<T> {
    /// Loads the files. On a reload, `parse` also gets the value that is in force. Content that it rejects is tried
    /// again, because a certificate can become valid.
    pub fn load<E>(
        files: WatchedFiles,
        parse: impl Fn(&Contents, Option<&T>) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<Self, E>
    where
        E: From<ReadError> + fmt::Display,
    {
        let value = Arc::new(parse(&files.contents(), None)?);
        if !files.can_change {
            return Ok(Self::fixed(value));
        }

        let path = files.group.source.path().to_owned();
        let (sender, values) = watch::channel(value);
        let follow = async move {
            let reload = |contents: Contents| {
                let current = sender.borrow().clone();
                let value = parse(&contents, Some(&current)).map_err(ReloadError::transient)?;
                sender.send_replace(Arc::new(value));
                Ok(())
            };
            tokio::select! {
                () = files.watch(|contents| ready(reload(contents))) => {}
                () = sender.closed() => {}
            }
        };
        spawn_thread(Box::pin(follow)).map_err(|error| ReadError::new(&path, &error))?;
        Ok(Reloading(Arc::new(values)))
    }

    /// Returns a value that has no files.
    pub fn fixed(value: Arc<T>) -> Self {
        let (_, values) = watch::channel(value);
        Reloading(Arc::new(values))
    }

    pub fn current(&self) -> Arc<T> {
        self.0.borrow().clone()
    }

    /// Resolves once the value meets `condition`, which may be never.
    pub async fn wait_for(&self, mut condition: impl FnMut(&T) -> bool) {
        let is_met = Values::clone(&self.0).wait_for(|value| condition(value)).await.is_ok();
        if !is_met {
            std::future::pending().await
        }
    }
}

impl<T> Clone for Reloading<T> {
    fn clone(&self) -> Self {
        Reloading(self.0.clone())
    }
}

impl<T> fmt::Debug for Reloading<T> {
    /// Omits the value, which may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloading").finish_non_exhaustive()
    }
}

/// The thread has a runtime of its own, because a value may be loaded outside of one.
fn spawn_thread(task: Pin<Box<dyn Future<Output = ()> + Send>>) -> io::Result<()> {
    let run = move || match tokio::runtime::Builder::new_current_thread().enable_time().build() {
        Ok(runtime) => runtime.block_on(task),
        Err(error) => tracing::error!(%error, "files will not be reloaded"),
    };
    std::thread::Builder::new().name("reload".to_owned()).spawn(run).map(drop)
}

/// Gives all users of the same files one value. While any of them holds it, a further user neither reads the disk nor
/// starts a thread.
pub struct SharedValues<K, T>(Mutex<BTreeMap<K, Weak<Values<T>>>>);

impl<K: Ord, T> SharedValues<K, T> {
    pub const fn empty() -> Self {
        SharedValues(Mutex::new(BTreeMap::new()))
    }

    pub fn get_or_load<E>(&self, key: K, load: impl FnOnce() -> Result<Reloading<T>, E>) -> Result<Reloading<T>, E> {
        if let Some(values) = self.0.lock().get(&key).and_then(Weak::upgrade) {
            return Ok(Reloading(values));
        }
        // The lock is free meanwhile, because this may hang.
        let loaded = load()?;

        let mut shared = self.0.lock();
        shared.retain(|_, values| values.strong_count() > 0);
        shared.insert(key, Arc::downgrade(&loaded.0));
        Ok(loaded)
    }
}
