//! `kuorum standalone`: runs a front-end and a member in one process, for production.
//!
//! Unlike in `kuorum dev`, they are the servers of `kuorum apiserver` and `kuorum storage`, connected by mutual TLS. So
//! `kuorum ctl`, backups and new members reach the store as they reach any other.

mod recorder;

use std::net::IpAddr;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use clap::{Args, Command};
use kuorum_apiserver_options::Config as FrontEndConfig;
use kuorum_ctl::cli::signals;
use kuorum_storage::Readiness;
use kuorum_storage::config::{Address, Config as MemberConfig};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::logging::{self, Format};
use crate::pki::defaults;
use crate::pki::layout::Layout;
use crate::systemd::{self, StartupNotifier};
use crate::{debugging, runtime};

/// Arguments of `kuorum standalone`: those of both servers, and a directory of certificates.
#[derive(Debug, Args)]
pub struct StandaloneArgs {
    /// Directory that `kuorum pki init` has created. It has the certificates and keys that no other flag names
    #[arg(long, value_name = "DIR", default_value = "pki")]
    pki_dir: PathBuf,
    #[command(flatten)]
    member: MemberConfig,
    #[command(flatten)]
    pub front_end: FrontEndConfig,
    /// Log format
    #[arg(long, alias = "logging-format", value_enum, default_value_t = Format::Text, value_name = "FORMAT")]
    #[arg(help_heading = "Logging")]
    log_format: Format,
    #[command(flatten)]
    verbosity: logging::VerbosityArg,
}

/// Sets the member's flags apart from the front-end's, and changes the defaults that assume other processes.
pub fn adapt_flags(command: Command) -> Command {
    let member = MemberConfig::augment_args(Command::new("member"));
    command
        .mut_args(|arg| match member.get_arguments().any(|own| own.get_id() == arg.get_id()) {
            true => arg.help_heading("Member"),
            false => arg,
        })
        .mut_arg("log_level", |arg| arg.help_heading("Logging"))
        .mut_arg("member_tls_min_version", |arg| arg.long("member-tls-min-version"))
        .mut_arg("listen_client_urls", |arg| arg.default_value("https://127.0.0.1:2379"))
        .mut_arg("listen_peer_urls", |arg| arg.default_value("https://127.0.0.1:2380"))
        .mut_arg("storage_servers", |arg| arg.help("Client URLs of the store members. Defaults to this member's"))
        .mut_arg("controllers", |arg| arg.default_value("*"))
}

/// Runs until a signal arrives or either server fails. The member starts first and stops last, so that the front-end's
/// last requests are committed.
pub async fn run(args: StandaloneArgs, warnings: &[String]) -> Result<()> {
    logging::set_verbosity(args.verbosity.v);
    logging::init(&args.member.log_level, args.log_format, warnings)?;
    let (mut member, mut front_end) = configure(args)?;
    debugging::prepare(Some(&mut front_end), Some(&mut member))?;
    recorder::install()?;

    let stop_front_end = signals::shutdown()?;
    let stop_member = CancellationToken::new();
    let (report, readiness) = mpsc::unbounded_channel();

    // The receiver is dropped only if the process is already shutting down.
    let report = move |state| {
        let _ = report.send(state);
    };
    let member = async {
        let result = kuorum_storage::run(member, stop_member.clone(), Box::new(report)).await;
        stop_front_end.cancel();
        result
    };

    let front_end = async {
        let result = run_front_end(front_end, readiness, stop_front_end.clone()).await;
        stop_member.cancel();
        result
    };
    let (member, front_end) = tokio::join!(member, front_end);
    member?;
    front_end
}

/// Returns the settings of both servers, with the files of `--pki-dir` that no other flag names.
pub fn with_pki_directory(args: StandaloneArgs) -> Result<(MemberConfig, FrontEndConfig)> {
    let StandaloneArgs { pki_dir, mut member, mut front_end, .. } = args;
    let layout = Layout::new(pki_dir);
    defaults::member(&layout, &mut member)?;
    defaults::front_end(&layout, &mut front_end);
    defaults::token_signer(&layout, &mut front_end, layout.service_account_key());
    defaults::store_client(&layout, &mut front_end);
    Ok((member, front_end))
}

/// Completes the settings of both servers, and validates them before the data directory is created.
fn configure(args: StandaloneArgs) -> Result<(MemberConfig, FrontEndConfig)> {
    let (member, mut front_end) = with_pki_directory(args)?;
    member.validate()?;
    front_end.validate()?;
    ensure_reachable("advertise-client-urls", &member.advertised_client_urls())?;
    ensure_reachable("initial-advertise-peer-urls", &member.advertised_peer_urls())?;

    if front_end.storage_servers.is_empty() {
        front_end.storage_servers = member.advertised_client_urls();
    }
    Ok((member, front_end))
}

/// Advertised URLs default to those that the member listens on, which may stand for all interfaces.
fn ensure_reachable(flag: &'static str, urls: &[String]) -> Result<()> {
    for url in urls {
        let is_unspecified = Address::parse(flag, url)?
            .host
            .parse::<IpAddr>()
            .is_ok_and(|ip| ip.is_unspecified());
        ensure!(!is_unspecified, "--{flag}: {url} cannot be advertised; name a host of the member's certificate");
    }
    Ok(())
}

/// Runs the front-end once the member has caught up, so that a ready process counts toward the quorum.
async fn run_front_end(
    config: FrontEndConfig,
    mut member: mpsc::UnboundedReceiver<Readiness>,
    shutdown: CancellationToken,
) -> Result<()> {
    let start = StartupNotifier::begin("waiting for the member, and then for /readyz to pass");
    loop {
        match shutdown.run_until_cancelled(member.recv()).await.flatten() {
            Some(Readiness::AwaitingPeers) => start.complete(systemd::NO_QUORUM),
            Some(Readiness::CaughtUp) => break,
            None => return Ok(()),
        }
    }

    // With a runtime of its own, an overloaded front-end does not delay Raft's tasks.
    let serve = move || {
        let server = kuorum_apiserver::server::run(config, shutdown, Box::new(move || start.complete("serving")));
        runtime::serve(runtime::front_end(), async { Ok(server.await?) })
    };
    tokio::task::spawn_blocking(serve).await.context("the front-end failed")?
}
