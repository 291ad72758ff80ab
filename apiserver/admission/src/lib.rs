//! Admission control: an ordered chain of plugins that can mutate or reject a request.
//!
//! Mutating plugins run after decoding and defaulting; validating plugins run on the object as it would be stored. A
//! plugin's own writes ([`Plugin::add_to_transaction`]) are committed in the same transaction as the object.

mod chain;
mod dynamic;
pub mod latency;
mod lister;
mod permission;
mod plugins;
mod references;
mod registry;
pub mod resource_list;
mod review;
mod settings;
mod tolerations;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::objects::transaction::Transaction;
use kuorum_cache::Resource;
use kuorum_kinds::equality;
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::Value;
use kuorum_schema::messages::aggregate;

use dynamic::manifests::Manifests;

pub use chain::Chain;
pub use permission::is_authorized_for_signer;
pub use plugins::resource_quota;
pub use review::{Operation, Review};

/// A plugin's decision. It is a future because some plugins, such as webhooks, do I/O.
pub type AdmissionFuture<'a> = Pin<Box<dyn Future<Output = Result<(), ApiError>> + Send + 'a>>;

/// Returns an immediately ready rejection.
pub fn reject<'a>(error: ApiError) -> AdmissionFuture<'a> {
    Box::pin(std::future::ready(Err(error)))
}

/// An admission plugin. Upstream: `MutationInterface` and `ValidationInterface`.
pub trait Plugin: Send + Sync {
    /// The name used in `--enable-admission-plugins`.
    fn name(&self) -> &'static str;

    /// Whether the plugin runs webhooks or policies, whose errors can quote any object that they see.
    fn is_dynamic(&self) -> bool {
        false
    }

    /// Starts observing the objects that configure the plugin. Called once, before the caches are filled.
    ///
    /// Returns the observed resources. Requests are rejected while any of their objects is unreadable.
    fn observe(&self, _app: &App) -> Vec<Resource> {
        Vec::new()
    }

    /// The files that configure the plugin, if it has a `staticManifestsDir`.
    fn manifests(&self) -> Option<&Arc<Manifests>> {
        None
    }

    /// Whether the rules of one of the plugin's webhooks or policies match the deletion of `old`.
    fn matches_deletion(&self, _review: &Review<'_>, _old: &Value) -> bool {
        false
    }

    /// The mutating phase. `None` admits the request without allocating a future.
    fn admit<'a>(
        &'a self,
        _review: &'a mut Review<'_>,
        _object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        None
    }

    /// The validating phase. `None` admits the request without allocating a future.
    fn validate<'a>(
        &'a self,
        _review: &'a Review<'_>,
        _object: Option<&'a Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        None
    }

    /// Adds the plugin's own writes and preconditions to the transaction, after all plugins have admitted the request.
    /// It may be called again without the other phases, so it has no other effects. `None` means there is nothing to
    /// add.
    fn add_to_transaction<'a>(
        &'a self,
        _review: &'a Review<'_>,
        _object: &'a Value,
        _old: Option<&'a Value>,
        _transaction: &'a mut Transaction,
    ) -> Option<AdmissionFuture<'a>> {
        None
    }
}

/// Whether an update changes only the fields that garbage collection writes. Upstream: `IsOnlyMutatingGCFields`.
pub fn changes_only_gc_fields(new: &Value, old: &Value) -> bool {
    let without_gc_fields = |object: &Value| {
        let mut object = object.clone();
        let meta = object_meta_mut(&mut object);
        meta.owner_references_mut().remove();
        meta.finalizers_mut().remove();
        meta.managed_fields_mut().remove();
        meta.resource_version_mut().remove();
        object
    };
    equality::equal_objects(&without_gc_fields(new), &without_gc_fields(old))
}
