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
    let mut errors: Vec<_> = mistyped.iter().map(|path| format!("{path} has the wrong type, and is ignored")).collect();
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
        let names: Vec<_> = document[list].as_array().into_iter().flatten().map(|entry| &entry["name"]).collect();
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
