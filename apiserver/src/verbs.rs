//! The verb handlers, one per file, each generic over kinds. Mutating verbs also take the admission chain and the
//! request body.

pub mod apply;
pub mod create;
pub mod delete;
pub mod delete_collection;
pub mod density;
pub mod get;
mod holds;
pub mod list;
pub mod patch;
pub mod selection;
pub mod update;
pub mod watch;
