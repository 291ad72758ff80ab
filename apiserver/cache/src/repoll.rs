//! Polls a future again at once if it wakes itself.
//!
//! hyper does that for every request body, every part of a response and every message of a stream. tokio takes it for a
//! yield, and wakes an idle worker thread to steal the task, which costs more than the message.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU8, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use futures_util::task::AtomicWaker;

/// A future that keeps waking itself does mean to yield.
const POLLS_MAX: usize = 2;

const IDLE: u8 = 0;
const POLLING: u8 = 1;
const WOKEN: u8 = 2;

#[derive(Default)]
struct Wakeup {
    state: AtomicU8,
    task: AtomicWaker,
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.state.swap(WOKEN, Ordering::AcqRel) == IDLE {
            self.task.wake();
        }
    }
}

/// Runs `future`, and handles a wake-up during a poll without the runtime.
pub async fn repolled<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let wakeup = Arc::new(Wakeup::default());
    let waker = Waker::from(wakeup.clone());
    poll_fn(|cx| {
        wakeup.task.register(cx.waker());
        for _ in 0..POLLS_MAX {
            wakeup.state.swap(POLLING, Ordering::AcqRel);
            let progress = future.as_mut().poll(&mut Context::from_waker(&waker));
            if progress.is_ready() || wakeup.state.swap(IDLE, Ordering::AcqRel) == POLLING {
                return progress;
            }
        }

        cx.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

/// Spawns the tasks of a connection to a member with [`repolled`].
#[derive(Clone, Copy)]
pub(crate) struct Executor;

impl<F: Future<Output = ()> + Send + 'static> hyper::rt::Executor<F> for Executor {
    fn execute(&self, future: F) {
        tokio::spawn(repolled(future));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Polls a future that wakes itself `times` times. Returns the polls, the task, and the future's waker.
    fn poll_once(times: usize) -> (usize, Arc<Task>, Waker) {
        let task = Arc::new(Task::default());
        let mut polls = 0;
        let mut waker = None;
        let future = repolled(poll_fn(|cx| {
            polls += 1;
            if polls <= times {
                cx.waker().wake_by_ref();
            }
            waker = Some(cx.waker().clone());
            Poll::<()>::Pending
        }));
        assert!(
            Box::pin(future)
                .as_mut()
                .poll(&mut Context::from_waker(&task.clone().into()))
                .is_pending()
        );
        (polls, task, waker.unwrap())
    }

    #[test]
    fn a_wake_up_during_a_poll_is_absorbed_and_a_later_one_is_not() {
        let (polls, task, waker) = poll_once(1);
        assert_eq!((polls, task.0.load(Ordering::Relaxed)), (2, 0));
        waker.wake();
        assert_eq!(task.0.load(Ordering::Relaxed), 1);
    }

    #[test]
    fn a_future_that_keeps_waking_itself_yields() {
        let (polls, task, _) = poll_once(usize::MAX);
        assert_eq!((polls, task.0.load(Ordering::Relaxed)), (POLLS_MAX, 1));
    }
}
