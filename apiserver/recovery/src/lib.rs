//! The history of an object, and the recovery of deleted objects through the Kubernetes API
//! (`docs/decisions/backup-and-undo.md`).
//!
//! - A [`Reader`] decodes the objects of one cluster from a [`Source`], which is the store's history or a backup.
//! - [`history`] lists the versions of an object, masks them and compares them.
//! - [`deleted()`] lists what was deleted, in groups that one recovery each brings back.
//! - A recovery has three steps: [`select()`] reads the objects, [`Plan::new`] orders them and compares them with the
//!   running cluster, and [`Plan::apply`] writes them.
//!
//! The crate opens no file or socket. Its calls of [`Source`] and [`Api`] block.

mod advice;
mod api;
mod apply;
mod cluster;
mod conversion;
mod deleted;
mod error;
mod helm;
pub mod history;
mod manifest;
mod metadata;
mod object_id;
mod options;
mod plan;
mod reader;
mod resources;
mod rules;
mod select;
mod selection;
mod source;
#[cfg(test)]
mod tests;

pub use advice::Advice;
pub use api::{Api, Response};
pub use apply::Outcome;
pub use cluster::check_cluster;
pub use deleted::{Deleted, Group, deleted};
pub use error::{Error, Result};
pub use object_id::ObjectId;
pub use options::{Options, Statuses};
pub use plan::{Action, Endangered, Plan, Step};
pub use reader::{Reader, Version};
pub use select::select;
pub use selection::Selection;
pub use source::{Change, Keys, Source, Visit};
