//! `kuorum check`: reports what would not work, or would differ, if a cluster ran on kuorum. It changes nothing.

mod data;
mod flags;
mod input;
mod report;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::{Result, ensure};
use clap::Args;
use kuorum_apiserver_options::Config;
use kuorum_ctl::{ClusterData, Output};
use kuorum_schema::features::Release;

pub use self::flags::{Parsed, Settings};
use self::report::Report;
use crate::drop_in::Program;

/// Arguments of `kuorum check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Static Pod manifest of kube-apiserver or etcd, a directory of manifests, or a text file with a command line
    #[arg(value_name = "PATH", required_unless_present_any = ["snapshot", "command_line"])]
    paths: Vec<PathBuf>,
    /// Command line of kube-apiserver or etcd, beginning with the program
    #[arg(last = true, value_name = "COMMAND")]
    command_line: Vec<String>,
    /// Snapshot of the cluster's etcd, for checking its data
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// The cluster's EncryptionConfiguration, if it is not where kube-apiserver's flag says
    #[arg(long, value_name = "FILE", requires = "snapshot")]
    encryption_provider_config: Option<PathBuf>,
    /// Output format
    #[arg(short = 'w', long, value_enum, default_value_t = Output::Table)]
    write_out: Output,
}

/// Prints the report, and fails if it has a blocker.
pub async fn run(args: CheckArgs, parse: flags::Parser) -> Result<()> {
    let report = check(&args, parse).await?;
    match args.write_out {
        Output::Table => print!("{report}"),
        Output::Json => println!("{}", report.to_json()?),
    }
    ensure!(report.blockers() == 0, "this cluster would not work on kuorum as it is");
    Ok(())
}

async fn check(args: &CheckArgs, parse: flags::Parser) -> Result<Report> {
    let mut servers = Vec::new();
    for path in &args.paths {
        servers.extend(input::read(path)?);
    }
    if !args.command_line.is_empty() {
        servers.push(input::from_words(args.command_line.clone())?);
    }
    let front_ends = servers.iter().filter(|server| server.program == Program::KubeApiserver).count();
    ensure!(front_ends <= 1, "there are {front_ends} command lines of kube-apiserver: check one at a time");
    let (mut report, mut front_end) = (Report::default(), None);
    for server in &servers {
        front_end = flags::check(server, parse, &mut report).or(front_end);
    }
    let config: Config = front_end.unwrap_or_default();
    let mut release = config.emulated_version;
    if let Some(source) = args.snapshot.clone() {
        let of_flag = config.serving.encryption_provider_config.clone().filter(|path| path.exists());
        let encryption_provider_config = args.encryption_provider_config.clone().or(of_flag);
        let data = ClusterData { source, etcd_prefix: config.etcd_prefix.clone(), encryption_provider_config };
        let survey = data.survey().await?;
        release = release.or(survey.report.kubernetes_version.as_ref().and_then(|version| version.parse().ok()));
        data::check(&survey, &config, release.unwrap_or(Release::BASELINE), &mut report)?;
    }
    if let Some(server) = servers.iter().find(|server| server.program == Program::KubeApiserver) {
        flags::check_features(server, &config, release, &mut report);
    }
    Ok(report)
}
