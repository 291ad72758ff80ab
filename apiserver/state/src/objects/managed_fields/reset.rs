//! The fields that a request resets, and whose ownership it therefore does not take. Upstream: `GetResetFields`.

use kuorum_kinds::kind::Kind;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::fields::ResetFields;

/// Paths of field names.
type Paths = &'static [&'static [&'static str]];

const SPEC: &[&str] = &["spec"];
const STATUS: &[&str] = &["status"];
const METADATA: &[&str] = &["metadata"];
const LABELS: &[&str] = &["metadata", "labels"];

/// A group, a plural and a subresource, and the fields that they reset.
type Exception = (&'static str, &'static str, &'static str, Paths);

/// Resources that reset something other than just `spec` or `status`.
const EXCEPTIONS: &[Exception] = &[
    ("", "namespaces", "finalize", &[STATUS]),
    ("", "pods", "status", &[SPEC, &["metadata", "deletionTimestamp"], &["metadata", "ownerReferences"]]),
    ("admissionregistration.k8s.io", "validatingadmissionpolicies", "status", &[SPEC, METADATA]),
    ("apiregistration.k8s.io", "apiservices", "status", &[SPEC, METADATA]),
    ("apps", "deployments", "status", &[SPEC, LABELS]),
    ("certificates.k8s.io", "certificatesigningrequests", "", &[SPEC, STATUS]),
    ("certificates.k8s.io", "certificatesigningrequests", "approval", &[SPEC, &["status", "certificate"]]),
    ("certificates.k8s.io", "certificatesigningrequests", "status", &[SPEC, &["status", "conditions"]]),
    ("certificates.k8s.io", "podcertificaterequests", "status", &[SPEC, METADATA]),
    ("flowcontrol.apiserver.k8s.io", "flowschemas", "status", &[SPEC, METADATA]),
    ("flowcontrol.apiserver.k8s.io", "prioritylevelconfigurations", "status", &[SPEC, METADATA]),
    ("internal.apiserver.k8s.io", "storageversions", "status", &[SPEC, METADATA]),
    ("lifecycle.k8s.io", "evictionrequests", "status", &[SPEC, METADATA]),
    ("lifecycle.k8s.io", "evictions", "status", &[SPEC, METADATA]),
    ("networking.k8s.io", "servicecidrs", "status", &[SPEC, METADATA]),
    ("resource.k8s.io", "devicetaintrules", "status", &[SPEC, METADATA]),
    ("resource.k8s.io", "resourceclaims", "status", &[SPEC, METADATA]),
    ("resource.k8s.io", "resourcepoolstatusrequests", "status", &[SPEC, METADATA]),
    ("scheduling.k8s.io", "compositepodgroups", "status", &[SPEC, METADATA]),
    ("scheduling.k8s.io", "podgroups", "status", &[SPEC, METADATA]),
    ("storage.k8s.io", "csinodes", "status", &[SPEC, METADATA]),
    ("storage.k8s.io", "volumeattachments", "status", &[SPEC, METADATA]),
    ("storagemigration.k8s.io", "storageversionmigrations", "status", &[SPEC, METADATA]),
];

/// The exceptions that take precedence in the releases before a change.
const EARLIER_EXCEPTIONS: &[(Change, &[Exception])] = &[
    (
        Change::STATUS_RESETS_METADATA,
        &[
            ("apiextensions.k8s.io", "customresourcedefinitions", "status", &[SPEC, METADATA]),
            ("networking.k8s.io", "servicecidrs", "", &[]),
            ("networking.k8s.io", "servicecidrs", "status", &[]),
        ],
    ),
    (
        Change::MORE_RESET_FIELDS,
        &[
            ("certificates.k8s.io", "podcertificaterequests", "status", &[SPEC]),
            ("scheduling.k8s.io", "podgroups", "", &[]),
        ],
    ),
];

/// Returns the reset fields: usually `status` for the main resource, and `spec` for `/status`.
pub fn reset_fields(kind: &Kind, subresource: &str, features: Features) -> ResetFields<'static> {
    let descriptor = &kind.descriptor;
    if kind.is_unstructured() && subresource == "status" && features.has(Change::STATUS_RESETS_METADATA) {
        return ResetFields::Fields(&[SPEC, METADATA]);
    }

    let pending = EARLIER_EXCEPTIONS.iter().filter(|(change, _)| !features.has(*change));
    let earlier = pending.flat_map(|(_, exceptions)| *exceptions);
    let exception = earlier.chain(EXCEPTIONS).find(|(group, plural, sub, _)| {
        *group == descriptor.group && *plural == descriptor.plural && *sub == subresource
    });
    match (exception, subresource) {
        (Some((.., paths)), _) => ResetFields::Fields(paths),
        (None, "") if descriptor.has_status() => ResetFields::Fields(&[STATUS]),
        (None, "status") => ResetFields::Fields(&[SPEC]),
        _ => ResetFields::NONE,
    }
}
