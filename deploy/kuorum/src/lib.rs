//! The command line: parses the configuration, assembles the components from the other crates and runs one of them.
//!
//! It is a library, because Cargo compiles a binary only after all of its dependencies, while one core is idle.

mod check;
mod cli;
mod command_line;
mod completion;
mod debugging;
mod dev;
mod documents;
mod drop_in;
mod encryption;
mod files;
mod heap;
mod kubeconfig;
mod logging;
mod manual;
mod pki;
mod preset;
mod probe;
mod profiles;
#[cfg(test)]
mod reference;
mod runtime;
mod servers;
mod settings;
mod standalone;
mod systemd;
mod unit_files;

use std::process::ExitCode;

use kuorum_ctl::cli::terminal;
use kuorum_schema::messages::with_causes;

/// Runs the command that the arguments and the environment of the process name.
pub fn run() -> ExitCode {
    heap::unmap_if_address_space_is_limited();

    let env = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .collect();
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

/// Prints the error chain on one line, and returns the exit code for it.
fn fail(error: &anyhow::Error) -> ExitCode {
    eprintln!("kuorum: {}", terminal::printable(&with_causes(error).replace('\n', " ")));
    if error.is::<pki::UnknownFingerprint>() {
        ExitCode::from(pki::UnknownFingerprint::EXIT_CODE)
    } else {
        ExitCode::FAILURE
    }
}
