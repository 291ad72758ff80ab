//! Measures jemalloc's heap, and keeps the memory that it holds in reserve from counting against a limit.

use std::os::unix::process::CommandExt;
use std::process::Command;

use nix::sys::resource::{RLIM_INFINITY, Resource, getrlimit};
use tikv_jemalloc_ctl::{arenas, epoch, raw, stats};

const OPTIONS_VARIABLE: &str = "MALLOC_CONF";
const NO_STATISTICS: &str = "jemalloc is built with statistics";

/// Returns the bytes that are allocated. Free space within their pages counts as far as it exceeds the usual amount,
/// since it takes memory too, and only allocations of the same size can use it.
pub fn heap_bytes() -> usize {
    let read = || {
        epoch::advance()?;
        tikv_jemalloc_ctl::Result::Ok(stats::allocated::read()?.max(stats::active::read()? / 16 * 15))
    };
    read().expect(NO_STATISTICS)
}

/// Returns the free pages to the kernel, if the last [`heap_bytes`] found more than `resident_bytes_max` in memory.
/// jemalloc keeps them for a second, and so can hold several times the heap while large objects come and go.
pub fn purge_above(resident_bytes_max: usize) {
    if stats::resident::read().expect(NO_STATISTICS) <= resident_bytes_max {
        return;
    }

    for arena in 0..arenas::narenas::read().expect(NO_STATISTICS) {
        // An arena that no thread has used refuses, and has nothing to purge.
        let _ = purge(arena);
    }
}

/// A decay time of 0 purges at once.
#[allow(unsafe_code)]
fn purge(arena: u32) -> tikv_jemalloc_ctl::Result<()> {
    let setting = format!("arena.{arena}.dirty_decay_ms\0");
    // SAFETY: jemalloc documents this setting as an `ssize_t`.
    unsafe {
        let decay_ms: isize = raw::read(setting.as_bytes())?;
        raw::write(setting.as_bytes(), 0_isize)?;
        raw::write(setting.as_bytes(), decay_ms)
    }
}

/// Starts this program again with jemalloc's option `retain:false`, if its address space is limited. Otherwise jemalloc
/// never unmaps memory, and reaches `RLIMIT_DATA` or `RLIMIT_AS` with a small heap. It reads the option before `main`.
pub fn unmap_if_address_space_is_limited() {
    let is_limited = |resource| getrlimit(resource).is_ok_and(|(soft, _)| soft != RLIM_INFINITY);
    let options = std::env::var(OPTIONS_VARIABLE).unwrap_or_default();
    if options.contains("retain:") || ![Resource::RLIMIT_DATA, Resource::RLIMIT_AS].into_iter().any(is_limited) {
        return;
    }

    let options = if options.is_empty() {
        "retain:false".to_owned()
    } else {
        format!("{options},retain:false")
    };
    let mut arguments = std::env::args_os();
    let error = match std::env::current_exe() {
        Ok(program) => {
            let name = arguments.next().unwrap_or_default();
            Command::new(program)
                .arg0(name)
                .args(arguments)
                .env(OPTIONS_VARIABLE, options)
                .exec()
        }
        Err(error) => error,
    };
    eprintln!("kuorum: the address space may run out; set {OPTIONS_VARIABLE}=retain:false: {error}");
}
