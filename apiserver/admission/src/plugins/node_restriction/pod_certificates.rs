//! Restricts the PodCertificateRequests that a node can create. Signers put the identities in a request into the
//! certificate, so each must be that of a pod on the node. Upstream: `admitPodCertificateRequest`.

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::objects::fence;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::{PodCertificateRequest, PodCertificateRequestSpec as Spec};
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::changes::Change;
use kuorum_schema::request::Attributes;

use super::pods::{MIRROR_ANNOTATION, NODES, PODS};
use crate::lister::Lister;
use crate::{Review, references};

const ACCOUNTS: Lister = Lister("", "v1", "serviceaccounts");

pub async fn admit_create(review: &Review<'_>, node: &str, request: &PodCertificateRequest) -> Result<(), ApiError> {
    let spec = request.spec();
    if spec.node_name() != node {
        let named = spec.node_name();
        let reason =
            format!("PodCertificateRequest.Spec.NodeName={named:?}, which is not the requesting node {node:?}");
        return Err(review.forbidden_for(request, reason));
    }

    let pod = match named_pod(review, request) {
        Ok(pod) => pod,
        // The kubelet may have learned of the pod from a front-end whose cache is ahead of this one.
        Err(_) => {
            fence(review.request.app, review.request.deadline).await?;
            named_pod(review, request)?
        }
    };
    if !review.request.app.features().has(Change::POD_CERTIFICATE_SIGNER_RESTRICTION)
        || mounts_signer(Pod::of(&pod), spec.signer_name())
        || is_authorized_for_signer(review, spec).await?
    {
        return Ok(());
    }

    let pod = format!("{}/{}", review.namespace, spec.pod_name());
    let signer = spec.signer_name();
    let reason = format!("pod {pod:?} does not mount a podCertificate projected volume for signer {signer:?}");
    Err(review.forbidden_for(request, reason))
}

/// Returns the request's pod, if the node, the pod and the service account are as the request says. A missing object
/// and another UID are reported as 500, so that the kubelet retries.
fn named_pod(review: &Review<'_>, request: &PodCertificateRequest) -> Result<Value, ApiError> {
    let spec = request.spec();
    let namespace = review.namespace;
    let pod_key = format!("{namespace}/{}", spec.pod_name());

    let forbid = |reason: String| Err(review.forbidden_for(request, reason));
    let mismatch =
        |detail: String| Err(ApiError::plain_500(format!("PodCertificateRequest for pod {pod_key:?} {detail}")));
    let get = |lister: Lister, noun: &str, namespace: &str, name: &str| {
        let key = if namespace.is_empty() {
            name.to_owned()
        } else {
            format!("{namespace}/{name}")
        };
        let context = format!("while retrieving {noun} {key:?} named in the PodCertificateRequest");
        match lister.get_in::<Value>(review.request, namespace, name) {
            Ok(Some(object)) => Ok(object),
            Ok(None) => Err(ApiError::plain_500(format!("{context}: {} {name:?} not found", noun.replace(' ', "")))),
            Err(error) => Err(error.map_final(|error| review.forbidden_for(request, format!("{context}: {error}")))),
        }
    };

    let node = get(NODES, "node", "", spec.node_name())?;
    let named = spec.node_uid();
    let actual = object_meta(&node).uid();
    if named != actual {
        return mismatch(format!("names node UID {named:?}, inconsistent with the running node ({actual:?})"));
    }

    let pod = get(PODS, "pod", namespace, spec.pod_name())?;
    let named = spec.pod_uid();
    let actual = object_meta(&pod).uid();
    if named != actual {
        return mismatch(format!("contains pod UID ({named:?}) which differs from running pod {actual:?}"));
    }

    let node = spec.node_name();
    if Pod::of(&pod).spec().node_name() != node {
        return forbid(format!("pod {pod_key:?} is not running on node {node:?} named in the PodCertificateRequest"));
    }
    if object_meta(&pod).annotations().contains_key(MIRROR_ANNOTATION) {
        return forbid(format!("pod {pod_key:?} is a mirror pod"));
    }

    let named = spec.service_account_name();
    let actual = Pod::of(&pod).spec().service_account_name();
    if named != actual {
        return forbid(format!(
            "PodCertificateRequest for pod {pod_key:?} contains serviceAccountName ({named:?}) that differs from \
             running pod ({actual:?})"
        ));
    }

    let account = get(ACCOUNTS, "service account", namespace, named)?;
    let named = spec.service_account_uid();
    let actual = object_meta(&account).uid();
    if named != actual {
        return mismatch(format!(
            "names service account UID {named:?}, which differs from the running service account ({actual:?})"
        ));
    }
    Ok(pod)
}

fn mounts_signer(pod: &Pod, signer: &str) -> bool {
    let mut projections = references::projections(pod.spec()).filter_map(|source| source.pod_certificate().present());
    projections.any(|projection| projection.signer_name() == signer)
}

/// In the authorization request, the service account is the name, and the signer is the resource. Its slash becomes a
/// colon, because RBAC would take it for the start of a subresource.
async fn is_authorized_for_signer(review: &Review<'_>, spec: &Spec) -> Result<bool, ApiError> {
    let descriptor = &review.kind.descriptor;
    let signer = spec.signer_name().replace('/', ":");
    let verb = "request-serviceaccounts-podcertificate-signer";
    let attributes = Attributes {
        version: descriptor.version,
        namespace: review.namespace,
        name: spec.service_account_name(),
        ..Attributes::for_resource(review.request.user, verb, descriptor.group, &signer)
    };
    Ok(review.request.base.authorize(&attributes).await?.is_allowed())
}
