//! A deterministic simulation of members and front-end caches, on turmoil's clock and network: see `README.md`.
//!
//! - [`sweep`] runs many seeds, each in a process that [`sandbox`] makes deterministic.
//! - [`run`] steps the hosts of one [`world`], which a [`scenario`] describes, while [`faults`] hurts them.
//! - [`member`], [`front_end`] and [`operator`] are the hosts' [`process`]es, on a [`network`] and a [`disk`].
//! - The front-ends' clients, watchers and probes use the store through their [`encryption`], and [`observations`],
//!   [`streams`] and [`convergence`] check it.
//! - [`report`] collects the results, and [`defects`] plants bugs that the checks must find.

mod convergence;
mod defects;
mod disk;
mod encryption;
mod faults;
mod front_end;
mod member;
mod network;
mod observations;
mod operator;
mod process;
mod report;
mod run;
mod sandbox;
mod scenario;
mod streams;
mod sweep;
mod world;

use std::process::ExitCode;

use anyhow::Result;
use clap::Parser;
use tracing_subscriber::filter::Targets;

use crate::run::Options;

/// Runs members and front-end caches on a simulated clock, network and disk, injects faults, and checks consistency.
#[derive(Parser)]
struct Args {
    /// Number of seeds to run, in parallel on all cores
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// First of these seeds
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Run only this seed, and print its digest
    #[arg(long, conflicts_with_all = ["seeds", "first"])]
    seed: Option<u64>,
    /// Print the seed's faults, operations and logs; FILTER selects the logs, such as `info,openraft=debug`
    #[arg(long, value_name = "FILTER", requires = "seed", num_args = 0..=1)]
    #[arg(default_missing_value = "info,openraft=warn")]
    trace: Option<Targets>,
    /// Print the seed's report as JSON
    #[arg(long, requires = "seed")]
    json: bool,
    #[command(flatten)]
    options: Options,
}

fn main() -> Result<ExitCode> {
    let args = Args::parse();
    let passed = match args.seed {
        None => sweep::run(args.first..args.first.saturating_add(args.seeds), args.options)?,
        Some(seed) => {
            let report = sandbox::run(seed, args.trace, move || run::run(seed, args.options))?;
            match args.json {
                true => println!("{}", serde_json::to_string(&report)?),
                false => println!("{}{}", report.describe(seed, args.options.flags()), report.counts),
            }
            report.passed()
        }
    };
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
