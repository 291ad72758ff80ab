//! Server startup. [`serving`] accepts connections, and [`crate::connection`] handles each.

pub mod check;
mod reload;
mod serving;

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use futures_util::future::BoxFuture;
use kuorum_apiserver_access::auth;
use kuorum_apiserver_access::tls::{Certificates, ClientCa, TlsAcceptors, TlsError};
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_controllers::{Selection, bootstrap};
use kuorum_apiserver_options::{Config, ConfigError, sni};
use kuorum_apiserver_overload::cpu_isolation::watchdog::Watchdog;
use kuorum_apiserver_state::app::background::Background;
use kuorum_apiserver_state::app::diagnostics::FrontEndIdentity;
use kuorum_apiserver_state::app::release::{self, ReleaseError};
use kuorum_apiserver_state::app::{App, AppError, epoch_key, health};
use kuorum_apiserver_state::audit_setup::AuditError;
use kuorum_apiserver_state::{audit_setup, encryption};
use kuorum_apiserver_telemetry::monitoring;
use kuorum_cache::{Cache, PlainText};
use kuorum_platform::listener::{Port, Sharing};
use tokio_util::sync::CancellationToken;

use crate::connection::Handshakes;
use crate::layers::stack;
use crate::{diagnosis, memory, routes, services};

/// An error that prevents a front-end from starting, or stops it.
#[derive(Debug, thiserror::Error)]
pub enum ServeError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("cannot listen on {address}: {source}; {}", listen_advice(source))]
    Listen { address: SocketAddr, source: std::io::Error },
    #[error("socket activation: {0}")]
    Activation(std::io::Error),
    #[error(transparent)]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Authentication(#[from] auth::setup::SetupError),
    #[error(transparent)]
    App(#[from] AppError),
    #[error(transparent)]
    Release(#[from] ReleaseError),
    #[error(transparent)]
    Audit(#[from] AuditError),
    #[error("encryption provider configuration: {0}")]
    Encryption(#[from] kuorum_encryption::ConfigError),
    #[error("cannot start the watchdog thread: {0}")]
    Watchdog(std::io::Error),
    #[error(transparent)]
    Takeover(#[from] serving::Stalled),
    #[error("the store denies access: {0}")]
    WrongPrefix(String),
}

fn listen_advice(error: &std::io::Error) -> &'static str {
    match error.kind() {
        ErrorKind::AddrInUse | ErrorKind::PermissionDenied => "choose another port with --secure-port",
        _ => "choose another address with --bind-address",
    }
}

/// Runs a front-end until `shutdown` is cancelled and everything in flight is drained. Connects to
/// `config.storage_servers`. `ready` is called when it listens, and `/readyz` first passes or
/// can pass only after objects have been deleted.
pub async fn run(config: Config, shutdown: CancellationToken, ready: ReadyCallback) -> Result<(), ServeError> {
    config.validate()?;
    let cache = Cache::connect(kuorum_cache::Config { prefix: config.etcd_prefix.clone(), ..store_config(&config)? });
    let started: StartedCallback = Box::new(|address| tracing::info!(%address, "front-end is serving"));
    start_boxed(config, cache, shutdown, started, Some(ready)).await
}

/// As [`run`], on a store that the caller has connected and not started (`kuorum dev`, tests). `started` is called
/// with the address once connections are accepted.
pub fn run_embedded(
    config: Config,
    cache: Cache,
    shutdown: CancellationToken,
    started: StartedCallback,
) -> BoxFuture<'static, Result<(), ServeError>> {
    start_boxed(config, cache, shutdown, started, None)
}

/// Boxed, so that the server is compiled here, and not again by each caller.
fn start_boxed(
    config: Config,
    cache: Cache,
    shutdown: CancellationToken,
    started: StartedCallback,
    ready: Option<ReadyCallback>,
) -> BoxFuture<'static, Result<(), ServeError>> {
    Box::pin(start_and_serve(config, cache, shutdown, started, ready))
}

type StartedCallback = Box<dyn FnOnce(SocketAddr) + Send>;
type ReadyCallback = Box<dyn FnOnce() + Send>;

async fn start_and_serve(
    config: Config,
    cache: Cache,
    shutdown: CancellationToken,
    started: StartedCallback,
    ready: Option<ReadyCallback>,
) -> Result<(), ServeError> {
    config.validate()?;
    let selection = controllers(&config)?;
    monitoring::start();
    configure_egress(&config)?;

    let certificates = Arc::new(load_certificates(&config)?);
    let client_ca = Arc::new(ClientCa::load(config.client_ca_file.as_deref())?);
    let port = bind(&config)?;
    let address = port.address();
    if let Some(problem) = config.advertised_address_problem() {
        tracing::warn!("{problem}");
    }

    let mut authentication = auth::setup::authenticators(&config, &cache, client_ca.clone())?;
    let proxy_ca = authentication.authenticator.front_proxy.as_ref().map(|proxy| proxy.ca.clone());
    let client_cas = [client_ca.clone()].into_iter().chain(proxy_ca).collect();
    let tls = TlsAcceptors::new(certificates.clone(), client_cas, &config)?;
    auth::setup::use_signer(&config, &mut authentication.authenticator);

    let external = config.external_address(address.port());
    let auditor = audit_setup::open(&config.audit)?;
    let encryption = encryption::load(&config, &cache).await?;
    let app = assemble(config, cache, authentication.authenticator, external)?;
    app.shares_port.store(port.has_other_listener(), Ordering::Release);
    app.diagnostics.identity.get_or_init(|| FrontEndIdentity {
        lease: bootstrap::lease_name(&app, address.port()),
        address: bootstrap::serving_address(&app, address.port()),
    });
    if let Some(auditor) = &auditor {
        app.auditor.get_or_init(|| auditor.clone());
    }
    if let Some(encryption) = encryption {
        app.encryption.get_or_init(|| encryption);
    }

    let cpu = app.overload.cpu.clone();
    let report = move |delay| {
        cpu.record_delay(delay);
        cpu.is_short()
    };
    let _watchdog = Watchdog::start(tokio::runtime::Handle::current(), app.executor.bell.clone(), report)
        .map_err(ServeError::Watchdog)?;
    memory::configure(&app);
    app.cache.start();

    let background = Background::new(app.clone());
    background.spawn_blocking("memory", &app, memory::govern);
    background.spawn_supervised("diagnosis", &app, diagnosis::run);
    reload::watch_files(&background, certificates);
    kuorum_apiserver_controllers::start(&background, address.port(), selection, authentication.legacy_uses);

    let serve = async {
        if port.has_other_listener() {
            let Some(waited) = shutdown.run_until_cancelled(serving::wait_for_takeover(&app, &port)).await else {
                return Ok(());
            };
            waited?;
        }

        let listener = port.listen().map_err(|source| ServeError::Listen { address, source })?;
        started(address);
        if let Some(ready) = ready {
            tokio::spawn(shutdown.clone().run_until_cancelled_owned(when_ready(app.clone(), ready)));
        }
        serving::serve(&app, listener, Handshakes::new(tls), &shutdown).await;
        Ok(())
    };

    let result = tokio::select! {
        biased;
        result = serve => result,
        Err(error) = auth::setup::connect_signer(&app.config, &app.authenticator) => Err(error.into()),
        error = release::run(app.clone()) => Err(error.into()),
        reason = app.cache.wrong_prefix() => Err(ServeError::WrongPrefix(reason)),
    };
    app.shutdown.cancel();
    app.drain.cancel();

    background.wait().await;
    // A successor on the same port reports under the same name.
    if result.is_ok() && !app.shares_port.load(Ordering::Acquire) {
        diagnosis::report_stop(&app).await;
    }
    if let Some(auditor) = auditor
        && tokio::time::timeout(app.config.request_timeout, auditor.close()).await.is_err()
    {
        tracing::error!("audit backend does not respond; its remaining events are lost");
    }

    if let Some(tracer) = &app.tracer {
        tracer.shutdown().await;
    }

    app.executor.stop().await;
    result
}

fn controllers(config: &Config) -> Result<Selection, ConfigError> {
    Selection::parse(&config.controllers).map_err(|reason| ConfigError::Invalid { flag: "controllers", reason })
}

fn configure_egress(config: &Config) -> Result<(), ConfigError> {
    let configured = match &config.backends.egress_selector_config_file {
        _ if config.is_read_only() => kuorum_outbound::egress::isolate(),
        Some(path) => kuorum_outbound::egress::configure(path),
        None => Ok(()),
    };
    configured.map_err(ConfigError::load("egress-selector-config-file"))
}

fn bind(config: &Config) -> Result<Port, ServeError> {
    if let Some(port) = Port::activated().map_err(ServeError::Activation)? {
        return Ok(port);
    }
    let address = SocketAddr::new(config.bind_address, config.secure_port);
    let sharing = if config.serving.permit_port_sharing {
        Sharing::Shared
    } else {
        Sharing::Exclusive
    };
    Port::bind(address, sharing).map_err(|source| ServeError::Listen { address, source })
}

async fn when_ready(app: Arc<App>, ready: ReadyCallback) {
    // A service manager must let the start end, or the units after it would never run, such as a load balancer.
    let is_short_of_memory = || app.is_loaded() && app.cache.is_closed();
    while !health::is_ready(&app) && !is_short_of_memory() {
        tokio::time::sleep(serving::READY_POLL).await;
    }
    ready();
}

/// Wires together the state, admission, routes and handler chain. Must be called before [`Cache::start`].
pub fn assemble(
    config: Config,
    cache: Cache,
    authenticator: auth::Authenticator,
    external_address: String,
) -> Result<Arc<App>, AppError> {
    cache.register(services::ports::resource_spec());
    cache.register(epoch_key::resource_spec());
    let admission = Arc::new(Chain::from_config(&config)?);
    let handler_chain = stack::build_handler_chain(routes::router(admission.clone()), &config);
    let app = App::new(config, cache, authenticator, external_address, handler_chain)?;
    admission.observe(&app);
    admission.load_manifests(&app)?;
    Ok(app)
}

fn load_certificates(config: &Config) -> Result<Certificates, ServeError> {
    let (Some(cert), Some(key)) = (&config.tls_cert_file, &config.tls_private_key_file) else {
        let reason = "is required (kuorum pki generates certificates)".to_owned();
        return Err(ConfigError::Invalid { flag: "tls-cert-file", reason }.into());
    };

    let named = config
        .serving
        .tls_sni_cert_key
        .iter()
        .map(|text| sni::SniCertKey::parse(text))
        .collect::<Result<_, _>>();
    let named = named.map_err(|reason| ConfigError::Invalid { flag: "tls-sni-cert-key", reason })?;
    Ok(Certificates::load(cert, key, named)?)
}

/// Builds the store client's configuration: endpoints and credentials.
fn store_config(config: &Config) -> Result<kuorum_cache::Config, ServeError> {
    let invalid = |flag, reason: &str| ServeError::Config(ConfigError::Invalid { flag, reason: reason.to_owned() });
    let urls = config.storage_urls()?;
    if urls.is_empty() {
        return Err(invalid("storage-servers", "is required"));
    }
    if urls.iter().any(|url| url.starts_with("http://")) {
        let checked = urls.iter().try_for_each(|url| PlainText::check(url));
        checked.map_err(ConfigError::load("storage-servers"))?;
        return Ok(kuorum_cache::Config::new(urls, PlainText));
    }
    let (Some(ca), Some(cert), Some(key)) = (&config.storage_cafile, &config.storage_certfile, &config.storage_keyfile)
    else {
        return Err(invalid("storage-cafile", "is required, together with --storage-certfile and --storage-keyfile"));
    };

    let tls = kuorum_cache::TlsFiles::new(ca.clone(), cert.clone(), key.clone());
    Ok(kuorum_cache::Config::new(urls, tls))
}
