//! The size of the heap, from jemalloc's statistics.

use tikv_jemalloc_ctl::{epoch, stats};

/// Returns the bytes that are allocated. Free space within their pages counts as far as it exceeds the usual amount,
/// since it takes memory too, and only allocations of the same size can use it.
pub fn heap_bytes() -> usize {
    let read = || {
        epoch::advance()?;
        tikv_jemalloc_ctl::Result::Ok(stats::allocated::read()?.max(stats::active::read()? / 8 * 7))
    };
    read().expect("jemalloc is built with statistics")
}
