//! CEL as Kubernetes has it: expressions in objects, with the libraries, types, limits and messages of kube-apiserver.
//!
//! An expression is read ([`parse`]) and checked ([`check`]), which gives its type or says what is wrong with it; then it
//! is a [`Program`] that is evaluated on values, which are borrowed from JSON as far as possible. What an evaluation may
//! cost is limited by a [`Budget`], and for rules of definitions estimated beforehand ([`Rule`]). What functions there
//! are, of which types, and by what their cost grows is one table (`declarations.rs`).

mod activation;
mod ast;
pub mod authorizer;
mod budget;
pub mod check;
mod cost;
mod declarations;
mod eval;
mod functions;
pub mod identity;
mod json;
mod parse;
mod patterns;
mod program;
mod rule;
mod schema;
mod value;

pub use activation::Activation;
pub use budget::Budget;
pub use program::{Error, Program};
pub use rule::Rule;
pub use schema::{Kind, ListKind, Schema};
pub use value::Value;
