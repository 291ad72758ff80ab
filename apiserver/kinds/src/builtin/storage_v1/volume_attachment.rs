//! Validation and table printer for VolumeAttachment.

use crate::builtin::core_v1::persistent_volume;
use crate::field::{Errors, FieldError};
use crate::hooks::{Column, Context, Doc, Hooks, TablePrinter};
use crate::metadata::Pass;
use crate::table::{self, AGE, NAME};
use crate::value::{flag, get, text};
use kuorum_schema::Value;

pub const HOOKS: Hooks = Hooks {
    prepare_update: Some(|new, old, context: &Context| {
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

const TABLE: TablePrinter = TablePrinter::new(
    &[
        NAME,
        Column { name: "Attacher", kind: "string", format: "name", doc: Doc::Field(SPEC, "attacher"), priority: 0 },
        table::field("PV", "string", "io.k8s.api.storage.v1.VolumeAttachmentSource", "persistentVolumeName"),
        table::field("Node", "string", SPEC, "nodeName"),
        table::field("Attached", "boolean", "io.k8s.api.storage.v1.VolumeAttachmentStatus", "attached"),
        AGE,
    ],
    |attachment, now| {
        vec![
            table::name(attachment),
            text(attachment, "spec.attacher").into(),
            text(attachment, "spec.source.persistentVolumeName").into(),
            text(attachment, "spec.nodeName").into(),
            flag(attachment, "status.attached").into(),
            table::age(attachment, now),
        ]
    },
);

/// Upstream: `ValidateVolumeAttachment`.
fn validate(attachment: &Value) -> Errors {
    let mut errors = Errors::new();
    let attacher = text(attachment, "spec.attacher");
    crate::pod_template::validate::volumes::validate_csi_driver_name(
        attacher,
        crate::path::Path::new("spec.attacher"),
        &mut errors,
    );
    let source = get(attachment, "spec.source");
    match (get(source, "persistentVolumeName").is_null(), get(source, "inlineVolumeSpec").is_null()) {
        (true, true) => {
            let detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
            errors.push(FieldError::required("spec.source", detail));
        }
        (false, false) => {
            let detail = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
            errors.push(FieldError::forbidden("spec.source", detail));
        }
        (false, true) if text(source, "persistentVolumeName").is_empty() => {
            let detail = "must specify non empty persistentVolumeName";
            errors.push(FieldError::required("spec.source.persistentVolumeName", detail));
        }
        (false, true) => {}
        (true, false) => persistent_volume::validate_inline_spec(
            get(source, "inlineVolumeSpec"),
            &crate::path::Path::new("spec.source.inlineVolumeSpec"),
            &mut errors,
        ),
    }
    let node = text(attachment, "spec.nodeName");
    let messages = kuorum_schema::names::validate_dns1123_subdomain(node);
    crate::validators::invalid_each(crate::path::Path::new("spec.nodeName"), node, messages, &mut errors);
    validate_status(get(attachment, "status"), &mut errors);
    if let Some(volume) = get(source, "persistentVolumeName").as_str() {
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
fn validate_status(status: &Value, errors: &mut Errors) {
    let bytes: usize = crate::value::entries(status, "attachmentMetadata")
        .map(|(key, value)| key.len() + value.as_str().map_or(0, str::len))
        .sum();
    if bytes > METADATA_BYTES_MAX {
        errors.push(FieldError::too_long("status.attachmentMetadata", METADATA_BYTES_MAX));
    }
    for key in ["attachError", "detachError"] {
        let error = get(status, key);
        if text(error, "message").len() > MESSAGE_BYTES_MAX {
            errors.push(FieldError::too_long(format!("status.{key}.message"), MESSAGE_BYTES_MAX));
        }
        let code = get(error, "errorCode");
        if code.as_i64().is_some_and(|code| code < 0) {
            let detail = format!("must be between 0 and {}, inclusive", i32::MAX);
            errors.push(FieldError::invalid(format!("status.{key}.errorCode"), code, &detail));
        }
    }
}

/// Upstream: `ValidateVolumeAttachmentUpdate`.
fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = validate(new);
    let spec = get(new, "spec");
    if !crate::value::equal(spec, get(old, "spec")) {
        let rendered = crate::internal::render("VolumeAttachmentSpec", spec);
        errors.push(FieldError::invalid_rendered("spec", &rendered, "field is immutable"));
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
        assert!(validate_update(&attachment("a"), &attachment("a")).is_empty());
        let errors = validate_update(&attachment("b"), &attachment("a"));
        let [error] = &errors[..] else { panic!("{errors:?}") };
        let start = "Invalid value: {\"Attacher\":\"a.io\",\"Source\":{\"PersistentVolumeName\":null,\"InlineVolumeSpec\":{\"Capacity\":null,";
        assert!(error.message.starts_with(start), "{}", error.message);
        assert!(error.message.ends_with("\"NodeName\":\"b\"}: field is immutable"), "{}", error.message);
    }
}
