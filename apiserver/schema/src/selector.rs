//! Label, field and shard selectors.

pub mod field;
pub mod label;
pub mod shard;

pub use field::{FieldSelector, FieldSelectorError};
pub use label::{Labels, Operator, Requirement, Selector, SelectorError};
