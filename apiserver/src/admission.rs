//! Admission control: an ordered chain of plugins that can mutate or reject a request.
//!
//! Mutating plugins run after decoding and defaulting; validating plugins run on the object as it would be stored. A
//! plugin's own writes ([`Plugin::add_to_transaction`]) are committed in the same transaction as the object.

mod always;
mod always_pull_images;
mod certificate_signers;
mod certificate_subject_restriction;
mod chain;
mod cluster_trust_bundle_attest;
mod default_class;
mod default_toleration_seconds;
mod deny_service_external_ips;
mod dynamic;
mod event_rate_limit;
mod extended_resource_toleration;
mod image_policy_webhook;
pub mod latency;
mod lifecycle;
mod limit_pod_hard_anti_affinity_topology;
mod limit_ranger;
mod lister;
mod namespace_existence;
mod node_restriction;
mod owner_references;
mod permission;
mod persistent_volume_claim_resize;
mod pod_node_selector;
mod pod_resize;
mod pod_security;
mod pod_toleration_restriction;
mod pod_topology_labels;
mod priority;
mod references;
mod registry;
pub mod resource_list;
pub mod resource_quota;
mod review;
mod runtime_class;
mod service_account;
mod settings;
mod storage_object_in_use_protection;
mod taint_nodes_by_condition;
mod tolerations;

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;

use kuorum_cache::Resource;
use kuorum_kinds::equality;
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::Value;
use kuorum_schema::messages::aggregate;

use crate::app::App;
use crate::objects::transaction::Transaction;
use crate::status::ApiError;
use dynamic::manifests::Manifests;

pub use chain::Chain;
pub use permission::is_authorized_for_signer;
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
    /// Called again when the transaction is retried after a conflict. `None` means there is nothing to add.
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
    equality::equal(&without_gc_fields(new), &without_gc_fields(old))
}
