//! Gives a front-end its memory budget, from the lowest limit of the process. A failed allocation aborts and the OOM
//! killer sends SIGKILL, so the front-end must stay below that limit by itself.

mod limit;

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_options::Config;
use kuorum_apiserver_state::app::App;
use kuorum_cache::{Governor, MemoryShares};
use tokio::time::Instant;

use limit::Limit;

const MIB: u64 = 1 << 20;
/// The memory of a front-end without objects (`docs/hardware.md`).
const BASE_BYTES: u64 = 32 * MIB;
/// The part of that which is code and stacks.
const OUTSIDE_HEAP_BYTES: u64 = 16 * MIB;
/// A container can be resized.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Sets the budget, before anything is loaded.
pub fn configure(app: &App) {
    if let Some(heap_bytes) = app.config.observability.process.heap_bytes {
        app.cache.set_heap_meter(heap_bytes);
    }
    apply_limit(app);
}

fn apply_limit(app: &App) {
    let limit = Limit::lowest(app.config.memory.memory_limit);
    if let Some(limit_member) = app.config.observability.process.limit_member {
        limit_member(limit.bytes);
    }
    app.set_memory(shares(limit, &app.config));
}

/// Keeps the front-end within its limit.
pub async fn govern(app: Arc<App>) {
    let mut governor = Governor::new(&app.cache, app.clone());
    let mut checked_at = Instant::now();
    loop {
        if checked_at.elapsed() >= CHECK_INTERVAL {
            apply_limit(&app);
            checked_at = Instant::now();
        }

        let pause = governor.step();
        kuorum_cache::limit_encodings(governor.encodings_bytes());
        if let Some(purge_above) = app.config.observability.process.purge_above {
            purge_above(app.cache.memory_shares().heap_for_eviction());
        }
        governor.work(pause).await;
    }
}

/// Describes the limit for an operator, such as `--memory-limit is 128 MiB`.
pub fn describe_limit(app: &App) -> String {
    let Limit { source, bytes } = Limit::lowest(app.config.memory.memory_limit);
    format!("{source} is {} MiB", bytes / MIB)
}

/// Returns the limit in MiB that `docs/hardware.md` recommends for data that takes `bytes`.
pub fn limit_for(bytes: u64, config: &Config) -> u64 {
    (2 * (base_bytes(config) + bytes)).div_ceil(MIB)
}

fn base_bytes(config: &Config) -> u64 {
    // A member's caches and write buffers take about twice as much.
    if config.observability.process.limit_member.is_some() {
        3 * BASE_BYTES
    } else {
        BASE_BYTES
    }
}

fn shares(limit: Limit, config: &Config) -> MemoryShares {
    // Even a very small limit leaves half of it for data.
    let base = base_bytes(config).min(limit.bytes / 2);

    let data = usize::try_from(limit.bytes - base).unwrap_or(usize::MAX);
    MemoryShares::of(data).with_base(base.saturating_sub(OUTSIDE_HEAP_BYTES) as usize)
}
