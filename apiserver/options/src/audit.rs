//! Audit options, with kube-apiserver's flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kuorum_audit::backend::{BatchConfig, Format, LogConfig, Mode, RateLimit, Retention, TruncateConfig};
use kuorum_schema::features::Release;

use crate::{ConfigError, parse_duration};

/// From this release on, kube-apiserver deletes old audit logs by default.
const DELETES_LOGS_SINCE: Release = Release::new(36);
const DEFAULT_DAYS: u64 = 366;
const DEFAULT_BACKUPS: usize = 100;

/// All settings of the audit log. `Default` is every flag's default.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Audit")]
pub struct AuditOptions {
    /// Audit policy file (YAML): which requests are audited, and at which level. Without it, nothing is audited.
    #[arg(long, value_name = "FILE")]
    pub audit_policy_file: Option<PathBuf>,
    /// Path of the audit log; `-` means standard output.
    #[arg(long, value_name = "FILE")]
    pub audit_log_path: Option<PathBuf>,
    /// Format of the audit log: json, or legacy (one line of text per event).
    #[arg(long, default_value = "json")]
    pub audit_log_format: String,
    /// Days to keep rotated audit log files; 0 means no limit. Defaults to 366 from Kubernetes 1.36, and to 0 before.
    #[arg(long)]
    pub audit_log_maxage: Option<u64>,
    /// Number of rotated audit log files to keep; 0 means no limit. Defaults to 100 from Kubernetes 1.36, and to 0
    /// before.
    #[arg(long)]
    pub audit_log_maxbackup: Option<usize>,
    /// Rotate the audit log at this size (MiB); 0 disables rotation, for use with an external tool.
    #[arg(long, default_value_t = 100)]
    pub audit_log_maxsize: u64,
    /// Compress rotated audit log files with gzip.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub audit_log_compress: bool,
    /// How events are sent to the audit log: batch (in the background), blocking (the request waits), or
    /// blocking-strict (the request also fails if its first event cannot be recorded).
    #[arg(long, default_value = "blocking")]
    pub audit_log_mode: String,
    /// Maximum number of events buffered for the audit log in batch mode. Further events are dropped.
    #[arg(long, default_value_t = 10_000)]
    pub audit_log_batch_buffer_size: usize,
    /// Maximum number of events in one batch for the audit log.
    #[arg(long, default_value_t = 1)]
    pub audit_log_batch_max_size: usize,
    /// Maximum time that an event waits before its batch is sent to the audit log.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse_duration)]
    pub audit_log_batch_max_wait: Duration,
    /// Limit the rate of batches sent to the audit log.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub audit_log_batch_throttle_enable: bool,
    /// Average number of batches per second sent to the audit log, if throttling is enabled.
    #[arg(long, default_value_t = 0.0)]
    pub audit_log_batch_throttle_qps: f64,
    /// Maximum burst of batches sent to the audit log, if throttling is enabled.
    #[arg(long, default_value_t = 0)]
    pub audit_log_batch_throttle_burst: usize,
    /// Remove request and response objects from oversized events, and split oversized batches, for the audit log.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub audit_log_truncate_enabled: bool,
    /// Maximum size in bytes of a batch for the audit log, if truncation is enabled.
    #[arg(long, default_value_t = 10 << 20)]
    pub audit_log_truncate_max_batch_size: usize,
    /// Maximum size in bytes of an event for the audit log, if truncation is enabled.
    #[arg(long, default_value_t = 100 << 10)]
    pub audit_log_truncate_max_event_size: usize,
    /// API version of the events sent to the audit log.
    #[arg(long, default_value = "audit.k8s.io/v1")]
    pub audit_log_version: String,
    /// Kubeconfig file of the audit webhook.
    #[arg(long, value_name = "FILE")]
    pub audit_webhook_config_file: Option<PathBuf>,
    /// Time to wait before the first retry of a failed audit webhook request.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_duration)]
    #[arg(alias = "audit-webhook-batch-initial-backoff")]
    pub audit_webhook_initial_backoff: Duration,
    /// How events are sent to the audit webhook: batch (in the background), blocking (the request waits), or
    /// blocking-strict (the request also fails if its first event cannot be recorded).
    #[arg(long, default_value = "batch")]
    pub audit_webhook_mode: String,
    /// Maximum number of events buffered for the audit webhook in batch mode. Further events are dropped.
    #[arg(long, default_value_t = 10_000)]
    pub audit_webhook_batch_buffer_size: usize,
    /// Maximum number of events in one batch for the audit webhook.
    #[arg(long, default_value_t = 400)]
    pub audit_webhook_batch_max_size: usize,
    /// Maximum time that an event waits before its batch is sent to the audit webhook.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub audit_webhook_batch_max_wait: Duration,
    /// Limit the rate of batches sent to the audit webhook.
    #[arg(long, value_name = "BOOL", default_value_t = true, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub audit_webhook_batch_throttle_enable: bool,
    /// Average number of batches per second sent to the audit webhook, if throttling is enabled.
    #[arg(long, default_value_t = 10.0)]
    pub audit_webhook_batch_throttle_qps: f64,
    /// Maximum burst of batches sent to the audit webhook, if throttling is enabled.
    #[arg(long, default_value_t = 15)]
    pub audit_webhook_batch_throttle_burst: usize,
    /// Remove request and response objects from oversized events, and split oversized batches, for the audit webhook.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    pub audit_webhook_truncate_enabled: bool,
    /// Maximum size in bytes of a batch for the audit webhook, if truncation is enabled.
    #[arg(long, default_value_t = 10 << 20)]
    pub audit_webhook_truncate_max_batch_size: usize,
    /// Maximum size in bytes of an event for the audit webhook, if truncation is enabled.
    #[arg(long, default_value_t = 100 << 10)]
    pub audit_webhook_truncate_max_event_size: usize,
    /// API version of the events sent to the audit webhook.
    #[arg(long, default_value = "audit.k8s.io/v1")]
    pub audit_webhook_version: String,
}

impl Default for AuditOptions {
    fn default() -> Self {
        super::defaults()
    }
}

/// The flags that the log and webhook backends share.
struct BackendFlags<'a> {
    /// `log` or `webhook`
    name: &'static str,
    flag: &'static str,
    mode: &'a str,
    version: &'a str,
    batch: BatchConfig,
    truncate: TruncateConfig,
}

/// How events reach the webhook backend.
pub struct WebhookDelivery {
    pub mode: Mode,
    pub batch: BatchConfig,
    pub truncate: Option<TruncateConfig>,
}

impl AuditOptions {
    /// Validates the values and their combinations.
    pub fn validate(&self) -> Result<(), ConfigError> {
        self.log_flags().validate()?;
        self.webhook_flags().validate()?;
        if Format::parse(&self.audit_log_format).is_none() {
            let reason =
                format!("invalid audit log format {}, allowed formats are \"legacy,json\"", self.audit_log_format);
            return Err(ConfigError::Invalid { flag: "audit-log-format", reason });
        }
        Ok(())
    }

    /// Returns the log backend's configuration, if it is enabled.
    pub fn log(&self) -> Option<LogConfig> {
        let flags = self.log_flags();
        Some(LogConfig {
            path: self.audit_log_path.clone()?,
            format: Format::parse(&self.audit_log_format)?,
            max_size: self.audit_log_maxsize,
            // The cluster's release is not known yet, and the oldest keeps the most.
            retention: self.retention(Release::OLDEST),
            compress: self.audit_log_compress,
            mode: Mode::parse(flags.mode)?,
            batch: flags.batch,
            truncate: self.audit_log_truncate_enabled.then_some(flags.truncate),
        })
    }

    /// Returns which rotated logs are kept while `release` is served.
    pub fn retention(&self, release: Release) -> Retention {
        let deletes = release >= DELETES_LOGS_SINCE;
        let days = self.audit_log_maxage.unwrap_or(if deletes { DEFAULT_DAYS } else { 0 });
        Retention {
            age_max: Duration::from_secs(days.saturating_mul(86_400)),
            backups_max: self.audit_log_maxbackup.unwrap_or(if deletes { DEFAULT_BACKUPS } else { 0 }),
        }
    }

    /// Returns the webhook backend's mode, batching and truncation settings.
    pub fn webhook(&self) -> Option<WebhookDelivery> {
        let flags = self.webhook_flags();
        let truncate = self.audit_webhook_truncate_enabled.then_some(flags.truncate);
        Some(WebhookDelivery { mode: Mode::parse(flags.mode)?, batch: flags.batch, truncate })
    }

    fn log_flags(&self) -> BackendFlags<'_> {
        let throttle = RateLimit {
            qps: self.audit_log_batch_throttle_qps,
            burst: self.audit_log_batch_throttle_burst,
        };
        BackendFlags {
            name: "log",
            flag: "audit-log-mode",
            mode: &self.audit_log_mode,
            version: &self.audit_log_version,
            batch: BatchConfig {
                buffer_size: self.audit_log_batch_buffer_size,
                max_size: self.audit_log_batch_max_size,
                max_wait: self.audit_log_batch_max_wait,
                throttle: self.audit_log_batch_throttle_enable.then_some(throttle),
            },
            truncate: TruncateConfig {
                event_bytes_max: self.audit_log_truncate_max_event_size,
                batch_bytes_max: self.audit_log_truncate_max_batch_size,
            },
        }
    }

    fn webhook_flags(&self) -> BackendFlags<'_> {
        let throttle = RateLimit {
            qps: self.audit_webhook_batch_throttle_qps,
            burst: self.audit_webhook_batch_throttle_burst,
        };
        BackendFlags {
            name: "webhook",
            flag: "audit-webhook-mode",
            mode: &self.audit_webhook_mode,
            version: &self.audit_webhook_version,
            batch: BatchConfig {
                buffer_size: self.audit_webhook_batch_buffer_size,
                max_size: self.audit_webhook_batch_max_size,
                max_wait: self.audit_webhook_batch_max_wait,
                throttle: self.audit_webhook_batch_throttle_enable.then_some(throttle),
            },
            truncate: TruncateConfig {
                event_bytes_max: self.audit_webhook_truncate_max_event_size,
                batch_bytes_max: self.audit_webhook_truncate_max_batch_size,
            },
        }
    }
}

impl BackendFlags<'_> {
    fn validate(&self) -> Result<(), ConfigError> {
        let BackendFlags { name, flag, batch, truncate, .. } = self;
        let invalid = |reason: String| Err(ConfigError::Invalid { flag, reason });
        let positive = "must be a positive number";
        let Some(mode) = Mode::parse(self.mode) else {
            let allowed = "batch,blocking,blocking-strict";
            return invalid(format!("invalid audit {name} mode {}, allowed modes are {allowed:?}", self.mode));
        };
        if self.version != "audit.k8s.io/v1" {
            return invalid(format!("invalid group version {}, the allowed version is audit.k8s.io/v1", self.version));
        }

        if mode == Mode::Batch {
            if batch.buffer_size == 0 {
                return invalid(format!("invalid audit batch {name} buffer size 0, {positive}"));
            }
            if batch.max_size == 0 {
                return invalid(format!("invalid audit batch {name} max batch size 0, {positive}"));
            }

            if let Some(RateLimit { qps, burst }) = batch.throttle {
                if qps.is_nan() || qps <= 0.0 {
                    return invalid(format!("invalid audit batch {name} throttle QPS {qps}, {positive}"));
                }
                if burst == 0 {
                    return invalid(format!("invalid audit batch {name} throttle burst 0, {positive}"));
                }
            }
        }

        if truncate.event_bytes_max == 0 {
            return invalid(format!("invalid audit truncate {name} max event size 0, {positive}"));
        }
        if truncate.batch_bytes_max < truncate.event_bytes_max {
            let batch = truncate.batch_bytes_max;
            let event = truncate.event_bytes_max;
            let reason = format!("must be greater than max event size ({event})");
            return invalid(format!("invalid audit truncate {name} max batch size {batch}, {reason}"));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn logs_are_kept_as_long_as_the_release_keeps_them_unless_a_flag_is_set() {
        let mut options = AuditOptions {
            audit_log_path: Some("audit.log".into()),
            ..AuditOptions::default()
        };
        let year = Duration::from_secs(366 * 86_400);
        assert_eq!(options.log().unwrap().retention, Retention::default());
        assert_eq!(options.retention(Release::new(35)), Retention::default());
        assert_eq!(options.retention(Release::new(36)), Retention { age_max: year, backups_max: 100 });

        options.audit_log_maxage = Some(0);
        options.audit_log_maxbackup = Some(3);
        for release in Release::all() {
            assert_eq!(options.retention(release), Retention { age_max: Duration::ZERO, backups_max: 3 });
        }
    }

    #[test]
    fn invalid_options_are_rejected() {
        type Mutation = fn(&mut AuditOptions);
        let table: [(Mutation, &str); 6] = [
            (|o| o.audit_log_mode = "later".to_owned(), "invalid audit log mode later"),
            (|o| o.audit_log_format = "xml".to_owned(), "invalid audit log format xml"),
            (|o| o.audit_webhook_batch_max_size = 0, "webhook max batch size 0"),
            (|o| o.audit_webhook_batch_throttle_qps = 0.0, "throttle QPS 0"),
            (|o| o.audit_webhook_truncate_max_batch_size = 1, "must be greater than max event size"),
            (|o| o.audit_log_version = "audit.k8s.io/v1beta1".to_owned(), "invalid group version"),
        ];

        AuditOptions::default().validate().unwrap();
        for (change, want) in table {
            let mut options = AuditOptions::default();
            change(&mut options);
            let message = options.validate().unwrap_err().to_string();
            assert!(message.contains(want), "{message}");
        }

        // Unused settings are not validated.
        AuditOptions { audit_log_batch_max_size: 0, ..AuditOptions::default() }
            .validate()
            .unwrap();
    }
}
