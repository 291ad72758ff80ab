//! Captures what the current thread logs.

use std::cell::RefCell;
use std::io::{self, Write};
use std::sync::Once;

thread_local! {
    static LOG: RefCell<Vec<u8>> = const { RefCell::new(Vec::new()) };
}

struct ThreadLog;

impl Write for ThreadLog {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        LOG.with_borrow_mut(|log| log.write(bytes))
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Returns the result of `action`, and the warnings and errors that it has logged.
pub fn logged<T>(action: impl FnOnce() -> T) -> (T, String) {
    // A subscriber for one thread would miss the events whose call site another test has reached first.
    static SUBSCRIBER: Once = Once::new();

    let subscriber = tracing_subscriber::fmt()
        .with_max_level(tracing::Level::WARN)
        .with_ansi(false)
        .with_target(false);
    SUBSCRIBER.call_once(|| subscriber.with_writer(|| ThreadLog).init());
    LOG.take();
    let result = action();
    (result, String::from_utf8_lossy(&LOG.take()).into_owned())
}
