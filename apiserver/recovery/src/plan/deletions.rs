//! Deletions that have begun and are not finished. A recovery has to wait for their end, which is also when disks and
//! snapshots are deleted, so those are retained first.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use http::{Method, StatusCode};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::apps_v1::StatefulSet;
use kuorum_schema::{Value, json};

use super::{Action, Plan, Step};
use crate::advice::Advice;
use crate::api::{Api, Location, concurrently, list_in};
use crate::error::{Error, Result};
use crate::metadata::{api_version, is_terminating, owner_uids, uid};
use crate::object_id::{NAMESPACES, ObjectId};
use crate::resources::Resources;
use crate::rules::volumes::{self, CLAIMS, STORAGE, Storage};
use crate::rules::workloads::{self, STATEFUL_SETS};
use crate::selection::Selection;

const DELETION_POLL: Duration = Duration::from_secs(1);
/// How far a chain of owners is followed. It may be a cycle.
const OWNER_DEPTH_MAX: usize = 8;

/// A volume or a snapshot's content whose data is deleted when a pending deletion ends.
pub struct Endangered {
    pub id: ObjectId,
    /// The object whose deletion is pending.
    cause: ObjectId,
    api_version: String,
    policy_field: &'static str,
    /// The policy, or why it is unknown.
    policy: Result<String, String>,
    advice: Advice,
}

impl Endangered {
    fn patch(&self) -> Value {
        let mut patch = json!({"spec": {}});
        patch["spec"][self.policy_field] = "Retain".into();
        patch
    }

    /// Says what is about to be lost, and how to prevent that.
    pub fn warning(&self) -> String {
        let Self { id, cause, policy_field, .. } = self;
        let danger = match &self.policy {
            Ok(policy) => format!("has the {policy_field} {policy}, so its data is deleted"),
            Err(failure) => format!("was not checked ({failure}), so its data may be deleted"),
        };
        let command = self
            .advice
            .kubectl("patch", id, &["--type=merge", "-p", &self.patch().to_string()]);
        format!("{id} {danger} once {cause} is gone. Before you let that happen, run `{command}`")
    }

    /// Sets the policy `Retain`, and says so.
    ///
    /// # Errors
    /// If the API does not accept that.
    pub fn retain(&self, api: &dyn Api) -> Result<String> {
        let Self { id, policy_field, .. } = self;
        let response = Location::new(id, &self.api_version).write(api, Method::PATCH, &self.patch())?;
        if !response.code.is_success() || response.body["spec"][*policy_field] != "Retain" {
            return Err(Error::NotRetained { id: id.clone(), cause: response.message() });
        }
        Ok(format!("{id} has got the {policy_field} Retain. Do not change that back before it is bound again"))
    }
}

impl Plan {
    /// Returns the steps that are blocked because their object is still being deleted.
    pub fn terminating(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| step.awaits_deletion())
    }

    /// Waits until the objects of [`Plan::terminating`] are gone. [`Plan::renew`] is needed then.
    pub fn wait_for_deletions(&self, api: &dyn Api) -> Result<()> {
        for step in self.terminating() {
            loop {
                let response = Location::of(&step.id, &step.object).get(api)?;
                let is_garbage = owner_uids(&response.body).any(|owner| step.departing_owners.contains(owner));
                if is_terminating(&response.body) || is_garbage {
                    std::thread::sleep(DELETION_POLL);
                } else if response.code.is_success() || response.code == StatusCode::NOT_FOUND {
                    break;
                } else {
                    return Err(Error::Api(response.message()));
                }
            }
        }
        Ok(())
    }
}

impl Step {
    fn awaits_deletion(&self) -> bool {
        self.is_terminating && matches!(self.action, Action::Blocked(_))
    }
}

/// Blocks the claims and snapshots that the garbage collector will delete after their owner, as in a scale-down whose
/// pod is still terminating. A StatefulSet that was written meanwhile would replace such a claim with an empty one.
pub(super) fn block_garbage(steps: &mut [Step], resources: &Resources, api: &dyn Api) -> Result<()> {
    let owners = concurrently(steps, |step| match &step.live {
        Some(live) if volumes::requested_by(&step.id).is_some() => departing_owner(&step.id, live, resources, api, 0),
        _ => Ok(None),
    });
    for (step, owner) in steps.iter_mut().zip(owners) {
        let Some(owner) = owner? else { continue };
        step.departing_owners = step.live.take().iter().flat_map(owner_uids).map(str::to_owned).collect();
        step.action = Action::Blocked(format!("it is deleted once {owner} is gone; see --wait"));
        step.is_terminating = true;
    }
    Ok(())
}

/// Returns a terminating owner, or owner's owner, after which the garbage collector deletes `object`.
fn departing_owner(
    id: &ObjectId,
    object: &Value,
    resources: &Resources,
    api: &dyn Api,
    depth: usize,
) -> Result<Option<ObjectId>> {
    if depth >= OWNER_DEPTH_MAX {
        return Ok(None);
    }

    let mut found = None;
    for reference in object_meta(object).owner_references() {
        let Some(owner) = resources.owner(reference, &id.namespace) else {
            return Ok(None);
        };

        let response = Location::new(&owner, reference.api_version()).get(api)?;
        let live = &response.body;
        if response.code == StatusCode::NOT_FOUND || (response.code.is_success() && uid(live) != reference.uid()) {
            continue;
        }

        found = if !is_terminating(live) {
            departing_owner(&owner, live, resources, api, depth + 1)?
        } else if object_meta(live).finalizers().contains("orphan") {
            None
        } else {
            Some(owner)
        };

        // One owner that stays is enough.
        if found.is_none() {
            break;
        }
    }
    Ok(found)
}

/// Warns of each running StatefulSet that replaces a terminating claim sooner than a recovery can. Scaling it down is
/// no remedy, since that may delete its other claims.
pub(super) fn replaced_claims(steps: &[Step], advice: &Advice, api: &dyn Api) -> Result<Vec<String>> {
    let claims = Vec::from_iter(steps.iter().filter(|step| step.id.resource == CLAIMS && step.awaits_deletion()));
    let mut warnings = Vec::new();
    for namespace in BTreeSet::from_iter(claims.iter().map(|claim| claim.id.namespace.as_str())) {
        list_in(api, &ObjectId::new(STATEFUL_SETS, namespace, ""), "v1", |set| {
            let is_used = |claim: &&&Step| {
                claim.id.namespace == namespace && workloads::uses_claim(StatefulSet::of(set), &claim.id.name)
            };
            if let Some(claim) = claims.iter().find(is_used)
                && !is_terminating(set)
            {
                let set = ObjectId::new(STATEFUL_SETS, namespace, object_meta(set).name());
                let orphan = advice.kubectl("delete", &set, &["--cascade=orphan"]);
                let recover = advice.recover_later(&set);
                warnings.push(format!(
                    "its StatefulSet replaces {} with an empty claim once it is gone. Before you stop the pod, run \
                     `{orphan}`, which keeps the pods and claims. When the claim is back, run `{recover}`",
                    claim.id
                ));
            }
        })?;
    }
    Ok(warnings)
}

/// A volume or content that a pending deletion releases or removes.
struct Candidate {
    storage: &'static Storage,
    api_version: String,
    /// The claim or snapshot that goes, unless the object itself does.
    request: Option<ObjectId>,
    cause: ObjectId,
}

/// Returns the volumes and snapshots whose data is deleted when the deletions end that block `steps`.
pub(super) fn endangered(steps: &[Step], selection: &Selection, api: &dyn Api) -> Result<Vec<Endangered>> {
    let Selection { resources, advice, .. } = selection;
    let pending = BTreeSet::from_iter(steps.iter().filter(|step| step.awaits_deletion()).map(|step| &step.id));
    let mut candidates = BTreeMap::new();
    let mut add = |id: &ObjectId, object: &Value, cause: &ObjectId| {
        let (storage, name, request) = match (volumes::storage(id), volumes::requested_by(id)) {
            (Some(storage), _) => (storage, id.name.as_str(), None),
            (_, Some(storage)) => (storage, storage.bound_to(object), Some(id.clone())),
            _ => return,
        };
        let candidate = Candidate {
            storage,
            api_version: api_version(object).to_owned(),
            request,
            cause: cause.clone(),
        };
        candidates.extend((!name.is_empty()).then(|| (ObjectId::new(storage.resource, "", name), candidate)));
    };

    // The former objects name the volumes that are released already, and are not deleted yet.
    for step in steps {
        let causes = [ObjectId::of_namespace(&step.id.namespace), step.id.clone()];
        if let Some(cause) = causes.iter().find(|cause| pending.contains(cause)) {
            add(&step.id, &step.object, cause);
        }
    }

    // The live ones include those that were created or bound since the moment.
    let namespaces = pending
        .iter()
        .map(|id| if id.resource == NAMESPACES { &id.name } else { &id.namespace });

    for namespace in BTreeSet::from_iter(namespaces.filter(|namespace| !namespace.is_empty())) {
        for (id, live) in requests_in(namespace, api)? {
            let cause = match [ObjectId::of_namespace(namespace), id.clone()]
                .into_iter()
                .find(|id| pending.contains(id))
            {
                None => departing_owner(&id, &live, resources, api, 0)?.filter(|owner| pending.contains(owner)),
                direct => direct,
            };
            cause.iter().for_each(|cause| add(&id, &live, cause));
        }
    }

    let checked = concurrently(&Vec::from_iter(candidates), |(id, candidate)| candidate.check(id, advice, api));
    checked.into_iter().filter_map(Result::transpose).collect()
}

/// Returns the claims and snapshots of a namespace.
fn requests_in(namespace: &str, api: &dyn Api) -> Result<Vec<(ObjectId, Value)>> {
    let mut requests = Vec::new();
    for storage in &STORAGE {
        list_in(api, &ObjectId::new(storage.request, namespace, ""), "v1", |live| {
            // The items of a built-in kind's list have no version.
            let mut live = live.clone();
            live["apiVersion"] = "v1".into();
            requests.push((ObjectId::new(storage.request, namespace, object_meta(&live).name()), live));
        })?;
    }
    Ok(requests)
}

impl Candidate {
    fn check(&self, id: &ObjectId, advice: &Advice, api: &dyn Api) -> Result<Option<Endangered>> {
        let Self { storage, api_version, request, cause } = self;
        let response = Location::new(id, api_version).get(api)?;
        let spec = &response.body["spec"];
        let holder = &spec[storage.reference];
        let is_held_by =
            |id: &ObjectId| holder["namespace"] == id.namespace.as_str() && holder["name"] == id.name.as_str();
        let policy = match spec[storage.policy].as_str() {
            _ if response.code == StatusCode::NOT_FOUND => return Ok(None),
            _ if !response.code.is_success() => Err(response.message()),
            Some(policy) if policy != "Retain" && request.as_ref().is_none_or(is_held_by) => Ok(policy.to_owned()),
            _ => return Ok(None),
        };

        Ok(Some(Endangered {
            id: id.clone(),
            cause: cause.clone(),
            api_version: api_version.clone(),
            policy_field: storage.policy,
            policy,
            advice: advice.clone(),
        }))
    }
}
