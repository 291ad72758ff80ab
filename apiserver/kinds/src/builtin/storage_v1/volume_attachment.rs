//! Validation and table printer for VolumeAttachment.

use kuorum_schema::api::storage_v1::{VolumeAttachment, VolumeAttachmentStatus};

use crate::builtin::core_v1::persistent_volume;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, Column, Doc, NAME, TablePrinter};

pub const HOOKS: Hooks<VolumeAttachment> = Hooks {
    prepare_update: Some(|new, old, context| {
        if context.subresource == "status" {
            crate::metadata::reset_for_status(new, old);
        }
    }),
    validate_create: Some(|attachment, _| validate(attachment)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.storage.v1.VolumeAttachmentSpec";

const TABLE: TablePrinter<VolumeAttachment> = TablePrinter::new(
    &[
        NAME,
        Column { name: "Attacher", kind: "string", format: "name", doc: Doc::Field(SPEC, "attacher"), priority: 0 },
        table::field("PV", "string", "io.k8s.api.storage.v1.VolumeAttachmentSource", "persistentVolumeName"),
        table::field("Node", "string", SPEC, "nodeName"),
        table::field("Attached", "boolean", "io.k8s.api.storage.v1.VolumeAttachmentStatus", "attached"),
        AGE,
    ],
    |attachment, now| {
        let spec = attachment.spec();
        vec![
            table::name(attachment),
            spec.attacher().into(),
            spec.source().persistent_volume_name().unwrap_or_default().into(),
            spec.node_name().into(),
            attachment.status().attached().into(),
            table::age(attachment, now),
        ]
    },
);

/// Upstream: `ValidateVolumeAttachment`.
fn validate(attachment: &VolumeAttachment) -> Errors {
    let mut errors = Errors::new();
    let attacher = attachment.spec().attacher();
    crate::pod_template::validate::volumes::validate_csi_driver_name(
        attacher,
        crate::path::Path::new("spec.attacher"),
        &mut errors,
    );
    let source = attachment.spec().source();
    match (source.persistent_volume_name().is_none(), source.inline_volume_spec().is_null()) {
        (true, true) => {
            let detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
            errors.push(FieldError::required("spec.source", detail));
        }
        (false, false) => {
            let detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
            errors.push(FieldError::forbidden("spec.source", detail));
        }
        (false, true) if source.persistent_volume_name() == Some("") => {
            let detail = "must specify non empty persistentVolumeName";
            errors.push(FieldError::required("spec.source.persistentVolumeName", detail));
        }
        (false, true) => {}
        (true, false) => persistent_volume::validate_inline_spec(
            source.inline_volume_spec(),
            &crate::path::Path::new("spec.source.inlineVolumeSpec"),
            &mut errors,
        ),
    }
    let node = attachment.spec().node_name();
    let messages = kuorum_schema::names::validate_dns1123_subdomain(node);
    crate::validators::invalid_each(crate::path::Path::new("spec.nodeName"), node, messages, &mut errors);
    validate_status(attachment.status(), &mut errors);
    if let Some(volume) = source.persistent_volume_name() {
        let messages = kuorum_schema::names::validate_dns1123_subdomain(volume);
        let path = crate::path::Path::new("spec.source.persistentVolumeName");
        crate::validators::invalid_each(path, volume, messages, &mut errors);
    }
    errors
}

/// Size limits for the attachment metadata and for an error message.
const METADATA_BYTES_MAX: usize = 256 * 1024;
const MESSAGE_BYTES_MAX: usize = 1024;

/// Upstream: `validateVolumeAttachmentStatus`.
fn validate_status(status: &VolumeAttachmentStatus, errors: &mut Errors) {
    let bytes: usize = status.attachment_metadata().iter().map(|(key, value)| key.len() + value.len()).sum();
    if bytes > METADATA_BYTES_MAX {
        errors.push(FieldError::too_long("status.attachmentMetadata", METADATA_BYTES_MAX));
    }
    for (key, error) in [("attachError", status.attach_error()), ("detachError", status.detach_error())] {
        if error.message().len() > MESSAGE_BYTES_MAX {
            errors.push(FieldError::too_long(format!("status.{key}.message"), MESSAGE_BYTES_MAX));
        }
        if let Some(code @ ..0) = error.error_code() {
            let detail = format!("must be between 0 and {}, inclusive", i32::MAX);
            errors.push(FieldError::invalid(format!("status.{key}.errorCode"), &code.into(), &detail));
        }
    }
}

/// Upstream: `ValidateVolumeAttachmentUpdate`.
fn validate_update(new: &VolumeAttachment, old: &VolumeAttachment) -> Errors {
    let mut errors = validate(new);
    let spec = new.spec();
    if !equal(spec, old.spec()) {
        let rendered = crate::internal::render("VolumeAttachmentSpec", spec);
        errors.push(FieldError::invalid_rendered(Path::root(VolumeAttachment::SPEC), &rendered, "field is immutable"));
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn changed_spec_is_reported_in_full() {
        let attachment = |node: &str| {
            let volume = json!({"csi": {"driver": "d", "volumeHandle": "h"}, "accessModes": ["ReadWriteOnce"]});
            json!({"spec": {"attacher": "a.io", "nodeName": node, "source": {"inlineVolumeSpec": volume}}})
        };
        assert!(
            validate_update(VolumeAttachment::of(&attachment("a")), VolumeAttachment::of(&attachment("a"))).is_empty()
        );
        let errors = validate_update(VolumeAttachment::of(&attachment("b")), VolumeAttachment::of(&attachment("a")));
        let [error] = &errors[..] else { panic!("{errors:?}") };
        let start = "Invalid value: {\"Attacher\":\"a.io\",\"Source\":{\"PersistentVolumeName\":null,\"InlineVolumeSpec\":{\"Capacity\":null,";
        assert!(error.message.starts_with(start), "{}", error.message);
        assert!(error.message.ends_with("\"NodeName\":\"b\"}: field is immutable"), "{}", error.message);
    }
}
