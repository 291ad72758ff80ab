//! Validates bound tokens from the TokenRequest API, which reference a service account and optionally a pod, Secret or
//! node.

use kuorum_schema::request::user::User;

use super::claims::{Claims, Reference};
use super::names::{group_names, user_name};
use super::{ObjectDependencies, Verifier};
use crate::authn::objects::{Kind, ObjectInfo, object_info};
use crate::authn::{AuthnError, CREDENTIAL_ID};
use crate::jwt::{LEEWAY_SECONDS, TimeError, check_times, has_passed};

const POD_NAME: &str = "authentication.kubernetes.io/pod-name";
const POD_UID: &str = "authentication.kubernetes.io/pod-uid";
/// The user extra key for the node that the token is bound to.
pub const NODE_NAME: &str = "authentication.kubernetes.io/node-name";
const NODE_UID: &str = "authentication.kubernetes.io/node-uid";

fn invalidated() -> AuthnError {
    AuthnError::invalid("service account token has been invalidated")
}

/// Checks the token's times and that its objects still exist, and returns its user.
pub async fn validate(
    verifier: &Verifier,
    claims: &Claims,
    now: i64,
    dependencies: &mut ObjectDependencies,
    annotations: &mut Vec<(&'static str, String)>,
) -> Result<User, AuthnError> {
    check_times(now, claims.expires, claims.not_before, claims.issued).map_err(|error| {
        AuthnError::invalid(match error {
            TimeError::Expired => "service account token has expired",
            TimeError::NotValidYet => "service account token is not valid yet",
            TimeError::IssuedInTheFuture => "service account token is issued in the future",
        })
    })?;

    let private = &claims.kubernetes;
    let namespace = private.namespace.as_str();
    let account = &private.service_account;
    let info = find(verifier, Kind::ServiceAccount, namespace, account, dependencies).await?;
    let info = info.ok_or_else(|| AuthnError::invalid(format!("serviceaccounts {:?} not found", account.name)))?;
    if info.uid != account.uid {
        let text = format!("service account UID ({}) does not match claim ({})", info.uid, account.uid);
        return Err(AuthnError::invalid(text));
    }
    if is_deleted(&info, now) {
        return Err(AuthnError::invalid(format!("service account {namespace}/{} has been deleted", account.name)));
    }

    if let Some(secret) = &private.secret {
        check_bound_object(verifier, Kind::Secret, namespace, secret, now, dependencies).await?;
    }
    if let Some(pod) = &private.pod {
        check_bound_object(verifier, Kind::Pod, namespace, pod, now, dependencies).await?;
    } else if let Some(node) = &private.node {
        check_bound_object(verifier, Kind::Node, "", node, now, dependencies).await?;
    }

    let stale = private.warn_after.filter(|at| *at != 0 && now > *at);
    if let Some(at) = stale {
        let text = format!("subject: {}, seconds after warning threshold: {}", claims.subject, now - at);
        annotations.push(("authentication.k8s.io/stale-token", text));
    }
    match stale {
        Some(_) => metrics::counter!("serviceaccount_stale_tokens_total").increment(1),
        None => metrics::counter!("serviceaccount_valid_tokens_total").increment(1),
    }

    let mut user = User {
        name: user_name(namespace, &account.name),
        uid: account.uid.clone(),
        groups: group_names(namespace),
        ..User::default()
    };
    if !claims.id.is_empty() {
        user.extra.insert(CREDENTIAL_ID.to_owned(), vec![format!("JTI={}", claims.id)]);
    }

    for (reference, name, uid) in [(&private.pod, POD_NAME, POD_UID), (&private.node, NODE_NAME, NODE_UID)] {
        let Some(reference) = reference else { continue };
        for (key, value) in [(name, &reference.name), (uid, &reference.uid)] {
            if !value.is_empty() {
                user.extra.insert(key.to_owned(), vec![value.clone()]);
            }
        }
    }
    Ok(user)
}

/// Whether an object's deletion timestamp is older than the leeway. A pod's containers still use its token while they
/// are stopping.
fn is_deleted(object: &ObjectInfo, now: i64) -> bool {
    object
        .deleted_at
        .is_some_and(|at| has_passed(at, now.saturating_sub(LEEWAY_SECONDS)))
}

async fn find(
    verifier: &Verifier,
    kind: Kind,
    namespace: &str,
    reference: &Reference,
    dependencies: &mut ObjectDependencies,
) -> Result<Option<ObjectInfo>, AuthnError> {
    // A different UID may be stale, if the object was just recreated through another front-end.
    let object = verifier
        .look_up(kind, namespace, &reference.name, |o| object_info(o).uid != reference.uid)
        .await?;
    Ok(object.map(|object| {
        let info = object_info(&object);
        dependencies.add(kind, &object);
        info
    }))
}

async fn check_bound_object(
    verifier: &Verifier,
    kind: Kind,
    namespace: &str,
    reference: &Reference,
    now: i64,
    dependencies: &mut ObjectDependencies,
) -> Result<(), AuthnError> {
    let info = find(verifier, kind, namespace, reference, dependencies)
        .await?
        .ok_or_else(invalidated)?;

    if info.uid != reference.uid {
        let kind_name = match kind {
            Kind::Pod => "pod",
            Kind::Node => "node",
            Kind::Secret | Kind::ServiceAccount => "secret",
        };
        return Err(AuthnError::invalid(format!(
            "{kind_name} UID ({}) does not match service account {kind_name} ref claim ({})",
            info.uid, reference.uid
        )));
    }
    if is_deleted(&info, now) { Err(invalidated()) } else { Ok(()) }
}
