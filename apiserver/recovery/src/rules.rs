//! What a recovery knows about built-in kinds: which objects it leaves out, and in which order it creates the others.

use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::batch_v1::{Job, JobCondition};
use kuorum_schema::api::core_v1::{Pod, ServiceAccount};

use crate::resources::{CRDS, NAMESPACES, ObjectId};

const RECREATED: &str = "a controller recreates it";
const FINISHED: &str = "it had finished, and would run again";

/// Returns whether a resource holds state, as opposed to a log of what happened to objects that are gone.
pub(crate) fn is_state(resource: &str) -> bool {
    resource != "events"
}

/// Returns why an object is not recovered. Only its controller can keep out an object that the user has named.
///
/// What an operator owns is recovered, except for pods: it would recreate a Secret with another password.
pub(crate) fn reason_to_leave_out(id: &ObjectId, object: &Value, is_named: bool) -> Option<&'static str> {
    let controller = object_meta(object).owner_references().iter().find(|owner| owner.controller() == Some(true));
    let has_finished =
        |condition: &JobCondition| matches!((condition.r#type(), condition.status()), ("Complete" | "Failed", "True"));
    let label = |name: &str| object_meta(object).labels().get(name);
    match (id.resource.as_str(), controller.map(|owner| owner.kind())) {
        ("pods" | "controllerrevisions.apps" | "endpointslices.discovery.k8s.io", Some(_))
        | ("replicasets.apps", Some("Deployment"))
        | ("jobs.batch", Some("CronJob")) => Some(RECREATED),
        _ if is_named => None,
        ("pods", _) if matches!(Pod::of(object).status().phase(), "Succeeded" | "Failed") => Some(FINISHED),
        ("jobs.batch", _) if Job::of(object).status().conditions().iter().any(has_finished) => Some(FINISHED),
        ("leases.coordination.k8s.io", _) => Some("its holder recreates it"),
        ("configmaps", _) if id.name == "kube-root-ca.crt" => Some(RECREATED),
        ("endpoints", _) if label("endpoints.kubernetes.io/managed-by") == Some("endpoint-controller") => {
            Some(RECREATED)
        }
        _ => is_blank_default_account(id, object).then_some(RECREATED),
    }
}

/// Returns whether an object is the ServiceAccount `default` as the controller creates it in each namespace.
pub(crate) fn is_blank_default_account(id: &ObjectId, object: &Value) -> bool {
    let account = ServiceAccount::of(object);
    (id.resource.as_str(), id.name.as_str()) == ("serviceaccounts", "default")
        && account.metadata().labels().is_empty()
        && account.metadata().annotations().is_empty()
        && account.secrets().is_empty()
        && account.image_pull_secrets().is_empty()
        && account.automount_service_account_token().is_none()
}

/// Returns the earliest wave in which the objects of a resource are created.
pub(crate) fn earliest_wave(resource: &str) -> usize {
    match resource {
        CRDS => 0,
        NAMESPACES => 1,
        // The token controller deletes a token's Secret without its account, and a binding is checked against its role.
        "serviceaccounts" | "roles.rbac.authorization.k8s.io" | "clusterroles.rbac.authorization.k8s.io" => 2,
        // Pods read these when they are admitted or start, and must not run before their network policies exist.
        "secrets"
        | "configmaps"
        | "persistentvolumeclaims"
        | "services"
        | "limitranges"
        | "rolebindings.rbac.authorization.k8s.io"
        | "networkpolicies.networking.k8s.io" => 3,
        // A new quota rejects all objects until a controller has counted them, and so may a webhook without its pods.
        "resourcequotas"
        | "mutatingwebhookconfigurations.admissionregistration.k8s.io"
        | "validatingwebhookconfigurations.admissionregistration.k8s.io" => usize::MAX / 2,
        _ => 4,
    }
}
