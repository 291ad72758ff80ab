//! Gives a server what only the process can do for debugging: its log level and its profiles.

use anyhow::{Context, Result};
use kuorum_apiserver_options::Config as FrontEndConfig;
use kuorum_storage::config::{Config as MemberConfig, Process};

use crate::{logging, profiles};

/// Prepares a process with these servers. Call it once, after logging is set up.
pub fn prepare(front_end: Option<&mut FrontEndConfig>, member: Option<&mut MemberConfig>) -> Result<()> {
    let mut serves_profiles = false;
    if let Some(front_end) = front_end {
        let options = &mut front_end.observability;
        options.process.set_verbosity = Some(logging::set_verbosity);
        options.process.profiler = Some(profiles::take);
        serves_profiles |= options.profiling;
    }
    if let Some(member) = member {
        member.process = Process {
            set_verbosity: Some(logging::set_verbosity),
            profiler: Some(profiles::take),
        };
        serves_profiles |= member.enable_pprof;
    }

    if serves_profiles {
        profiles::start_heap_sampling();
    }
    kuorum_platform::cpu_shortage::start().context("start the thread that watches for a shortage of CPU")
}
