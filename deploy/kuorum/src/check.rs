//! `kuorum check`: reports what would not work, or would differ, if a cluster ran on kuorum. It changes nothing.

mod certificates;
mod data;
mod defaults;
mod flags;
mod input;
mod report;
mod server;
mod sizing;
#[cfg(test)]
mod tests;

use std::path::{Path, PathBuf};

use anyhow::{Result, bail, ensure};
use clap::Args;
use kuorum_apiserver_options::Config;
use kuorum_ctl::{ClusterData, Output};
use kuorum_schema::features::Release;

pub use self::flags::{Parsed, Refusal, Settings, front_end_files};
pub use self::input::unit_command;
use self::report::{CheckedServer, Report, Severity};
use self::server::Server;
use crate::drop_in::Program;

const PID: &str = "pids";

/// Arguments of `kuorum check`.
#[derive(Debug, Args)]
pub struct CheckArgs {
    /// Manifest of kube-apiserver or etcd, a directory of manifests, a systemd unit, or a text file with a command line
    #[arg(value_name = "PATH", required_unless_present_any = ["snapshot", "command_line", PID])]
    paths: Vec<PathBuf>,
    /// Command line of kube-apiserver or etcd, beginning with the program
    #[arg(last = true, value_name = "COMMAND")]
    command_line: Vec<String>,
    /// Running kube-apiserver or etcd whose command line and environment to check
    #[arg(long = "pid", value_name = "PID", value_delimiter = ',')]
    pids: Vec<u32>,
    /// Snapshot of the cluster's etcd, for checking its data
    #[arg(long, value_name = "FILE")]
    snapshot: Option<PathBuf>,
    /// The cluster's EncryptionConfiguration, if it is not where kube-apiserver's flag says
    #[arg(long, value_name = "FILE", requires = "snapshot")]
    encryption_provider_config: Option<PathBuf>,
    /// Instead of the report, print the flags that keep kube-apiserver's defaults where kuorum's differ, one per line
    #[arg(long, conflicts_with = "snapshot")]
    print_defaults: bool,
    /// Output format
    #[arg(short = 'w', long, value_enum, default_value_t = Output::Table)]
    write_out: Output,
}

/// Prints the report, and fails if it has a blocker.
pub async fn run(args: CheckArgs, parse: flags::Parser) -> Result<()> {
    if args.print_defaults {
        return print_defaults(&args);
    }

    let report = check(&args, parse).await?;
    match args.write_out {
        Output::Table => print!("{report}"),
        Output::Json => println!("{}", report.to_json()?),
    }
    ensure!(report.blockers() == 0, "this cluster would not work on kuorum as it is");
    Ok(())
}

fn print_defaults(args: &CheckArgs) -> Result<()> {
    let mut report = Report::default();
    let mut servers = read_servers(args, &mut report)?;
    if let Some(unread) = report.findings.iter().find(|finding| finding.severity == Severity::Blocker) {
        bail!("{}", unread.message);
    }

    servers.retain(|server| server.program == Program::KubeApiserver);
    ensure!(servers.len() == 1, "--print-defaults needs one command line of kube-apiserver, not {}", servers.len());

    for difference in defaults::differences(&servers[0])? {
        println!("{}", difference.flag);
    }
    Ok(())
}

async fn check(args: &CheckArgs, parse: flags::Parser) -> Result<Report> {
    let mut report = Report::default();
    let servers = read_servers(args, &mut report)?;

    let mut front_ends: Vec<(&Server, Config)> = Vec::new();
    let mut members = Vec::new();
    for server in &servers {
        report.servers.push(CheckedServer {
            program: server.program.name(),
            origin: server.origin.clone(),
        });
        attributed(server, &servers, &mut report, |report| {
            match flags::check(server, parse, report) {
                Some(Settings::FrontEnd(config)) => front_ends.push((server, *config)),
                Some(Settings::Member(config)) => {
                    certificates::check_member(&config, report);
                    members.push(*config);
                }
                None => {}
            }
            defaults::check(server, report);
        });
    }

    let mut release = None;
    if let Some(snapshot) = &args.snapshot {
        let config = front_ends.first().map(|(_, config)| config.clone()).unwrap_or_default();
        release = check_snapshot(snapshot, args, &config, &mut report).await?;
        if config.emulated_version.is_none() && front_ends.iter().all(|(server, _)| server.minor_version.is_none()) {
            data::check_release(release, &mut report);
        }
    }

    for (server, config) in &front_ends {
        attributed(server, &servers, &mut report, |report| {
            certificates::check_front_end(config, &members, report);
            flags::check_features(server, config, release, report);
        });
    }
    Ok(report)
}

fn read_servers(args: &CheckArgs, report: &mut Report) -> Result<Vec<Server>> {
    let mut servers = Vec::new();
    for path in &args.paths {
        servers.extend(input::read(path, report)?);
    }

    for pid in &args.pids {
        servers.extend(input::from_process(*pid)?);
    }
    if !args.command_line.is_empty() {
        servers.extend(input::from_words(&args.command_line, "the command line")?);
    }
    Ok(servers)
}

/// Runs a check of `server`. Its findings name the origin if another of `all` runs the same program.
fn attributed(server: &Server, all: &[Server], report: &mut Report, check: impl FnOnce(&mut Report)) {
    let first = report.findings.len();
    check(report);

    if all.iter().filter(|other| other.program == server.program).count() > 1 {
        for finding in &mut report.findings[first..] {
            finding.origin = Some(server.origin.clone());
        }
    }
}

/// Returns the release that the data shows.
async fn check_snapshot(
    path: &Path,
    args: &CheckArgs,
    config: &Config,
    report: &mut Report,
) -> Result<Option<Release>> {
    let of_flag = config.serving.encryption_provider_config.clone().filter(|path| path.exists());
    let data = ClusterData {
        source: path.to_owned(),
        etcd_prefix: config.etcd_prefix.clone(),
        encryption_provider_config: args.encryption_provider_config.clone().or(of_flag),
    };
    let survey = data.survey().await?;
    report.add_file(path);
    if let Some(keys) = &data.encryption_provider_config {
        report.add_file(keys);
    }

    let inferred: Option<Release> = survey
        .report
        .kubernetes_version
        .as_ref()
        .and_then(|version| version.parse().ok());
    data::check(&survey, config, config.emulated_version.or(inferred).unwrap_or(Release::BASELINE), report)?;
    Ok(inferred)
}
