//! Gives a front-end its memory budget, from the lowest limit of the process. A failed allocation aborts and the OOM
//! killer sends SIGKILL, and neither tells the operator how much is needed.

mod limit;
mod pressure;

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_core::app::App;
use kuorum_apiserver_options::Config;
use kuorum_cache::{DataSize, MemoryShares};

use limit::Limit;
pub use pressure::{relieve_pressure, restore_evicted};

const MIB: u64 = 1 << 20;
/// The memory of a front-end without objects (`docs/hardware.md`).
const BASE_BYTES: u64 = 32 * MIB;
/// The part of that which is code and stacks.
const OUTSIDE_HEAP_BYTES: u64 = 16 * MIB;
/// A container can be resized.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A limit that is below what the resources need that must be cached.
#[derive(Debug, thiserror::Error)]
#[error(
    "the resources that must be cached do not fit, because {} is {} MiB; {} MiB are recommended for the store's {} objects \
     ({} MiB)",
    limit.source,
    limit.bytes / MIB,
    recommended_bytes(*size, limit.bytes).div_ceil(MIB),
    size.objects,
    size.bytes.div_ceil(MIB)
)]
pub struct Shortage {
    size: DataSize,
    limit: Limit,
}

/// The size does not show what is built from CRDs and RBAC objects. But the heap is known to have filled the limit.
fn recommended_bytes(size: DataSize, limit_bytes: u64) -> u64 {
    size.cached_bytes()
        .max(limit_bytes)
        .saturating_mul(2)
        .saturating_add(BASE_BYTES)
}

/// Sets the budget, before anything is loaded.
pub fn configure(app: &App) {
    if let Some(heap_bytes) = app.config.observability.process.heap_bytes {
        app.store.set_heap_meter(heap_bytes);
    }
    apply_limit(app);
}

fn apply_limit(app: &App) {
    let shares = shares(Limit::lowest(app.config.memory.memory_limit), &app.config);
    app.set_memory(shares);
    kuorum_cache::limit_encodings(shares.transient());
}

pub async fn follow_limit(app: Arc<App>) {
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        apply_limit(&app);
    }
}

/// Resolves if the objects cannot be loaded.
pub async fn shortage(app: &App) -> Shortage {
    Shortage {
        size: app.store.out_of_memory().await,
        limit: Limit::lowest(app.config.memory.memory_limit),
    }
}

fn shares(limit: Limit, config: &Config) -> MemoryShares {
    // A member's caches and write buffers take about twice as much.
    let base = if config.observability.process.has_member {
        3 * BASE_BYTES
    } else {
        BASE_BYTES
    };
    let base = base.min(limit.bytes / 2);

    let data = usize::try_from(limit.bytes - base).unwrap_or(usize::MAX);
    MemoryShares::of(data).with_base(base.saturating_sub(OUTSIDE_HEAP_BYTES) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_recommendation_exceeds_the_limit_even_for_little_json() {
        assert_eq!(recommended_bytes(DataSize { objects: 60_000, bytes: 44 * MIB }, 256 * MIB), 544 * MIB);
    }

    #[test]
    fn the_message_states_the_need_and_the_limit() {
        let size = DataSize { objects: 300, bytes: 270_000_000 };
        let shortage = Shortage {
            size,
            limit: Limit { source: "RLIMIT_DATA", bytes: 200 * MIB },
        };
        let expected = "the resources that must be cached do not fit, because RLIMIT_DATA is 200 MiB; 548 MiB are \
                        recommended for the store's 300 objects (258 MiB)";
        assert_eq!(shortage.to_string(), expected);
    }
}
