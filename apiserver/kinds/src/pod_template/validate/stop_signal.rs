//! Validation of a container's stop signal, which must exist on the pod's operating system.

use kuorum_schema::api::core_v1::PodOS;

use crate::field::{Errors, FieldError};
use crate::path::Path;

/// Sorted, as error messages list them.
const LINUX: &str = "SIGABRT SIGALRM SIGBUS SIGCHLD SIGCLD SIGCONT SIGFPE SIGHUP SIGILL SIGINT SIGIO SIGIOT SIGKILL \
    SIGPIPE SIGPOLL SIGPROF SIGPWR SIGQUIT SIGRTMAX SIGRTMAX-1 SIGRTMAX-10 SIGRTMAX-11 SIGRTMAX-12 SIGRTMAX-13 \
    SIGRTMAX-14 SIGRTMAX-2 SIGRTMAX-3 SIGRTMAX-4 SIGRTMAX-5 SIGRTMAX-6 SIGRTMAX-7 SIGRTMAX-8 SIGRTMAX-9 SIGRTMIN \
    SIGRTMIN+1 SIGRTMIN+10 SIGRTMIN+11 SIGRTMIN+12 SIGRTMIN+13 SIGRTMIN+14 SIGRTMIN+15 SIGRTMIN+2 SIGRTMIN+3 \
    SIGRTMIN+4 SIGRTMIN+5 SIGRTMIN+6 SIGRTMIN+7 SIGRTMIN+8 SIGRTMIN+9 SIGSEGV SIGSTKFLT SIGSTOP SIGSYS SIGTERM \
    SIGTRAP SIGTSTP SIGTTIN SIGTTOU SIGURG SIGUSR1 SIGUSR2 SIGVTALRM SIGWINCH SIGXCPU SIGXFSZ";
const WINDOWS: &str = "SIGKILL SIGTERM";

/// Upstream: `validateStopSignal`.
pub fn validate(signal: &str, os: &PodOS, path: Path, errors: &mut Errors) {
    if os.is_null() {
        return errors.push(FieldError::forbidden(path, "may not be set for containers with empty `spec.os.name`"));
    }

    let supported: Vec<&str> = match os.name() {
        "linux" => LINUX.split(' ').collect(),
        "windows" => WINDOWS.split(' ').collect(),
        // An unknown system has an error of its own.
        _ => return,
    };
    if !supported.contains(&signal) {
        errors.push(FieldError::not_supported(path, &signal.into(), &supported));
    }
}
