//! Takes the steps of a plan, wave by wave. It keeps no state of its own: after an interruption, a new plan finds the
//! objects that exist, and their UIDs.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::core_v1::{PersistentVolume, PersistentVolumeClaim, Service};
use kuorum_schema::{Value, json};

use crate::api::{Api, Location, Response, concurrently};
use crate::error::Result;
use crate::manifest::{self, Uids};
use crate::metadata::{is_terminating, uid};
use crate::plan::{Action, Plan, Step};
use crate::resources::ObjectId;

/// How long a wave waits for the CRDs of earlier waves to be served, and for the ServiceAccount `default` to appear.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);
const SETTLE_POLL: Duration = Duration::from_millis(200);

/// What became of one step.
#[derive(Debug)]
pub struct Outcome {
    /// What was done. [`Action::Blocked`] is a failure.
    pub action: Action,
    /// What the object has lost, or still needs.
    pub warnings: Vec<String>,
    uid: Option<String>,
}

impl Outcome {
    fn failed(reason: impl ToString) -> Self {
        Self { action: Action::Blocked(reason.to_string()), warnings: Vec::new(), uid: None }
    }
}

impl Plan {
    /// Writes the objects, and returns the outcome of each step. A failure stops only the steps that depend on it.
    pub fn apply(&self, api: &dyn Api) -> Vec<Outcome> {
        let (mut outcomes, mut uids, mut failed) = (Vec::new(), Uids::new(), HashSet::new());
        // An owner that exists counts from the start, even where a cycle puts it in a later wave.
        uids.extend(self.steps.iter().filter_map(|step| Some((uid(&step.object).to_owned(), step.live_uid.clone()?))));
        for steps in self.steps.chunk_by(|a, b| a.wave == b.wave) {
            let wave = Wave { api, uids: &uids, failed: &failed, settled: Instant::now() + SETTLE_TIMEOUT };
            let mut results = concurrently(steps, |step| wave.take(step, false));
            // Only now may a Service get a new address, which could otherwise be the former one of the next Service.
            for (step, result) in steps.iter().zip(&mut results) {
                if step.id.resource == "services" && matches!(result.action, Action::Blocked(_)) {
                    *result = wave.take(step, true);
                }
            }
            for (step, outcome) in steps.iter().zip(results) {
                uids.extend(outcome.uid.clone().map(|new| (uid(&step.object).to_owned(), new)));
                failed.extend(matches!(outcome.action, Action::Blocked(_)).then_some(&step.id));
                outcomes.push(outcome);
            }
        }
        outcomes
    }
}

struct Wave<'a> {
    api: &'a dyn Api,
    uids: &'a Uids,
    failed: &'a HashSet<&'a ObjectId>,
    settled: Instant,
}

impl Wave<'_> {
    fn take(&self, step: &Step, may_change_addresses: bool) -> Outcome {
        let outcome = match step.needs.iter().find(|need| self.failed.contains(need)) {
            Some(need) if step.action.is_write() => Outcome::failed(format!("it needs {need}")),
            _ => self.try_take(step, may_change_addresses).unwrap_or_else(Outcome::failed),
        };
        self.api.advance();
        outcome
    }

    fn try_take(&self, step: &Step, may_change_addresses: bool) -> Result<Outcome> {
        let mut outcome = Outcome { action: step.action.clone(), warnings: Vec::new(), uid: step.live_uid.clone() };
        let location = Location::of(&step.id, &step.object);
        let mut response = match step.action {
            Action::Create => self.create(step, may_change_addresses, &mut outcome.warnings)?,
            Action::Overwrite => location.get(self.api)?,
            Action::Keep { .. } if step.is_unfinished => location.get(self.api)?,
            _ => return Ok(outcome),
        };
        if response.failure().is_some_and(|status| status.reason() == "AlreadyExists") {
            // Somebody has created it since the plan was made.
            response = location.get(self.api)?;
            outcome.warnings.clear();
            outcome.action = match manifest::differs(&step.id, &step.object, &response.body) {
                true if step.is_placeholder(&response.body) => Action::Overwrite,
                differs => Action::Keep { differs },
            };
        }
        if is_terminating(&response.body) {
            return Ok(Outcome::failed("it is being deleted: wait until it is gone, and run this again"));
        }
        if outcome.action == Action::Overwrite && response.code.is_success() {
            response = self.overwrite(step, &response.body, &mut outcome.warnings)?;
        }
        if !response.code.is_success() {
            return Ok(Outcome::failed(response.message()));
        }
        let live = response.body;
        if let Some(patch) = manifest::former_managers(&step.object, &live, self.uids) {
            let patched = location.write(self.api, Method::PATCH, &patch)?;
            if !patched.code.is_success() {
                outcome.warnings.push(format!("its managed fields are not restored: {}", patched.message()));
            }
        }
        if step.id.resource == "persistentvolumeclaims" {
            outcome.warnings.extend(self.check_volume(PersistentVolumeClaim::of(&live))?);
        }
        Ok(Outcome { uid: Some(uid(&live).to_owned()), ..outcome })
    }

    fn create(&self, step: &Step, may_change_addresses: bool, warnings: &mut Vec<String>) -> Result<Response> {
        let mut object = manifest::for_create(&step.id, &step.object);
        warnings.extend(manifest::rewrite_owners(&mut object, self.uids));
        loop {
            let response = Location::of(&step.id, &step.object).write(self.api, Method::POST, &object)?;
            let Some(status) = response.failure() else { return Ok(response) };
            let is_early =
                response.code == StatusCode::NOT_FOUND || status.message().contains("error looking up service account");
            if is_early && Instant::now() < self.settled {
                std::thread::sleep(SETTLE_POLL);
            } else if may_change_addresses
                && let Some(address) = manifest::release_address(Service::of_mut(&mut object), status)
            {
                warnings.push(format!("its {address} is not available any more, so it has a new one"));
            } else {
                return Ok(response);
            }
        }
    }

    fn overwrite(&self, step: &Step, live: &Value, warnings: &mut Vec<String>) -> Result<Response> {
        let mut object = match uid(live) == uid(&step.object) {
            true => manifest::for_update(&step.object),
            false => manifest::for_create(&step.id, &step.object),
        };
        warnings.extend(manifest::rewrite_owners(&mut object, self.uids));
        object_meta_mut(&mut object).resource_version_mut().copy_from(object_meta(live));
        if step.id.resource == "services" {
            warnings.extend(manifest::keep_cluster_ips(Service::of_mut(&mut object), Service::of(live)));
        }
        Location::of(&step.id, &step.object).write(self.api, Method::PUT, &object)
    }

    /// Returns why a recovered claim will not be bound to its former volume.
    fn check_volume(&self, claim: &PersistentVolumeClaim) -> Result<Option<String>> {
        let name = claim.spec().volume_name();
        if name.is_empty() {
            return Ok(None);
        }
        let volume = Location::new(&ObjectId::new("persistentvolumes", "", name), "v1").get(self.api)?;
        let holder = PersistentVolume::of(&volume.body).spec().claim_ref();
        let is_former_claim =
            (holder.namespace(), holder.name()) == (claim.metadata().namespace(), claim.metadata().name());
        Ok(if volume.code == StatusCode::NOT_FOUND {
            Some(format!("its volume {name} has been deleted, so it stays Pending"))
        } else if !volume.code.is_success() {
            Some(format!("its volume {name} was not checked: {}", volume.message()))
        } else if holder.uid().is_empty() || holder.uid() == uid(claim) {
            None
        } else if is_former_claim {
            let patch = json!({"spec": {"claimRef": {"uid": uid(claim)}}});
            Some(format!("its volume is released. Bind it with: kubectl patch pv {name} -p '{patch}'"))
        } else {
            Some(format!("its volume {name} belongs to another claim now"))
        })
    }
}
