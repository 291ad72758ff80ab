//! Loads cached objects into the CPU's caches before they are copied.

const CACHE_LINE_BYTES: usize = 64;
/// The hardware's own prefetcher keeps up with longer copies.
const PREFETCHED_BYTES_MAX: usize = 16 << 10;

/// Reads one byte of each cache line. These loads overlap, whereas `memcpy` waits for one line after another on some
/// CPUs. A list copies thousands of objects, of which few are in the CPU's caches.
#[inline]
pub fn prefetch(bytes: &[u8]) {
    let lines = bytes[..bytes.len().min(PREFETCHED_BYTES_MAX)].chunks(CACHE_LINE_BYTES);
    std::hint::black_box(lines.fold(0, |sum, line| sum ^ line[0]));
}
