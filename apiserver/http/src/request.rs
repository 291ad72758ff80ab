//! Request parsing, as pure functions of the method, path, query and headers.

pub mod audit_id;
pub mod head;
pub mod info;
pub mod negotiate;
pub mod options;
pub mod query;
pub mod target;
pub mod upgrade;
