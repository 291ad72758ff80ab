//! Reads jemalloc's sample of the allocations that are in use.

use std::ffi::CString;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use kuorum_platform::profile::ensure_temporary_directory;
use tikv_jemalloc_ctl::raw;

use super::format::{Measure, Writer};
use super::symbols::{Symbols, call_before};

const OBJECTS: Measure = Measure { name: "inuse_objects", unit: "count" };
const SPACE: Measure = Measure { name: "inuse_space", unit: "bytes" };

/// Makes jemalloc sample allocations from now on. `.cargo/config.toml` has the rate.
#[allow(unsafe_code)]
pub fn start_sampling() {
    // SAFETY: jemalloc documents this setting as a `bool`.
    if let Err(error) = unsafe { raw::write(b"prof.active\0", true) } {
        tracing::warn!(%error, "there will be no heap profiles, because jemalloc runs without the option prof:true");
    }
}

pub fn profile() -> io::Result<Vec<u8>> {
    let dump = read_dump()?;
    let symbols = Symbols::of(dump.samples.iter().flat_map(|sample| &sample.stack).copied().collect())?;

    let mut writer = Writer::new([OBJECTS, SPACE], dump.interval_bytes as i64, Duration::ZERO, &symbols)?;
    for sample in &dump.samples {
        let caller = sample
            .stack
            .iter()
            .position(|address| !symbols.function_at(*address).is_none_or(is_in_allocator));
        writer.add_sample(&sample.stack[caller.unwrap_or(0)..], sample.estimate(dump.interval_bytes))?;
    }
    writer.finish()
}

fn read_dump() -> io::Result<Dump> {
    ensure_temporary_directory()?;
    let file = tempfile::NamedTempFile::new()?;
    dump(file.path())?;
    let text = std::fs::read(file.path())?;
    Dump::parse(&String::from_utf8_lossy(&text)).ok_or_else(|| io::Error::other("jemalloc's dump is malformed"))
}

#[allow(unsafe_code)]
fn dump(path: &Path) -> io::Result<()> {
    let path = CString::new(path.as_os_str().as_bytes())?;
    // SAFETY: jemalloc documents this setting as a C string, which it reads only during the call.
    let dumped = unsafe { raw::write(b"prof.dump\0", path.as_ptr()) };
    dumped.map_err(|error| io::Error::other(format!("jemalloc cannot dump its profile: {error}")))
}

/// Every stack begins with jemalloc's functions, which are in C, and then with Rust's allocation.
fn is_in_allocator(function: &str) -> bool {
    const ALLOCATORS: [&str; 4] = ["alloc::alloc::", "alloc::raw_vec::", "__rustc::", "tikv_jemallocator::"];
    let is_c = !function.contains("::") && !function.starts_with("_Z");
    is_c || ALLOCATORS
        .iter()
        .any(|prefix| function.trim_start_matches('<').starts_with(prefix))
}

/// The format `heap_v2`, which jemalloc(3) describes under "Heap Profile Format".
struct Dump {
    /// The mean distance between two sampled bytes.
    interval_bytes: u64,
    samples: Vec<Sample>,
}

#[derive(Debug, PartialEq, Eq)]
struct Sample {
    stack: Vec<usize>,
    objects: u64,
    bytes: u64,
}

impl Dump {
    fn parse(text: &str) -> Option<Self> {
        let mut lines = text.lines();
        let interval_bytes = lines.next()?.strip_prefix("heap_v2/")?.parse().ok()?;

        let mut samples = Vec::new();
        while let Some(line) = lines.next() {
            if let Some(stack) = line.strip_prefix('@') {
                samples.push(Sample::parse(stack, lines.next()?)?);
            }
        }
        samples.retain(|sample| sample.objects > 0);
        Some(Dump { interval_bytes, samples })
    }
}

impl Sample {
    /// `totals` is such as `t*: 3: 4096 [0: 0]`.
    fn parse(stack: &str, totals: &str) -> Option<Self> {
        let address = |word: &str| usize::from_str_radix(word.strip_prefix("0x")?, 16).ok().map(call_before);
        let (objects, rest) = totals.trim().strip_prefix("t*: ")?.split_once(": ")?;
        Some(Sample {
            stack: stack.split_whitespace().map(address).collect::<Option<_>>()?,
            objects: objects.parse().ok()?,
            bytes: rest.split(' ').next()?.parse().ok()?,
        })
    }

    /// Returns the objects and bytes that the sample stands for. A small allocation is less likely to be sampled.
    fn estimate(&self, interval_bytes: u64) -> [i64; 2] {
        let mean_bytes = self.bytes as f64 / self.objects as f64;
        let probability = -(-mean_bytes / interval_bytes as f64).exp_m1();
        [self.objects, self.bytes].map(|sampled| (sampled as f64 / probability).round() as i64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dump_is_read_and_scaled_to_the_whole_heap() {
        let text = "heap_v2/1048576\n  t*: 3: 67108992 [0: 0]\n  t0: 3: 67108992 [0: 0]\n\
                    @ 0x10 0x2a\n  t*: 2: 128 [0: 0]\n  t0: 2: 128 [0: 0]\n\
                    @ 0x11\n  t*: 0: 0 [0: 0]\n\
                    @ 0x12\n  t*: 1: 67108864 [0: 0]\n\nMAPPED_LIBRARIES:\n00400000-00452000 r-xp\n";
        let dump = Dump::parse(text).unwrap();
        assert_eq!(dump.samples[0], Sample { stack: vec![0xf, 0x29], objects: 2, bytes: 128 });

        let estimates: Vec<_> = dump.samples.iter().map(|sample| sample.estimate(dump.interval_bytes)).collect();
        assert_eq!(estimates, [[32_769, 2_097_216], [1, 67_108_864]]);
        assert!(Dump::parse("heap_v2/1\n@ 0x1\n").is_none());
    }
}
