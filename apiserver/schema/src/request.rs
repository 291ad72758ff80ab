//! The request attributes shared by authorization, audit, priority and fairness, and admission.

mod attributes;
mod cause;
pub mod identity_lease;
pub mod selector;
mod undecided;
pub mod user;

pub use attributes::Attributes;
pub use cause::{Cause, Dependency, Limit};
pub use selector::{Operator, Requirement, Selector};
pub use undecided::{GuardError, Undecided};
pub use user::User;
