//! The one description of a request that authorization, audit, fairness and admission share.

mod attributes;
pub mod selector;
pub mod user;

pub use attributes::Attributes;
pub use selector::{Operator, Requirement, Selector};
pub use user::User;
