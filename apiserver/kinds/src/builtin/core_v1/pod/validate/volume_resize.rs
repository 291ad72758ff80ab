//! Validation of the volumes of a resized pod. Only the size limit of a memory-backed `emptyDir` may change.

use kuorum_schema::api::core_v1::{PodSpec, Volume};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::quantity::Quantity;
use kuorum_schema::value::ToValue;

use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::resources::parse_quantity;

const NOT_IN_MEMORY: &str = "sizeLimit is only mutable for memory-backed emptyDir volumes";

/// Checks only the size limits, of the volumes that are still in their place.
pub fn validate_sizes(after: &PodSpec, before: &PodSpec, errors: &mut Errors) {
    let list = Path::SPEC.child(PodSpec::VOLUMES);
    for (i, (new, old)) in after.volumes().iter().zip(before.volumes()).enumerate() {
        let is_same = new.name() == old.name() && new.empty_dir().is_object() && old.empty_dir().is_object();
        if is_same && size_limit(new) != size_limit(old) && new.empty_dir().medium() != "Memory" {
            errors.push(FieldError::forbidden(list.index(i).child("emptyDir.sizeLimit"), NOT_IN_MEMORY));
        }
    }
}

fn size_limit(volume: &Volume) -> Option<Quantity> {
    volume.empty_dir().size_limit().and_then(parse_quantity)
}

pub fn validate(after: &PodSpec, before: &PodSpec, features: Features, errors: &mut Errors) {
    let list = Path::SPEC.child(PodSpec::VOLUMES);
    if after.volumes().len() != before.volumes().len() {
        return errors.push(FieldError::forbidden(list, "volumes may not be added or removed on resize"));
    }
    for (i, (new, old)) in after.volumes().iter().zip(before.volumes()).enumerate() {
        errors.extend(forbidden_change(new, old, features, &list.index(i)));
    }
}

fn forbidden_change(new: &Volume, old: &Volume, features: Features, path: &Path) -> Option<FieldError> {
    if new.name() != old.name() {
        let detail = "volumes may not be renamed or reordered on resize";
        return Some(FieldError::forbidden(path.child(Volume::NAME), detail));
    }
    if changes_more_than_size(new, old) {
        let detail = "only sizeLimit of memory-backed emptyDir volumes is mutable on resize";
        return Some(FieldError::forbidden(path, detail));
    }

    if features.has(Change::RESIZE_CHECKS_SIZES_FIRST) {
        return None;
    }

    // A limit of zero is none.
    let [after, before] = [new, old].map(|volume| size_limit(volume).filter(|limit| !limit.is_zero()));

    let detail = if after.is_some() != before.is_some() {
        "adding or removing sizeLimit on an existing volume is not allowed"
    } else if after != before && new.empty_dir().medium() != "Memory" {
        NOT_IN_MEMORY
    } else {
        return None;
    };
    Some(FieldError::forbidden(path.child("emptyDir.sizeLimit"), detail))
}

fn changes_more_than_size(new: &Volume, old: &Volume) -> bool {
    let mut rest = new.to_value();
    let rest = Volume::of_mut(&mut rest);
    if let Some(source) = rest.empty_dir_mut().existing() {
        source.size_limit_mut().copy_from(old.empty_dir());
    }
    !equal(rest, old)
}
