//! The torture suite (`make torture`), for a short time, and its own test: every planted defect must be found.

use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::{machine, paths};

/// Chosen for the faults that it brings together in a short time. Longer runs have seeds of their own.
const SEED: &str = "1";

fn torture(arguments: &[&str]) -> Result<()> {
    let _machine = machine();
    let mut suite = Command::new(env!("CARGO_BIN_EXE_torture"));
    let output = suite.env("KUORUM_BIN", paths::kuorum()).args(arguments).output()?;
    println!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    ensure!(output.status.success(), "torture {}: {}", arguments.join(" "), output.status);
    Ok(())
}

#[test]
fn a_hurt_cluster_keeps_its_promises() -> Result<()> {
    torture(&["--seed", SEED, "--duration", "30", "--hold", "4"])
}

#[test]
fn every_planted_defect_is_found() -> Result<()> {
    torture(&["--defects"])
}
