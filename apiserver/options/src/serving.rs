//! Options for serving and for encryption at rest, with kube-apiserver's flags.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use kuorum_certificates::ciphers::Protocols;
use kuorum_certificates::select_groups;

use super::sni;
use crate::trusted_source::TrustedSource;
use crate::{ConfigError, parse_duration};

/// Upper bound of `--goaway-chance`.
const GOAWAY_CHANCE_MAX: f64 = 0.02;

/// `Default` is every flag's default.
#[derive(Args, Clone, Debug, Default)]
pub struct ServingOptions {
    /// TLS 1.2 cipher suites, by their Go names. Defaults to all secure suites.
    #[arg(long, value_delimiter = ',', help_heading = "TLS")]
    pub tls_cipher_suites: Vec<String>,
    /// Key exchanges that clients may use, by their numbers: 23 (P-256), 24 (P-384), 25 (P-521), 29 (X25519), 4587
    /// (SecP256r1MLKEM768), 4588 (X25519MLKEM768) and 4589 (SecP384r1MLKEM1024). The order has no effect. Defaults to
    /// 23,24,25,29,4588.
    #[arg(long, value_name = "NUMBERS", value_delimiter = ',', help_heading = "TLS")]
    pub tls_curve_preferences: Vec<u16>,
    /// Certificate and key to serve for particular SNI host names, as `cert,key[:name,*.domain,...]`. Repeat the flag
    /// for each pair, or separate pairs with `;`.
    #[arg(long, value_delimiter = ';', help_heading = "TLS")]
    pub tls_sni_cert_key: Vec<String>,
    /// Offer only HTTP/1.1. Each of a client's watches then needs a connection of its own.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Serving")]
    pub disable_http2_serving: bool,
    /// Fraction of HTTP/2 requests, from 0 to 0.02, after which the client is sent GOAWAY. Reconnecting spreads clients
    /// over the front-ends.
    #[arg(long, default_value_t = 0.0, help_heading = "Serving")]
    pub goaway_chance: f64,
    /// Load balancers that may tell a client's address with the PROXY protocol, version 1 or 2, as IP addresses, CIDR
    /// ranges or host names. A header from anyone else closes the connection. Anyone may connect without one.
    #[arg(long, value_name = "SOURCES", value_delimiter = ',', help_heading = "Serving")]
    pub proxy_protocol_trusted_sources: Vec<TrustedSource>,
    /// Directives of the Strict-Transport-Security (HSTS) response header.
    #[arg(long, value_delimiter = ',', help_heading = "Serving")]
    pub strict_transport_security_directives: Vec<String>,
    /// Origins allowed by CORS, as regular expressions.
    #[arg(long, value_delimiter = ',', help_heading = "Serving")]
    pub cors_allowed_origins: Vec<String>,
    /// While draining at shutdown, respond to new requests with 429 and Retry-After instead of closing the listener.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Serving")]
    pub shutdown_send_retry_after: bool,
    /// Longest time over which connections and their watches are closed at shutdown; 0 closes all at once. Defaults to
    /// 1m20s if another front-end is ready to take the clients, and otherwise to 0.
    #[arg(long, value_name = "DURATION", value_parser = parse_duration, help_heading = "Serving")]
    pub shutdown_watch_termination_grace_period: Option<Duration>,
    /// Bind the port with SO_REUSEPORT. A second front-end on the port then loads while the first one serves, and gets
    /// all new connections once it is ready.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Serving")]
    pub permit_port_sharing: bool,

    /// EncryptionConfiguration file (YAML): which resources are encrypted at rest, and with which keys.
    #[arg(long, value_name = "FILE", help_heading = "Storage")]
    pub encryption_provider_config: Option<PathBuf>,
    /// Reload --encryption-provider-config when it changes.
    #[arg(long, value_name = "BOOL", default_value_t = false, num_args = 0..=1, default_missing_value = "true", require_equals = true, action = clap::ArgAction::Set)]
    #[arg(help_heading = "Storage")]
    pub encryption_provider_config_automatic_reload: bool,
}

impl ServingOptions {
    /// Validates the values and their combinations.
    pub fn validate(&self) -> Result<(), ConfigError> {
        let invalid = |flag, reason: String| Err(ConfigError::Invalid { flag, reason });
        self.tls_protocols()?;

        for pair in &self.tls_sni_cert_key {
            if let Err(reason) = sni::SniCertKey::parse(pair) {
                return invalid("tls-sni-cert-key", format!("{pair:?}: {reason}"));
            }
        }

        if !(0.0..=GOAWAY_CHANCE_MAX).contains(&self.goaway_chance) {
            return invalid("goaway-chance", format!("can not be less than 0 or greater than {GOAWAY_CHANCE_MAX}"));
        }
        if let Err(reason) = self.strict_transport_security() {
            return invalid("strict-transport-security-directives", reason);
        }

        for origin in &self.cors_allowed_origins {
            if let Err(error) = kuorum_schema::pattern::compile(origin) {
                return invalid("cors-allowed-origins", format!("has an invalid regular expression: {error}"));
            }
            if !origin.contains("//") && !origin.contains('^') {
                let reason =
                    format!("regular expression does not pin to start of host in the origin header: {origin:?}");
                return invalid("cors-allowed-origins", reason);
            }
            if !origin.contains('$') && !origin.trim_end_matches(')').ends_with(':') {
                let reason = format!("regular expression does not pin to end of host in the origin header: {origin:?}");
                return invalid("cors-allowed-origins", reason);
            }
        }

        if self.encryption_provider_config_automatic_reload && self.encryption_provider_config.is_none() {
            let reason = "--encryption-provider-config-automatic-reload must be set with --encryption-provider-config";
            return invalid("encryption-provider-config-automatic-reload", reason.to_owned());
        }
        Ok(())
    }

    /// Returns the selected cipher suites and key exchanges, and the TLS versions for which a suite is left.
    pub fn tls_protocols(&self) -> Result<Protocols, ConfigError> {
        let all_versions = Protocols::default().versions;
        let mut protocols = Protocols::select(&all_versions, &self.tls_cipher_suites)
            .map_err(|reason| ConfigError::Invalid { flag: "tls-cipher-suites", reason })?;

        let groups = select_groups(&self.tls_curve_preferences)
            .map_err(|reason| ConfigError::Invalid { flag: "tls-curve-preferences", reason })?;
        Arc::make_mut(&mut protocols.provider).kx_groups = groups;
        Ok(protocols)
    }

    /// Returns the `Strict-Transport-Security` value, if one is configured.
    pub fn strict_transport_security(&self) -> Result<Option<String>, String> {
        for directive in &self.strict_transport_security_directives {
            let max_age = directive.strip_prefix("max-age=").is_some_and(|age| age.parse::<u64>().is_ok());
            if !max_age && !matches!(directive.as_str(), "includeSubDomains" | "preload") {
                return Err(format!(
                    "invalid directive {directive:?}: allowed are max-age=expireTime, includeSubDomains and preload"
                ));
            }
        }

        let directives = &self.strict_transport_security_directives;
        Ok((!directives.is_empty()).then(|| directives.join("; ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_options_are_rejected() {
        type Mutation = fn(&mut ServingOptions);
        let table: [(Mutation, &str); 9] = [
            (|o| o.tls_cipher_suites = vec!["TLS_NONE".to_owned()], "TLS_NONE"),
            (|o| o.tls_curve_preferences = vec![0], "--tls-curve-preferences: curve preference 0"),
            (|o| o.tls_sni_cert_key = vec!["one.crt".to_owned()], "expected comma separated certificate and key file"),
            (|o| o.goaway_chance = 0.5, "greater than 0.02"),
            (|o| o.goaway_chance = f64::NAN, "greater than 0.02"),
            (|o| o.strict_transport_security_directives = vec!["max-age=soon".to_owned()], "invalid directive"),
            (|o| o.cors_allowed_origins = vec!["(".to_owned()], "invalid regular expression"),
            (|o| o.cors_allowed_origins = vec!["example.com$".to_owned()], "pin to start"),
            (|o| o.encryption_provider_config_automatic_reload = true, "must be set with"),
        ];

        ServingOptions::default().validate().unwrap();
        for (change, want) in table {
            let mut options = ServingOptions::default();
            change(&mut options);
            let message = options.validate().unwrap_err().to_string();
            assert!(message.contains(want), "{message}");
        }

        let directives = ["max-age=31536000", "includeSubDomains"].map(str::to_owned).to_vec();
        let options = ServingOptions {
            strict_transport_security_directives: directives,
            ..ServingOptions::default()
        };
        assert_eq!(options.strict_transport_security().unwrap().unwrap(), "max-age=31536000; includeSubDomains");
    }
}
