//! What the servers need from the operating system: private files, sockets, and everything that differs between
//! operating systems. All other crates use only what every Unix has.
//!
//! `linux.rs` and `fallback.rs` have the same functions. The script `check-macos` type-checks the product with the
//! latter.

pub mod backoff;
pub mod clock;
pub mod cores;
pub mod cpu_shortage;
pub mod dns;
#[cfg(not(target_os = "linux"))]
mod fallback;
pub mod files;
#[cfg(target_os = "linux")]
mod linux;
pub mod listener;
pub mod log_throttle;
pub mod problems;
pub mod profile;
pub mod reloading;
pub mod shell;
pub mod silence;
mod single_flight;
pub mod token_bucket;
pub mod ttl_cache;

use std::env::consts::{ARCH, OS};
use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::SocketAddr;

#[cfg(not(target_os = "linux"))]
pub use fallback::*;
#[cfg(target_os = "linux")]
pub use linux::*;

/// Returns the operating system and the architecture as Go names them, such as `linux/amd64`.
pub fn go_platform() -> String {
    let [os, arch] = [OS, ARCH].map(|name| match name {
        "macos" => "darwin",
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        same => same,
    });
    format!("{os}/{arch}")
}

/// Renders [`process_metrics`] in the Prometheus text format, with an empty line after each. They bypass the recorders,
/// whose counters cannot hold fractions of a second.
pub fn render_process_metrics(description: impl Fn(&str) -> Option<&'static str>) -> String {
    let mut text = String::new();
    for (name, value) in process_metrics() {
        let help = description(name).unwrap_or_default();
        let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
        text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n\n");
    }
    text
}

/// Returns the name of this host, if it is UTF-8.
pub fn hostname() -> Option<String> {
    nix::sys::utsname::uname().ok()?.nodename().to_str().map(str::to_owned)
}

/// Parses the address of a unix socket: a path, or `@name` for an abstract socket, which only Linux has.
pub fn unix_address(socket: impl AsRef<OsStr>) -> io::Result<SocketAddr> {
    let socket = socket.as_ref();
    match socket.as_bytes().strip_prefix(b"@") {
        Some(name) => abstract_address(name),
        None => SocketAddr::from_pathname(socket),
    }
}

/// Makes an executable call an `extern "C" fn()` before any static constructor. Only Linux does so.
#[macro_export]
macro_rules! run_before_constructors {
    ($function:path) => {
        // SAFETY: The section holds pointers to C functions, and this is one.
        #[allow(unsafe_code)]
        #[cfg_attr(target_os = "linux", unsafe(link_section = ".preinit_array"))]
        #[used]
        static BEFORE_CONSTRUCTORS: extern "C" fn() = $function;
    };
}
