//! Validation of the volumes of a resized pod. Only the size limit of a memory-backed `emptyDir` may change.

use kuorum_schema::api::core_v1::{PodSpec, Volume};
use kuorum_schema::value::ToValue;

use crate::equality::equal;
use crate::field::{Errors, FieldError};
use crate::path::Path;
use crate::pod_template::resources::parse_quantity;

pub fn validate(after: &PodSpec, before: &PodSpec, errors: &mut Errors) {
    let list = Path::SPEC.child(PodSpec::VOLUMES);
    if after.volumes().len() != before.volumes().len() {
        return errors.push(FieldError::forbidden(list, "volumes may not be added or removed on resize"));
    }
    for (i, (new, old)) in after.volumes().iter().zip(before.volumes()).enumerate() {
        errors.extend(forbidden_change(new, old, &list.index(i)));
    }
}

fn forbidden_change(new: &Volume, old: &Volume, path: &Path) -> Option<FieldError> {
    if new.name() != old.name() {
        let detail = "volumes may not be renamed or reordered on resize";
        return Some(FieldError::forbidden(path.child(Volume::NAME), detail));
    }
    if changes_more_than_size(new, old) {
        let detail = "only sizeLimit of memory-backed emptyDir volumes is mutable on resize";
        return Some(FieldError::forbidden(path, detail));
    }

    // A limit of zero is none.
    let [after, before] = [new, old].map(|volume| {
        volume
            .empty_dir()
            .size_limit()
            .and_then(parse_quantity)
            .filter(|limit| !limit.is_zero())
    });

    let detail = if after.is_some() != before.is_some() {
        "adding or removing sizeLimit on an existing volume is not allowed"
    } else if after != before && new.empty_dir().medium() != "Memory" {
        "sizeLimit is only mutable for memory-backed emptyDir volumes"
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
