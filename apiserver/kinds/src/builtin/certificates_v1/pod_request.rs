//! Hooks and table printer for PodCertificateRequest, with which a kubelet asks a signer for a pod's certificate.

pub mod legacy_key;
mod spec;
mod status;

use kuorum_schema::api::certificates_v1::PodCertificateRequest as Request;

use crate::descriptor::SelectableField;
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::signers::DAY;
use crate::table::{self, NAME, TablePrinter};
use crate::{equality, internal, metadata};

const SPEC: &str = "io.k8s.api.certificates.v1.PodCertificateRequestSpec";
/// The condition types. A request gets one of them, which is final.
const OUTCOMES: [&str; 3] = ["Issued", "Denied", "Failed"];

pub const HOOKS: Hooks<Request> = Hooks {
    default: Some(|request| {
        request.spec_mut().or_insert().max_expiration_seconds_mut().set_default(DAY);
    }),
    prepare_update: Some(|new, old, context| {
        if context.subresource == "status" {
            metadata::reset_for_status(new, old);
        }
    }),
    validate_create: Some(|request, context| {
        spec::validate(Request::of(&legacy_key::resolved(request)).spec(), context.features)
    }),
    validate_update: Some(validate_update),
    table: Some(TABLE),
    ..Hooks::NONE
};

pub const FIELDS: &[SelectableField] = &[
    SelectableField {
        name: "spec.signerName",
        value: |request| Request::of(request).spec().signer_name().to_owned(),
    },
    SelectableField {
        name: "spec.podName",
        value: |request| Request::of(request).spec().pod_name().to_owned(),
    },
    SelectableField {
        name: "spec.nodeName",
        value: |request| Request::of(request).spec().node_name().to_owned(),
    },
];

const TABLE: TablePrinter<Request> = TablePrinter::new(
    &[
        NAME,
        table::field("PodName", "string", SPEC, "podName"),
        table::field("ServiceAccountName", "string", SPEC, "serviceAccountName"),
        table::field("NodeName", "string", SPEC, "nodeName"),
        table::field("SignerName", "string", SPEC, "signerName"),
        table::column("State", "string", "Is the request Pending, Issued, Denied, or Failed?"),
        table::field("UnverifiedUserAnnotations", "string", SPEC, "unverifiedUserAnnotations"),
    ],
    |request, _| {
        let spec = request.spec();
        vec![
            table::name(request),
            spec.pod_name().into(),
            spec.service_account_name().into(),
            spec.node_name().into(),
            spec.signer_name().into(),
            outcome(request).unwrap_or("Pending").into(),
            table::labels(spec.unverified_user_annotations()).into(),
        ]
    },
);

/// Returns the type of the request's final condition, or `None` while it is pending.
fn outcome(request: &Request) -> Option<&str> {
    request
        .status()
        .conditions()
        .iter()
        .map(|condition| condition.r#type())
        .find(|kind| OUTCOMES.contains(kind))
}

/// Upstream: `ValidatePodCertificateRequestUpdate`, `ValidatePodCertificateRequestStatusUpdate`.
fn validate_update(new: &Request, old: &Request, context: &Context) -> Errors {
    let new = legacy_key::resolved(new);
    let old = legacy_key::resolved(old);
    let new = Request::of(&new);
    let old = Request::of(&old);
    let mut errors = Errors::new();
    if context.subresource == "status" {
        status::validate(new, old, context, &mut errors);
    } else if !equality::equal(new.spec(), old.spec()) {
        let rendered = internal::render_in(context.features.release(), "PodCertificateRequestSpec", new.spec());
        errors.push(FieldError::invalid_rendered(Path::root(Request::SPEC), &rendered, "field is immutable"));
    }
    errors
}
