//! The settings of a front-end that serves a copy of a cluster for inspection.

use crate::{Config, ConfigError};

/// The flags that would let the data log in, act or be changed, or that only matter to a server that does.
const REFUSED: [&str; 14] = [
    "admission-control",
    "admission-control-config-file",
    "anonymous-auth",
    "authentication-config",
    "authentication-token-webhook-config-file",
    "client-ca-file",
    "controllers",
    "egress-selector-config-file",
    "enable-admission-plugins",
    "enable-bootstrap-token-auth",
    "enable-priority-and-fairness",
    "service-account-key-file",
    "service-account-signing-endpoint",
    "service-account-signing-key-file",
];

impl Config {
    /// Makes the front-end reject writes, run no controller or admission plugin, and connect to no backend. The data's
    /// own rules may let anonymous users read, so they get 401.
    ///
    /// # Errors
    ///
    /// Fails if a flag contradicts that.
    pub fn restrict_to_reading(&mut self) -> Result<(), ConfigError> {
        if let Some(flag) = REFUSED.into_iter().find(|flag| self.is_given(flag)) {
            let reason = "cannot be used with --from, which serves a read-only copy to its own kubeconfig".to_owned();
            return Err(ConfigError::Invalid { flag, reason });
        }

        self.observability.process.is_read_only = true;
        self.admission_control = Some(Vec::new());
        self.anonymous_auth = false;
        self.enable_priority_and_fairness = false;
        Ok(())
    }

    pub fn is_read_only(&self) -> bool {
        self.observability.process.is_read_only
    }
}
