//! Reports the fields of a kubeconfig that are ignored, and the errors that only kube-apiserver refuses. Upstream:
//! `ConfirmUsable` and the transport's checks in client-go.

use std::path::Path;

use kuorum_schema::{Value, json};

use crate::shape::Ignored;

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

/// `cluster` and `users` are the entries of `document` that are in use.
pub fn log<'a>(document: &Value, cluster: &Value, users: impl IntoIterator<Item = &'a Value>, directory: &Path) {
    let Ignored { unknown, mistyped } = Ignored::find(document, &shape());
    // kubectl writes `preferences: {}` into every file.
    for (path, _) in unknown.iter().filter(|(_, value)| !is_empty(value)) {
        tracing::warn!("the field {path} of a kubeconfig is ignored");
    }

    let mut errors: Vec<_> = mistyped
        .iter()
        .map(|path| format!("{path} has the wrong type, and is ignored"))
        .collect();
    errors.extend(document_errors(document));

    let of_users = users.into_iter().flat_map(|user| user_errors(user, directory));
    errors.extend(cluster_errors(cluster).into_iter().chain(of_users).flatten().map(str::to_owned));
    for error in errors {
        tracing::warn!("kube-apiserver would refuse this kubeconfig: {error}");
    }
}

fn is_empty(value: &Value) -> bool {
    value.is_null()
        || *value == ""
        || value.as_object().is_some_and(|fields| fields.is_empty())
        || value.as_array().is_some_and(Vec::is_empty)
}

fn document_errors(document: &Value) -> Vec<String> {
    let mut errors = Vec::new();
    for (field, expected) in [("apiVersion", "v1"), ("kind", "Config")] {
        if !is_empty(&document[field]) && document[field] != expected {
            errors.push(format!("{field} is ignored, and must be {expected}"));
        }
    }

    for list in ["clusters", "contexts", "users"] {
        let names: Vec<_> = document[list]
            .as_array()
            .into_iter()
            .flatten()
            .map(|entry| &entry["name"])
            .collect();
        let repeated = names.iter().enumerate().filter(|(index, name)| names[..*index].contains(name));
        errors.extend(repeated.map(|(_, name)| format!("{list} has the name {name} twice")));
    }
    errors
}

fn cluster_errors(cluster: &Value) -> [Option<&'static str>; 2] {
    let [file, data] = ["certificate-authority", "certificate-authority-data"].map(|field| !is_empty(&cluster[field]));
    [
        (file && data).then_some("certificate-authority is ignored beside certificate-authority-data"),
        ((file || data) && cluster["insecure-skip-tls-verify"] == true)
            .then_some("the certificate authority is ignored, because insecure-skip-tls-verify is set"),
    ]
}

fn user_errors(user: &Value, directory: &Path) -> [Option<&'static str>; 5] {
    let has = |field: &str| !is_empty(&user[field]);
    let lacks_token_file = user["tokenFile"].as_str().is_some_and(|file| !directory.join(file).exists());
    [
        (has("client-certificate") && has("client-certificate-data"))
            .then_some("client-certificate is ignored beside client-certificate-data"),
        (has("client-key") && has("client-key-data")).then_some("client-key is ignored beside client-key-data"),
        ((has("token") || has("tokenFile")) && (has("username") || has("password")))
            .then_some("username and password are ignored beside a token"),
        (lacks_token_file && !has("token")).then_some("tokenFile does not exist"),
        (!has("as") && (has("as-uid") || has("as-groups") || has("as-user-extra")))
            .then_some("as-uid, as-groups and as-user-extra need as"),
    ]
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
        assert_fields_have_effects(&shape(), &examples.each_ref().map(String::as_str), |document| {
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
    fn ignored_fields_and_tolerated_errors_are_logged() {
        let log =
            |cluster, user| logged(|| Kubeconfig::parse(text(cluster, user).as_bytes(), Path::new("")).unwrap()).1;
        for (cluster, user, warning) in [
            ("certificate-authorty: a", "", "clusters[0].cluster.certificate-authorty of a kubeconfig is ignored"),
            ("insecure-skip-tls-verify: 'true'", "", "has the wrong type"),
            ("certificate-authority: a, insecure-skip-tls-verify: true", "", "the certificate authority is ignored"),
            ("", "token: secret, username: a", "ignored beside a token"),
            ("", "tokenFile: /nonexistent", "does not exist"),
            ("", "as-groups: [a]", "need as"),
            ("", "Token: secret", "users[0].user.Token"),
        ] {
            let log = log(cluster, user);
            assert!(log.contains(warning) && !log.contains("secret"), "{warning}: {log}");
        }
        assert_eq!(log("certificate-authority: a", "token: a, extensions: []"), "");
    }
}
