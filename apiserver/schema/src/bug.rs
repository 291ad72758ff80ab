//! Handles the failure of something that cannot fail, such as parsing JSON that this server has written.
//!
//! A function that can return an error does so. The others, which are deep inside encoders and accessors, call
//! [`OrReportBug::or_report_bug`] and go on with an empty value. That value must not reach a client or the store, where
//! it would pass for the truth. Requests, response bodies and controllers therefore run under [`detect`], and fail if a
//! bug has been reported.

use std::cell::Cell;
use std::panic::Location;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::Poll;

/// The logged message, for which the tests search the logs of their servers.
const MESSAGE: &str = "the invariant \"this operation cannot fail\" is broken; please report this bug";

/// If this variable is set, a bug panics even in an optimized build. The tests set it.
const PANIC_VARIABLE: &str = "KUORUM_PANIC_ON_BUG";

thread_local! {
    static SCOPE: Cell<Scope> = const { Cell::new(Scope::Outside) };
    static IS_EXPECTED: Cell<bool> = const { Cell::new(false) };
}

/// Whether the thread is within [`detect`], and what has happened there.
#[derive(Clone, Copy)]
enum Scope {
    Outside,
    Clean,
    Failed(Bug),
}

/// A reported failure. It has no cause, because a parser's message may quote a Secret.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("an operation that cannot fail has failed at {}:{}", .0.file(), .0.line())]
pub struct Bug(&'static Location<'static>);

pub trait OrReportBug<T> {
    /// Returns the value of an operation that cannot fail. If it has failed, reports that and returns an empty value.
    fn or_report_bug(self) -> T;
}

impl<T: Default> OrReportBug<T> for Option<T> {
    #[inline]
    #[track_caller]
    fn or_report_bug(self) -> T {
        match self {
            Some(value) => value,
            None => {
                report("");
                T::default()
            }
        }
    }
}

impl<T: Default, E> OrReportBug<T> for Result<T, E> {
    #[inline]
    #[track_caller]
    fn or_report_bug(self) -> T {
        self.ok().or_report_bug()
    }
}

/// Logs and counts a bug at the caller's line, and makes the surrounding [`detect`] fail. `object` is the name of the
/// object that is affected, if that is known.
#[cold]
#[track_caller]
pub fn report(object: &str) {
    static REPORTS: AtomicU64 = AtomicU64::new(0);

    let bug = Bug(Location::caller());
    metrics::counter!("kuorum_bugs_total").increment(1);
    // This crate reads no clock, so the log is thinned out by count.
    let count = REPORTS.fetch_add(1, Ordering::Relaxed) + 1;
    if count.is_power_of_two() {
        tracing::error!(location = %bug.0, object, count, "{MESSAGE}");
    }

    if matches!(SCOPE.get(), Scope::Clean) {
        SCOPE.set(Scope::Failed(bug));
    }
    let is_test = cfg!(debug_assertions) || std::env::var_os(PANIC_VARIABLE).is_some();
    if is_test && !IS_EXPECTED.get() {
        panic!("{bug}");
    }
}

/// Runs `work` as in production, where a bug does not panic. This is for tests that provoke one.
pub fn expect<T>(work: impl FnOnce() -> T) -> T {
    IS_EXPECTED.set(true);
    let result = work();
    IS_EXPECTED.set(false);
    result
}

/// Reports a bug as in production. This is for the tests of code that runs under [`detect`].
pub fn simulate() {
    expect(|| report(""));
}

/// Fails if a bug has been reported within the surrounding [`detect`]. Call it before a step that cannot be undone,
/// such as a commit, or storing a result for others.
pub fn check() -> Result<(), Bug> {
    match SCOPE.get() {
        Scope::Failed(bug) => Err(bug),
        Scope::Outside | Scope::Clean => Ok(()),
    }
}

/// Runs `work`, and discards its result if it has reported a bug. A surrounding call fails too.
#[inline]
pub fn detect<T>(work: impl FnOnce() -> T) -> Result<T, Bug> {
    /// Leaves the outermost scope, also after a panic.
    struct Leave;
    impl Drop for Leave {
        fn drop(&mut self) {
            SCOPE.set(Scope::Outside);
        }
    }

    let _leave = match SCOPE.get() {
        Scope::Outside => {
            SCOPE.set(Scope::Clean);
            Some(Leave)
        }
        Scope::Clean | Scope::Failed(_) => None,
    };
    let result = work();
    check().map(|()| result)
}

/// Like [`detect`], for a future. It is dropped after the poll in which it reports a bug.
pub async fn detect_in<T>(work: impl Future<Output = T>) -> Result<T, Bug> {
    let mut work = pin!(work);
    std::future::poll_fn(|cx| match detect(|| work.as_mut().poll(cx)) {
        Ok(progress) => progress.map(Ok),
        Err(bug) => Poll::Ready(Err(bug)),
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[should_panic(expected = "cannot fail has failed at apiserver/schema/src/bug.rs")]
    fn a_bug_fails_a_test_and_names_its_line() {
        "x".parse::<u8>().or_report_bug();
    }

    #[test]
    fn a_bug_fails_every_scope_around_it_and_no_later_one() {
        let outer = detect(|| {
            assert_eq!(check(), Ok(()));
            detect(simulate).unwrap_err()
        });
        assert!(outer.unwrap_err().to_string().contains("bug.rs"));

        assert_eq!(detect(|| 1), Ok(1));
        simulate();
        assert_eq!(check(), Ok(()), "outside of a scope there is nothing to fail");
    }
}
