//! The `object!` macro.

/// Builds a [`Value`](crate::Value) from the syntax of a struct literal, so that a field that the type does not have
/// does not compile. A value is another such literal, a list of them, or anything that [`json!`](crate::json) takes.
///
/// ```
/// use kuorum_schema::api::core_v1::ConfigMap;
/// use kuorum_schema::api::meta_v1::{ObjectMeta, OwnerReference};
/// use kuorum_schema::{json, object};
///
/// let config_map = object!(ConfigMap {
///     METADATA: ObjectMeta { OWNER_REFERENCES: [OwnerReference { NAME: "web" }] },
///     DATA: {"replicas": 3.to_string()},
/// });
/// assert_eq!(config_map, json!({"metadata": {"ownerReferences": [{"name": "web"}]}, "data": {"replicas": "3"}}));
/// ```
#[macro_export]
macro_rules! object {
    ($type:ident { $($fields:tt)* }) => {
        $crate::object!(@fields $type [] $($fields)*)
    };
    (@fields $type:ident [$($done:tt)*]) => {
        $crate::json!(@members [$($done)*])
    };
    (@fields $type:ident [$($done:tt)*] $field:ident: $nested:ident { $($fields:tt)* } $(, $($rest:tt)*)?) => {
        $crate::object!(@fields $type [$($done)* ($type::$field, $crate::object!($nested { $($fields)* })),] $($($rest)*)?)
    };
    (@fields $type:ident [$($done:tt)*] $field:ident: [$($item:ident { $($fields:tt)* }),+ $(,)?] $(, $($rest:tt)*)?) => {
        $crate::object!(@fields $type [
            $($done)* ($type::$field, $crate::json!(@items [$($crate::object!($item { $($fields)* }),)+])),
        ] $($($rest)*)?)
    };
    (@fields $type:ident [$($done:tt)*] $field:ident: $value:tt $(, $($rest:tt)*)?) => {
        $crate::object!(@fields $type [$($done)* ($type::$field, $crate::json!($value)),] $($($rest)*)?)
    };
    (@fields $type:ident [$($done:tt)*] $field:ident: $value:expr $(, $($rest:tt)*)?) => {
        $crate::object!(@fields $type [$($done)* ($type::$field, $crate::json!($value)),] $($($rest)*)?)
    };
}
