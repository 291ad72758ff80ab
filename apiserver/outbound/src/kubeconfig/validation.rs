//! Refuses the kubeconfigs that client-go refuses, and logs the fields that are ignored. Upstream: `ConfirmUsable` and
//! the transport's checks.

use std::path::Path;

use anyhow::{bail, ensure};
use kuorum_schema::{Value, json};

use super::shape::Ignored;

/// The fields that are read.
fn shape() -> Value {
    let cluster = json!({
        "server": "", "tls-server-name": "", "certificate-authority": "", "certificate-authority-data": "",
        "insecure-skip-tls-verify": false, "proxy-url": "", "disable-compression": false,
        "extensions": [{"name": "", "extension": null}],
    });

    let user = json!({
        "client-certificate": "", "client-certificate-data": "", "client-key": "", "client-key-data": "",
        "token": "", "tokenFile": "", "username": "", "password": "", "exec": null,
        "as": "", "as-uid": "", "as-groups": [""], "as-user-extra": null,
    });
    json!({
        "apiVersion": "", "kind": "", "current-context": "",
        "contexts": [{"name": "", "context": {"cluster": "", "user": ""}}],
        "clusters": [{"name": "", "cluster": cluster}],
        "users": [{"name": "", "user": user}],
    })
}

/// Checks the whole file, including the entries that are not in use.
pub fn check_document(document: &Value) -> anyhow::Result<()> {
    let Ignored { unknown, mistyped } = Ignored::find(document, &shape());
    // kubectl writes `preferences: {}` into every file.
    for (path, _) in unknown.iter().filter(|(_, value)| !is_empty(value)) {
        tracing::warn!("the field {path} of a kubeconfig is ignored");
    }
    if let Some(path) = mistyped.first() {
        bail!("{path} has the wrong type");
    }

    for (field, expected) in [("apiVersion", "v1"), ("kind", "Config")] {
        ensure!(is_empty(&document[field]) || document[field] == expected, "{field} must be {expected}");
    }

    for list in ["clusters", "contexts", "users"] {
        let mut names = Vec::new();
        for name in document[list].as_array().into_iter().flatten().map(|entry| &entry["name"]) {
            ensure!(!names.contains(&name), "{list} has the name {name} twice");
            names.push(name);
        }
    }
    Ok(())
}

fn is_empty(value: &Value) -> bool {
    value.is_null()
        || *value == ""
        || value.as_object().is_some_and(|fields| fields.is_empty())
        || value.as_array().is_some_and(Vec::is_empty)
}

/// Returns the first contradiction within a cluster or a user.
pub fn conflict(cluster: &Value, user: &Value, directory: &Path) -> Option<&'static str> {
    let has_ca_file = !is_empty(&cluster["certificate-authority"]);
    let has_ca_data = !is_empty(&cluster["certificate-authority-data"]);
    let skips_verification = cluster["insecure-skip-tls-verify"] == true;
    let has = |field: &str| !is_empty(&user[field]);
    let lacks_token_file =
        has("tokenFile") && user["tokenFile"].as_str().is_some_and(|file| !directory.join(file).exists());

    let rules = [
        (has_ca_file && has_ca_data, "certificate-authority conflicts with certificate-authority-data"),
        ((has_ca_file || has_ca_data) && skips_verification, "a CA conflicts with insecure-skip-tls-verify"),
        (
            has("client-certificate") && has("client-certificate-data"),
            "client-certificate conflicts with client-certificate-data",
        ),
        (has("client-key") && has("client-key-data"), "client-key conflicts with client-key-data"),
        (
            (has("token") || has("tokenFile")) && (has("username") || has("password")),
            "username and password conflict with a token",
        ),
        (lacks_token_file && !has("token"), "tokenFile does not exist"),
        (
            !has("as") && (has("as-uid") || has("as-groups") || has("as-user-extra")),
            "as-uid, as-groups and as-user-extra need as",
        ),
    ];
    rules.into_iter().find_map(|(is_broken, reason)| is_broken.then_some(reason))
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_testing::log::logged;
    use kuorum_apiserver_testing::settings::assert_fields_have_effects;

    use super::*;
    use crate::kubeconfig::{Kubeconfig, Token, exec_cluster_info};

    fn text(cluster: &str, user: &str) -> String {
        format!(
            "apiVersion: v1
kind: Config
current-context: a
contexts: [{{name: a, context: {{cluster: b, user: c}}}}]
clusters: [{{name: b, cluster: {{server: 'https://a', {cluster}}}}}]
users: [{{name: c, user: {{{user}}}}}]"
        )
    }

    #[test]
    fn every_field_has_an_effect() {
        let examples = [
            text("certificate-authority: a, tls-server-name: a", "client-certificate: a, client-key: a, token: a"),
            text(
                "certificate-authority-data: YQ==",
                "client-certificate-data: YQ==, client-key-data: YQ==, tokenFile: /",
            ),
            text("insecure-skip-tls-verify: true, proxy-url: 'http://a'", "username: a, password: a"),
            text("disable-compression: true", "as: a, as-uid: a, as-groups: [a], as-user-extra: {a: [b]}"),
            text(
                "extensions: [{name: client.authentication.k8s.io/exec, extension: a}]",
                "exec: {apiVersion: client.authentication.k8s.io/v1beta1, command: a}",
            ),
        ];
        // The file's type is only checked.
        let mut settings = shape();
        let fields = settings.as_object_mut().unwrap();
        fields.retain(|name, _| !["apiVersion", "kind"].contains(&name.as_str()));

        assert_fields_have_effects(&settings, &examples.each_ref().map(String::as_str), |document| {
            let config = Kubeconfig::parse(document.to_string().as_bytes(), Path::new("")).ok()?;
            let token = if let Some(Token::Text(token)) = &config.token {
                token.as_str()
            } else {
                ""
            };
            Some(format!("{config:?} {token} {}", exec_cluster_info(&document["clusters"][0]["cluster"], None)))
        });
    }

    #[test]
    fn ignored_fields_are_logged_without_their_values() {
        let log =
            |cluster, user| logged(|| Kubeconfig::parse(text(cluster, user).as_bytes(), Path::new("")).unwrap()).1;
        for (cluster, user, warning) in [
            ("certificate-authorty: a", "", "clusters[0].cluster.certificate-authorty of a kubeconfig is ignored"),
            ("", "Token: secret", "users[0].user.Token"),
        ] {
            let log = log(cluster, user);
            assert!(log.contains(warning) && !log.contains("secret"), "{warning}: {log}");
        }
        assert_eq!(log("certificate-authority: a", "token: a, extensions: []"), "");
    }

    #[test]
    fn what_client_go_refuses_is_refused() {
        for (text, reason) in [
            (text("insecure-skip-tls-verify: 'true'", ""), "has the wrong type"),
            (text("certificate-authority: a, insecure-skip-tls-verify: true", ""), "a CA conflicts"),
            (text("", "token: secret, username: a"), "conflict with a token"),
            (text("", "tokenFile: /nonexistent"), "does not exist"),
            (text("", "as-groups: [a]"), "need as"),
            (text("", "").replace("kind: Config", "kind: Pod"), "kind must be Config"),
            (text("", "").replace("apiVersion: v1", "apiVersion: v2"), "apiVersion must be v1"),
            (text("", "").replace("users: [", "users: [{name: c}, "), "has the name \"c\" twice"),
        ] {
            let error = Kubeconfig::parse(text.as_bytes(), Path::new("")).unwrap_err().to_string();
            assert!(error.contains(reason) && !error.contains("secret"), "{reason}: {error}");
        }
    }
}
