//! Builds the auditor from the audit options.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_options::AuditOptions;
use kuorum_audit::backend::{SendError, Sender, Sink, WebhookConfig};
use kuorum_audit::{Auditor, Policy, PolicyError};
use kuorum_outbound::{Client, Kubeconfig, KubeconfigError, TrustError};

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
        Box::pin(async move { client.deliver(body, WEBHOOK_TIMEOUT).await.map_err(SendError::from) })
    })
}
