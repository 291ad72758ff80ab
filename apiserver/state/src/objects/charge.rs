//! A request's charge to the quotas or disruption budgets of its namespace. It is committed through the namespace's
//! [queue](crate::app::charges), where a conflict on a shared object repeats no other step of the request.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::{CommitOutcome, Namespaces, NotLoaded, Object, Resource, StoreError, Txn};
use kuorum_kinds::kind::Kind;
use kuorum_schema::Value;

use super::{encode_for_store, fence, managed_fields, store_error};
use crate::app::App;
use crate::app::charges::{Changes, NamespaceCharge, QueueOutcome, SharedObjects, Version, is_outdated};
use crate::context::{Request, ResourceRequest};

type Apply = dyn Fn(&[Value]) -> Result<Changes, ApiError> + Send + Sync;
type FindNames = dyn Fn(&App) -> Result<BTreeSet<String>, NotLoaded> + Send + Sync;

/// A change to the status of objects in the request's namespace.
pub struct StatusCharge {
    request: Request,
    kind: Arc<Kind>,
    resource: Resource,
    apply: Box<Apply>,
    /// `None` if any object of the namespace may be charged.
    subset: Option<Subset>,
}

/// The objects that concern a charge.
struct Subset {
    /// Those at first, which choose the queue. They are always read, because one charge reads for its whole batch.
    names: BTreeSet<String>,
    /// Finds the current ones, which a fence may have changed.
    find: Box<FindNames>,
}

impl StatusCharge {
    /// Creates a charge to the objects of a `v1` resource. `apply` gets all of the namespace, possibly many times.
    pub fn new(
        request: &ResourceRequest<'_>,
        (group, plural): (&str, &str),
        apply: impl Fn(&[Value]) -> Result<Changes, ApiError> + Send + Sync + 'static,
    ) -> Result<Self, ApiError> {
        let (kind, resource) = request.app.resource_named(group, "v1", plural)?;
        Ok(StatusCharge {
            request: request.base.clone(),
            kind,
            resource,
            apply: Box::new(apply),
            subset: None,
        })
    }

    /// Spares `apply` most of the objects that `find` does not name.
    pub fn limited_to(
        self,
        find: impl Fn(&App) -> Result<BTreeSet<String>, NotLoaded> + Send + Sync + 'static,
    ) -> Result<Self, ApiError> {
        let subset = Subset { names: find(&self.request.app)?, find: Box::new(find) };
        Ok(StatusCharge { subset: Some(subset), ..self })
    }

    /// Returns whether the charge changes a cached object, or fails if one has no room for it. A rejection may be due
    /// to a stale cache, so it is final only after a fence.
    pub async fn check(&self) -> Result<bool, ApiError> {
        match self.check_cached() {
            Err(_) => self.check_after_fence().await,
            changes => changes,
        }
    }

    async fn check_after_fence(&self) -> Result<bool, ApiError> {
        fence(&self.request.app, self.request.deadline).await?;
        self.check_cached()
    }

    fn check_cached(&self) -> Result<bool, ApiError> {
        Ok(!self.apply(&self.read()?.values)?.is_empty())
    }

    /// Commits `txn` together with the charge. The outer error is the charge's rejection.
    pub(super) async fn commit(self: Arc<Self>, txn: Txn) -> Result<Result<CommitOutcome, StoreError>, ApiError> {
        let app = &self.request.app;
        let deadline = self.request.deadline;
        let (compares, _) = txn.clone().into_parts();

        loop {
            if is_outdated(&app.cache, &compares) {
                // In the queue, this conflict would cost a whole batch a round trip. The preconditions are sent alone
                // instead, so that the store confirms it and returns the current object.
                let outcome = app.cache.commit(Txn::from_parts(compares.clone(), Vec::new()), deadline).await;
                if !matches!(outcome, Ok(CommitOutcome::Committed(_))) {
                    return Ok(outcome);
                }
            } else {
                match app.charges.commit(&app.cache, self.clone(), txn.clone(), deadline).await {
                    QueueOutcome::Decided(outcome) => return Ok(outcome),
                    QueueOutcome::Returned => {}
                }
            }

            // The write seemed bound to fail, but the store has not said so. Either a current cache rejects the charge,
            // or the write is tried again.
            self.check_after_fence().await?;
        }
    }

    fn objects(&self) -> Result<Vec<Arc<Object>>, NotLoaded> {
        let view = self.resource.view()?;
        let Some(Subset { names, find }) = &self.subset else {
            let mut cursor = view.snapshot().cursor(Namespaces::Only(self.namespace()), "");
            return Ok(std::iter::from_fn(|| cursor.next_object().cloned()).collect());
        };

        let current = find(&self.request.app)?;
        Ok(names
            .union(&current)
            .filter_map(|name| view.get(self.namespace(), name))
            .collect())
    }

    fn namespace(&self) -> &str {
        self.request.info().namespace
    }
}

impl NamespaceCharge for StatusCharge {
    fn queue_name(&self) -> String {
        let names = Vec::from_iter(self.subset.iter().flat_map(|subset| &subset.names).map(String::as_str));
        self.resource.key(self.namespace(), &names.join("/"))
    }

    fn read(&self) -> Result<SharedObjects, ApiError> {
        // An object that cannot be decrypted might apply to the write.
        self.resource
            .check_all_readable(Namespaces::Only(self.namespace()))
            .map_err(store_error)?;
        let mut shared = SharedObjects::default();
        for object in &self.objects()? {
            let value = object.value();
            if value.is_null() {
                return Err(super::unreadable(object, &"invalid JSON"));
            }

            let key = self.resource.key(object.namespace(), object.name());
            shared.versions.push(Version { key, revision: object.revision() });
            shared.values.push(value);
        }
        Ok(shared)
    }

    fn apply(&self, values: &[Value]) -> Result<Changes, ApiError> {
        (self.apply)(values)
    }

    fn encode(&self, before: &Value, after: &mut Value) -> Bytes {
        let request = ResourceRequest::new(&self.request, &self.kind);
        managed_fields::record_server_write(&request, &self.kind, "status", Some(before), after);
        encode_for_store(&self.kind, after)
    }
}
