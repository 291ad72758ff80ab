//! Every verb of every built-in resource and subresource needs exactly its own permission.

use http::{Method, Request};
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::Payload;
use kuorum_kinds::descriptor::Scope;
use kuorum_schema::Value;

use crate::authorization::{grant, rule};
use crate::harness::{MERGE, Server};

/// One (resource, verb) pair of the permission matrix.
struct Permission {
    group: String,
    /// `pods`, `pods/log`
    resource: String,
    verb: &'static str,
    path: String,
}

/// Returns every verb of every built-in resource and subresource.
fn all_permissions(server: &Server) -> Vec<Permission> {
    let served = server.app.kinds.load();
    let mut permissions = Vec::new();
    for kind in served.registry.iter() {
        let descriptor = &kind.descriptor;
        let base = if descriptor.group.is_empty() {
            "/api/v1".to_owned()
        } else {
            format!("/apis/{}", kind.api_version)
        };

        let scope = if descriptor.scope == Scope::Namespaced {
            "/namespaces/default"
        } else {
            ""
        };
        let collection = format!("{base}{scope}/{}", descriptor.plural);

        for verb in descriptor.verbs.iter().map(|verb| verb.as_str()) {
            let path = match verb {
                "list" | "create" => collection.clone(),
                // A real deletecollection would remove the roles that this test needs.
                "deletecollection" => format!("{collection}?dryRun=All"),
                "watch" => format!("{collection}?watch=1"),
                _ => format!("{collection}/x"),
            };
            permissions.push(Permission {
                group: descriptor.group.into(),
                resource: descriptor.plural.into(),
                verb,
                path,
            });
        }

        for sub in descriptor.subresources {
            for verb in sub.verbs.iter().map(|verb| verb.as_str()) {
                let resource = format!("{}/{}", descriptor.plural, sub.name);
                permissions.push(Permission {
                    group: descriptor.group.into(),
                    resource,
                    verb,
                    path: format!("{collection}/x/{}", sub.name),
                });
            }
        }
    }
    permissions
}

/// Returns whether authorization denied the request: a 403 with the authorizer's message. Watch bodies are not read.
async fn is_denied(server: &Server, user: &str, permission: &Permission) -> bool {
    let method = match permission.verb {
        "create" => Method::POST,
        "update" => Method::PUT,
        "patch" => Method::PATCH,
        "delete" | "deletecollection" => Method::DELETE,
        _ => Method::GET,
    };

    let request = Request::builder()
        .method(method)
        .uri(&permission.path)
        .header("authorization", "Bearer admin-token")
        .header("impersonate-user", user)
        .header("content-type", if permission.verb == "patch" { MERGE } else { "application/json" })
        // A DELETE with a body ignores its query parameters.
        .body(Payload::from(bytes::Bytes::from(if permission.verb.starts_with("delete") { "" } else { "{}" })))
        .unwrap();

    let connection = ClientConnection::new(([127, 0, 0, 1], 1234).into(), Vec::new());
    let response = server.app.handle(connection.into(), request).await;
    if response.status() != 403 {
        return false;
    }

    let body = response.into_body().collect().await.unwrap().to_bytes();
    let status: Value = serde_json::from_slice(&body).unwrap();
    let scope = match permission.path.strip_prefix("/api/v1/namespaces/x") {
        // A Namespace is authorized within its own namespace.
        Some(_) => "in the namespace \"x\"",
        None if permission.path.contains("/namespaces/default/") => "in the namespace \"default\"",
        None => "at the cluster scope",
    };
    let expected_text = format!(
        "User \"{user}\" cannot {} resource \"{}\" in API group \"{}\" {scope}",
        permission.verb, permission.resource, permission.group
    );

    // A 403 from admission has a different message.
    let message = status["message"].as_str().unwrap();
    assert!(
        message.ends_with(&expected_text) || !message.contains(&format!("User \"{user}\" cannot")),
        "{expected_text}: {status}"
    );
    message.ends_with(&expected_text)
}

#[tokio::test]
async fn every_verb_of_every_resource_needs_exactly_its_permission() {
    let server = Server::start().await;
    let permissions = all_permissions(&server);
    assert!(permissions.len() > 500, "{} permissions", permissions.len());
    // Every user may create self-subject reviews.
    let is_open =
        |permission: &Permission| permission.verb == "create" && permission.resource.starts_with("selfsubject");
    assert_eq!(permissions.iter().filter(|permission| is_open(permission)).count(), 3);

    for (i, permission) in permissions.iter().enumerate() {
        if is_open(permission) {
            assert!(!is_denied(&server, "nobody", permission).await, "{}", permission.path);
            continue;
        }
        let case = format!("{} {} ({})", permission.verb, permission.resource, permission.path);
        let user = format!("user-{i}");
        assert!(is_denied(&server, "nobody", permission).await, "{case} is open to everybody");

        grant(&server, &user, &[rule(&[permission.verb], &permission.group, &[&permission.resource])]).await;
        assert!(!is_denied(&server, &user, permission).await, "{case} is denied despite the permission");

        // The permission must not extend to the next entry of the matrix.
        let next = &permissions[(i + 1) % permissions.len()];
        let same =
            (&next.group, &next.resource, next.verb) == (&permission.group, &permission.resource, permission.verb);
        assert!(
            same || is_open(next) || is_denied(&server, &user, next).await,
            "{case} also allows {} {}",
            next.verb,
            next.resource
        );
    }
}
