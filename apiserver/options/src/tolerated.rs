//! Finds the flags that kube-apiserver refuses, but that kuorum has accepted in a release. They get a warning.
//! Upstream: `CompletedOptions.Validate`.

use kuorum_schema::features::Features;
use kuorum_schema::url::Url;

use crate::{Config, EndpointReconciler};

/// HTTP/2 requires one of these (RFC 7540, section 9.2.2).
const HTTP2_SUITES: [&str; 2] = ["TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256", "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256"];

impl Config {
    /// Returns the reasons for which kube-apiserver would refuse these flags, although [`Config::validate`] does not.
    pub fn tolerated_errors(&self, features: Features) -> Vec<String> {
        let mut errors = [self.overridden_flags(), self.service_account_errors()].concat();
        errors.extend(self.authentication_errors(features).into_iter().flatten().map(str::to_owned));
        errors.extend(self.advertised_address_error());
        errors.extend(
            self.apis()
                .unwrap_or_default()
                .tolerated_errors(self.enable_priority_and_fairness),
        );
        errors.extend(self.gates().unwrap_or_default().tolerated_errors(features.release()));
        errors.extend(self.min_compatibility(features.release()).err());

        let suites = &self.serving.tls_cipher_suites;
        let allows_http2 = suites.is_empty() || suites.iter().any(|suite| HTTP2_SUITES.contains(&suite.as_str()));
        let needs_http2_suite = !self.serving.disable_http2_serving && self.tls_min_version != "VersionTLS13";
        if needs_http2_suite && !allows_http2 {
            errors.push(format!(
                "--tls-cipher-suites lacks {}, one of which HTTP/2 requires",
                HTTP2_SUITES.join(" and ")
            ));
        }
        errors
    }

    /// Names the flags that another flag, or its absence, leaves without effect.
    fn overridden_flags(&self) -> Vec<String> {
        let reason = |flag: &str| match flag {
            _ if flag.starts_with("authorization-webhook-") && self.authorization.authorization_config.is_some() => {
                Some("beside --authorization-config")
            }
            "allow-metric-labels-manifest" if !self.metrics.allow_metric_labels.is_empty() => {
                Some("beside --allow-metric-labels")
            }
            _ if !flag.starts_with("oidc-") => None,
            _ if self.authentication.authentication_config.is_some() => Some("beside --authentication-config"),
            _ if self.authentication.oidc_issuer_url.is_empty() => {
                Some("without --oidc-issuer-url and --oidc-client-id")
            }
            _ => None,
        };

        let given = self.observability.process.given_flags.iter();
        given
            .filter_map(|flag| Some(format!("--{flag} has no effect {}", reason(flag)?)))
            .collect()
    }

    fn authentication_errors(&self, features: Features) -> [Option<&'static str>; 4] {
        let flags = &self.authentication;
        let has_issuer = !flags.oidc_issuer_url.is_empty();
        let uid_headers = &flags.requestheader_uid_headers;
        let has_standard_header = uid_headers.iter().any(|name| name.eq_ignore_ascii_case("X-Remote-Uid"));
        [
            (has_issuer && flags.oidc_username_claim.is_empty()).then_some("--oidc-username-claim is empty"),
            (has_issuer && self.service_account_issuer.contains(&flags.oidc_issuer_url))
                .then_some("--oidc-issuer-url is also a --service-account-issuer"),
            (flags.uid_headers(features) != uid_headers.as_slice())
                .then_some("--requestheader-uid-headers has no effect: the feature gate RemoteRequestHeaderUID is off"),
            (!uid_headers.is_empty() && !has_standard_header)
                .then_some("--requestheader-uid-headers lacks X-Remote-Uid, which extension API servers need"),
        ]
    }

    fn service_account_errors(&self) -> Vec<String> {
        let issuers = &self.service_account_issuer;
        let flags = &self.authentication;
        let mut errors = Vec::new();
        for (index, issuer) in issuers.iter().enumerate() {
            if issuers[..index].contains(issuer) {
                errors.push(format!("--service-account-issuer {issuer:?} is already specified"));
            } else if issuer.contains(':')
                && let Err(error) = Url::parse_relative(issuer)
            {
                errors.push(format!("--service-account-issuer has a colon, but is not a URL: {error}"));
            }
        }

        if let Err(error) = Url::parse_relative(&flags.service_account_jwks_uri) {
            errors.push(format!("--service-account-jwks-uri is not a URL: {error}"));
        }

        match &flags.service_account_signing_endpoint {
            Some(socket) if socket.strip_prefix('@').is_some_and(|name| !is_abstract_socket_name(name)) => {
                errors
                    .push(format!("--service-account-signing-endpoint {socket:?} is not a valid abstract socket name"));
            }
            None if self.service_account_signing_key_file.is_none() => {
                errors.push("--service-account-signing-key-file is not set, so no tokens are issued".to_owned());
            }
            _ => {}
        }
        errors
    }

    /// Checks an address that the flags name. [`Config::advertised_address_problem`] covers one that is chosen.
    fn advertised_address_error(&self) -> Option<String> {
        let bound = Some(self.bind_address).filter(|address| !address.is_loopback());
        let mut named = self
            .advertise_address
            .into_iter()
            .chain(bound)
            .map(|address| address.to_canonical());
        let address = named.find(|address| !address.is_unspecified())?;
        let is_published = self.endpoint_reconciler_type != EndpointReconciler::None;
        (is_published && address.is_ipv6() != self.is_service_ipv6()).then(|| {
            format!("the advertised address {address} is not of the first --service-cluster-ip-range's IP family")
        })
    }
}

fn is_abstract_socket_name(name: &str) -> bool {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || c == '_' || c == '-';
    name.split('.').all(|part| !part.is_empty() && part.chars().all(is_valid))
}
