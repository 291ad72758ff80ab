//! Orders the selected objects, and decides what to do with each by comparing it with the running cluster.

use std::collections::{BTreeMap, HashMap, HashSet};

use http::StatusCode;
use kuorum_schema::Value;

use crate::api::{Api, Location, concurrently};
use crate::error::Result;
use crate::manifest::{self, Uids};
use crate::metadata::{is_terminating, owner_uids, uid};
use crate::resources::{CRDS, ObjectId};
use crate::rules;
use crate::select::{Item, Role, Selection};

pub struct Plan {
    /// In the order in which they are taken.
    pub steps: Vec<Step>,
    pub warnings: Vec<String>,
}

pub struct Step {
    pub id: ObjectId,
    pub action: Action,
    pub(crate) object: Value,
    /// The steps of one wave are independent of each other.
    pub(crate) wave: usize,
    /// The namespace, the CRD and the owners, as far as they are selected.
    pub(crate) needs: Vec<ObjectId>,
    /// The UID of the object that has the name now.
    pub(crate) live_uid: Option<String>,
    /// An interrupted recovery has written the object, but not its managed fields.
    pub(crate) is_unfinished: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    Create,
    Overwrite,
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
    pub fn new(selection: Selection, api: &dyn Api, overwrite: bool) -> Result<Self> {
        let Selection { items, mut warnings, cluster_uid, .. } = selection;
        let live = Location::new(&ObjectId::of_namespace("kube-system"), "v1").get(api)?;
        if live.code.is_success() && cluster_uid.is_some_and(|source| source != uid(&live.body)) {
            warnings.push("the history is of another cluster than the one in the kubeconfig".to_owned());
        }
        let needs = prerequisites(&items);
        let (waves, needed) = (waves(&needs), HashSet::<&ObjectId>::from_iter(needs.values().flatten()));
        let steps = concurrently(&Vec::from_iter(&items), |&(id, item)| {
            let (wave, needs, object) = (waves[id], needs[id].clone(), item.object.clone());
            let action = item.left_out.map_or(Action::Create, Action::Skip);
            let mut step = Step { id: id.clone(), action, object, wave, needs, live_uid: None, is_unfinished: false };
            if item.left_out.is_none() || needed.contains(id) {
                step.look_up(api, item.role, overwrite)?;
            }
            api.advance();
            Ok(step)
        });
        let mut steps = steps.into_iter().collect::<Result<Vec<Step>>>()?;
        steps.sort_by_key(|step| step.wave);
        propagate(&mut steps, &items);
        Ok(Self { steps, warnings })
    }

    /// Returns whether [`Plan::apply`] would write anything.
    pub fn has_writes(&self) -> bool {
        self.steps.iter().any(|step| step.action.is_write() || step.is_unfinished)
    }
}

impl Action {
    pub fn is_write(&self) -> bool {
        matches!(self, Action::Create | Action::Overwrite)
    }
}

impl Step {
    /// Adapts the action to the object that has the name now.
    fn look_up(&mut self, api: &dyn Api, role: Role, overwrite: bool) -> Result<()> {
        let response = Location::of(&self.id, &self.object).get(api)?;
        let live = &response.body;
        let exists = response.code.is_success() && !is_terminating(live);
        self.live_uid = exists.then(|| uid(live).to_owned());
        if self.action != Action::Create || response.code == StatusCode::NOT_FOUND {
            return Ok(());
        }
        let differs = exists && role != Role::Prerequisite && manifest::differs(&self.id, &self.object, live);
        self.is_unfinished = exists && manifest::former_managers(&self.object, live, &Uids::new()).is_some();
        self.action = if !response.code.is_success() {
            Action::Blocked(response.message())
        } else if !exists {
            Action::Blocked("it is still being deleted: wait until it is gone, and run this again".to_owned())
        } else if differs && (overwrite || self.is_placeholder(live)) {
            Action::Overwrite
        } else {
            Action::Keep { differs }
        };
        Ok(())
    }

    /// Returns whether `live` is only the blank ServiceAccount that a controller has put in the place of the deleted one.
    pub(crate) fn is_placeholder(&self, live: &Value) -> bool {
        rules::is_blank_default_account(&self.id, live) && uid(live) != uid(&self.object)
    }
}

fn prerequisites(items: &BTreeMap<ObjectId, Item>) -> BTreeMap<&ObjectId, Vec<ObjectId>> {
    let by_uid: HashMap<&str, &ObjectId> = items.iter().map(|(id, item)| (uid(&item.object), id)).collect();
    let needs = |id: &ObjectId, item: &Item| {
        let owners = owner_uids(&item.object).filter_map(|owner| by_uid.get(owner).copied().cloned());
        let containers = [ObjectId::of_namespace(&id.namespace), ObjectId::new(CRDS, "", &id.resource)];
        containers.into_iter().filter(|container| items.contains_key(container)).chain(owners).collect()
    };
    items.iter().map(|(id, item)| (id, needs(id, item))).collect()
}

/// Puts each object in a later wave than its prerequisites. A cycle of owners is cut at one of its references.
fn waves<'a>(needs: &'a BTreeMap<&'a ObjectId, Vec<ObjectId>>) -> HashMap<&'a ObjectId, usize> {
    let (mut waves, mut entered) = (HashMap::<&ObjectId, usize>::new(), HashSet::new());
    // A depth-first search with its own stack, since a chain of owners may have any length.
    let mut stack: Vec<(&ObjectId, bool)> = needs.keys().map(|id| (*id, false)).collect();
    while let Some((id, is_expanded)) = stack.pop() {
        if is_expanded {
            let after = needs[id].iter().filter_map(|need| waves.get(need)).map(|wave| wave + 1);
            let wave = after.fold(rules::earliest_wave(&id.resource), usize::max);
            waves.insert(id, wave);
        } else if entered.insert(id) {
            stack.push((id, true));
            stack.extend(needs[id].iter().map(|need| (need, false)));
        }
    }
    waves
}

/// Blocks what needs a blocked object, and leaves out what only objects that are left out own. `steps` are in order.
fn propagate(steps: &mut [Step], items: &BTreeMap<ObjectId, Item>) {
    let (mut blocked, mut gone) = (HashSet::new(), HashSet::new());
    for step in steps {
        let owners = Vec::from_iter(owner_uids(&step.object));
        let is_orphan = !owners.is_empty() && owners.iter().all(|owner| gone.contains(*owner));
        if step.action == Action::Create && is_orphan && items[&step.id].role != Role::Target {
            step.action = Action::Skip("its owner is left out");
        } else if step.action.is_write()
            && let Some(need) = step.needs.iter().find(|need| blocked.contains(*need))
        {
            step.action = Action::Blocked(format!("it needs {need}"));
        }
        match step.action {
            Action::Blocked(_) => drop(blocked.insert(step.id.clone())),
            Action::Skip(_) if step.live_uid.is_none() => drop(gone.insert(uid(&step.object).to_owned())),
            _ => {}
        }
    }
}
