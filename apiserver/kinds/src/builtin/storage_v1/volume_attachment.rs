//! Validation and table printer for VolumeAttachment.

use kuorum_schema::api::storage_v1::{
    VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec, VolumeAttachmentStatus,
};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names;

use crate::builtin::core_v1::persistent_volume;
use crate::descriptor::ResourceDescriptor;
use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::path::Path;
use crate::pod_template::validate::volumes::validate_csi_driver_name;
use crate::table::{self, AGE, Column, Doc, NAME, TablePrinter};
use crate::validators::{invalid_each, required};

pub const HOOKS: Hooks<VolumeAttachment> = Hooks {
    default: Some(default),
    prepare_update: Some(|new, old, context| {
        if context.subresource == "status" {
            crate::metadata::reset_for_status(new, old);
        }
    }),
    validate_create: Some(|attachment, context| validate_create(attachment, context.features)),
    validate_update: Some(|new, old, context| validate_update(new, old, context.features)),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    status_passes: &[Pass::MetadataCreate],
    ..Hooks::NONE
};

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if !features.has(Change::SINGLE_UPDATE_VALIDATION) {
        descriptor.hooks.update_passes = &[Pass::MetadataCreate, Pass::MetadataCreate];
        descriptor.hooks.status_passes = descriptor.hooks.update_passes;
    }
}

const SPEC: &str = "io.k8s.api.storage.v1.VolumeAttachmentSpec";

const TABLE: TablePrinter<VolumeAttachment> = TablePrinter::new(
    &[
        NAME,
        Column {
            name: "Attacher",
            kind: "string",
            format: "name",
            doc: Doc::Field(SPEC, "attacher"),
            priority: 0,
        },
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

/// Upstream: `SetObjectDefaults_VolumeAttachment`.
fn default(attachment: &mut VolumeAttachment) {
    if attachment.spec().source().inline_volume_spec().is_object() {
        let source = attachment.spec_mut().or_insert().source_mut().or_insert();
        persistent_volume::default_capacity_and_source(source.inline_volume_spec_mut().or_insert());
    }
}

const ATTACHER: Path = Path::new("spec.attacher");
const VOLUME_NAME: Path = Path::new("spec.source.persistentVolumeName");

fn validate_create(attachment: &VolumeAttachment, features: Features) -> Errors {
    let mut errors = validate(attachment, features);
    if !features.has(Change::ATTACHER_CHECKED_ON_UPDATE) {
        validate_csi_driver_name(attachment.spec().attacher(), ATTACHER, &mut errors);
        if attachment.spec().attacher().is_empty() && !features.has(Change::SHORT_CIRCUIT_VALIDATION) {
            invalid_each(ATTACHER, "", names::validate_dns1123_subdomain(""), &mut errors);
        }
        validate_volume_name(attachment.spec().source(), &mut errors);
    }
    errors
}

/// Upstream: `ValidateVolumeAttachment`.
fn validate(attachment: &VolumeAttachment, features: Features) -> Errors {
    let mut errors = Errors::new();
    let spec = attachment.spec();
    let checks_names = features.has(Change::ATTACHER_CHECKED_ON_UPDATE);
    if checks_names {
        validate_csi_driver_name(spec.attacher(), ATTACHER, &mut errors);
    } else {
        required(spec, VolumeAttachmentSpec::ATTACHER, &Path::SPEC, &mut errors);
    }

    validate_source(spec.source(), &mut errors);
    let node = spec.node_name();
    invalid_each(Path::new("spec.nodeName"), node, names::validate_dns1123_subdomain(node), &mut errors);
    validate_status(attachment.status(), features, &mut errors);
    if checks_names {
        validate_volume_name(spec.source(), &mut errors);
    }
    errors
}

/// Upstream: `validateVolumeAttachmentSource`.
fn validate_source(source: &VolumeAttachmentSource, errors: &mut Errors) {
    const ONE_OF: &str = "must specify exactly one of inlineVolumeSpec and persistentVolumeName";
    let path = Path::new("spec.source");
    match (source.persistent_volume_name(), source.inline_volume_spec().present()) {
        (None, None) => errors.push(FieldError::required(path, ONE_OF)),
        (Some(_), Some(_)) => errors.push(FieldError::forbidden(path, ONE_OF)),
        (Some(""), None) => {
            errors.push(FieldError::required(VOLUME_NAME, "must specify non empty persistentVolumeName"))
        }
        (Some(_), None) => {}
        (None, Some(spec)) => persistent_volume::validate_inline_spec(
            spec,
            &path.child(VolumeAttachmentSource::INLINE_VOLUME_SPEC),
            errors,
        ),
    }
}

fn validate_volume_name(source: &VolumeAttachmentSource, errors: &mut Errors) {
    if let Some(name) = source.persistent_volume_name() {
        invalid_each(VOLUME_NAME, name, names::validate_dns1123_subdomain(name), errors);
    }
}

/// Size limits for the attachment metadata and for an error message.
const METADATA_BYTES_MAX: usize = 256 * 1024;
const MESSAGE_BYTES_MAX: usize = 1024;

/// Upstream: `validateVolumeAttachmentStatus`.
fn validate_status(status: &VolumeAttachmentStatus, features: Features, errors: &mut Errors) {
    let bytes: usize = status
        .attachment_metadata()
        .iter()
        .map(|(key, value)| key.len() + value.len())
        .sum();
    if bytes > METADATA_BYTES_MAX {
        errors.push(FieldError::too_long("status.attachmentMetadata", METADATA_BYTES_MAX));
    }

    for (key, error) in [("attachError", status.attach_error()), ("detachError", status.detach_error())] {
        if error.message().len() > MESSAGE_BYTES_MAX {
            let named_limit = if features.has(Change::CORRECT_VALUES_IN_ERRORS) {
                MESSAGE_BYTES_MAX
            } else {
                METADATA_BYTES_MAX
            };
            errors.push(FieldError::too_long(format!("status.{key}.message"), named_limit));
        }
        if let Some(code @ ..0) = error.error_code() {
            let detail = format!("must be between 0 and {}, inclusive", i32::MAX);
            errors.push(FieldError::invalid(format!("status.{key}.errorCode"), &code.into(), &detail));
        }
    }
}

/// Upstream: `ValidateVolumeAttachmentUpdate`.
fn validate_update(new: &VolumeAttachment, old: &VolumeAttachment, features: Features) -> Errors {
    let mut errors = validate(new, features);
    if !features.has(Change::SINGLE_UPDATE_VALIDATION) {
        errors.extend(errors.clone());
    }

    let spec = new.spec();
    if !equal(spec, old.spec()) {
        let rendered = crate::internal::render_struct_in(features.release(), "VolumeAttachmentSpec", spec);
        errors.push(FieldError::invalid_rendered(Path::SPEC, &rendered, "field is immutable"));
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
            validate_update(
                VolumeAttachment::of(&attachment("a")),
                VolumeAttachment::of(&attachment("a")),
                Features::default()
            )
            .is_empty()
        );

        let errors = validate_update(
            VolumeAttachment::of(&attachment("b")),
            VolumeAttachment::of(&attachment("a")),
            Features::default(),
        );
        let [error] = &errors[..] else { panic!("{errors:?}") };
        let start = "Invalid value: {\"Attacher\":\"a.io\",\"Source\":{\"PersistentVolumeName\":null,\"InlineVolumeSpec\":{\"Capacity\":null,";
        assert!(error.message.starts_with(start), "{}", error.message);
        assert!(error.message.ends_with("\"NodeName\":\"b\"}: field is immutable"), "{}", error.message);
    }
}
