//! Loads the AuthenticationConfiguration, and checks it against the flags. Startup and reloads share these checks.

use std::path::Path;
use std::sync::Arc;

use kuorum_apiserver_options::Config;
use kuorum_auth::authn::oidc::{AnonymousSpec, AuthenticationConfiguration, ConfigError, JwtSpec, Oidc};
use kuorum_platform::reloading::WatchedFiles;

/// The file of `--authentication-config`.
pub struct AuthenticationFile {
    pub(super) watched: WatchedFiles,
    /// The file's setting at startup, which no reload may change.
    pub(super) anonymous: Option<AnonymousSpec>,
}

impl AuthenticationFile {
    /// Loads the file at startup, and returns it with its issuers.
    pub(super) fn load(config: &Config, path: &Path) -> Result<(Self, Vec<Arc<Oidc>>), ConfigError> {
        let watched = WatchedFiles::new("authentication configuration", [path]);
        let loaded = AuthenticationConfiguration::load(path, &config.service_account_issuer)?;
        let file = AuthenticationFile { watched, anonymous: loaded.anonymous.clone() };
        let issuers = file.issuers(config, loaded)?;
        Ok((file, issuers))
    }

    /// Returns the issuers of the file's new content.
    pub(super) fn reload(&self, config: &Config, text: &[u8]) -> Result<Vec<Arc<Oidc>>, ConfigError> {
        self.issuers(config, AuthenticationConfiguration::parse(text, &config.service_account_issuer)?)
    }

    fn issuers(&self, config: &Config, loaded: AuthenticationConfiguration) -> Result<Vec<Arc<Oidc>>, ConfigError> {
        if loaded.anonymous != self.anonymous {
            let reason = "anonymous: Forbidden: changed from initial configuration file";
            return Err(ConfigError::Invalid(reason.to_owned()));
        }
        check_anonymous(config, loaded.anonymous.as_ref())?;
        loaded.jwt.iter().try_for_each(|issuer| check_issuer(config, issuer))?;
        loaded.jwt.into_iter().map(|spec| Oidc::new(spec).map(Arc::new)).collect()
    }
}

fn check_anonymous(config: &Config, anonymous: Option<&AnonymousSpec>) -> Result<(), ConfigError> {
    const REASON: &str =
        "--anonymous-auth flag cannot be set when anonymous field is configured in authentication configuration file";

    let has_flag = config.is_given("anonymous-auth") || !config.anonymous_auth;
    if has_flag && anonymous.is_some() {
        return Err(ConfigError::Invalid(format!("anonymous: Forbidden: {REASON}")));
    }
    Ok(())
}

fn check_issuer(config: &Config, issuer: &JwtSpec) -> Result<(), ConfigError> {
    if issuer.network.is_some() && config.backends.egress_selector_config_file.is_none() {
        let reason = format!("the egressSelectorType of {} needs --egress-selector-config-file", issuer.issuer_url);
        return Err(ConfigError::Invalid(reason));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(body: &str) -> String {
        format!("apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\n{body}")
    }

    fn load(config: &Config, body: &str) -> Result<AuthenticationFile, ConfigError> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), text(body)).unwrap();
        AuthenticationFile::load(config, file.path()).map(|(file, _)| file)
    }

    fn error_message<T>(result: Result<T, ConfigError>) -> String {
        result.map(drop).unwrap_err().to_string()
    }

    #[test]
    fn a_reload_cannot_change_anonymous_access() {
        let config = Config::default();
        let settings = [
            "",
            "anonymous: {enabled: false}",
            "anonymous: {enabled: true}",
            "anonymous: {enabled: true, conditions: [{path: /livez}]}",
            "anonymous: {enabled: true, conditions: [{path: /livez}, {path: /api}]}",
        ];

        for first in settings {
            let file = load(&config, first).unwrap();
            for next in settings {
                let reloaded = file.reload(&config, text(&format!("jwt: []\n{next}")).as_bytes());
                assert_eq!(reloaded.is_ok(), next == first, "from {first:?} to {next:?}");
            }
        }
    }

    #[test]
    fn the_file_cannot_configure_anonymous_access_beside_the_flag() {
        for anonymous_auth in [true, false] {
            let mut config = Config { anonymous_auth, ..Config::default() };
            config.observability.process.given_flags.insert("anonymous-auth".to_owned());
            for body in ["anonymous: {enabled: true}", "anonymous: {enabled: false}"] {
                let error = error_message(load(&config, body));
                assert!(error.contains("--anonymous-auth flag cannot be set"), "{error}");
            }
            assert!(load(&config, "jwt: []").is_ok());
        }
    }

    #[test]
    fn an_issuer_cannot_select_a_network_without_an_egress_selector() {
        let body = "jwt: [{issuer: {url: 'https://issuer.example', audiences: [a], egressSelectorType: cluster},
                    claimMappings: {username: {claim: sub, prefix: ''}}}]";
        let error = error_message(load(&Config::default(), body));
        assert!(error.contains("needs --egress-selector-config-file"), "{error}");
    }
}
