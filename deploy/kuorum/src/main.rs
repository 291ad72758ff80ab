//! The `kuorum` binary: parses the configuration, assembles the components from the other crates and runs one of them.

mod cli;
mod completion;
#[cfg(all(target_arch = "x86_64", target_feature = "sse4.2"))]
mod cpu;
mod dev;
mod drop_in;
mod files;
mod kubeconfig;
mod logging;
mod manual;
mod pki;
mod probe;
#[cfg(test)]
mod reference;
mod servers;
mod settings;
mod systemd;

use std::process::ExitCode;

use kuorum_cli::terminal;

/// The exit status of a process killed by SIGPIPE: 128 + 13.
const EXIT_SIGPIPE: i32 = 141;

/// RocksDB uses it too. `.cargo/config.toml` has its settings, and `docs/decisions/0045-jemalloc.md` the reasons.
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    exit_on_broken_pipe();
    // Where huge pages are always on, they would inflate a heap of a few megabytes to tens. Older kernels reject this
    // call.
    let _ = nix::sys::prctl::set_thp_disable(true);
    let env = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value))).collect();
    let invocation = match cli::parse(std::env::args_os().collect(), &env) {
        Ok(invocation) => invocation,
        Err(cli::ParseError::Usage(error)) => {
            // Ignore a broken pipe while printing help.
            let _ = error.print();
            return ExitCode::from(u8::try_from(error.exit_code()).unwrap_or(2));
        }
        Err(cli::ParseError::Settings(error)) => return fail(&error),
    };
    match cli::run(invocation) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => fail(&error),
    }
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

/// Prints the error chain on one line, omitting causes that an earlier message already includes.
fn fail(error: &anyhow::Error) -> ExitCode {
    let mut line = String::new();
    for cause in error.chain().map(|cause| cause.to_string().replace('\n', " ")) {
        if line.is_empty() {
            line = cause;
        } else if !line.contains(&cause) {
            line = format!("{line}: {cause}");
        }
    }
    eprintln!("kuorum: {}", terminal::printable(&line));
    ExitCode::FAILURE
}
