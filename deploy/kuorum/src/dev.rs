//! `kuorum dev`: runs a front-end and a single-member store in one process, with generated certificates and a
//! kubeconfig. With `--from`, the store is a read-only copy of a snapshot or a backup.

mod copy;
mod socket;

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow};
use clap::Args;
use clap::builder::ArgPredicate;
use kuorum_apiserver::server;
use kuorum_apiserver_options::Config;
use kuorum_ctl::cli::signals;
use kuorum_ctl::{COPY_DIRECTORY, ClusterData, MomentArgs, STORE_SOCKET};
use kuorum_go_syntax::{Host, HostPattern};
use kuorum_platform::shell;
use kuorum_storage::config::Retention;
use kuorum_storage::{Config as MemberConfig, Embedded};
use tokio::sync::oneshot;
use tokio_util::sync::CancellationToken;

use self::copy::StoreCopy;
use self::socket::StoreSocket;
use crate::logging::LogArgs;
use crate::pki::layout::Layout;
use crate::probe::{self, Trust};
use crate::{files, kubeconfig, pki};

/// Name of the cluster, the context and the user in the kubeconfig.
const NAME: &str = "kuorum-dev";
const FROM: &str = "from";
/// Without its key, each Secret of a copy would be logged as unreadable.
const COPY_LOG: &str = "warn,kuorum_cache::resource=off";
/// At startup and once a day, leaf certificates that expire within this many days are renewed.
const RENEW_DAYS: u32 = 30;
const RENEW_INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);
const CERTIFICATE_DAYS: u32 = 365;
/// The interval between readiness probes, and the timeout of each.
const READY_INTERVAL: Duration = Duration::from_millis(10);
const READY_TIMEOUT: Duration = Duration::from_secs(5);

/// Arguments of `kuorum dev`: those of `kuorum apiserver`, and a directory.
#[derive(Debug, Args)]
pub struct DevArgs {
    /// Directory for the data, the certificates and the kubeconfig; created if it does not exist. With --from, it
    /// defaults to ./kuorum-copy
    #[arg(long, value_name = "DIR", default_value = "./kuorum-data")]
    #[arg(default_value_if(FROM, ArgPredicate::IsPresent, COPY_DIRECTORY))]
    data_dir: PathBuf,
    /// Serve a read-only copy of a snapshot of etcd or kuorum, or of a continuous backup (a directory or an s3:// URL)
    #[arg(long, value_name = "SOURCE")]
    from: Option<PathBuf>,
    /// How much history to keep, such as 30s or 1h. Defaults to 5m
    #[arg(long = "auto-compaction-retention", value_name = "DURATION")]
    #[arg(value_parser = kuorum_go_syntax::parse_duration)]
    retention: Option<Duration>,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    pub config: Config,
    #[command(flatten)]
    log: LogArgs,
}

/// Changes some defaults of `kuorum apiserver` for local use.
pub fn adapt_flags(command: clap::Command) -> clap::Command {
    let moment = MomentArgs::augment_args(clap::Command::new("moment"));
    moment
        .get_arguments()
        .fold(command, |command, of_moment| command.mut_arg(of_moment.get_id(), |arg| arg.requires(FROM)))
        .mut_arg("allow_privileged", |arg| arg.default_value("true"))
        .mut_arg("bind_address", |arg| arg.default_value("127.0.0.1"))
        .mut_arg("controllers", |arg| arg.default_value("*"))
        .mut_arg("leader_elect", |arg| arg.default_value("false"))
        .mut_arg("log_level", |arg| {
            arg.default_value("warn")
                .default_value_if(FROM, ArgPredicate::IsPresent, COPY_LOG)
        })
}

/// Runs until a signal arrives or the store fails.
pub async fn run(mut args: DevArgs, warnings: &[String]) -> Result<()> {
    let start = Instant::now();
    args.log.init(warnings)?;
    let shutdown = signals::shutdown()?;
    if args.from.is_some() {
        args.config.restrict_to_reading()?;
    }
    let spec = pki_spec(&args.config)?;

    files::create_private_dir(&args.data_dir).with_context(|| format!("create {}", args.data_dir.display()))?;
    let dir = args
        .data_dir
        .canonicalize()
        .with_context(|| format!("open {}", args.data_dir.display()))?;

    // The process has one metrics recorder. It is the front-end's, because only its `/metrics` is reachable.
    kuorum_apiserver_telemetry::monitoring::start();
    let data_dir = dir.join("store");
    let copy = restore_copy(&args, &dir, &data_dir).await?;
    let defaults = MemberConfig::defaults();
    let mut member = MemberConfig {
        data_dir,
        keeps_expired_keys: copy.is_some(),
        auto_compaction_retention: args.retention.map_or(defaults.auto_compaction_retention, Retention::Period),
        ..defaults
    };
    crate::debugging::prepare(Some(&mut args.config), Some(&mut member))?;

    // Start the store first: it locks the directory, so two processes cannot both generate certificates.
    let store = Embedded::with_config(member).await?;
    // The path as given is the shorter one, and a socket's must have at most 107 bytes.
    let socket = StoreSocket::bind(&args.data_dir, store.connector()).inspect_err(
        |error| tracing::warn!(%error, "cannot create {STORE_SOCKET}, so `kuorum ctl` cannot reach the store"),
    );

    let result = serve(&dir, &spec, args.config, &store, shutdown, start).await;
    drop(socket);
    store.shutdown().await;
    result
}

async fn restore_copy(args: &DevArgs, dir: &Path, store: &Path) -> Result<Option<StoreCopy>> {
    let Some(source) = args.from.clone() else {
        return StoreCopy::check_absent(dir).map(|()| None);
    };

    let data = ClusterData {
        source,
        etcd_prefix: args.config.etcd_prefix.clone(),
        encryption_provider_config: args.config.serving.encryption_provider_config.clone(),
    };
    let copy = StoreCopy::restore(dir, store, &data, &args.moment).await?;
    eprintln!("Serving a read-only copy of {}", copy.description);
    Ok(Some(copy))
}

async fn serve(
    dir: &Path,
    spec: &pki::PkiSpec,
    mut config: Config,
    store: &Embedded,
    shutdown: CancellationToken,
    start: Instant,
) -> Result<()> {
    let layout = Layout::new(dir.join("pki"));
    configure_certificates(&layout, spec, &mut config)?;

    let connector = store.connector();
    let members = vec!["http://embedded".to_owned()];
    let embedded = kuorum_cache::Config::new(members, move |_| {
        let channel = connector.channel();
        async move { Ok(channel) }
    });
    let cache = kuorum_cache::Cache::connect(kuorum_cache::Config { prefix: config.etcd_prefix.clone(), ..embedded });

    let store_client = cache.clone();

    let (started, address) = oneshot::channel();
    // The receiver is dropped only if the server is already shutting down.
    let started = move |address: SocketAddr| {
        let _ = started.send(address);
    };
    let mut server = server::run_embedded(config, cache, shutdown.clone(), Box::new(started));
    let announced = announce(dir, &layout, address, start);
    let mut announced = std::pin::pin!(announced);

    let mut is_announced = false;
    let mut renewals = tokio::time::interval_at(tokio::time::Instant::now() + RENEW_INTERVAL, RENEW_INTERVAL);
    let failure = loop {
        tokio::select! {
            served = &mut server => {
                // Stop following the store first, so that its shutdown is not logged as a lost connection.
                store_client.stop();
                return served.map_err(Into::into);
            }
            result = &mut announced, if !is_announced => match result {
                Ok(()) => is_announced = true,
                Err(error) => break error,
            },
            _ = renewals.tick() => {
                if let Err(error) = renew(&layout, &[dir.join("kubeconfig")]) {
                    tracing::error!("certificates failed to renew: {error:#}");
                }
            }
            reason = store.fatal() => break anyhow!("the store failed: {reason}"),
        }
    };
    shutdown.cancel();

    // Let in-flight requests finish. The server's result is irrelevant after the failure.
    let _ = server.await;
    Err(failure)
}

/// Returns what the serving certificate must be valid for.
fn pki_spec(config: &Config) -> Result<pki::PkiSpec> {
    let addresses = [config.bind_address].into_iter().chain(config.advertise_address);
    let hosts = addresses.filter(|address| !address.is_unspecified()).map(Host::Address);
    let service_addresses: Result<_, String> =
        config.service_cluster_ip_range.iter().map(|range| range.parse()).collect();

    Ok(pki::PkiSpec {
        sans: hosts.chain(config.external_host()?).map(HostPattern::from).collect(),
        members: Vec::new(),
        service_addresses: service_addresses.map_err(|reason| anyhow!("--service-cluster-ip-range: {reason}"))?,
        days: CERTIFICATE_DAYS,
    })
}

/// Generates or renews the certificates, and uses them for the flags that the user has not set.
fn configure_certificates(layout: &Layout, spec: &pki::PkiSpec, config: &mut Config) -> Result<()> {
    for path in pki::renew::renew_invalid_cas(layout)? {
        tracing::warn!(path = %path.display(), "CA had expired or was not yet valid; renewed it");
    }

    pki::init(layout, spec, pki::ExistingFiles::Keep)?;
    renew(layout, &[])?;
    pki::hosts::ensure_serving_names(layout, spec)?;
    pki::defaults::front_end(layout, config);
    if config.service_account_key_file.is_empty() {
        pki::defaults::token_signer(layout, config, layout.service_account_public_key());
    }
    Ok(())
}

fn renew(layout: &Layout, kubeconfigs: &[PathBuf]) -> Result<()> {
    for path in
        pki::renew::rotate(layout, kubeconfigs, pki::renew::Renewal::ExpiringWithin(RENEW_DAYS), CERTIFICATE_DAYS)?
    {
        tracing::info!(path = %path.display(), "certificate was about to expire or not yet valid; renewed it");
    }
    Ok(())
}

/// Writes the kubeconfig and, once the server is ready, prints how to connect.
async fn announce(dir: &Path, layout: &Layout, address: oneshot::Receiver<SocketAddr>, start: Instant) -> Result<()> {
    // If no address arrives, the server has failed and reports the error itself.
    let Ok(address) = address.await else {
        return std::future::pending().await;
    };

    let endpoint = format!("https://{}", reachable(address));
    let path = dir.join("kubeconfig");
    let ca = std::fs::read_to_string(layout.ca().cert).context("read the CA certificate")?;
    kubeconfig::write(&path, &kubeconfig::build(NAME, &endpoint, &ca, &kubeconfig::admin(layout, NAME)?), &ca)?;
    while !is_ready(&endpoint).await {
        tokio::time::sleep(READY_INTERVAL).await;
    }

    println!("kuorum {} is ready ({} ms)", env!("CARGO_PKG_VERSION"), start.elapsed().as_millis());
    println!("  endpoint:    {endpoint}");
    println!("  kubeconfig:  {}", path.display());
    println!(
        "  next:        {}",
        shell::command(&["kubectl", "--kubeconfig", &path.to_string_lossy(), "get", "namespaces"])
    );
    println!("  status page: run `kubectl proxy`, and open http://127.0.0.1:8001/ui/");
    Ok(())
}

/// Probes `/readyz` over the network, as a load balancer would, so that ready means ready for clients.
async fn is_ready(endpoint: &str) -> bool {
    let url = format!("{endpoint}/readyz");
    // The user may have supplied a certificate from an unknown CA.
    let response = probe::get(&url, &Trust::SkipVerify, READY_TIMEOUT).await;
    // Without anonymous access, the probe always gets 401.
    response.is_ok_and(|response| matches!(response.status().as_u16(), 200 | 401))
}

/// Replaces an unspecified bind address with the loopback address that every host has.
fn reachable(address: SocketAddr) -> SocketAddr {
    if address.ip().is_unspecified() {
        (Ipv4Addr::LOCALHOST, address.port()).into()
    } else {
        address
    }
}
