//! A value that comes from files and follows them, for synchronous code such as a TLS handshake.

use std::sync::{Arc, mpsc};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// How long the caller that starts a check waits for it. Later callers do not wait.
const CHECK_TIMEOUT: Duration = Duration::from_millis(100);

type Reload<T> = Box<dyn FnMut() -> Option<T> + Send>;

/// The files are checked on use, by a thread, so that a disk that hangs leaves the last value in force.
pub struct Reloading<T> {
    interval: Duration,
    state: Arc<Mutex<State<T>>>,
}

struct State<T> {
    value: Arc<T>,
    checked: Instant,
    /// `None` during a check.
    reload: Option<Reload<T>>,
}

impl<T: Send + Sync + 'static> Reloading<T> {
    /// `reload` returns a new value, if there is one. It is called at most once in an `interval`.
    pub fn new(value: T, interval: Duration, reload: impl FnMut() -> Option<T> + Send + 'static) -> Self {
        let state = State { value: Arc::new(value), checked: Instant::now(), reload: Some(Box::new(reload)) };
        Reloading { interval, state: Arc::new(Mutex::new(state)) }
    }

    pub fn current(&self) -> Arc<T> {
        let mut state = self.state.lock();
        if state.checked.elapsed() < self.interval || state.reload.is_none() {
            return state.value.clone();
        }
        state.checked = Instant::now();
        drop(state);
        let (shared, (done, checked)) = (self.state.clone(), mpsc::channel::<()>());
        // Without a thread, the next interval has another attempt.
        let _ = std::thread::Builder::new().name("reload".to_owned()).spawn(move || {
            check(&shared);
            drop(done);
        });
        let _ = checked.recv_timeout(CHECK_TIMEOUT);
        self.state.lock().value.clone()
    }
}

fn check<T>(state: &Mutex<State<T>>) {
    let Some(mut reload) = state.lock().reload.take() else { return };
    let value = reload();
    let mut state = state.lock();
    state.reload = Some(reload);
    if let Some(value) = value {
        state.value = Arc::new(value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_stays_while_a_check_hangs() {
        let (disk, read) = mpsc::channel();
        let value = Reloading::new("old", Duration::ZERO, move || read.recv().ok());
        assert!((0..100).all(|_| *value.current() == "old"));
        disk.send("new").unwrap();
        drop(disk);
        while *value.current() != "new" {
            std::thread::yield_now();
        }
    }
}
