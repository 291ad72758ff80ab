//! Refuses the flags that contradict a flag of another group. Upstream: `CompletedOptions.Validate`.

use kuorum_schema::url::Url;

use crate::{Config, ConfigError, EndpointReconciler};

/// HTTP/2 requires one of these (RFC 7540, section 9.2.2).
const HTTP2_SUITES: [&str; 2] = ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"];

impl Config {
    pub(crate) fn check_conflicts(&self) -> Result<(), ConfigError> {
        self.check_flags_without_effect()?;
        self.check_issuers()?;
        self.check_advertise_address()?;
        self.check_http2_suites()?;

        if self.enable_priority_and_fairness
            && let Some(key) = self.apis()?.key_that_disables_flow_control()
        {
            return invalid(
                "runtime-config",
                format!("{key}=false conflicts with --enable-priority-and-fairness=true"),
            );
        }
        Ok(())
    }

    /// A flag that is given with its default value counts too, because its author expects it to apply.
    fn check_flags_without_effect(&self) -> Result<(), ConfigError> {
        let first_given = |prefix: &str| {
            let mut given = self.observability.process.given_flags.iter();
            given.find(|flag| flag.starts_with(prefix))
        };

        if let Some(flag) = first_given("oidc-") {
            if self.authentication.authentication_config.is_some() {
                return invalid(
                    "authentication-config",
                    format!("cannot be used with --{flag}: move that into the file"),
                );
            }
            if self.authentication.oidc_issuer_url.is_empty() {
                return invalid("oidc-issuer-url", format!("and --oidc-client-id are required with --{flag}"));
            }
        }

        if let Some(flag) = first_given("authorization-webhook-")
            && self.authorization.authorization_config.is_some()
        {
            return invalid("authorization-config", format!("cannot be used with --{flag}: move that into the file"));
        }
        Ok(())
    }

    fn check_issuers(&self) -> Result<(), ConfigError> {
        let issuers = &self.service_account_issuer;
        for (index, issuer) in issuers.iter().enumerate() {
            if issuers[..index].contains(issuer) {
                return invalid("service-account-issuer", format!("{issuer:?} is already specified"));
            }
            if issuer.contains(':')
                && let Err(error) = Url::parse_relative(issuer)
            {
                return invalid("service-account-issuer", format!("has a colon, but is not a URL: {error}"));
            }
        }

        if issuers.contains(&self.authentication.oidc_issuer_url) {
            return invalid("oidc-issuer-url", "is also a --service-account-issuer".to_owned());
        }
        Ok(())
    }

    /// An address that the front-end chooses itself gets only [`Config::advertised_address_problem`].
    fn check_advertise_address(&self) -> Result<(), ConfigError> {
        let Some(address) = self.advertise_address.map(|address| address.to_canonical()) else {
            return Ok(());
        };

        let is_published = self.endpoint_reconciler_type != EndpointReconciler::None && !address.is_unspecified();
        if is_published && address.is_ipv6() != self.is_service_ipv6() {
            let reason = format!("{address} is not of the IP family of the first --service-cluster-ip-range");
            return invalid("advertise-address", reason);
        }
        Ok(())
    }

    fn check_http2_suites(&self) -> Result<(), ConfigError> {
        let suites = &self.serving.tls_cipher_suites;
        let allows_http2 = suites.is_empty() || suites.iter().any(|suite| HTTP2_SUITES.contains(&suite.as_str()));
        let needs_http2_suite = !self.serving.disable_http2_serving && self.tls_min_version != "VersionTLS13";
        if needs_http2_suite && !allows_http2 {
            return invalid("tls-cipher-suites", format!("HTTP/2 requires {}", HTTP2_SUITES.join(" or ")));
        }
        Ok(())
    }
}

fn invalid(flag: &'static str, reason: String) -> Result<(), ConfigError> {
    Err(ConfigError::Invalid { flag, reason })
}
