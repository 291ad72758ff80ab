//! Authenticates the bootstrap tokens with which nodes join. They have the form `<id>.<secret>` and are stored in
//! Secrets in `kube-system`.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_cache::Object;
use kuorum_schema::request::user::User;
use serde::Deserialize;

use super::objects::{Kind, Objects};
use super::{Authenticated, AuthnError, AuthnResult, constant_time_eq};

const NAMESPACE: &str = "kube-system";
const SECRET_NAME_PREFIX: &str = "bootstrap-token-";
const SECRET_TYPE: &str = "bootstrap.kubernetes.io/token";
const GROUP: &str = "system:bootstrappers";
const USER_PREFIX: &str = "system:bootstrap:";
const ID_CHARS: usize = 6;
const SECRET_CHARS: usize = 16;

/// The bootstrap token authenticator.
pub struct BootstrapAuthenticator {
    pub objects: Arc<Objects>,
}

#[derive(Deserialize, Default)]
struct Secret {
    #[serde(rename = "type", default)]
    kind: String,
    #[serde(default)]
    data: BTreeMap<String, String>,
}

impl Secret {
    fn text(&self, key: &str) -> String {
        let bytes = self.data.get(key).and_then(|v| STANDARD.decode(v).ok()).unwrap_or_default();
        String::from_utf8(bytes).unwrap_or_default()
    }
}

/// Splits a well-formed token into its ID and secret.
fn parse(token: &str) -> Option<(&str, &str)> {
    let (id, secret) = token.split_once('.')?;
    let is_valid =
        |text: &str, chars| text.len() == chars && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    (is_valid(id, ID_CHARS) && is_valid(secret, SECRET_CHARS)).then_some((id, secret))
}

impl BootstrapAuthenticator {
    /// Authenticates a token. The error names its ID, which is public.
    pub async fn authenticate(&self, token: &str, now: i64) -> AuthnResult {
        let Some((id, presented)) = parse(token) else { return Ok(None) };
        let name = format!("{SECRET_NAME_PREFIX}{id}");
        let secret = self.objects.read(Kind::Secret, NAMESPACE, &name).await?;

        let user = secret
            .ok_or("its secret does not exist")
            .and_then(|object| validate_secret(&object, id, presented, now));
        user.map(Some)
            .map_err(|reason| AuthnError::invalid(format!("bootstrap token {id}: {reason}")))
    }
}

fn validate_secret(object: &Object, id: &str, presented: &str, now: i64) -> Result<Authenticated, &'static str> {
    if object.deleting() {
        return Err("the secret is being deleted");
    }
    let secret: Secret = serde_json::from_slice(&object.json()).map_err(|_| "the secret is malformed")?;
    if secret.kind != SECRET_TYPE {
        return Err("the secret has the wrong type");
    }

    let stored = secret.text("token-secret");
    if stored.is_empty() || !constant_time_eq(stored.as_bytes(), presented.as_bytes()) {
        return Err("token-secret does not match");
    }
    if secret.text("token-id") != id {
        return Err("token-id does not match");
    }

    let expiration = secret.text("expiration");
    let expires = match expiration.as_str() {
        "" => None,
        text => match kuorum_schema::time::Timestamp::parse(text) {
            Ok(timestamp) if crate::jwt::has_passed(timestamp.seconds, now) => return Err("expired"),
            Ok(timestamp) => Some(timestamp.seconds),
            Err(_) => return Err("malformed expiration"),
        },
    };

    if secret.text("usage-bootstrap-authentication") != "true" {
        return Err("usage-bootstrap-authentication is not true");
    }

    let mut groups = vec![GROUP.to_owned()];
    for group in secret.text("auth-extra-groups").split(',').filter(|g| !g.is_empty()) {
        if !is_bootstrap_group(group) {
            return Err("invalid group in auth-extra-groups");
        }
        if !groups.iter().any(|g| g == group) {
            groups.push(group.to_owned());
        }
    }

    groups.sort();
    let user = User {
        name: format!("{USER_PREFIX}{id}"),
        groups,
        ..User::default()
    };
    Ok(Authenticated { expires, ..Authenticated::new(user.authenticated()) })
}

/// Whether a group is `system:bootstrappers:` followed by up to 256 lowercase letters, digits, `:` and `-`, ending in a
/// letter or digit.
fn is_bootstrap_group(group: &str) -> bool {
    let Some(rest) = group.strip_prefix("system:bootstrappers:") else {
        return false;
    };

    (1..=256).contains(&rest.len())
        && rest
            .bytes()
            .all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b':' || b == b'-')
        && rest.ends_with(|c: char| c.is_ascii_lowercase() || c.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_format_is_validated() {
        assert_eq!(parse("abcdef.0123456789abcdef"), Some(("abcdef", "0123456789abcdef")));
        for bad in
            ["", "abcdef", "abcdef.", "ABCDEF.0123456789abcdef", "abcdef.0123456789abcdeF", "abcde.0123456789abcdef0"]
        {
            assert_eq!(parse(bad), None, "{bad}");
        }
    }

    #[test]
    fn group_format_is_validated() {
        for good in ["system:bootstrappers:a", "system:bootstrappers:kubeadm:default-node-token"] {
            assert!(is_bootstrap_group(good), "{good}");
        }
        for bad in ["system:masters", "system:bootstrappers:", "system:bootstrappers:A", "system:bootstrappers:a-"] {
            assert!(!is_bootstrap_group(bad), "{bad}");
        }
    }
}
