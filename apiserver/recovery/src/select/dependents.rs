//! Finds the dependents of the selected objects, whether or not the garbage collector has deleted them yet.

use std::collections::{BTreeSet, HashMap};

use kuorum_schema::api::apps_v1::StatefulSet;

use super::Loader;
use crate::error::Result;
use crate::helm;
use crate::metadata::{api_version, owner_uids, uid};
use crate::object_id::{NAMESPACES, ObjectId};
use crate::rules;
use crate::rules::volumes::CLAIMS;
use crate::rules::workloads::{STATEFUL_SETS, is_claim_of};
use crate::selection::{Outside, Role};
use crate::source::Keys;

impl<'a> Loader<'a> {
    /// Adds the dependents. For a namespace, it also notes the other cluster-scoped objects among `deleted`.
    pub(super) fn load_dependents(&mut self, deleted: &BTreeSet<ObjectId>) -> Result<()> {
        let mut by_owner = HashMap::<String, Vec<(ObjectId, String)>>::new();
        let mut unreadable = Vec::new();
        let mut deleted_outside = Vec::new();
        let namespaces = self.target_namespaces();
        self.reader
            .state(self.selection.revision, &self.candidates(deleted), &mut |id, object| {
                match object {
                    _ if self.selection.items.contains_key(&id) => {}
                    Ok(object) => {
                        for owner in owner_uids(&object) {
                            by_owner
                                .entry(owner.to_owned())
                                .or_default()
                                .push((id.clone(), uid(&object).to_owned()));
                        }

                        let is_gone = deleted.contains(&id) && rules::is_installed(&id);
                        let is_recreated = || rules::reason_to_leave_out(&id, &object, Role::Content).is_some();
                        if !namespaces.is_empty() && is_gone && !is_recreated() {
                            deleted_outside.push(Outside {
                                id,
                                api_version: api_version(&object).to_owned(),
                                is_of_release: namespaces.contains(helm::release_namespace(&object)),
                            });
                        }
                    }
                    Err(error) => unreadable.push(error),
                }
                Ok(())
            })?;
        self.selection.deleted_outside = deleted_outside;

        if let Some(error) = unreadable.first() {
            let count = unreadable.len();
            self.selection
                .warnings
                .push(format!("dependents may be among the unreadable objects ({count}): {error}"));
        }

        let selected = self.selection.items.iter();
        let mut owners = Vec::from_iter(selected.map(|(id, item)| (id.clone(), uid(&item.object).to_owned())));
        let mut dependents = Vec::new();

        while let Some((owner, owner_uid)) = owners.pop() {
            for (id, uid) in by_owner
                .remove(&owner_uid)
                .into_iter()
                .flatten()
                .filter(|(id, _)| owner.may_own(id))
            {
                dependents.push(id.clone());
                owners.push((id, uid));
            }
        }

        self.load(&self.reader.keys(&dependents), Role::Content)?;
        for id in dependents.iter().filter(|id| !deleted.contains(id)) {
            self.selection
                .items
                .entry(id.clone())
                .and_modify(|item| item.role = Role::Survivor);
        }
        Ok(())
    }

    /// Adds the claims of the selected StatefulSets, which would otherwise start on empty volumes once they are created
    /// or scaled up.
    pub(super) fn load_claims(&mut self, deleted: &BTreeSet<ObjectId>) -> Result<()> {
        let items = &self.selection.items;
        let sets = Vec::from_iter(items.iter().filter(|(id, _)| id.resource == STATEFUL_SETS));
        let keys = self
            .reader
            .directories(sets.iter().map(|(id, _)| (CLAIMS, id.namespace.as_str())));

        let mut claims = Vec::new();
        self.reader.state(self.selection.revision, &keys, &mut |claim, _| {
            let set = sets
                .iter()
                .find(|(id, set)| id.may_own(&claim) && is_claim_of(StatefulSet::of(&set.object), &claim.name));
            let role = match set {
                Some((_, set)) if set.role.is_prerequisite() => Role::Claim,
                Some(_) if deleted.contains(&claim) => Role::Content,
                Some(_) => Role::Survivor,
                None => return Ok(()),
            };
            claims.extend((!items.contains_key(&claim)).then_some((claim, role)));
            Ok(())
        })?;

        [Role::Content, Role::Survivor, Role::Claim].into_iter().try_for_each(|role| {
            let keys = self
                .reader
                .keys(claims.iter().filter(|(_, other)| *other == role).map(|(id, _)| id));
            self.load(&keys, role)
        })
    }

    /// Fills in [`Selection::origins`](crate::Selection::origins).
    pub(super) fn trace_origins(&mut self) {
        let items = &self.selection.items;
        let mut by_owner = HashMap::<&str, Vec<&ObjectId>>::new();
        for (id, item) in items {
            owner_uids(&item.object).for_each(|owner| by_owner.entry(owner).or_default().push(id));
        }

        for target in self.targets.iter().filter(|target| items.contains_key(target)) {
            let mut reached = vec![target];
            if target.is_container() {
                reached.extend(items.keys().filter(|id| target.contains(id)));
            }

            while let Some(id) = reached.pop() {
                if self.selection.origins.entry(id.clone()).or_default().insert(target.clone()) {
                    let dependents = by_owner.get(uid(&items[id].object)).into_iter().flatten();
                    reached.extend(dependents.filter(|dependent| id.may_own(dependent)));
                }
            }
        }
    }

    fn target_namespaces(&self) -> BTreeSet<&'a str> {
        let namespaces = self.targets.iter().filter(|target| target.resource == NAMESPACES);
        namespaces.map(|target| target.name.as_str()).collect()
    }

    /// Returns the keys at which a dependent may be. Recovering a namespace does not read all of the others.
    fn candidates(&self, deleted: &BTreeSet<ObjectId>) -> Keys {
        let resources = self.resources.iter().filter(|resource| rules::is_state(&resource.stored_as));
        let (namespaced, cluster_scoped): (Vec<_>, Vec<_>) = resources.partition(|resource| resource.is_namespaced);

        let mut scopes = BTreeSet::new();
        for target in self.targets {
            if target.resource != NAMESPACES {
                scopes.extend(namespaced.iter().map(|resource| (&*resource.stored_as, &*target.namespace)));
            }
            if target.namespace.is_empty() {
                scopes.extend(cluster_scoped.iter().map(|resource| (&*resource.stored_as, "")));
            }
        }

        let namespaces = self.target_namespaces();
        let known = BTreeSet::from_iter(namespaced.iter().map(|resource| resource.stored_as.as_str()));
        let elsewhere = deleted.iter().filter(|id| {
            !namespaces.is_empty() && !namespaces.contains(&*id.namespace) && known.contains(&*id.resource)
        });
        self.reader.directories(scopes).with(self.reader.keys(elsewhere))
    }
}
