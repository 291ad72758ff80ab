//! The `kuorum` binary: sets up the process, and runs the command line of `lib.rs`.

#[cfg(all(target_arch = "x86_64", target_feature = "sse4.2"))]
mod cpu;

use std::process::ExitCode;

/// The exit status of a process killed by SIGPIPE: 128 + 13.
const EXIT_SIGPIPE: i32 = 141;

/// RocksDB uses it too. `.cargo/config.toml` has its settings, and `docs/decisions/build.md` the reasons.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    exit_on_broken_pipe();
    // Where huge pages are always on, they would inflate a heap of a few megabytes to tens.
    kuorum_platform::disable_huge_pages();
    kuorum::run()
}

/// Exits quietly when stdout is closed, as in `kuorum ctl … | head`, where `println!` would panic. SIGPIPE itself stays
/// ignored, because a disconnecting peer would otherwise kill a server.
fn exit_on_broken_pipe() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload().downcast_ref::<String>();
        if text.is_some_and(|text| text.starts_with("failed printing to stdout") && text.contains("Broken pipe")) {
            std::process::exit(EXIT_SIGPIPE);
        }
        default_hook(panic);
    }));
}
