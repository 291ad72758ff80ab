//! Authorizes updates of a ResourceClaim's status. Permission to update `resourceclaims/status` covers neither the
//! allocation, which the scheduler owns, nor the device status, which each driver owns. Both need a permission on a
//! subresource that exists only for authorization.

use std::collections::{BTreeSet, HashMap};

use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_access::auth::authorizer::Attributes;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_auth::authn::service_account::{NODE_NAME, split_username};
use kuorum_auth::authz::message::forbidden;
use kuorum_kinds::equality;
use kuorum_kinds::field::FieldError;
use kuorum_schema::Value;
use kuorum_schema::api::resource_v1::{AllocatedDeviceStatus, AllocationResult, ResourceClaim, ResourceClaimStatus};
use kuorum_schema::api::{FromValue, Items};
use kuorum_schema::features::Gate;

/// Checks an update of the status subresource, as upstream's `AuthorizedForBinding` and `AuthorizedForDeviceStatus` do.
pub async fn check(request: &ResourceRequest<'_>, claim: &Value, old: &Value) -> Result<(), ApiError> {
    if !request
        .app
        .features()
        .enabled(Gate::DRAResourceClaimGranularStatusAuthorization)
    {
        return Ok(());
    }

    let attributes = request.info.attributes(request.user);
    let status = ResourceClaim::of(claim).status();
    let old = ResourceClaim::of(old).status();
    let mut errors = Vec::new();

    if [ResourceClaimStatus::ALLOCATION, ResourceClaimStatus::RESERVED_FOR]
        .iter()
        .any(|field| !equality::equal_field(status, old, *field))
    {
        let binding = Attributes {
            subresource: "binding",
            namespace: "",
            name: "",
            ..attributes
        };

        if let Some(message) = forbidden_message(request, &binding).await? {
            let verb = attributes.verb;
            let changed = "status.allocation or status.reservedFor";
            let detail = format!(
                r#"changing {changed} requires resource="resourceclaims/binding", verb="{verb}" permission: {message}"#
            );
            errors.push(FieldError::forbidden("status.allocation", &detail));
        }
    }

    // Deallocation drops the status of every device, which needs no driver's permission.
    if status.allocation().is_object() {
        let verbs = driver_verbs(&attributes, status.allocation());
        for driver in changed_drivers(status, old) {
            errors.extend(check_driver(request, &attributes, &verbs, driver).await?);
        }
    }

    if errors.is_empty() {
        return Ok(());
    }
    Err(ApiError::invalid(request.kind.descriptor.group, request.kind.descriptor.kind, attributes.name, &errors))
}

/// Checks the permission for one driver. Any of `verbs` suffices; otherwise the first one's error is returned.
async fn check_driver(
    request: &ResourceRequest<'_>,
    attributes: &Attributes<'_>,
    verbs: &[String],
    driver: &str,
) -> Result<Option<FieldError>, ApiError> {
    let mut first_error = None;
    for verb in verbs {
        let attributes = Attributes { verb, subresource: "driver", name: driver, ..*attributes };
        let Some(message) = forbidden_message(request, &attributes).await? else {
            return Ok(None);
        };
        first_error.get_or_insert(message);
    }

    let verbs = verbs.join(" ");
    let message = first_error.unwrap_or_default();
    let detail = format!(
        r#"changing status.devices requires resource="resourceclaims/driver", verb="[{verbs}]" permission: {message}"#
    );
    Ok(Some(FieldError::forbidden("status.devices", &detail)))
}

/// Returns the message of the 403 that a request would get, if it is not allowed.
async fn forbidden_message(
    request: &ResourceRequest<'_>,
    attributes: &Attributes<'_>,
) -> Result<Option<String>, ApiError> {
    Ok(request.denial(attributes).await?.map(|reason| {
        let message = forbidden(attributes, &reason);
        ApiError::forbidden(attributes.group, attributes.resource, attributes.name, message).to_string()
    }))
}

fn driver_verbs(attributes: &Attributes<'_>, allocation: &AllocationResult) -> Vec<String> {
    let is_associated = allocated_node(allocation).is_some_and(|node| runs_on(attributes.user, node));
    let prefixes = is_associated.then_some("associated-node").into_iter().chain(["arbitrary-node"]);
    prefixes.map(|prefix| format!("{prefix}:{}", attributes.verb)).collect()
}

/// The node of an allocation whose selector names exactly one.
fn allocated_node(allocation: &AllocationResult) -> Option<&str> {
    let term = only(allocation.node_selector().node_selector_terms())?;
    if !term.match_expressions().is_empty() {
        return None;
    }

    let field = only(term.match_fields())?;
    only(field.values()).filter(|node| !node.is_empty() && field.key() == "metadata.name" && field.operator() == "In")
}

/// Returns the item of a list that has exactly one.
fn only<'a, T: FromValue<'a>>(list: Items<'a, T>) -> Option<T> {
    if list.len() == 1 { list.first() } else { None }
}

/// Whether the user is a service account whose token is bound to a pod on the node.
fn runs_on(user: &User, node: &str) -> bool {
    split_username(&user.name).is_some() && user.extra.get(NODE_NAME).is_some_and(|nodes| *nodes == [node])
}

/// The drivers that have an entry of `status.devices` added, changed or removed.
fn changed_drivers<'a>(new: &'a ResourceClaimStatus, old: &'a ResourceClaimStatus) -> BTreeSet<&'a str> {
    let id = |device: &'a AllocatedDeviceStatus| {
        [device.driver(), device.pool(), device.device(), device.share_id().unwrap_or_default()]
    };
    let mut unmatched: HashMap<_, _> = old.devices().iter().map(|device| (id(device), device)).collect();
    let mut changed: Vec<_> = new
        .devices()
        .iter()
        .filter(|device| {
            unmatched
                .remove(&id(device))
                .is_none_or(|before| !equality::equal(*device, before))
        })
        .collect();
    changed.extend(unmatched.into_values());
    changed.into_iter().map(|device| device.driver()).collect()
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn added_changed_and_removed_devices_name_their_driver() {
        let device = |driver: &str| json!({"driver": driver, "pool": "p", "device": "d"});
        let changed = json!({"driver": "changed", "pool": "p", "device": "d", "data": {"up": true}});
        let old = json!({"devices": [device("kept"), device("changed"), device("removed")]});
        let new = json!({"devices": [device("added"), changed, device("kept")]});
        assert_eq!(
            changed_drivers(ResourceClaimStatus::of(&new), ResourceClaimStatus::of(&old)),
            BTreeSet::from(["added", "changed", "removed"])
        );
        assert!(changed_drivers(ResourceClaimStatus::of(&old), ResourceClaimStatus::of(&old)).is_empty());
    }

    #[test]
    fn only_a_selector_for_one_node_associates_a_driver() {
        let term = |operator: &str, values: &[&str]| json!({"matchFields": [{"key": "metadata.name", "operator": operator, "values": values}]});
        for (terms, expected) in [
            (json!([term("In", &["a"])]), Some("a")),
            (json!([term("In", &["a", "b"])]), None),
            (json!([term("NotIn", &["a"])]), None),
            (json!([term("In", &["a"]), term("In", &["b"])]), None),
            (json!([]), None),
        ] {
            assert_eq!(
                allocated_node(AllocationResult::of(&json!({"nodeSelector": {"nodeSelectorTerms": terms}}))),
                expected,
                "{terms}"
            );
        }
    }
}
