//! Hooks for DeviceClass.

use kuorum_schema::api::resource_v1::DeviceClass;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

use super::validate;
use crate::descriptor::ResourceDescriptor;
use crate::field::name_is_long_name;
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

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.has(Change::UNCHECKED_GENERATE_NAME) {
        descriptor.hooks.validate_name = name_is_long_name;
    }
    if !features.has(Change::SINGLE_UPDATE_VALIDATION) {
        descriptor.hooks.update_passes = &[Pass::MetadataCreate, Pass::ObjectCreate, Pass::MetadataUpdate];
    }
}
