//! `kuorum apiserver` and `kuorum storage`: each runs one cluster component until it receives a signal.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use kuorum_apiserver_options::Config as ApiserverConfig;
use kuorum_ctl::cli::signals;
use kuorum_storage::Readiness;
use kuorum_storage::config::Config as StorageConfig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

use crate::logging::{self, Format};
use crate::pki::self_signed;
use crate::preset::Preset;
use crate::{debugging, drop_in, systemd};

/// Arguments of `kuorum apiserver`.
#[derive(Debug, Args)]
pub struct ApiserverArgs {
    #[command(flatten)]
    pub config: ApiserverConfig,
    /// Directory of apiserver.crt and apiserver.key, used if --tls-cert-file is not set. A self-signed certificate is
    /// generated if they do not exist
    #[arg(long, value_name = "DIR", help_heading = "TLS")]
    cert_dir: Option<PathBuf>,
    /// Process ID of the front-end that this one replaces, with --permit-port-sharing. Once this one is ready, it
    /// becomes the main process of their systemd service, and sends SIGTERM to the other. It exits if its start makes
    /// no progress for 30 s
    #[arg(long, value_name = "PID", value_parser = clap::value_parser!(i32).range(1..), help_heading = "Serving")]
    replace_pid: Option<i32>,
    /// Take the defaults of a deployment, which every flag, variable and key of the settings file overrides
    #[arg(long, value_enum, value_name = "NAME", help_heading = "Serving")]
    pub preset: Option<Preset>,
    #[command(flatten)]
    log: logging::LogArgs,
}

/// Arguments of `kuorum storage`.
#[derive(Debug, Args)]
#[command(args_override_self = true, arg = drop_in::etcd::config_file_argument())]
pub struct StorageArgs {
    #[command(flatten)]
    pub config: StorageConfig,
    /// Log format
    #[arg(long, value_enum, default_value_t = Format::Text, value_name = "FORMAT")]
    #[arg(help_heading = "Logging and metrics")]
    log_format: Format,
}

/// Runs a front-end.
pub async fn apiserver(mut args: ApiserverArgs, warnings: &[String]) -> Result<()> {
    args.log.init(warnings)?;
    debugging::prepare(Some(&mut args.config), None)?;
    if let (Some(dir), None, None) = (&args.cert_dir, &args.config.tls_cert_file, &args.config.tls_private_key_file) {
        self_signed::serve_from(dir, &mut args.config)?;
    }

    args.config.observability.process.is_replacement = args.replace_pid.is_some();
    let shutdown = signals::shutdown()?;
    let start = systemd::StartupNotifier::begin("waiting for /readyz to pass");
    let ready = move || match args.replace_pid {
        None => start.complete("serving"),
        Some(pid) => {
            start.take_over("serving");
            if let Err(error) = kill(Pid::from_raw(pid), Signal::SIGTERM) {
                tracing::warn!(pid, %error, "replaced front-end could not be stopped");
            }
        }
    };
    Ok(kuorum_apiserver::server::run(args.config, shutdown, Box::new(ready)).await?)
}

/// Runs a store member.
pub async fn storage(mut args: StorageArgs, warnings: &[String]) -> Result<()> {
    logging::init(&args.config.log_level, args.log_format, warnings)?;
    debugging::prepare(None, Some(&mut args.config))?;

    let shutdown = signals::shutdown()?;
    let start = systemd::StartupNotifier::begin("joining the cluster");
    let report = move |readiness| match readiness {
        Readiness::AwaitingPeers => start.complete(systemd::NO_QUORUM),
        Readiness::CaughtUp => start.complete("serving"),
    };
    Ok(kuorum_storage::run(args.config, shutdown, Box::new(report)).await?)
}
