//! Serves the mocks of [`kuorum_tests::dependencies`] to `benches/faults`.

use anyhow::{Result, anyhow};
use clap::{Parser, ValueEnum};
use kuorum_tests::dependencies::{DEPENDENTS, Fault, Mocks, NAME_PREFIX};
use serde_json::json;

/// Serves mocks of everything that a front-end calls, until standard input ends.
///
/// It prints one line of JSON: the front-end's flags, the objects to create, and a request for each dependency, in
/// which $NAME stands for a new name. Each line of input is `refuse`, `hang`, `slow`, `restart` or `repair`.
#[derive(Parser)]
struct Args {
    /// IP address to listen on
    address: std::net::IpAddr,
}

fn main() -> Result<()> {
    let mut mocks = Mocks::start(&Args::parse().address.to_string())?;
    let requests = DEPENDENTS.map(|request| {
        let body = request.body.map(|body| body(&format!("{NAME_PREFIX}$NAME")));
        json!({"path": request.path, "body": body, "expected": request.expected})
    });
    println!("{}", json!({"flags": mocks.flags()?, "objects": mocks.objects(), "requests": requests}));

    for line in std::io::stdin().lines() {
        match line?.as_str() {
            "repair" => mocks.repair()?,
            fault => mocks.fail(Fault::from_str(fault, false).map_err(|error| anyhow!(error))?)?,
        }
    }
    Ok(())
}
