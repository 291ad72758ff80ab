//! Logging setup. Logs go to standard error, as text or JSON.

mod repetition;
mod stderr;

use anyhow::{Context, Result};
use clap::{Args, ValueEnum};
use kuorum_apiserver::layers::log_context::WithAuditId;
use kuorum_apiserver::layers::request_log;
use std::io::IsTerminal;
use std::sync::atomic::{AtomicU32, Ordering};
use tracing::level_filters::LevelFilter;
use tracing::subscriber::Interest;
use tracing::{Event, Metadata, Subscriber, span};
use tracing_subscriber::layer::{self, SubscriberExt as _};
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{EnvFilter, Layer};

/// The logging flags.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Logging")]
pub struct LogArgs {
    /// Minimum log level, or filter directives such as `info,kuorum_raft=debug`
    #[arg(long, default_value = "info", value_name = "LEVEL")]
    pub log_level: String,
    /// Log format
    #[arg(long, alias = "logging-format", value_enum, default_value_t = Format::Text, value_name = "FORMAT")]
    pub log_format: Format,
    #[command(flatten)]
    pub verbosity: VerbosityArg,
}

/// klog's flag.
#[derive(Args, Clone, Copy, Debug)]
pub struct VerbosityArg {
    /// Log more than --log-level does: from 3 each request, from 4 the level debug, and from 6 trace
    #[arg(long = "v", default_value_t = 0, value_name = "NUMBER", help_heading = "Logging")]
    #[arg(value_parser = parse_verbosity, allow_negative_numbers = true)]
    pub v: u32,
}

/// klog accepts a negative number, which logs no more than 0.
fn parse_verbosity(text: &str) -> Result<u32, std::num::ParseIntError> {
    text.parse::<i32>().map(|level| level.max(0).unsigned_abs())
}

/// The log format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Format {
    /// Human-readable text.
    #[value(alias = "console")]
    Text,
    /// One JSON object per line.
    Json,
}

/// Drops the errors that openraft logs about a member that was stopped on purpose.
struct QuietShutdown;

impl<S: Subscriber> Layer<S> for QuietShutdown {
    fn event_enabled(&self, event: &Event<'_>, _: layer::Context<'_, S>) -> bool {
        !kuorum_storage::is_shutdown_noise(event.metadata())
    }
}

/// The verbosity from which each request is logged, as in kube-apiserver.
const REQUESTS_VERBOSITY: u32 = 3;

/// The klog verbosity that `--v`, `/debug/flags/v` or `ctl verbosity` has last set.
static VERBOSITY: AtomicU32 = AtomicU32::new(0);

/// Logs more than `--log-level` asks for, according to a klog verbosity. 0 goes back to `--log-level`.
pub fn set_verbosity(verbosity: u32) {
    VERBOSITY.store(verbosity, Ordering::Relaxed);
    tracing::callsite::rebuild_interest_cache();
}

fn raised_level(target: &str) -> LevelFilter {
    match VERBOSITY.load(Ordering::Relaxed) {
        0 => LevelFilter::OFF,
        REQUESTS_VERBOSITY if target == request_log::TARGET => LevelFilter::DEBUG,
        1..=3 => LevelFilter::INFO,
        4..=5 => LevelFilter::DEBUG,
        _ => LevelFilter::TRACE,
    }
}

/// The verbosity applies to kuorum only, because HTTP and TLS libraries log what they transmit.
fn is_raised(metadata: &Metadata<'_>) -> bool {
    *metadata.level() <= raised_level(metadata.target()) && metadata.target().starts_with("kuorum")
}

/// Enables what either `--log-level` or the verbosity does. A reloadable filter would take a lock for every span
/// and event.
struct Filter(EnvFilter);

impl<S: Subscriber> Layer<S> for Filter {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        let interest = Layer::<S>::register_callsite(&self.0, metadata);
        if is_raised(metadata) { Interest::always() } else { interest }
    }

    fn enabled(&self, metadata: &Metadata<'_>, context: layer::Context<'_, S>) -> bool {
        is_raised(metadata) || self.0.enabled(metadata, context)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        self.0
            .max_level_hint()
            .map(|level| level.max(raised_level(request_log::TARGET)))
    }

    fn on_new_span(&self, attributes: &span::Attributes<'_>, id: &span::Id, context: layer::Context<'_, S>) {
        self.0.on_new_span(attributes, id, context);
    }

    fn on_record(&self, id: &span::Id, values: &span::Record<'_>, context: layer::Context<'_, S>) {
        self.0.on_record(id, values, context);
    }

    fn on_enter(&self, id: &span::Id, context: layer::Context<'_, S>) {
        self.0.on_enter(id, context);
    }

    fn on_exit(&self, id: &span::Id, context: layer::Context<'_, S>) {
        self.0.on_exit(id, context);
    }

    fn on_close(&self, id: span::Id, context: layer::Context<'_, S>) {
        self.0.on_close(id, context);
    }
}

impl LogArgs {
    /// See [`init`].
    pub fn init(&self, warnings: &[String]) -> Result<()> {
        set_verbosity(self.verbosity.v);
        init(&self.log_level, self.log_format, warnings)
    }
}

/// Initializes logging and logs the command line `warnings`. Must be called once.
///
/// # Errors
///
/// Fails if the log level is invalid.
pub fn init(level: &str, format: Format, warnings: &[String]) -> Result<()> {
    // A bare level applies to kuorum only. openraft logs every step at `info` and warns about normal states (no vote on
    // first start, no leader during an election), so it must be enabled by name.
    let directives = match level {
        "" | "info" => "info,openraft=error",
        "warn" => "warn,openraft=error",
        // etcd has these levels, which the filter would take for module names.
        "dpanic" | "panic" | "fatal" => "error",
        other => other,
    };

    let filter = EnvFilter::try_new(directives).with_context(|| format!("--log-level {level:?}"))?;
    let filtered = tracing_subscriber::registry()
        .with(Filter(filter))
        .with(QuietShutdown)
        .with(repetition::LimitRepetition::default());
    let writer = stderr::Queued::start(std::io::stderr()).context("start the thread that writes the log")?;
    let lines = tracing_subscriber::fmt::layer()
        .with_writer(writer)
        .with_ansi(std::io::stderr().is_terminal());

    match format {
        Format::Text => filtered.with(lines.map_event_format(WithAuditId)).init(),
        Format::Json => filtered
            .with(
                lines
                    .json()
                    .flatten_event(true)
                    .with_span_list(false)
                    .map_event_format(WithAuditId),
            )
            .init(),
    }

    warnings.iter().for_each(|warning| tracing::warn!("{warning}"));
    Ok(())
}
