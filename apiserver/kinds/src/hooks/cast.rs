//! The cast from a [`Value`] to a kind's generated type, on the way from its descriptor to its hooks.

use kuorum_schema::Value;
use kuorum_schema::api::Struct;

/// Converts a constant of type `Hooks<T>` to the `Hooks<Value>` of a descriptor.
///
/// It is a macro because a function pointer cannot capture the hook that it wraps. Only the hooks that are set get a
/// wrapper in the binary, and the compiler inlines them into it.
macro_rules! untyped {
    ($hooks:path) => {
        const {
            use $crate::hooks::cast::{typed, typed_mut, wrap};
            $crate::hooks::Hooks::<kuorum_schema::Value> {
                default: wrap!($hooks.default, |object| (typed_mut(object))),
                default_spec: wrap!($hooks.default_spec, |object| (typed_mut(object))),
                default_status: wrap!($hooks.default_status, |object| (typed_mut(object))),
                default_times: wrap!($hooks.default_times, |object, now| (typed_mut(object), now)),
                prepare_create: wrap!($hooks.prepare_create, |new, context| (typed_mut(new), context)),
                prepare_update: wrap!($hooks.prepare_update, |new, old, context| (typed_mut(new), typed(old), context)),
                desired_state_changed: wrap!($hooks.desired_state_changed, |new, old| (typed(new), typed(old))),
                validate_first: wrap!($hooks.validate_first, |new, old, context| (typed(new), old.map(typed), context)),
                validate_create: wrap!($hooks.validate_create, |new, context| (typed(new), context)),
                revalidate: wrap!($hooks.revalidate, |new, old, context| (typed(new), typed(old), context)),
                validate_update: wrap!($hooks.validate_update, |new, old, context| (typed(new), typed(old), context)),
                warnings: wrap!($hooks.warnings, |new, old| (typed(new), old.map(typed))),
                conversion_error: wrap!($hooks.conversion_error, |object| (typed(object))),
                early_warnings: wrap!($hooks.early_warnings, |new| (typed(new))),
                status_warnings: wrap!($hooks.status_warnings, |new| (typed(new))),
                template_revision: wrap!($hooks.template_revision, |object| (typed(object))),
                fill_zero_values: wrap!($hooks.fill_zero_values, |object| (typed_mut(object))),
                table: match $hooks.table {
                    Some(table) => Some($crate::table::TablePrinter {
                        cells: |object, now| ($hooks.table.unwrap().cells)(typed(object), now),
                        conditions: wrap!($hooks.table.unwrap().conditions, |object| (typed(object))),
                        sort_key: wrap!($hooks.table.unwrap().sort_key, |object| (typed(object))),
                        columns: table.columns,
                        repeats_columns: table.repeats_columns,
                    }),
                    None => None,
                },
                spec_field: $hooks.spec_field,
                keeps_status: $hooks.keeps_status,
                updates_status: $hooks.updates_status,
                keeps_generation: $hooks.keeps_generation,
                dropped_fields_bump_generation: $hooks.dropped_fields_bump_generation,
                generates_name_suffix: $hooks.generates_name_suffix,
                validates_twice_until: $hooks.validates_twice_until,
                default_on_read: $hooks.default_on_read,
                from_storage: $hooks.from_storage,
                to_storage: $hooks.to_storage,
                default_stored: $hooks.default_stored,
                restore_stored: $hooks.restore_stored,
                hidden_annotation: $hooks.hidden_annotation,
                pod_template: $hooks.pod_template,
                name_used_in: $hooks.name_used_in,
                validates_create_metadata: $hooks.validates_create_metadata,
                update_passes: $hooks.update_passes,
                status_passes: $hooks.status_passes,
                namespace_label: $hooks.namespace_label,
                allow_any_finalizer: $hooks.allow_any_finalizer,
                validate_name: $hooks.validate_name,
            }
        }
    };
}

/// Wraps an optional hook in one that takes `$parameter`s and passes it `$argument`s. `$hook` is a constant, so the
/// `unwrap` is resolved at compile time.
macro_rules! wrap {
    ($hook:expr, |$($parameter:ident),*| ($($argument:expr),*)) => {
        if $hook.is_some() { Some(|$($parameter),*| $hook.unwrap()($($argument),*)) } else { None }
    };
}

pub(crate) use {untyped, wrap};

pub fn typed<T: Struct>(object: &Value) -> &T {
    T::ref_cast(object)
}

pub fn typed_mut<T: Struct>(object: &mut Value) -> &mut T {
    T::ref_cast_mut(object)
}
