//! Converts keys and values between what kube-apiserver stores in etcd and what front-ends store.
//!
//! - [`Import`] and [`export()`] stream the records of a [`Source`] into a [`Sink`], and return a [`Report`].
//! - [`object`] converts one value.
//!
//! The crate knows neither store's file format. An import is deterministic: the same source and keys give the same
//! records, so members that are restored separately have identical states.

mod conversion;
mod export;
mod import;
mod keys;
pub mod object;
mod parallel;
pub mod report;
#[cfg(test)]
mod tests;
mod untyped;

pub use conversion::{Error, OnUnreadable, Options, Records, Sink, Source};
pub use export::export;
pub use import::{Import, Override};
pub use keys::ResourceName;
pub use report::Report;
