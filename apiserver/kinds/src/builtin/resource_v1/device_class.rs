//! Hooks for DeviceClass.

use kuorum_schema::api::resource_v1::DeviceClass;

use super::validate;
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::table;

pub const HOOKS: Hooks = Hooks {
    validate_create: Some(|class, _| validate::validate_class(DeviceClass::of(class))),
    validate_update: Some(|class, _, _| validate::validate_class(DeviceClass::of(class))),
    table: Some(table::NAME_AND_AGE),
    update_passes: &[Pass::MetadataCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};
