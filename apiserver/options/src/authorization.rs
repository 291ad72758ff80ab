//! Authorization options, in addition to `--authorization-mode` in [`super::Config`].

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use kuorum_auth::authz::config::{Mode, WebhookMode, load};
use kuorum_auth::authz::webhook::Settings;

use crate::{ConfigError, parse_duration};

/// Settings of authorizers. `Default` is every flag's default.
#[derive(Args, Clone, Debug)]
#[command(next_help_heading = "Authorization")]
pub struct AuthorizationOptions {
    /// AuthorizationConfiguration file (YAML) with the ordered list of authorizers. Replaces --authorization-mode.
    /// Reloaded when it changes.
    #[arg(long, value_name = "FILE")]
    pub authorization_config: Option<PathBuf>,
    /// Policy file for --authorization-mode=ABAC, with one JSON object per line.
    #[arg(long, value_name = "FILE")]
    pub authorization_policy_file: Option<PathBuf>,
    /// Kubeconfig file of the webhook for --authorization-mode=Webhook.
    #[arg(long, value_name = "FILE")]
    pub authorization_webhook_config_file: Option<PathBuf>,
    /// API version of the SubjectAccessReviews sent to the authorization webhook: v1 or v1beta1.
    #[arg(long, default_value = "v1beta1")]
    pub authorization_webhook_version: String,
    /// Cache lifetime of "allowed" responses from the authorization webhook.
    #[arg(long, value_name = "DURATION", default_value = "5m0s", value_parser = parse_duration)]
    pub authorization_webhook_cache_authorized_ttl: Duration,
    /// Cache lifetime of "not allowed" responses from the authorization webhook.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    pub authorization_webhook_cache_unauthorized_ttl: Duration,
}

impl Default for AuthorizationOptions {
    fn default() -> Self {
        super::defaults()
    }
}

/// The modes used when neither `--authorization-mode` nor a configuration file is given.
pub const DEFAULT_MODES: [&str; 2] = ["Node", "RBAC"];

const FLAG: &str = "authorization-mode";

impl AuthorizationOptions {
    /// Returns the modes from the configuration file or the flags. An empty `flag` selects the default.
    pub fn modes(&self, flag: &[String]) -> Result<Vec<Mode>, ConfigError> {
        self.validate(flag)?;
        if let Some(path) = &self.authorization_config {
            let modes = load(path, self.authorization_policy_file.as_deref());
            return modes.map_err(ConfigError::load("authorization-config"));
        }

        let default: Vec<String> = DEFAULT_MODES.iter().map(|mode| (*mode).to_owned()).collect();
        let names = if flag.is_empty() { &default } else { flag };
        names.iter().map(|name| self.mode(name)).collect()
    }

    fn mode(&self, name: &str) -> Result<Mode, ConfigError> {
        Ok(match name {
            "AlwaysAllow" => Mode::AlwaysAllow,
            "AlwaysDeny" => Mode::AlwaysDeny,
            "Node" => Mode::Node,
            "RBAC" => Mode::Rbac,
            "ABAC" => Mode::Abac(self.authorization_policy_file.clone().unwrap_or_default()),
            "Webhook" => Mode::Webhook(Box::new(WebhookMode {
                name: "webhook".to_owned(),
                kubeconfig: self.authorization_webhook_config_file.clone().unwrap_or_default(),
                settings: Settings {
                    version: if self.authorization_webhook_version == "v1" {
                        "v1"
                    } else {
                        "v1beta1"
                    },
                    authorized_ttl: self.authorization_webhook_cache_authorized_ttl,
                    unauthorized_ttl: self.authorization_webhook_cache_unauthorized_ttl,
                    ..Settings::default()
                },
                conditions: Vec::new(),
            })),
            other => return Err(invalid(FLAG, format!("{other:?} is not a valid mode"))),
        })
    }

    /// Validates the flags that require or exclude each other.
    pub fn validate(&self, modes: &[String]) -> Result<(), ConfigError> {
        let has = |mode: &str| modes.iter().any(|m| m == mode);
        let webhook = self.authorization_webhook_config_file.is_some();
        if self.authorization_config.is_some() {
            if !modes.is_empty() || webhook {
                let reason =
                    "can not be specified when --authorization-mode or --authorization-webhook-* flags are defined";
                return Err(invalid("authorization-config", reason.to_owned()));
            }
            return Ok(());
        }

        for (i, mode) in modes.iter().enumerate() {
            self.mode(mode)?;
            if modes[..i].contains(mode) {
                return Err(invalid(FLAG, format!("has mode {mode:?} specified more than once")));
            }
        }

        if !matches!(self.authorization_webhook_version.as_str(), "v1" | "v1beta1") {
            let reason = format!("unknown version {:?}", self.authorization_webhook_version);
            return Err(invalid("authorization-webhook-version", reason));
        }

        let pairs = [
            ("ABAC", self.authorization_policy_file.is_some(), "authorization-policy-file"),
            ("Webhook", webhook, "authorization-webhook-config-file"),
        ];
        for (mode, given, flag) in pairs {
            if has(mode) && !given {
                return Err(invalid(FLAG, format!("{mode} needs --{flag}")));
            }
            if given && !has(mode) {
                return Err(invalid(flag, format!("cannot be used without mode {mode}")));
            }
        }
        Ok(())
    }
}

fn invalid(flag: &'static str, reason: String) -> ConfigError {
    ConfigError::Invalid { flag, reason }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflicting_flags_are_rejected() {
        let file = || Some(PathBuf::from("/f"));
        let options = AuthorizationOptions::default;
        for (given, modes, reason) in [
            (options(), &["Node", "RBAC"][..], None),
            (options(), &[], None),
            (options(), &["Gnome"], Some("\"Gnome\" is not a valid mode")),
            (options(), &["RBAC", "RBAC"], Some("has mode \"RBAC\" specified more than once")),
            (options(), &["ABAC"], Some("ABAC needs --authorization-policy-file")),
            (options(), &["Webhook"], Some("Webhook needs --authorization-webhook-config-file")),
            (AuthorizationOptions { authorization_policy_file: file(), ..options() }, &["ABAC"], None),
            (
                AuthorizationOptions { authorization_policy_file: file(), ..options() },
                &["RBAC"],
                Some("cannot be used without mode ABAC"),
            ),
            (AuthorizationOptions { authorization_config: file(), ..options() }, &[], None),
            (
                AuthorizationOptions { authorization_config: file(), ..options() },
                &["RBAC"],
                Some("can not be specified when --authorization-mode or --authorization-webhook-* flags are defined"),
            ),
            (
                AuthorizationOptions { authorization_webhook_version: "v2".into(), ..options() },
                &[],
                Some("unknown version \"v2\""),
            ),
        ] {
            let modes: Vec<String> = modes.iter().map(|m| m.to_string()).collect();
            let actual = match given.validate(&modes) {
                Ok(()) => None,
                Err(ConfigError::Invalid { reason, .. }) => Some(reason),
                Err(error) => panic!("{error}"),
            };
            assert_eq!(actual.as_deref(), reason, "{given:?} {modes:?}");
        }

        let names: Vec<&str> = options().modes(&[]).unwrap().iter().map(Mode::name).collect();
        assert_eq!(names, DEFAULT_MODES);
    }
}
