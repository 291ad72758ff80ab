//! Loads the AuthenticationConfiguration, and checks it against the flags. Startup and reloads share these checks.

use std::path::Path;
use std::sync::Arc;

use kuorum_apiserver_options::Config;
use kuorum_auth::authn::oidc::{AnonymousSpec, AuthenticationConfiguration, ConfigError, Oidc};

use super::watched_file::WatchedFile;

/// The file of `--authentication-config`.
pub struct AuthenticationFile {
    pub(super) watched: WatchedFile,
    /// The file's setting at startup, which no reload may change.
    pub(super) anonymous: Option<AnonymousSpec>,
}

impl AuthenticationFile {
    /// Loads the file at startup, and returns it with its issuers.
    pub(super) fn load(config: &Config, path: &Path) -> Result<(Self, Vec<Arc<Oidc>>), ConfigError> {
        let watched = WatchedFile::new("authentication", path);
        let loaded = AuthenticationConfiguration::load(path, &config.service_account_issuer)?;
        let file = AuthenticationFile { watched, anonymous: loaded.anonymous.clone() };
        let issuers = file.issuers(loaded)?;
        Ok((file, issuers))
    }

    /// Returns the issuers of the file's new content.
    pub(super) fn reload(&self, config: &Config, text: &[u8]) -> Result<Vec<Arc<Oidc>>, ConfigError> {
        self.issuers(AuthenticationConfiguration::parse(text, &config.service_account_issuer)?)
    }

    fn issuers(&self, loaded: AuthenticationConfiguration) -> Result<Vec<Arc<Oidc>>, ConfigError> {
        if loaded.anonymous != self.anonymous {
            let reason = "anonymous: Forbidden: changed from initial configuration file";
            return Err(ConfigError::Invalid(reason.to_owned()));
        }
        loaded.jwt.into_iter().map(|spec| Oidc::new(spec).map(Arc::new)).collect()
    }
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
}
