//! Runs blocking work off the async runtime. A member starts threads only through this module, so that a test on
//! simulated time can keep all work on one thread.
//!
//! Tasks are boxed, so that tokio's code for a task is compiled once, and not for each future or closure.

use std::{
    any::Any,
    cell::Cell,
    io,
    panic::{AssertUnwindSafe, catch_unwind},
    thread,
};

use futures_util::future::BoxFuture;
use tokio::{
    runtime::{Handle, RuntimeFlavor},
    sync::mpsc::{
        Sender,
        error::{SendError, TrySendError},
    },
    task::{JoinError, JoinHandle},
};

thread_local! {
    static CONFINED: Cell<bool> = const { Cell::new(false) };
    static WORKERS_ARE_TASKS: Cell<bool> = const { Cell::new(false) };
}

/// Makes blocking work that this thread starts run as tasks of its current-thread runtime, in a repeatable order.
pub fn confine_to_this_thread() {
    CONFINED.set(true);
    run_workers_as_tasks();
}

/// Makes long-lived work that this thread starts run as tasks, for tests on tokio's paused clock. That clock waits for
/// tasks and for [`spawn_blocking`], but would skip ahead while another thread works.
pub fn run_workers_as_tasks() {
    WORKERS_ARE_TASKS.set(true);
}

/// The result of a task, without its type.
type Erased = Box<dyn Any + Send>;

/// Like [`tokio::spawn`].
pub fn spawn(task: impl Future<Output = ()> + Send + 'static) -> JoinHandle<()> {
    spawn_boxed(Box::pin(task))
}

fn spawn_boxed(task: BoxFuture<'static, ()>) -> JoinHandle<()> {
    tokio::spawn(task)
}

/// Starts `call` on the runtime's pool for blocking work. It goes on if the returned future is dropped.
pub fn spawn_blocking<T: Send + 'static>(
    call: impl FnOnce() -> T + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    result_of(spawn_blocking_boxed(Box::new(|| Box::new(call()))))
}

fn spawn_blocking_boxed(call: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    if CONFINED.get() {
        tokio::spawn(async { call() })
    } else {
        tokio::task::spawn_blocking(call)
    }
}

/// Like [`spawn_blocking`], for work that also waits for other tasks.
pub(crate) fn spawn_blocking_future<T: Send + 'static>(
    work: impl Future<Output = T> + Send + 'static,
) -> impl Future<Output = Result<T, JoinError>> + Send {
    let work: BoxFuture<'static, Erased> = Box::pin(async { Box::new(work.await) as Erased });
    result_of(if WORKERS_ARE_TASKS.get() {
        tokio::spawn(work)
    } else {
        spawn_blocking_boxed(Box::new(|| Handle::current().block_on(work)))
    })
}

async fn result_of<T: 'static>(task: JoinHandle<Erased>) -> Result<T, JoinError> {
    Ok(*task.await?.downcast().expect("the task has boxed a value of this type"))
}

/// Sends from a call of [`spawn_blocking`]. Unlike [`Sender::blocking_send`], it also works on a confined thread while
/// the channel has room.
///
/// # Errors
/// If the receiver was dropped.
pub fn blocking_send<T>(sender: &Sender<T>, value: T) -> Result<(), SendError<T>> {
    match sender.try_send(value) {
        Ok(()) => Ok(()),
        Err(TrySendError::Full(value)) => sender.blocking_send(value),
        Err(TrySendError::Closed(value)) => Err(SendError(value)),
    }
}

/// Runs a call that may block on disk IO without starving this thread's other tasks. See [`catch_panic`].
pub(crate) fn blocking<T>(call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    may_block(|| catch_panic(call))
}

/// Moves this thread's other tasks to another worker while `call` runs.
pub fn may_block<T>(call: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|handle| handle.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(call),
        _ => call(),
    }
}

/// Calls the log storage or state machine and converts a panic into an error. Their errors are fatal and make the
/// process exit, whereas a panic would end only one task and leave a leader that never applies. The callee is not used
/// again afterwards.
pub(crate) fn catch_panic<T>(call: impl FnOnce() -> io::Result<T>) -> io::Result<T> {
    catch_unwind(AssertUnwindSafe(call)).unwrap_or_else(|panic| {
        let message = panic
            .downcast_ref::<&str>()
            .copied()
            .or(panic.downcast_ref::<String>().map(String::as_str));
        Err(io::Error::other(format!("panic: {}", message.unwrap_or("unknown cause"))))
    })
}

/// Long-lived blocking work with a thread of its own.
pub(crate) enum Worker {
    Thread(thread::JoinHandle<()>),
    Confined(JoinHandle<()>),
}

impl Worker {
    /// # Errors
    /// When no thread can be started.
    pub(crate) fn spawn(name: &str, work: impl Future<Output = ()> + Send + 'static) -> io::Result<Self> {
        if WORKERS_ARE_TASKS.get() {
            return Ok(Self::Confined(spawn(work)));
        }

        let runtime = Handle::current();
        thread::Builder::new()
            .name(name.into())
            .spawn(move || runtime.block_on(work))
            .map(Self::Thread)
    }

    /// Waits for the work to end. Returns false if it panicked.
    pub(crate) async fn join(self) -> bool {
        match self {
            Self::Thread(thread) => matches!(spawn_blocking(move || thread.join()).await, Ok(Ok(()))),
            Self::Confined(task) => task.await.is_ok(),
        }
    }
}
