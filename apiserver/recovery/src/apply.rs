//! Takes the steps of a plan, wave by wave. It keeps no state of its own: after an interruption, a new plan finds the
//! objects that exist, and their UIDs.

mod admission;
mod finish;
mod webhook_turns;

use std::collections::HashSet;
use std::time::{Duration, Instant};

use http::{Method, StatusCode};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{PersistentVolume, Service};

use self::webhook_turns::WebhookTurns;
use crate::advice::Advice;
use crate::api::{Api, Location, Response, concurrently};
use crate::error::Result;
use crate::manifest::{self, Uids};
use crate::metadata::{is_terminating, uid};
use crate::object_id::ObjectId;
use crate::options::Options;
use crate::plan::{Action, Plan, Step};
use crate::rules::volumes::{self, VOLUMES};
use crate::rules::{self, RECREATED, SERVICES, statuses};

/// How long a wave waits for controllers: to serve a CRD, to create the ServiceAccount `default`, or to count a quota.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
const SETTLE_POLL: Duration = Duration::from_millis(200);
/// A controller that sees a workload before its pods creates others from the newest template. It watches the two
/// separately, and nothing shows how far it has got, so the pods and revisions get a head start.
const ADOPTION_DELAY: Duration = Duration::from_secs(2);

/// What became of one step.
#[derive(Debug)]
pub struct Outcome {
    /// What was done. [`Action::Blocked`] is a failure.
    pub action: Action,
    /// What the object has lost, or still needs.
    pub warnings: Vec<String>,
    /// The object exists, but a warning names a part of the plan that has failed.
    pub is_partial: bool,
    uid: Option<String>,
}

impl Outcome {
    fn failed(reason: impl ToString) -> Self {
        Self {
            action: Action::Blocked(reason.to_string()),
            warnings: Vec::new(),
            is_partial: false,
            uid: None,
        }
    }

    fn fall_short(&mut self, warning: String) {
        self.warnings.push(warning);
        self.is_partial = true;
    }
}

impl Plan {
    /// Writes the objects, and returns the outcome of each step. A failure stops only the steps that depend on it.
    pub fn apply(&self, api: &dyn Api) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        let mut uids = Uids::new();
        let mut failed = HashSet::new();
        let existing = self
            .steps
            .iter()
            .filter_map(|step| Some((uid(&step.object), uid(step.live.as_ref()?))));
        uids.extend(existing.map(|(old, new)| (old.to_owned(), new.to_owned())));

        for steps in self.steps.chunk_by(|a, b| a.place.wave == b.place.wave) {
            // An earlier wave may have recovered webhooks.
            let api = WebhookTurns::new(api);
            let wave = Wave::new(&api, self, &uids, &failed);
            let mut results = concurrently(steps, |step| wave.take(step, Addresses::Keep));
            // Only now may a Service get a new address, which could otherwise be the former one of the next Service.
            for (step, result) in steps.iter().zip(&mut results) {
                if step.id.resource == SERVICES && matches!(result.action, Action::Blocked(_)) {
                    *result = wave.take(step, Addresses::MayChange);
                }
            }

            if steps.iter().any(|step| step.is_adopted && step.action == Action::Create) {
                std::thread::sleep(ADOPTION_DELAY);
            }

            for (step, outcome) in steps.iter().zip(results) {
                uids.extend(outcome.uid.clone().map(|new| (uid(&step.object).to_owned(), new)));
                failed.extend(matches!(outcome.action, Action::Blocked(_)).then_some(&step.id));
                outcomes.push(outcome);
            }
        }

        let api = WebhookTurns::new(api);
        let wave = Wave::new(&api, self, &uids, &failed);
        let pending = self.steps.iter().zip(&mut outcomes).filter(|(step, outcome)| {
            let was_written = matches!(outcome.action, Action::Create | Action::Overwrite | Action::Patch);
            step.finishes_last() && outcome.uid.is_some() && (was_written || step.is_unfinished)
        });
        let (steps, pending): (Vec<&Step>, Vec<&mut Outcome>) = pending.unzip();
        for (outcome, failure) in pending.into_iter().zip(concurrently(&steps, |step| wave.finish_last(step))) {
            failure
                .unwrap_or_else(|error| Some(error.to_string()))
                .into_iter()
                .for_each(|text| outcome.fall_short(text));
        }
        outcomes
    }
}

struct Wave<'a> {
    api: &'a dyn Api,
    options: Options,
    advice: &'a Advice,
    uids: &'a Uids,
    failed: &'a HashSet<&'a ObjectId>,
    settled: Instant,
}

/// Whether a Service may get other addresses than its former ones.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Addresses {
    Keep,
    MayChange,
}

impl<'a> Wave<'a> {
    fn new(api: &'a dyn Api, plan: &'a Plan, uids: &'a Uids, failed: &'a HashSet<&'a ObjectId>) -> Self {
        Self {
            api,
            options: plan.options,
            advice: &plan.advice,
            uids,
            failed,
            settled: Instant::now() + SETTLE_TIMEOUT,
        }
    }

    fn take(&self, step: &Step, addresses: Addresses) -> Outcome {
        let outcome = match step.place.needs().find(|need| self.failed.contains(need)) {
            Some(need) if step.action.is_write() || step.action == Action::Patch => {
                Outcome::failed(format!("it needs {need}"))
            }
            _ => self.try_take(step, addresses).unwrap_or_else(Outcome::failed),
        };
        self.api.advance();
        outcome
    }

    fn try_take(&self, step: &Step, addresses: Addresses) -> Result<Outcome> {
        let uid_now = step.live.as_ref().map(|live| uid(live).to_owned());
        let mut outcome = Outcome {
            action: step.action.clone(),
            warnings: Vec::new(),
            is_partial: false,
            uid: uid_now,
        };

        // An owner that the plan keeps has a new UID if the garbage collector has deleted it since.
        if matches!(step.action, Action::Keep { .. })
            && step
                .live
                .as_ref()
                .is_some_and(|live| step.new_owners(live, self.uids).is_some())
        {
            outcome.action = Action::Patch;
        }

        let location = Location::of(&step.id, &step.object);
        let mut response = match outcome.action {
            Action::Create => self.create(step, addresses, &mut outcome.warnings)?,
            Action::Overwrite | Action::Patch => location.get(self.api)?,
            Action::Keep { .. } if step.is_unfinished => location.get(self.api)?,
            _ => return Ok(outcome),
        };

        if outcome.action == Action::Patch && response.code == StatusCode::NOT_FOUND {
            if let Some(reason) = step.creation.withheld.or(step.is_left_out.then_some(RECREATED)) {
                return Ok(Outcome { action: Action::Skip(reason), uid: None, ..outcome });
            }
            outcome.action = Action::Create;
            outcome.warnings = step.creation.notes.clone();
            response = self.create(step, addresses, &mut outcome.warnings)?;
        }

        if response.failure().is_some_and(|status| status.reason() == "AlreadyExists") {
            // Somebody has created it since the plan was made.
            response = location.get(self.api)?;
            outcome.warnings.clear();
            outcome.action = match step.differ(&step.manifest(), &response.body) {
                true if step.is_placeholder(&response.body) => Action::Overwrite,
                true => {
                    outcome.fall_short("another object has taken its name since the plan was made".to_owned());
                    Action::Keep { differs: true }
                }
                false => Action::Keep { differs: false },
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

        outcome.uid = Some(uid(&response.body).to_owned());
        self.finish(step, response.body, &mut outcome)?;
        Ok(outcome)
    }

    fn create(&self, step: &Step, addresses: Addresses, warnings: &mut Vec<String>) -> Result<Response> {
        let mut object = step.manifest();
        let lost_owners = manifest::rewrite_owners(&mut object, self.uids);
        if step.place.late_owners.is_empty() {
            warnings.extend(lost_owners);
        }
        if step.id.resource == VOLUMES {
            volumes::bind_to_lost_claim(PersistentVolume::of_mut(&mut object), self.api)?;
        }

        let location = Location::of(&step.id, &step.object);
        loop {
            let response = if step.needs_status_kept() {
                statuses::create(&location, &object, &step.object, self.api)?
            } else {
                location.write(self.api, Method::POST, &object)?
            };
            let Some(status) = response.failure() else {
                warnings.extend(admission::changes(step, &object, &response.body));
                return Ok(response);
            };

            // These are kube-apiserver's messages. Its API has no reason or cause that tells them from other refusals.
            let is_early = response.code == StatusCode::NOT_FOUND
                || ["error looking up service account", "status unknown for quota"]
                    .iter()
                    .any(|text| status.message().contains(text));
            if is_early && Instant::now() < self.settled {
                std::thread::sleep(SETTLE_POLL);
            } else if addresses == Addresses::MayChange
                && let Some(address) = manifest::release_address(Service::of_mut(&mut object), status)
            {
                warnings.push(manifest::address_warning(&address));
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
        let lost_owners = manifest::rewrite_owners(&mut object, self.uids);
        if step.place.late_owners.is_empty() {
            warnings.extend(lost_owners);
        }
        warnings.extend(rules::respect_live(&step.id, &mut object, live, step.role, self.options));
        object_meta_mut(&mut object).resource_version_mut().copy_from(object_meta(live));
        if step.id.resource == SERVICES {
            warnings.extend(manifest::keep_cluster_ips(Service::of_mut(&mut object), Service::of(live)));
        }

        let response = Location::of(&step.id, &step.object).write(self.api, Method::PUT, &object)?;
        if response.code.is_success() {
            warnings.extend(admission::changes(step, &object, &response.body));
        }
        Ok(response)
    }
}
