//! Maintains the `Unused` condition of PVCs, which tells since when no pod has needed one.

use std::sync::Arc;

use kuorum_apiserver_state::loopback::Client;
use kuorum_apiserver_state::objects::conditions::set_condition;
use kuorum_cache::{Namespaces, Resource};
use kuorum_kinds::kind::Kind;
use kuorum_schema::api::core_v1::{PersistentVolumeClaim, PersistentVolumeClaimCondition};
use kuorum_schema::features::Gate;
use kuorum_schema::object;

use super::users::Users;
use super::uses::{changed_keys, needed_claims};
use crate::context::{Built, Context};
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};
use crate::{caches, requests};

const UNUSED: &str = "Unused";

struct UnusedClaims {
    client: Client,
    kind: Arc<Kind>,
    claims: Resource,
    pods: Users,
}

pub fn build(context: &Context, service_account: &str) -> Built {
    if !context.app.features().enabled(Gate::PersistentVolumeClaimUnusedSinceTime) {
        return Ok(Vec::new());
    }
    let (kind, claims) = context.app.resource_named("", "v1", "persistentvolumeclaims")?;
    let pods = Users::new(context, &["pods"], needed_claims)?;

    let queue = Queue::new("persistentvolumeclaims_unused");
    queue.watch(&claims, |change| change.key());
    let all_claims = claims.clone();
    queue.watch_related(&context.resource("", "pods")?, move |change| match change.object() {
        Some(pod)
            if caches::objects_to_queue(&all_claims, Namespaces::Only(pod.namespace()))
                .next()
                .is_some() =>
        {
            changed_keys(change, needed_claims)
        }
        _ => Vec::new(),
    });

    Ok(vec![Runner::new(queue, UnusedClaims { client: context.client(service_account), kind, claims, pods })])
}

impl Controller for UnusedClaims {
    /// Upstream: `updateUnusedCondition`.
    async fn reconcile(&self, key: &str) -> Outcome {
        let Some(object) = self.claims.view()?.get_key(key).filter(|claim| !claim.deleting()) else {
            return Ok(Action::Done);
        };
        let (status, reason, message) = match self.pods.find(&object).await? {
            Some(_) => ("False", "PodUsingPVC", "A pod is currently referencing this PVC"),
            None => ("True", "NoPodsUsingPVC", "No pods are currently referencing this PVC"),
        };

        let mut claim = object.value();
        let conditions = PersistentVolumeClaim::of(&claim).status().conditions();
        if conditions
            .iter()
            .any(|condition| condition.r#type() == UNUSED && condition.status() == status)
        {
            return Ok(Action::Done);
        }

        let condition = object!(PersistentVolumeClaimCondition {
            TYPE: UNUSED,
            STATUS: status,
            REASON: reason,
            MESSAGE: message
        });
        set_condition(PersistentVolumeClaim::of_mut(&mut claim).status_mut().or_insert(), condition);
        self.client
            .put(&format!("{}/status", requests::object_path(&self.kind, &object)), &claim)
            .await?;
        Ok(Action::Done)
    }
}
