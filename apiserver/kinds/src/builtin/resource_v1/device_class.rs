//! Hooks for DeviceClass.

use kuorum_schema::api::resource_v1::DeviceClass;

use super::validate;
use crate::hooks::Hooks;
use crate::metadata::Pass;
use crate::table;

pub const HOOKS: Hooks<DeviceClass> = Hooks {
    validate_create: Some(|class, context| validate::validate_class(class, None, context.features)),
    validate_update: Some(|new, old, context| validate::validate_class(new, Some(old), context.features)),
    table: Some(table::name_and_age()),
    update_passes: &[Pass::MetadataCreate, Pass::MetadataUpdate],
    ..Hooks::NONE
};
