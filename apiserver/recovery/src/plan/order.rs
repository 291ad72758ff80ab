//! Decides which objects wait for which, and groups them into waves.

use std::collections::{BTreeMap, HashMap, HashSet};

use kuorum_schema::api::apps_v1::StatefulSet;

use crate::metadata::{owner_uids, uid};
use crate::object_id::{CRDS, ObjectId};
use crate::rules::volumes::CLAIMS;
use crate::rules::workloads::{STATEFUL_SETS, is_claim_of};
use crate::rules::{self, POD_POLICIES, SECRETS};
use crate::selection::{Item, Role};

/// The place of an object in a plan. It names only selected objects.
#[derive(Clone, Default)]
pub(crate) struct Place {
    /// The objects of one wave are independent of each other.
    pub wave: usize,
    /// The namespace, the CRD, and the owners that are created before the object.
    pub prerequisites: Vec<ObjectId>,
    /// Dependents without which the object's controller would create empty or different ones.
    pub parts: Vec<ObjectId>,
    /// The owners that need not exist when the object is created. Their references are added at the end.
    pub late_owners: Vec<ObjectId>,
}

impl Place {
    /// Returns the objects without which this one is not written.
    pub fn needs(&self) -> impl Iterator<Item = &ObjectId> {
        self.prerequisites.iter().chain(&self.parts)
    }
}

pub(super) fn places(items: &BTreeMap<ObjectId, Item>) -> BTreeMap<&ObjectId, Place> {
    let by_uid: HashMap<&str, &ObjectId> = items.iter().map(|(id, item)| (uid(&item.object), id)).collect();
    let mut places = BTreeMap::<&ObjectId, Place>::new();
    for (id, item) in items {
        let containers = id.containers().into_iter().filter(|container| items.contains_key(container));
        places.entry(id).or_default().prerequisites.extend(containers);

        for &owner in owner_uids(&item.object)
            .filter_map(|owner| by_uid.get(owner))
            .filter(|owner| owner.may_own(id))
        {
            let holds_data = id.resource == CLAIMS || (id.resource == SECRETS && is_operated(owner, items));
            let is_part = item.is_adopted || (holds_data && !owner.namespace.is_empty());
            let is_policy = item.role == Role::Content && POD_POLICIES.contains(&id.resource.as_str());
            if items[owner].left_out.is_some() || !(is_part || is_policy) {
                places.entry(id).or_default().prerequisites.push(owner.clone());
            } else {
                places.entry(id).or_default().late_owners.push(owner.clone());
                places.entry(owner).or_default().parts.extend(is_part.then(|| id.clone()));
            }
        }

        if id.resource == STATEFUL_SETS {
            let claims = items.range(ObjectId::new(CLAIMS, &id.namespace, "")..).map(|(claim, _)| claim);
            let claims = claims.take_while(|claim| claim.resource == CLAIMS && claim.namespace == id.namespace);
            let own = claims.filter(|claim| is_claim_of(StatefulSet::of(&item.object), &claim.name));
            places.entry(id).or_default().parts.extend(own.cloned());
        }
    }

    let waves = waves(&places, items);
    for (id, place) in &mut places {
        place.wave = waves[*id];
        let (earlier, in_cycle) = place.prerequisites.drain(..).partition(|need| waves[need] < waves[*id]);
        place.prerequisites = earlier;
        place.late_owners.extend::<Vec<ObjectId>>(in_cycle);
    }
    places
}

/// Returns whether an object is a custom resource that was asked for. Its operator would replace a missing Secret with
/// one that has another password.
fn is_operated(id: &ObjectId, items: &BTreeMap<ObjectId, Item>) -> bool {
    !items[id].role.is_prerequisite() && items.contains_key(&ObjectId::new(CRDS, "", &id.resource))
}

/// Puts each object in a later wave than what it needs. A cycle of owners is cut at one of its references.
fn waves(places: &BTreeMap<&ObjectId, Place>, items: &BTreeMap<ObjectId, Item>) -> HashMap<ObjectId, usize> {
    let mut waves = HashMap::<ObjectId, usize>::new();
    let mut entered = HashSet::new();

    // A depth-first search with its own stack, since a chain of owners may have any length.
    let mut stack: Vec<(&ObjectId, bool)> = places.keys().map(|id| (*id, false)).collect();
    while let Some((id, is_expanded)) = stack.pop() {
        if is_expanded {
            let after = places[id].needs().filter_map(|need| waves.get(need)).map(|wave| wave + 1);
            let wave = after.fold(rules::earliest_wave(id, &items[id]), usize::max);
            waves.insert(id.clone(), wave);
        } else if entered.insert(id) {
            stack.push((id, true));
            stack.extend(places[id].needs().map(|need| (need, false)));
        }
    }
    waves
}
