//! Adapts the action of each step to those of its owners, dependents and containers. The steps are in order.

use std::collections::{HashMap, HashSet};

use kuorum_kinds::metadata::object_meta;

use super::{Action, Step};
use crate::manifest::{self, Uids};
use crate::metadata::{controller, owner_uids, uid};
use crate::object_id::{NAMESPACES, ObjectId};
use crate::rules::workloads::is_paused;
use crate::rules::{NOT_REPEATED, RECREATED};
use crate::selection::Role;

const OWNER_LEFT_OUT: &str = "its owner is left out";

pub(super) fn resolve(steps: &mut [Step]) {
    propagate(steps);
    follow_workloads(steps);
    propagate(steps);
    justify_prerequisites(steps);
    compare_owners(steps);
}

/// Blocks what needs a blocked object, and leaves out what only objects own that a controller replaces.
fn propagate(steps: &mut [Step]) {
    let mut blocked = HashSet::new();
    let mut emptied = HashSet::new();
    let mut replaced = HashSet::new();
    let mut absent = HashSet::<String>::new();

    for step in steps {
        let owners = Vec::from_iter(owner_uids(&step.object));
        let is_orphan = !owners.is_empty() && owners.iter().all(|owner| replaced.contains(*owner));

        // What still exists in a terminating namespace or CRD is about to be deleted.
        let obstacles = if step.action.is_write() { &blocked } else { &emptied };
        let is_wanted = step.action.is_write() || (matches!(step.action, Action::Keep { .. }) && !step.is_left_out);
        let is_missing = step.action == Action::Create || (step.is_terminating && !step.is_left_out);
        if is_missing && is_orphan && step.role != Role::Target {
            step.action = Action::Skip(OWNER_LEFT_OUT);
        } else if step.action == Action::Create && absent.contains(&step.id.namespace) {
            step.action = Action::Skip("its namespace is left out");
        } else if is_wanted && let Some(need) = step.place.needs().find(|need| obstacles.contains(*need)) {
            step.action = Action::Blocked(format!("it needs {need}"));
        }

        match step.action {
            Action::Blocked(_) => {
                blocked.insert(step.id.clone());
                emptied.extend((step.id.is_container() && step.is_terminating).then(|| step.id.clone()));
            }
            Action::Skip(RECREATED | NOT_REPEATED | OWNER_LEFT_OUT) if step.live.is_none() => {
                replaced.insert(uid(&step.object).to_owned());
            }
            Action::Skip(_) if step.id.resource == NAMESPACES && step.live.is_none() => {
                absent.insert(step.id.name.clone());
            }
            _ => {}
        }
    }
}

/// The revisions and pods of a workload return only with it, or by name. A workload that exists has moved on from them,
/// unless it is paused and unchanged.
fn follow_workloads(steps: &mut [Step]) {
    let workloads = steps.iter().filter(|step| !step.place.parts.is_empty()).map(|step| {
        let is_halted = step.action == Action::Keep { differs: false }
            && matches!(step.role, Role::Target | Role::Content)
            && is_paused(&step.id, &step.object);
        (uid(&step.object).to_owned(), (step.id.clone(), if is_halted { Action::Create } else { step.action.clone() }))
    });
    let workloads: HashMap<String, (ObjectId, Action)> = workloads.collect();

    for step in steps.iter_mut().filter(|step| step.is_adopted && step.action == Action::Create) {
        let Some((workload, action)) = controller(&step.object).and_then(|owner| workloads.get(owner.uid())) else {
            continue;
        };

        match action {
            Action::Blocked(_) => step.action = Action::Blocked(format!("it needs {workload}")),
            _ if step.role == Role::Target => {}
            Action::Create => step.needed_by = Some(workload.clone()),
            Action::Skip(_) => step.action = Action::Skip(OWNER_LEFT_OUT),
            _ => step.action = Action::Skip("its owner exists, and manages it"),
        }
    }
}

/// Says who needs each prerequisite that is created, and leaves out the others.
fn justify_prerequisites(steps: &mut [Step]) {
    let mut needed_by = HashMap::<ObjectId, ObjectId>::new();
    for step in steps.iter_mut().rev() {
        let is_wanted = !step.role.is_prerequisite() || needed_by.contains_key(&step.id);
        if step.role.is_prerequisite() && step.action == Action::Create {
            step.needed_by = needed_by.get(&step.id).cloned();
            if !is_wanted {
                step.action = Action::Skip("no recovered object needs it");
            }
        }

        let returns = match step.action {
            Action::Blocked(_) => false,
            // An object that a controller recreates returns through its owner.
            Action::Skip(_) => step.is_left_out && matches!(step.role, Role::Target | Role::Owner),
            _ => true,
        };

        if is_wanted && returns {
            let parts: &[ObjectId] = if step.action.is_write() { &step.place.parts } else { &[] };
            for need in step.place.prerequisites.iter().chain(parts) {
                needed_by.insert(need.clone(), step.id.clone());
            }
        }
    }
}

/// Notes the owners that an object loses or has gained, and patches an existing object whose owner has a new UID.
fn compare_owners(steps: &mut [Step]) {
    let future_uid = |step: &Step| match &step.live {
        Some(live) => Some(uid(live).to_owned()),
        None => (step.action == Action::Create).then(|| format!("new {}", step.id)),
    };
    let uids: Uids = steps
        .iter()
        .filter_map(|step| Some((uid(&step.object).to_owned(), future_uid(step)?)))
        .collect();

    for step in steps {
        if step.action.is_write() {
            step.notes.extend(manifest::rewrite_owners(&mut step.object.clone(), &uids));
        } else if let (Action::Keep { .. }, Some(live)) = (&step.action, &step.live) {
            if !step.is_left_out {
                step.notes.extend(manifest::later_owners(&step.object, live));
            }

            if step.new_owners(live, &uids).is_some() {
                step.action = Action::Patch;
                step.notes.push("it gets the new UID of its owner".to_owned());
            } else if uid(live) == uid(&step.object) {
                // The reference was removed, as by a deletion with --cascade=orphan.
                let former = object_meta(&step.object).owner_references().iter();
                let returning = former.filter(|owner| uids.contains_key(owner.uid()));
                let lost = returning.filter(|owner| !owner_uids(live).any(|kept| kept == uids[owner.uid()]));
                step.notes.extend(
                    lost.map(|owner| format!("it no longer names its owner {}/{}", owner.kind(), owner.name())),
                );
            }
        }
    }
}
