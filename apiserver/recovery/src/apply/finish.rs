//! What a step does once its object exists: it restores the binding, the status, the owners and the managed fields.
//! The managed fields come last, because a new plan takes them for the sign that the step is complete.

use std::thread::sleep;
use std::time::Instant;

use http::{Method, StatusCode};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::{PersistentVolumeClaim, ResourceQuota};
use kuorum_schema::{Value, json};

use super::{Outcome, SETTLE_POLL, Wave};
use crate::api::Location;
use crate::error::Result;
use crate::manifest;
use crate::metadata::uid;
use crate::plan::{Action, Step};
use crate::rules::quotas::{self, QUOTAS};
use crate::rules::volumes::{self, CLAIMS};
use crate::rules::workloads::STATEFUL_SETS;

/// How often a write is repeated that a controller's write has overtaken.
const ATTEMPTS: usize = 10;
/// For how many polls the status of a StatefulSet has to stay.
const STABLE_POLLS: usize = 5;

impl Step {
    /// Returns whether the step can be completed only after all waves.
    pub(super) fn finishes_last(&self) -> bool {
        !self.place.late_owners.is_empty() || self.has_raised_limits()
    }

    fn has_raised_limits(&self) -> bool {
        self.id.resource == QUOTAS
            && !self.creation.spec.is_empty()
            && (self.action == Action::Create || self.is_unfinished)
    }
}

impl Wave<'_> {
    pub(super) fn finish(&self, step: &Step, mut live: Value, outcome: &mut Outcome) -> Result<()> {
        let location = Location::of(&step.id, &step.object);
        let is_new = outcome.action == Action::Create || (step.is_unfinished && uid(&live) != uid(&step.object));
        let mut failures = Vec::new();
        if is_new && let Some(status) = &step.creation.status {
            failures.extend(self.restore_status(step, status)?);
            live = location.get(self.api)?.body;
        }

        match step.id.resource.as_str() {
            CLAIMS if is_new || step.is_recovered => {
                let unbound = volumes::rebind(
                    &step.id,
                    uid(&step.object),
                    PersistentVolumeClaim::of(&live),
                    self.advice,
                    self.api,
                )?;
                failures.extend(unbound.filter(|reason| !step.notes.contains(reason)));
            }
            QUOTAS if is_new => {
                while !quotas::is_in_effect(ResourceQuota::of(&live)) && Instant::now() < self.settled {
                    sleep(SETTLE_POLL);
                    live = location.get(self.api)?.body;
                }
                if !quotas::is_in_effect(ResourceQuota::of(&live)) {
                    failures.push("no controller has counted its usage, so pods may exceed it".to_owned());
                }
            }
            _ => {}
        }

        if !step.finishes_last() {
            failures.extend(self.restore_metadata(step, live)?);
        }
        failures.into_iter().for_each(|failure| outcome.fall_short(failure));
        Ok(())
    }

    /// Completes a step for which [`Step::finishes_last`] holds. Returns what has failed.
    pub(super) fn finish_last(&self, step: &Step) -> Result<Option<String>> {
        let location = Location::of(&step.id, &step.object);
        let response = match step.has_raised_limits() {
            true => location.write(self.api, Method::PATCH, &json!({"spec": {"hard": step.object["spec"]["hard"]}}))?,
            false => location.get(self.api)?,
        };
        match response.code {
            // A workload may already have replaced a pod.
            StatusCode::NOT_FOUND if step.is_adopted || step.is_left_out => Ok(None),
            code if code.is_success() => self.restore_metadata(step, response.body),
            _ => Ok(Some(format!("it is not complete: {}", response.message()))),
        }
    }

    fn restore_status(&self, step: &Step, status: &Value) -> Result<Option<String>> {
        let location = Location::of(&step.id, &step.object);
        for _ in 0..ATTEMPTS {
            let response = location.patch_status(self.api, status)?;
            if !response.code.is_success() {
                return Ok(Some(format!("its status {status} is not restored: {}", response.message())));
            }
            if step.id.resource != STATEFUL_SETS || self.keeps_revision(&location, status)? {
                return Ok(None);
            }
        }
        Ok(Some(format!("its controller has replaced the status {status}")))
    }

    /// After a conflict, the StatefulSet controller writes the status that it had computed before it.
    fn keeps_revision(&self, location: &Location, status: &Value) -> Result<bool> {
        for _ in 0..STABLE_POLLS {
            sleep(SETTLE_POLL);
            let live = location.get(self.api)?.body;
            let now = &live["status"];
            let replicas = live["spec"]["replicas"].as_i64();
            if now["currentRevision"] != status["currentRevision"] {
                // The controller also moves on when all pods are updated.
                return Ok(replicas == Some(now["updatedReplicas"].as_i64().unwrap_or(0)));
            }
        }
        Ok(true)
    }

    /// Gives the object the new UIDs of its owners, and its fields back to their managers. Returns what has failed.
    fn restore_metadata(&self, step: &Step, mut live: Value) -> Result<Option<String>> {
        let location = Location::of(&step.id, &step.object);
        // An object that was only patched has its managers already.
        let is_written = step.action.is_write() || manifest::former_managers(&step.object, &live, self.uids).is_some();
        let former = if is_written { step.object.clone() } else { live.clone() };

        for attempt in 1..=ATTEMPTS {
            let Some(owners) = step.new_owners(&live, self.uids) else { break };
            let version = object_meta(&live).resource_version();
            let patch = json!({"metadata": {"resourceVersion": version, "ownerReferences": owners}});
            let response = location.write(self.api, Method::PATCH, &patch)?;
            if response.code.is_success() {
                live = response.body;
                break;
            } else if response.code != StatusCode::CONFLICT || attempt == ATTEMPTS {
                return Ok(Some(format!("its owner references are not restored: {}", response.message())));
            }
            live = location.get(self.api)?.body;
        }

        let Some(patch) = manifest::former_managers(&former, &live, self.uids) else {
            return Ok(None);
        };
        let response = location.write(self.api, Method::PATCH, &patch)?;
        Ok(response
            .failure()
            .map(|_| format!("its managed fields are not restored: {}", response.message())))
    }
}
