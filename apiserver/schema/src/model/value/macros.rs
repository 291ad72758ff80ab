//! The `json!` macro.

/// Builds a [`Value`](crate::Value) from JSON syntax, in which any expression that implements
/// [`ToValue`](crate::value::ToValue) can be a value. A computed key needs parentheses.
#[macro_export]
macro_rules! json {
    (@items [$($done:expr,)*]) => {
        $crate::Value::Array(::std::vec![$($done),*].into())
    };
    (@items [$($done:expr,)*] $item:tt $(, $($rest:tt)*)?) => {
        $crate::json!(@items [$($done,)* $crate::json!($item),] $($($rest)*)?)
    };
    (@items [$($done:expr,)*] $item:expr $(, $($rest:tt)*)?) => {
        $crate::json!(@items [$($done,)* $crate::json!($item),] $($($rest)*)?)
    };
    (@members [$(($key:expr, $value:expr),)*]) => {
        $crate::Value::from_members(&mut [$(($crate::value::AsKey::text(&$key), $value)),*])
    };
    (@members [$($done:tt)*] $key:tt : $value:tt $(, $($rest:tt)*)?) => {
        $crate::json!(@members [$($done)* ($key, $crate::json!($value)),] $($($rest)*)?)
    };
    (@members [$($done:tt)*] $key:tt : $value:expr $(, $($rest:tt)*)?) => {
        $crate::json!(@members [$($done)* ($key, $crate::json!($value)),] $($($rest)*)?)
    };
    (null) => {
        $crate::Value::Null
    };
    ([$($items:tt)*]) => {
        $crate::json!(@items [] $($items)*)
    };
    ({$($members:tt)*}) => {
        $crate::json!(@members [] $($members)*)
    };
    ($other:expr) => {
        $crate::value::ToValue::to_value(&$other)
    };
}
