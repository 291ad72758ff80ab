//! Typed accessors for the built-in types, generated from the catalog: a wrong field name does not compile.
//!
//! Each type, such as [`core_v1::Container`], is a [`Value`] with three items for each field:
//!
//! - `container.image()` reads it. As in Go, an unset field reads as its zero value, or as `None` if it is a pointer to
//!   a scalar. An unset struct reads as one without fields, so that accessors can be chained.
//! - `container.image_mut()` returns a [`Slot`], which writes it.
//! - `Container::IMAGE` is its [`Name`], for rules that apply to several fields.
//!
//! ```
//! use kuorum_schema::api::core_v1::Pod;
//!
//! let mut value = kuorum_schema::json!({"spec": {"containers": [{"name": "app"}]}});
//! let pod = Pod::of_mut(&mut value);
//! for container in pod.spec_mut().or_insert().containers_mut().items() {
//!     container.image_mut().set_default("nginx");
//! }
//! assert_eq!(pod.spec().containers().first().map(|container| container.image()), Some("nginx"));
//! assert!(!pod.spec().host_network());
//! ```

mod literal;
mod read;
mod slot;

use std::ops::{Deref, DerefMut};

pub use read::{Entries, FromValue, Items, ItemsIter};
use ref_cast::RefCast;
pub use slot::{ListOf, MapOf, Slot};

use crate::catalog::catalog;
use crate::model::Schema;
use crate::value::{Name, ToValue, Value, name};

/// A generated type.
pub trait Struct: RefCast<From = Value> + DerefMut<Target = Value> + Sized {
    /// Returns the type in the catalog from which this one was generated.
    fn catalog_type() -> &'static Schema;
}

/// Defines a type and its accessors. `$number` is its position in the catalog, and `$zero` says whether a zero value
/// means that the field is unset.
macro_rules! accessors {
    ($type:ident $number:literal { $($name:ident $get:ident -> $read:ty, $get_mut:ident -> $write:ty, $zero:literal;)* }) => {
        #[derive(RefCast, PartialEq, Debug)]
        #[repr(transparent)]
        pub struct $type(Value);

        impl $type {
            #[inline]
            pub fn of(value: &Value) -> &Self {
                Self::ref_cast(value)
            }

            #[inline]
            pub fn of_mut(value: &mut Value) -> &mut Self {
                Self::ref_cast_mut(value)
            }

            /// Returns `None` if the field that held this struct was unset.
            #[inline]
            pub fn present(&self) -> Option<&Self> {
                (!self.0.is_null()).then_some(self)
            }

            $(
                pub const $name: Name = name::$name;

                #[inline]
                pub fn $get(&self) -> $read {
                    FromValue::from_value(self.0.member(name::$name))
                }

                #[inline]
                pub fn $get_mut(&mut self) -> Slot<'_, $write> {
                    Slot::new(&mut self.0, name::$name, $zero)
                }
            )*
        }

        impl Struct for $type {
            #[inline]
            fn catalog_type() -> &'static Schema {
                catalog().by_number($number)
            }
        }

        impl ToValue for $type {
            #[inline]
            fn to_value(&self) -> Value {
                self.0.clone()
            }
        }

        impl Deref for $type {
            type Target = Value;

            #[inline]
            fn deref(&self) -> &Value {
                &self.0
            }
        }

        impl DerefMut for $type {
            #[inline]
            fn deref_mut(&mut self) -> &mut Value {
                &mut self.0
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/api.rs"));

#[cfg(test)]
mod tests;
