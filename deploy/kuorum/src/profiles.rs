//! Takes CPU and heap profiles of this process. `docs/decisions/diagnostics.md` gives the reasons for this design.

mod cpu;
mod format;
mod heap;
mod symbols;

use std::io;
use std::pin::Pin;

use kuorum_platform::profile::{Profile, ProfileError};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;

pub use heap::start_sampling as start_heap_sampling;

/// The process has one profiling timer.
static CPU_PROFILES: Semaphore = Semaphore::const_new(1);
/// Each takes a thread and memory, so further ones wait.
static HEAP_PROFILES: Semaphore = Semaphore::const_new(1);

/// Takes a profile on a blocking thread. A CPU profile ends early if the future is dropped.
pub fn take(profile: Profile) -> Pin<Box<dyn Future<Output = Result<Vec<u8>, ProfileError>> + Send>> {
    Box::pin(async move {
        let turn = match profile {
            Profile::Cpu(_) => CPU_PROFILES.try_acquire().map_err(|_| ProfileError::InUse)?,
            Profile::Heap => HEAP_PROFILES.acquire().await.map_err(io::Error::other)?,
        };

        let abandoned = CancellationToken::new();
        let _client_is_waiting = abandoned.clone().drop_guard();
        let taking = tokio::task::spawn_blocking(move || {
            let _turn = turn;
            match profile {
                Profile::Cpu(duration) => cpu::profile(duration, &abandoned),
                Profile::Heap => heap::profile(),
            }
        });

        let taken = taking.await.map_err(io::Error::other)?;
        Ok(taken.inspect_err(|error| tracing::warn!(%error, ?profile, "a profile could not be taken"))?)
    })
}
