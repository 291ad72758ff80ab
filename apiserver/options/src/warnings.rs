//! Finds the flags that are valid, but probably do not do what the operator wants.

use std::time::Duration;

use kuorum_go_syntax::HostPattern;
use kuorum_schema::features::Features;

use crate::Config;
use crate::sni::SniCertKey;

/// The lifetime of a token that `--service-account-extend-token-expiration` extends.
const EXTENDED_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);

impl Config {
    /// Returns the warnings to log once the served release is known.
    pub fn warnings(&self, features: Features) -> Vec<String> {
        let mut warnings = self.missing_standard_headers();
        warnings.extend(self.gates().unwrap_or_default().warnings(features.release()));
        warnings.extend(self.apis().unwrap_or_default().warnings(features));
        warnings.extend(self.min_compatibility(features.release()).err());
        warnings.extend(self.skew_warning(features.release()));

        // The deployments always set this flag, and the gate must still be able to turn it off.
        if self.is_given("requestheader-uid-headers") && self.authentication.uid_headers(features).is_empty() {
            warnings
                .push("--requestheader-uid-headers has no effect: the gate RemoteRequestHeaderUID is off".to_owned());
        }
        if self.lacks_token_signer() {
            warnings.push("--service-account-signing-key-file is not set, so no tokens are issued".to_owned());
        }
        if self.anonymous_auth && !self.serves_anonymous() {
            warnings.push("--anonymous-auth is turned off, because the authorizer AlwaysAllow is in use".to_owned());
        }
        warnings.extend(self.token_lifetime_warning());
        warnings.extend(self.ignored_cache_sizes());
        warnings.extend(self.external_host().err().map(|error| error.to_string()));
        warnings.extend(self.unmatchable_sni_names());
        warnings
    }

    fn lacks_token_signer(&self) -> bool {
        let has_external_signer = self.authentication.service_account_signing_endpoint.is_some();
        self.service_account_signing_key_file.is_none() && !has_external_signer && !self.is_read_only()
    }

    fn missing_standard_headers(&self) -> Vec<String> {
        let flags = &self.authentication;
        let mut warnings = Vec::new();
        for (flag, names, standard) in [
            ("requestheader-username-headers", &flags.requestheader_username_headers, "X-Remote-User"),
            ("requestheader-group-headers", &flags.requestheader_group_headers, "X-Remote-Group"),
            ("requestheader-extra-headers-prefix", &flags.requestheader_extra_headers_prefix, "X-Remote-Extra-"),
        ] {
            if !names.is_empty() && !names.iter().any(|name| name.eq_ignore_ascii_case(standard)) {
                warnings.push(format!("--{flag} lacks {standard}, which extension API servers need"));
            }
        }
        warnings
    }

    fn unmatchable_sni_names(&self) -> impl Iterator<Item = String> {
        let pairs = self
            .serving
            .tls_sni_cert_key
            .iter()
            .filter_map(|text| SniCertKey::parse(text).ok());
        pairs
            .flat_map(|pair| pair.names)
            .filter_map(|name| match name.parse::<HostPattern>() {
                Ok(pattern) if pattern.as_str() == name => None,
                Ok(pattern) => {
                    Some(format!("--tls-sni-cert-key: clients ask for {:?}, not {name:?}", pattern.as_str()))
                }
                Err(reason) => Some(format!("--tls-sni-cert-key: {reason}")),
            })
    }

    fn token_lifetime_warning(&self) -> Option<String> {
        let limit = self.authentication.service_account_max_token_expiration;
        let is_below_extension = !limit.is_zero() && limit < EXTENDED_LIFETIME;
        (is_below_extension && self.authentication.service_account_extend_token_expiration).then(|| {
            "--service-account-extend-token-expiration can make the tokens of pods valid for a year, which is longer \
             than --service-account-max-token-expiration"
                .to_owned()
        })
    }

    fn ignored_cache_sizes(&self) -> impl Iterator<Item = String> {
        let sizes = self.memory.watch_cache_sizes.iter().filter_map(|item| item.split_once('#'));
        let ignored = sizes.filter(|(_, size)| size.parse::<u32>().is_ok_and(|size| size > 0));
        ignored.map(|(resource, _)| format!("--watch-cache-sizes does not limit {resource}: only 0 has an effect"))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use kuorum_schema::features::Release;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        config: Config,
    }

    fn warnings(flags: &[&str]) -> String {
        let config = Cli::try_parse_from([&["kuorum"], flags].concat()).unwrap().config;
        config.warnings(config.features(Release::LATEST)).concat()
    }

    #[test]
    fn a_front_end_without_a_signer_says_that_it_issues_no_tokens() {
        assert!(warnings(&[]).contains("no tokens are issued"));
        assert_eq!(warnings(&["--service-account-signing-endpoint=@signer"]), "");
    }

    #[test]
    fn only_doubtful_values_get_a_warning() {
        for (flag, harmless, doubtful, expected) in [
            ("--authorization-mode", "RBAC", "AlwaysAllow", "--anonymous-auth is turned off"),
            ("--requestheader-username-headers", "A,x-remote-user", "A", "lacks X-Remote-User"),
            ("--requestheader-group-headers", "X-Remote-Group", "A", "lacks X-Remote-Group"),
            ("--requestheader-extra-headers-prefix", "X-Remote-Extra-", "A", "lacks X-Remote-Extra-"),
            ("--service-account-max-token-expiration", "8760h", "2h", "valid for a year"),
            ("--external-hostname", "[fd00::1]:443", "https://a", "\"https://a\" is neither"),
            ("--tls-sni-cert-key", "c,k:A, *.b", "c,k:a:443", "\"a:443\" is neither"),
            ("--tls-sni-cert-key", "c,k:10.0.0.1", "c,k:a.", "clients ask for \"a\""),
            ("--watch-cache-sizes", "secrets#0", "secrets#100", "does not limit secrets"),
        ] {
            let with_value = |value| warnings(&["--service-account-signing-key-file=sa.key", flag, value]);
            assert_eq!(with_value(harmless), "");
            assert!(with_value(doubtful).contains(expected), "{flag}");
        }
    }
}
