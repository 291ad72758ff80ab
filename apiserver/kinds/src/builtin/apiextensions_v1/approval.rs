//! The `api-approved.kubernetes.io` annotation, which CRDs in Kubernetes-owned groups must carry.

use kuorum_schema::api::apiextensions_v1::CustomResourceDefinition as Crd;

const ANNOTATION: &str = "api-approved.kubernetes.io";
const SEE_ALSO: &str = "see https://github.com/kubernetes/enhancements/pull/1111";

/// The state of the annotation. Upstream: `APIApprovalState`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Approval {
    Missing,
    /// Neither a URL nor a value that starts with `unapproved`.
    Invalid,
    /// Explicitly marked `unapproved`.
    Bypassed,
    Approved,
}

/// Returns whether CRDs in `group` need approval. Upstream: `IsProtectedCommunityGroup`.
pub fn is_protected(group: &str) -> bool {
    let is_in_domain = |domain: &str| {
        group
            .strip_suffix(domain)
            .is_some_and(|start| start.is_empty() || start.ends_with('.'))
    };
    is_in_domain("k8s.io") || is_in_domain("kubernetes.io")
}

/// Returns the field path of the annotation.
pub fn field_path() -> String {
    format!("metadata.annotations[{ANNOTATION}]")
}

/// Returns the annotation's value, or an empty string if it is missing.
pub fn annotation(crd: &Crd) -> &str {
    crd.metadata().annotations().get(ANNOTATION).unwrap_or_default()
}

/// Upstream: `GetAPIApprovalState`.
pub fn approval_state(crd: &Crd) -> Approval {
    let value = annotation(crd);
    let is_url = value.split_once("://").is_some_and(|(scheme, rest)| {
        !scheme.is_empty()
            && scheme.bytes().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(&b))
            && !rest.is_empty()
            && !rest.starts_with(['/', '?', '#'])
    });
    match value {
        "" => Approval::Missing,
        value if value.starts_with("unapproved") => Approval::Bypassed,
        _ if is_url => Approval::Approved,
        _ => Approval::Invalid,
    }
}

/// Returns the message for the CRD's approval state, as used in errors and conditions.
pub fn message(crd: &Crd) -> String {
    let start = format!("protected groups must have approval annotation \"{ANNOTATION}\"");
    match approval_state(crd) {
        Approval::Missing => format!("{start}, {SEE_ALSO}"),
        Approval::Invalid => format!("{start} with either a URL or a reason starting with \"unapproved\", {SEE_ALSO}"),
        Approval::Bypassed => format!("not approved: {:?}", annotation(crd)),
        Approval::Approved => format!("approved in {}", annotation(crd)),
    }
}
