//! A short run of the torture suite (`make torture`), and its self-test, in which every planted defect must be
//! detected.

use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::{lock_machine, paths};

/// This seed combines many faults in a short run. Longer runs use other seeds.
const SEED: &str = "1";

fn torture(arguments: &[&str]) -> Result<()> {
    let _machine = lock_machine();
    let mut suite = Command::new(env!("CARGO_BIN_EXE_torture"));
    let output = suite.env("KUORUM_BIN", paths::kuorum()).args(arguments).output()?;
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "torture {}: {}", arguments.join(" "), output.status);
    Ok(())
}

#[test]
fn cluster_stays_consistent_under_faults() -> Result<()> {
    torture(&["--seed", SEED, "--duration", "30", "--hold", "4", "--lasting", "3"])
}

#[test]
fn cluster_recovers_from_disasters_and_mistakes() -> Result<()> {
    let kinds = "restore,lost quorum,rolled-back directories,mistaken removal,changed address,hung fsync,\
                 membership change during elections,rolled-back majority,power loss,repeated election,\
                 removed members return";
    torture(&["--seed", SEED, "--steps", "11", "--hold", "4", "--workers", "8", "--only", kinds])
}

#[test]
#[ignore = "tests a checker: make checker-test"]
fn every_planted_defect_is_found() -> Result<()> {
    torture(&["--defects"])
}
