//! The node authorizer's graph, which links objects to nodes through pods and bound volumes.

use std::collections::{BTreeSet, HashMap};
use std::mem::swap;

use parking_lot::RwLock;

use super::references::{PodReferences, VolumeReferences};

/// The kinds of objects that a node may access because of its pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Referenced {
    Pod,
    Secret,
    ConfigMap,
    ServiceAccount,
    ResourceClaim,
    /// A PersistentVolumeClaim.
    Claim,
    /// A PersistentVolume.
    Volume,
    /// A VolumeAttachment.
    Attachment,
    /// A ResourceSlice.
    Slice,
    /// A PodCertificateRequest.
    CertificateRequest,
}

/// The graph, updated from changes to pods, PVs and the objects that name a node. Each query takes a few hash lookups.
#[derive(Default)]
pub struct Graph {
    state: RwLock<GraphState>,
}

/// `<namespace>/<name>`, or `<name>` for cluster-scoped objects.
type Key = Box<str>;
type Node = Box<str>;

#[derive(Default)]
struct GraphState {
    pods: HashMap<Key, Pod>,
    /// For each object, the nodes whose pods reference it, with reference counts.
    used_on: HashMap<(Referenced, Key), HashMap<Node, usize>>,
    volumes: HashMap<Key, VolumeReferences>,
    /// For each Secret, the PVs that reference it.
    volumes_of_secret: HashMap<Key, BTreeSet<Key>>,
    /// The node named by each VolumeAttachment, ResourceSlice and PodCertificateRequest.
    direct: HashMap<(Referenced, Key), Node>,
}

struct Pod {
    node: Node,
    references: Vec<(Referenced, Key)>,
}

pub(super) fn key(namespace: &str, name: &str) -> Key {
    if namespace.is_empty() {
        name.into()
    } else {
        [namespace, "/", name].concat().into()
    }
}

impl Graph {
    /// Adds a pod that is bound to a node, or replaces its references.
    pub fn put_pod(&self, namespace: &str, name: &str, node: &str, references: &PodReferences) {
        let references: Vec<(Referenced, Key)> = references
            .names()
            .map(|(kind, referred)| (kind, key(namespace, referred)))
            .collect();

        let mut state = self.state.write();
        state.remove_pod(&key(namespace, name));
        for reference in &references {
            *state
                .used_on
                .entry(reference.clone())
                .or_default()
                .entry(node.into())
                .or_default() += 1;
        }
        state.pods.insert(key(namespace, name), Pod { node: node.into(), references });
    }

    pub fn remove_pod(&self, namespace: &str, name: &str) {
        self.state.write().remove_pod(&key(namespace, name));
    }

    pub fn put_volume(&self, name: &str, references: VolumeReferences) {
        let mut state = self.state.write();
        state.remove_volume(name);
        for secret in &references.secrets {
            state.volumes_of_secret.entry(secret.clone()).or_default().insert(name.into());
        }
        state.volumes.insert(name.into(), references);
    }

    pub fn remove_volume(&self, name: &str) {
        self.state.write().remove_volume(name);
    }

    /// Sets the node of an object that names one. An empty `node` removes the entry.
    pub fn put_direct(&self, kind: Referenced, namespace: &str, name: &str, node: &str) {
        let mut state = self.state.write();
        if node.is_empty() {
            state.direct.remove(&(kind, key(namespace, name)));
        } else {
            state.direct.insert((kind, key(namespace, name)), node.into());
        }
    }

    /// Replaces all pods (or objects of another kind) with those in `fresh`, which holds no other kind. Concurrent
    /// requests see either the old objects or the new ones.
    pub fn replace(&self, kind: Referenced, fresh: &Graph) {
        // The old entries are swapped into `fresh`, so that they are freed after the lock is released.
        let mut fresh = std::mem::take(&mut *fresh.state.write());
        let mut state = self.state.write();

        match kind {
            Referenced::Pod => {
                swap(&mut state.pods, &mut fresh.pods);
                swap(&mut state.used_on, &mut fresh.used_on);
            }
            Referenced::Volume => {
                swap(&mut state.volumes, &mut fresh.volumes);
                swap(&mut state.volumes_of_secret, &mut fresh.volumes_of_secret);
            }
            kind => {
                state.direct.retain(|(entry_kind, _), _| *entry_kind != kind);
                state.direct.extend(fresh.direct);
            }
        }
    }

    /// Whether the object is linked to the node. Upstream: `hasPathFrom`.
    pub fn has_path(&self, kind: Referenced, namespace: &str, name: &str, node: &str) -> bool {
        let state = self.state.read();
        let key = key(namespace, name);
        match kind {
            Referenced::Pod => state.pods.get(&key).is_some_and(|pod| &*pod.node == node),
            Referenced::Attachment | Referenced::Slice | Referenced::CertificateRequest => {
                state.direct.get(&(kind, key)).is_some_and(|n| &**n == node)
            }
            Referenced::Volume => state.volume_has_path(&key, node),
            Referenced::Secret => {
                let volumes = state.volumes_of_secret.get(&key);
                let by_volume = volumes.into_iter().flatten().any(|volume| state.volume_has_path(volume, node));
                by_volume || state.is_used_on(kind, key, node)
            }
            _ => state.is_used_on(kind, key, node),
        }
    }
}

#[cfg(test)]
impl Graph {
    /// Returns the number of pods and of referenced objects.
    pub(super) fn state_for_tests(&self) -> (usize, usize) {
        let state = self.state.read();
        (state.pods.len(), state.used_on.len())
    }
}

impl GraphState {
    fn is_used_on(&self, kind: Referenced, key: Key, node: &str) -> bool {
        self.used_on.get(&(kind, key)).is_some_and(|nodes| nodes.contains_key(node))
    }

    fn volume_has_path(&self, volume: &str, node: &str) -> bool {
        self.volumes
            .get(volume)
            .is_some_and(|v| self.is_used_on(Referenced::Claim, v.claim.clone(), node))
    }

    fn remove_pod(&mut self, key: &str) {
        let Some(pod) = self.pods.remove(key) else { return };
        for reference in pod.references {
            let Some(nodes) = self.used_on.get_mut(&reference) else { continue };
            if let Some(count) = nodes.get_mut(&pod.node) {
                *count -= 1;
                if *count == 0 {
                    nodes.remove(&pod.node);
                }
            }

            if nodes.is_empty() {
                self.used_on.remove(&reference);
            }
        }
    }

    fn remove_volume(&mut self, name: &str) {
        let Some(volume) = self.volumes.remove(name) else { return };
        for secret in volume.secrets {
            if let Some(volumes) = self.volumes_of_secret.get_mut(&secret) {
                volumes.remove(name);
                if volumes.is_empty() {
                    self.volumes_of_secret.remove(&secret);
                }
            }
        }
    }
}
