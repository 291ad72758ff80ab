//! Lets `ctl recover` create a custom resource with its former status. After a separate write of the status, a
//! controller would already have seen the object without one, and begun its work again.
//!
//! kube-apiserver has no such request. It needs a permission that no role on the resource or in a namespace grants,
//! because webhooks and policies for the subresource `status` do not see it.

use kuorum_apiserver_access::auth::authorizer::Attributes;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_auth::authz::message::forbidden;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::value::name;

/// The query parameter of a create that asks for this.
pub const PARAMETER: &str = "kuorumKeepStatus";
/// The largest integer that every JSON client reads exactly. No number of updates overflows a generation from there.
const GENERATION_MAX: i64 = (1 << 53) - 1;

/// What a create otherwise resets.
pub struct KeptStatus {
    status: Value,
    /// A status refers to this in its `observedGeneration`.
    generation: i64,
}

impl KeptStatus {
    /// Authorizes the request, and takes the status from its decoded `object`.
    pub async fn authorize(request: &ResourceRequest<'_>, object: &Value) -> Result<Self, ApiError> {
        let descriptor = &request.kind.descriptor;
        let crd = request.kind.qualified_resource();
        let attributes = Attributes {
            verb: "recover",
            group: "kuorum.io",
            resource: "statuses",
            namespace: "",
            name: &crd,
            ..request.info.attributes(request.user)
        };
        if let Some(reason) = request.denial(&attributes).await? {
            let message = forbidden(&attributes, &reason);
            return Err(ApiError::forbidden(descriptor.group, descriptor.plural, object_meta(object).name(), message));
        }

        if request.kind.custom.is_none() {
            return Err(ApiError::bad_request(format!("{PARAMETER} applies only to custom resources")));
        }
        let generation = object_meta(object).generation();
        if !(1..=GENERATION_MAX).contains(&generation) {
            let message = format!("{PARAMETER} needs a metadata.generation from 1 to {GENERATION_MAX}");
            return Err(ApiError::bad_request(message));
        }
        Ok(Self { status: object[name::STATUS].clone(), generation })
    }

    /// Completes an object that is prepared for its creation, and is yet to be validated.
    pub fn restore(&self, object: &mut Value) {
        object.set_member(name::STATUS, self.status.clone());
        let meta = object_meta_mut(object);
        meta.generation_mut().set(self.generation);
        // `ctl recover` sends one, so that a server without this parameter rejects the object.
        meta.resource_version_mut().remove();
    }
}
