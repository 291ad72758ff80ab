//! Loads the AuthenticationConfiguration, and checks it against the flags. Startup and reloads share these checks.

use std::path::Path;
use std::sync::Arc;

use kuorum_apiserver_options::Config;
use kuorum_auth::authn::oidc::{
    AnonymousSpec, AuthenticationConfiguration, ClaimRule, ConfigError, JwtSpec, Mapping, Oidc,
};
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

/// kube-apiserver refuses the flag beside the field. That is an error here only if the field overrides a `false`.
fn check_anonymous(config: &Config, anonymous: Option<&AnonymousSpec>) -> Result<(), ConfigError> {
    const REASON: &str =
        "--anonymous-auth flag cannot be set when anonymous field is configured in authentication configuration file";

    let Some(anonymous) = anonymous else { return Ok(()) };
    if anonymous.enabled && !config.anonymous_auth {
        return Err(ConfigError::Invalid(format!("anonymous: Forbidden: {REASON}")));
    }

    if config.is_given("anonymous-auth") {
        tracing::warn!("kube-apiserver would refuse this authentication configuration: {REASON}; the file decides");
    }
    Ok(())
}

fn check_issuer(config: &Config, issuer: &JwtSpec) -> Result<(), ConfigError> {
    let url = &issuer.issuer_url;
    if let Some(flag) = dropped_restriction(config, issuer) {
        let reason =
            format!("--{flag} would not be enforced for {url}: move it into the file, which replaces the flag");
        return Err(ConfigError::Invalid(reason));
    }

    if issuer.network.is_some() && config.backends.egress_selector_config_file.is_none() {
        tracing::warn!(
            "kube-apiserver would refuse this authentication configuration: the egressSelectorType of {url} is ignored \
             without --egress-selector-config-file"
        );
    }
    Ok(())
}

/// Returns an `--oidc-*` flag that restricts tokens or their users, if the issuer lacks that restriction.
fn dropped_restriction(config: &Config, issuer: &JwtSpec) -> Option<&'static str> {
    let flags = &config.authentication;
    let has_rule = |required: (&str, &str)| {
        let is_same = |rule: &ClaimRule| match rule {
            ClaimRule::Required { claim, value } => (claim.as_str(), value.as_str()) == required,
            _ => false,
        };
        issuer.claim_rules.iter().any(is_same)
    };

    let has_prefix = |mapping: Option<&Mapping>, required: &str| {
        required.is_empty() || matches!(mapping, Some(Mapping::Claim { prefix, .. }) if prefix == required)
    };
    let username_prefix = if flags.oidc_username_prefix == "-" {
        ""
    } else {
        &flags.oidc_username_prefix
    };

    let has_algorithms = issuer
        .signing_algorithms
        .iter()
        .all(|name| flags.oidc_signing_algs.contains(name));

    let restrictions = [
        ("oidc-required-claim", flags.required_claims().all(has_rule)),
        ("oidc-username-prefix", has_prefix(Some(&issuer.mappings.username), username_prefix)),
        ("oidc-groups-prefix", has_prefix(issuer.mappings.groups.as_ref(), &flags.oidc_groups_prefix)),
        ("oidc-signing-algs", has_algorithms || !config.is_given("oidc-signing-algs")),
        ("oidc-ca-file", flags.oidc_ca_file.is_none() || issuer.certificate_authority.is_some()),
    ];
    restrictions
        .into_iter()
        .find(|(_, is_enforced)| !is_enforced)
        .map(|(flag, _)| flag)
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
    fn the_file_cannot_enable_the_anonymous_access_that_the_flag_disables() {
        let config = Config { anonymous_auth: false, ..Config::default() };
        for body in ["anonymous: {enabled: true}", "anonymous: {enabled: true, conditions: [{path: /livez}]}"] {
            let error = error_message(load(&config, body));
            assert!(error.contains("--anonymous-auth flag cannot be set"), "{error}");
        }
        assert!(load(&config, "anonymous: {enabled: false}").is_ok());
    }

    #[test]
    fn the_file_cannot_drop_the_restriction_of_a_flag() {
        let issuer = "issuer: {url: 'https://issuer.example', audiences: [a]}";
        let lax = format!("jwt: [{{{issuer}, claimMappings: {{username: {{claim: sub, prefix: ''}}}}}}]");
        let strict = format!(
            "jwt: [{{{issuer}, claimValidationRules: [{{claim: team, requiredValue: a}}],
              claimMappings: {{username: {{claim: sub, prefix: 'o:'}}, groups: {{claim: groups, prefix: 'o:'}}}}}}]"
        );
        type Change = fn(&mut Config);

        let table: [(&str, Change, bool); 5] = [
            ("oidc-required-claim", |c| c.authentication.oidc_required_claim = vec!["team=a".to_owned()], true),
            ("oidc-username-prefix", |c| c.authentication.oidc_username_prefix = "o:".to_owned(), true),
            ("oidc-groups-prefix", |c| c.authentication.oidc_groups_prefix = "o:".to_owned(), true),
            ("oidc-ca-file", |c| c.authentication.oidc_ca_file = Some("ca.crt".into()), false),
            ("oidc-signing-algs", |c| c.authentication.oidc_signing_algs = vec!["ES256".to_owned()], false),
        ];

        for (flag, change, is_in_strict) in table {
            let mut config = Config::default();
            change(&mut config);
            config.observability.process.given_flags.insert(flag.to_owned());
            assert!(load(&config, &lax).err().is_some_and(|error| error.to_string().contains(flag)), "{flag}");
            assert_eq!(load(&config, &strict).is_ok(), is_in_strict, "{flag}");
            let without_issuers = load(&config, "jwt: []").unwrap();
            let error = error_message(without_issuers.reload(&config, text(&lax).as_bytes()));
            assert!(error.contains(&format!("--{flag} would not be enforced")), "{error}");
        }
    }
}
