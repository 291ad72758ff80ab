//! The verbs: one file each, generic over a kind. Those that write get the admission chain and the body beside their call.

pub mod action;
pub mod apply;
pub mod binding;
pub mod component_status;
pub mod connect;
pub mod create;
pub mod delete;
pub mod delete_collection;
pub mod delete_options;
pub mod delete_unreadable;
pub mod eviction;
pub mod get;
pub mod list;
pub mod patch;
pub mod reviews;
pub mod scale;
pub mod selection;
pub mod subresource;
pub mod token_request;
pub mod update;
pub mod watch;
