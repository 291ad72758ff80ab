//! The OwnerReferencesPermissionEnforcement plugin. Changing an object's owner references requires permission to delete
//! it, and setting `blockOwnerDeletion` requires permission to update the owner's finalizers.

use std::collections::HashSet;

use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::custom;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::equality;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::meta_v1::OwnerReference;
use kuorum_schema::request::Attributes;
use kuorum_schema::{Value, Verb};

use crate::{AdmissionFuture, Operation, Plugin, Review};

pub struct OwnerReferencesPermissionEnforcement;

impl Plugin for OwnerReferencesPermissionEnforcement {
    fn name(&self) -> &'static str {
        "OwnerReferencesPermissionEnforcement"
    }

    fn validate<'a>(
        &'a self,
        review: &'a Review<'_>,
        object: Option<&'a Value>,
        old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !matches!(review.operation, Operation::Create | Operation::Update) {
            return None;
        }
        // Old kubelets corrupt owner references, and a pod status update does not persist them anyway.
        if review.is_kind("", "Pod") && review.subresource == "status" {
            return None;
        }

        let object = object?;
        if !changes_owner_references(object, old) {
            return None;
        }
        Some(Box::pin(authorize_change(review, object, old)))
    }
}

fn changes_owner_references(new: &Value, old: Option<&Value>) -> bool {
    let [new, old] = [new, old.unwrap_or(&Value::Null)].map(|object| object_meta(object).owner_references());
    new.len() != old.len() || new.iter().zip(old).any(|(new, old)| !equality::equal(new, old))
}

async fn authorize_change(review: &Review<'_>, new: &Value, old: Option<&Value>) -> Result<(), ApiError> {
    let user = review.request.user;
    let forbid = |reason: String| Err(review.forbidden_for(new, reason));

    // A create is exempt: its owner references can only cause the deletion of the user's own object.
    let delete = Attributes { verb: Verb::Delete.as_str(), ..**review };
    if review.operation == Operation::Update
        && let Some(reason) = review.request.denial(&delete).await?
    {
        return forbid(format!("cannot set an ownerRef on a resource you can't delete: {reason}, <nil>"));
    }
    let blocking = newly_blocking(new, old);

    // A user who may set finalizers on everything may also name an owner whose kind is not served yet.
    let any_finalizers = Attributes {
        version: "*",
        subresource: "finalizers",
        name: "*",
        ..Attributes::for_resource(user, Verb::Update.as_str(), "*", "*")
    };
    if blocking.is_empty() || review.request.base.authorize(&any_finalizers).await?.is_allowed() {
        return Ok(());
    }

    for owner in blocking {
        let api_version = owner.api_version();
        let kind = owner.kind();
        let (group, version) = group_version(api_version).unwrap_or_default();
        let Some(kind) = custom::find_kind(review.request.base, group, version, kind).await? else {
            return forbid(format!(
                "cannot set blockOwnerDeletion in this case because cannot find RESTMapping for APIVersion {api_version} Kind {kind}: no matches for kind {kind:?} in version {api_version:?}"
            ));
        };

        let finalizers = Attributes {
            version,
            // An owner is either in its dependent's namespace or cluster-scoped.
            namespace: if kind.descriptor.scope == Scope::Namespaced {
                review.namespace
            } else {
                ""
            },
            subresource: "finalizers",
            name: owner.name(),
            ..Attributes::for_resource(user, Verb::Update.as_str(), group, kind.descriptor.plural)
        };
        if let Some(reason) = review.request.denial(&finalizers).await? {
            return forbid(format!(
                "cannot set blockOwnerDeletion if an ownerReference refers to a resource you can't set finalizers on: {reason}, <nil>"
            ));
        }
    }
    Ok(())
}

/// Returns the owner references on which `blockOwnerDeletion` is newly set. Upstream: `newBlockingOwnerDeletionRefs`.
fn newly_blocking<'a>(new: &'a Value, old: Option<&Value>) -> Vec<&'a OwnerReference> {
    let before = object_meta(old.unwrap_or(&Value::Null)).owner_references();
    let blocks = |owner: &&OwnerReference| owner.block_owner_deletion() == Some(true);
    let blocked_before: HashSet<&str> = before.iter().filter(blocks).map(|owner| owner.uid()).collect();
    let is_new = |owner: &&OwnerReference| !blocked_before.contains(owner.uid());
    object_meta(new)
        .owner_references()
        .iter()
        .filter(blocks)
        .filter(is_new)
        .collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn owned(owners: Value) -> Value {
        json!({"metadata": {"ownerReferences": owners}})
    }

    #[test]
    fn changed_owner_references_are_detected() {
        let a = json!({"uid": "a", "kind": "Pod"});
        let cases = [
            (owned(json!([])), None, false),
            (json!({}), None, false),
            (owned(json!([a])), None, true),
            (owned(json!([a])), Some(owned(json!([a]))), false),
            (owned(json!([])), Some(owned(json!([a]))), true),
            (owned(json!([{"uid": "a", "kind": "Pod", "controller": true}])), Some(owned(json!([a]))), true),
        ];
        for (new, old, expected) in cases {
            assert_eq!(changes_owner_references(&new, old.as_ref()), expected, "{new}");
        }
    }

    #[test]
    fn only_newly_blocking_references_are_returned() {
        let plain = json!({"uid": "a"});
        let blocking = json!({"uid": "a", "blockOwnerDeletion": true});
        let count = |new: &Value, old: Option<Value>| newly_blocking(&owned(json!([new])), old.as_ref()).len();
        assert_eq!(count(&plain, None), 0);
        assert_eq!(count(&blocking, None), 1);
        assert_eq!(count(&blocking, Some(owned(json!([plain])))), 1);
        assert_eq!(count(&blocking, Some(owned(json!([blocking])))), 0);
    }
}
