//! Builds the auditor from the audit options.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_options::AuditOptions;
use kuorum_audit::backend::{SendError, Sender, Sink, WebhookConfig};
use kuorum_audit::{Auditor, Policy, PolicyError};
use kuorum_diagnostics::foreign_text::{Reader, Secrecy};
use kuorum_outbound::{CallError, Client, Kubeconfig, KubeconfigError, TrustError};

use crate::backends::webhook::response_text;

/// Timeout for sending one batch to the audit webhook.
const WEBHOOK_TIMEOUT: Duration = Duration::from_secs(30);

/// An error in setting up auditing.
#[derive(Debug, thiserror::Error)]
pub enum AuditError {
    #[error("loading audit policy file: {0}")]
    Policy(#[from] PolicyError),
    #[error("cannot open the audit log {}: {source}", path.display())]
    Log { path: PathBuf, source: std::io::Error },
    #[error("audit webhook: {0}")]
    Kubeconfig(#[from] KubeconfigError),
    #[error("audit webhook: {0}")]
    Trust(#[from] TrustError),
}

/// Loads the policy and opens the backends. Returns `None` if there is no policy or no backend.
pub fn open(options: &AuditOptions) -> Result<Option<Arc<Auditor>>, AuditError> {
    let Some(path) = &options.audit_policy_file else {
        if options.audit_log_path.is_some() || options.audit_webhook_config_file.is_some() {
            tracing::info!("no audit policy file: no events will be recorded");
        }
        return Ok(None);
    };

    let policy = Policy::load(path)?;
    let mut sinks = Vec::new();
    if let Some(config) = options.log() {
        let failed = |source| AuditError::Log { path: config.path.clone(), source };
        sinks.push(Sink::log(&config).map_err(failed)?);
    }

    if let (Some(path), Some(delivery)) = (&options.audit_webhook_config_file, options.webhook()) {
        let client = Client::from_kubeconfig(&Kubeconfig::load(path)?)?;
        let initial_backoff = options.audit_webhook_initial_backoff;
        sinks.push(Sink::webhook(&WebhookConfig {
            sender: sender(client),
            initial_backoff,
            mode: delivery.mode,
            batch: delivery.batch,
            truncate: delivery.truncate,
        }));
    }
    Ok((!sinks.is_empty()).then(|| Auditor::new(policy, sinks)))
}

fn sender(client: Client) -> Sender {
    Arc::new(move |body| {
        let client = client.clone();
        Box::pin(async move {
            client
                .deliver(body.clone(), WEBHOOK_TIMEOUT)
                .await
                .map_err(|error| send_error(error, &body))
        })
    })
}

/// The webhook's response may quote the `batch`, whose events may have recorded a Secret.
fn send_error(error: CallError, batch: &[u8]) -> SendError {
    let batch = String::from_utf8_lossy(batch);
    let has_objects = batch.contains(r#""requestObject":"#) || batch.contains(r#""responseObject":"#);
    let secrecy = if has_objects { Secrecy::Secret } else { Secrecy::Ordinary };
    match response_text(&error, secrecy) {
        Some(text) => text.shown_to(Reader::Reports).into(),
        None => error.into(),
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;

    #[test]
    fn the_response_to_a_batch_with_objects_is_not_quoted() {
        let failure = |batch: &str| {
            let text = format!("cannot store {batch}");
            let error = CallError::Status { code: StatusCode::BAD_GATEWAY, text, retry_after: None };
            send_error(error, batch.as_bytes()).to_string()
        };
        assert_eq!(failure(r#"{"verb":"get"}"#), r#"cannot store {"verb":"get"}"#);
        for batch in [r#"{"requestObject":{}}"#, r#"{"responseObject":{}}"#] {
            assert!(failure(batch).starts_with("it responded with 502 Bad Gateway; the message is omitted"));
        }
    }
}
