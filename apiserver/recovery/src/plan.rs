//! Decides what to do with each selected object by comparing it with the running cluster, and says how the result will
//! differ from what was there.

mod claims;
mod deletions;
mod later_objects;
mod order;
mod relations;
mod surroundings;

use std::collections::{HashMap, HashSet};

use http::StatusCode;
use kuorum_kinds::equality::equal_objects;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::OwnerReference;
use kuorum_schema::value::name;

pub use self::deletions::Endangered;
use self::order::Place;
use crate::advice::Advice;
use crate::api::{Api, Location, concurrently};
use crate::conversion::{Conversion, Converter};
use crate::error::Result;
use crate::manifest::{self, Uids};
use crate::metadata::{controller, identity_of, is_terminating, owner_uids, uid};
use crate::object_id::ObjectId;
use crate::options::{Options, Statuses};
use crate::rules::jobs::FINISHED;
use crate::rules::{self, Creation, NOT_REPEATED, PODS, RECREATED, RENEWED, Rules, permissions, statuses, volumes};
use crate::selection::{Item, Role, Selection};

pub struct Plan {
    /// In the order in which they are taken.
    pub steps: Vec<Step>,
    pub warnings: Vec<String>,
    /// What has to be retained before the deletions of [`Plan::terminating`] end. Each has a warning.
    pub endangered: Vec<Endangered>,
    pub(crate) options: Options,
    pub(crate) advice: Advice,
}

pub struct Step {
    pub id: ObjectId,
    pub action: Action,
    /// For whose sake the object is created, if it was not asked for.
    pub needed_by: Option<ObjectId>,
    /// How the object will differ from what it was.
    pub notes: Vec<String>,
    pub(crate) object: Value,
    pub(crate) role: Role,
    pub(crate) place: Place,
    pub(crate) creation: Creation,
    /// The UID and the owners of the object that has the name now, unless it is terminating.
    pub(crate) live: Option<Value>,
    /// `object` is only a summary.
    pub(crate) is_left_out: bool,
    /// The object is a custom resource without the status subresource, so its status is written with it.
    pub(crate) has_plain_status: bool,
    /// The object is a custom resource, and returns with its status.
    keeps_status: bool,
    /// See [`Item::is_adopted`].
    pub(crate) is_adopted: bool,
    /// The object that has the name now is being deleted, or will be after its `departing_owners`.
    is_terminating: bool,
    departing_owners: HashSet<String>,
    /// The object that has the name now is the one that a recovery has created, as far as that can be told.
    pub(crate) is_recovered: bool,
    /// An interrupted recovery has written the object, but not its managed fields, which come last.
    pub(crate) is_unfinished: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Overwrite,
    /// The object exists, and is tied to a recovered one again: a dependent to its owner, or a claim to its volume.
    Patch,
    /// The object exists, and is left as it is.
    Keep {
        differs: bool,
    },
    /// The object is left out on purpose, for this reason.
    Skip(&'static str),
    /// The object cannot be recovered now, for this reason.
    Blocked(String),
}

impl Plan {
    /// Makes a plan. It only reads from `api`.
    pub fn new(selection: &Selection, api: &dyn Api, options: Options) -> Result<Self> {
        Self::make(selection, api, options, &[])
    }

    /// Makes the plan again. A volume that was retained since the history was read stays so, even if it is gone by now.
    pub fn renew(&self, selection: &Selection, api: &dyn Api) -> Result<Self> {
        Self::make(selection, api, self.options, &self.steps)
    }

    fn make(selection: &Selection, api: &dyn Api, options: Options, previous: &[Step]) -> Result<Self> {
        let previous: HashMap<&ObjectId, &Value> = previous.iter().map(|step| (&step.id, &step.object)).collect();
        let items = &selection.items;
        let rules = Rules::new(selection, options);
        let places = Vec::from_iter(order::places(items));
        let needed: HashSet<&ObjectId> = places.iter().flat_map(|(_, place)| &place.prerequisites).collect();

        let converter = Converter::new(items, options.overwrite, api)?;
        let steps = concurrently(&places, |(id, place)| {
            let item = &items[*id];
            let mut step = Step::new(id, item, place.clone(), &rules, options);
            if selection.resources.is_custom(&id.resource) && item.left_out.is_none() {
                step.choose_status(item, options.statuses);
            }
            if let Some(seen) = previous.get(*id) {
                step.notes.extend(rules::keep_retain(id, &mut step.object, seen));
            }

            // A left-out dependent that the garbage collector has not reached may have to be patched.
            let may_survive = !item.later.was_deleted && owner_uids(&item.object).next().is_some();
            if item.left_out.is_none() {
                step.convert_and_look_up(&converter, api, options)?;
            } else if needed.contains(*id) || may_survive || item.unreadable.is_some() {
                converter.relabel(id, &mut step.object);
                step.look_up(api, options)?;
            }

            if let Some(cause) = &item.unreadable {
                step.action = match step.live.is_some() && (!options.overwrite || item.role.is_prerequisite()) {
                    true => Action::Keep { differs: false },
                    false => Action::Blocked(format!("it cannot be read: {cause}")),
                };
            }

            api.advance();
            Ok(step)
        });

        let mut steps = steps.into_iter().collect::<Result<Vec<Step>>>()?;
        steps.sort_by_key(|step| step.place.wave);
        deletions::block_garbage(&mut steps, &selection.resources, api)?;
        withhold(&mut steps, selection, options);
        relations::resolve(&mut steps);

        for step in &mut steps {
            match step.action {
                Action::Create => step.notes.append(&mut step.creation.notes),
                Action::Skip(_) | Action::Blocked(_) => step.notes.clear(),
                _ => {}
            }
        }

        claims::check(&mut steps, &selection.advice, api)?;
        surroundings::note_taken_addresses(&mut steps, api)?;
        let mut warnings = selection.warnings.clone();
        warnings.extend(surroundings::unserved_webhooks(&steps, api)?);
        warnings.extend(surroundings::deleted_outside(selection, api)?);
        warnings.extend(later_objects::warnings(&steps, selection, api)?);
        warnings.extend(deletions::replaced_claims(&steps, &selection.advice, api)?);

        let endangered = deletions::endangered(&steps, selection, api)?;
        warnings.extend(endangered.iter().map(Endangered::warning));
        Ok(Self {
            steps,
            warnings,
            endangered,
            options,
            advice: selection.advice.clone(),
        })
    }

    /// Returns whether [`Plan::apply`] would write anything.
    pub fn has_writes(&self) -> bool {
        self.steps.iter().any(|step| match step.action {
            Action::Create | Action::Overwrite | Action::Patch => true,
            Action::Keep { .. } => step.is_unfinished,
            Action::Skip(_) | Action::Blocked(_) => false,
        })
    }

    /// Returns the objects that are written or blocked, in order, for `kubectl create`. They have no owner references,
    /// since the garbage collector would delete an object that names a former UID. Only custom resources have a status.
    pub fn manifests(&self) -> Vec<Value> {
        let is_wanted = |step: &&Step| step.action.is_write() || matches!(step.action, Action::Blocked(_));
        let steps = self
            .steps
            .iter()
            .filter(|step| !step.is_left_out && step.creation.withheld.is_none());
        let manifests = steps.filter(is_wanted).map(|step| {
            let mut object = step.manifest();
            object_meta_mut(&mut object).owner_references_mut().remove();
            if !step.keeps_status {
                object.set_member(name::STATUS, Value::Null);
            }
            object
        });
        manifests.collect()
    }
}

impl Action {
    /// Returns whether the whole object is written.
    pub fn is_write(&self) -> bool {
        matches!(self, Action::Create | Action::Overwrite)
    }

    /// Returns whether every recovery has objects that are treated like this, so that they need no attention.
    pub fn is_routine(&self) -> bool {
        matches!(self, Action::Keep { differs: false } | Action::Skip(RECREATED | RENEWED | NOT_REPEATED | FINISHED))
    }
}

impl Step {
    fn new(id: &ObjectId, item: &Item, place: Place, rules: &Rules, options: Options) -> Self {
        let mut object = item.object.clone();
        // `Retain` is often set in haste, when the deletion has begun.
        let mut notes = item
            .later
            .last
            .as_ref()
            .map_or(Vec::new(), |last| rules::keep_retain(id, &mut object, last));
        if let Some(later) = &item.later.intact {
            notes.extend(rules::respect_later(id, &mut object, later, item.role, options));
        }

        Self {
            id: id.clone(),
            action: item.left_out.map_or(Action::Create, Action::Skip),
            needed_by: None,
            notes,
            object,
            role: item.role,
            place,
            creation: rules.creation(id, item),
            live: None,
            is_left_out: item.left_out.is_some(),
            has_plain_status: false,
            keeps_status: false,
            is_adopted: item.is_adopted,
            is_terminating: false,
            departing_owners: HashSet::new(),
            is_recovered: false,
            is_unfinished: false,
        }
    }

    /// Decides with which status a custom resource is created.
    fn choose_status(&mut self, item: &Item, statuses: Statuses) {
        match statuses {
            Statuses::Kept => self.creation.notes.extend(statuses::advance(&mut self.object, item)),
            Statuses::Dropped => self.creation.notes.extend(statuses::remove(&mut self.object)),
        }
        self.keeps_status = !self.object[name::STATUS].is_null();
    }

    /// Returns whether an ordinary create would drop a status that the object has to return with.
    pub(crate) fn needs_status_kept(&self) -> bool {
        self.keeps_status && !self.has_plain_status
    }

    /// An object that cannot be converted is an obstacle only if it has to be written.
    fn convert_and_look_up(&mut self, converter: &Converter, api: &dyn Api, options: Options) -> Result<()> {
        let Conversion { obstacle, warnings } = converter.convert(&self.id, &mut self.object, api)?;
        let converted = self.object.clone();
        converter.relabel(&self.id, &mut self.object);
        self.has_plain_status = converter.has_plain_status(&self.id, &self.object);
        self.look_up(api, options)?;

        if self.action.is_write() {
            self.notes.extend(warnings);
            if let Some(obstacle) = obstacle {
                self.action = Action::Blocked(obstacle);
                self.object = converted;
            }
        }
        Ok(())
    }

    /// Adapts the action to the object that has the name now.
    fn look_up(&mut self, api: &dyn Api, options: Options) -> Result<()> {
        let response = Location::of(&self.id, &self.object).get(api)?;
        let live = &response.body;
        self.is_terminating = response.code.is_success() && is_terminating(live);
        self.live = (response.code.is_success() && !self.is_terminating).then(|| identity_of(live));

        if self.is_left_out {
            // The pods of a Job carry its former UID in a label, so the recovered Job would not count them.
            let is_of_job = self.id.resource == PODS && controller(live).is_some_and(|owner| owner.kind() == "Job");
            if self.live.is_some() && uid(live) == uid(&self.object) && !is_of_job {
                self.action = Action::Keep { differs: false };
            }
        } else if self.is_terminating {
            rules::keep_retain(&self.id, &mut self.object, live);
            self.action = Action::Blocked("it is still being deleted; see --wait".to_owned());
        } else if self.live.is_some() {
            self.compare(live, options);
        } else if response.code != StatusCode::NOT_FOUND {
            self.action = Action::Blocked(response.message());
        }
        Ok(())
    }

    fn compare(&mut self, live: &Value, options: Options) {
        let mut wanted = self.object.clone();
        let notes = rules::respect_live(&self.id, &mut wanted, live, self.role, options);
        let is_same = !self.differ(&wanted, live);
        let has_later_owner = !manifest::later_owners(&self.object, live).is_empty();
        let may_overwrite = matches!(self.role, Role::Target | Role::Content) && !self.is_adopted;
        self.is_unfinished = manifest::former_managers(&self.object, live, &Uids::new()).is_some();
        self.is_recovered = uid(live) != uid(&self.object) && (is_same || self.is_unfinished);
        self.action = match may_overwrite && (!is_same || has_later_owner) {
            true if options.overwrite || self.is_placeholder(live) => Action::Overwrite,
            differs => Action::Keep { differs },
        };
        self.notes.retain(|note| !notes.contains(note));
        self.notes.extend(notes);

        if !(options.overwrite && may_overwrite) {
            self.notes.clear();
        }

        match volumes::other_volume(&self.id, &self.object, live) {
            Some(obstacle) if self.action == Action::Overwrite => self.action = Action::Blocked(obstacle),
            obstacle => self.notes.extend(obstacle),
        }
    }

    /// Returns whether two versions of the object differ in more than their owners and what the server writes.
    pub(crate) fn differ(&self, a: &Value, b: &Value) -> bool {
        let [a, b] = [a, b].map(|object| manifest::comparable(&self.id, object, self.has_plain_status));
        !equal_objects(&a, &b)
    }

    /// Returns whether `live` is only the blank ServiceAccount that a controller has put in the place of this one.
    pub(crate) fn is_placeholder(&self, live: &Value) -> bool {
        rules::is_blank_default_account(&self.id, live) && uid(live) != uid(&self.object)
    }

    /// Returns the object as it is created, but with the former UIDs of its owners.
    pub(crate) fn manifest(&self) -> Value {
        let mut object = manifest::for_create(&self.id, &self.object);
        for (field, value) in &self.creation.spec {
            object["spec"][*field] = value.clone();
        }
        object
    }

    /// Returns the owner references that `live` should have, if it has others. A dependent that has survived only gets
    /// new UIDs. A recovered one also gets the owners that did not exist when it was created.
    pub(crate) fn new_owners(&self, live: &Value, uids: &Uids) -> Option<Value> {
        let renewed = |reference: &OwnerReference| {
            let mut renewed = Value::clone(reference);
            OwnerReference::of_mut(&mut renewed)
                .uid_mut()
                .set(uids.get(reference.uid())?.as_str());
            Some(renewed)
        };

        let current = object_meta(live).owner_references();
        let mut owners = Vec::from_iter(
            current
                .iter()
                .map(|owner| renewed(owner).unwrap_or_else(|| Value::clone(owner))),
        );

        // A dependent that the garbage collector has deleted since the plan was made is created instead of patched.
        let is_recreated =
            self.action == Action::Patch && self.live.as_ref().is_some_and(|seen| uid(seen) != uid(live));
        if (self.action.is_write() || self.is_recovered || is_recreated) && !self.place.late_owners.is_empty() {
            let former = object_meta(&self.object).owner_references().iter();
            let allowed = former.filter(|owner| owner.controller() != Some(true) || controller(live).is_none());
            let missing = allowed
                .filter_map(renewed)
                .filter(|owner| !owners.iter().any(|other| other["uid"] == owner["uid"]));
            owners.extend(Vec::from_iter(missing));
        }
        (owners != current.as_slice()).then(|| owners.into())
    }
}

/// Skips the missing objects that the rules withhold.
fn withhold(steps: &mut [Step], selection: &Selection, options: Options) {
    let is_original = |step: &Step| step.live.as_ref().is_some_and(|live| uid(live) == uid(&step.object));
    let has_target = steps.iter().any(|step| step.role == Role::Target && is_original(step));
    for step in steps
        .iter_mut()
        .filter(|step| step.action == Action::Create || step.is_terminating)
    {
        // The history ends before the object's deletion, but the target's cannot have been the cause.
        if has_target
            && !selection.items[&step.id].later.was_deleted
            && permissions::grants_access(&step.id, &step.object)
            && !rules::may_grant(&step.id, step.role, options)
        {
            step.creation.withheld.get_or_insert(permissions::WITHDRAWN);
        }

        if !step.is_left_out
            && let Some(reason) = step.creation.withheld
        {
            step.action = Action::Skip(reason);
        }
    }
}
