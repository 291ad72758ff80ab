//! The number of cores from which the process sizes its threads and its limits on concurrent work.

use std::ffi::{OsStr, OsString};
use std::sync::OnceLock;

/// Overrides the number of cores, as `GOMAXPROCS` does in Go.
pub const VARIABLE: &str = "TOKIO_WORKER_THREADS";
/// The default limit. Each core costs threads and allocator caches, also while the server is idle.
pub const DEFAULT_MAX: usize = 64;
/// A higher value of [`VARIABLE`] is taken for a mistake.
const CONFIGURED_MAX: usize = 1024;

static COUNT: OnceLock<usize> = OnceLock::new();

/// An invalid value of [`VARIABLE`].
#[derive(Debug, thiserror::Error)]
#[error("{VARIABLE} must be a number from 1 to {CONFIGURED_MAX}, not {0:?}")]
pub struct InvalidCount(OsString);

/// Returns the count that [`configure`] has set, or else the available cores up to [`DEFAULT_MAX`].
pub fn count() -> usize {
    *COUNT.get_or_init(|| available().min(DEFAULT_MAX))
}

/// Sets the count to the value of [`VARIABLE`], or else to the available cores up to `default_max`. Must be called
/// before [`count`].
pub fn configure(default_max: usize) -> Result<(), InvalidCount> {
    let count = choose(std::env::var_os(VARIABLE).as_deref(), available().min(default_max))?;
    COUNT.get_or_init(|| count);
    Ok(())
}

/// Takes the CPU affinity and the cgroup's quota into account.
fn available() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}

fn choose(configured: Option<&OsStr>, default: usize) -> Result<usize, InvalidCount> {
    // Compose files pass unset variables as empty.
    let Some(text) = configured.filter(|text| !text.is_empty()) else {
        return Ok(default);
    };

    let count = text.to_str().and_then(|text| text.parse::<usize>().ok());
    count
        .filter(|count| (1..=CONFIGURED_MAX).contains(count))
        .ok_or_else(|| InvalidCount(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_valid_variable_overrides_the_default() {
        for (text, count) in [(None, 4), (Some(""), 4), (Some("1"), 1), (Some("128"), 128)] {
            assert_eq!(choose(text.map(OsStr::new), 4).unwrap(), count, "{text:?}");
        }
        for text in ["0", "-1", "1025", "2.5", "all"] {
            let error = choose(Some(OsStr::new(text)), 4).unwrap_err().to_string();
            assert_eq!(error, format!("TOKIO_WORKER_THREADS must be a number from 1 to 1024, not {text:?}"));
        }
    }
}
