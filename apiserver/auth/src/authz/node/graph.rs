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

/// The graph, updated from changes to pods, PVs and the objects that name a node. Each query takes a few hash lookups,
/// and one for a PV's Secret a few for each PVC of the node.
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
    /// The PVCs that the pods of each node reference. The search for a PV's Secret starts from these, because all PVs
    /// of a storage class usually share one.
    claims_on: Sets,
    volumes: HashMap<Key, VolumeReferences>,
    /// For each PVC, the PVs that name it and have Secrets.
    volumes_of_claim: Sets,
    /// The node named by each VolumeAttachment, ResourceSlice and PodCertificateRequest.
    direct: HashMap<(Referenced, Key), Node>,
}

/// A set of keys for each key, without empty ones.
#[derive(Default)]
struct Sets(HashMap<Key, BTreeSet<Key>>);

impl Sets {
    fn get(&self, key: &str) -> impl Iterator<Item = &Key> + use<'_> {
        self.0.get(key).into_iter().flatten()
    }

    fn insert(&mut self, key: &str, member: &str) {
        self.0.entry(key.into()).or_default().insert(member.into());
    }

    fn remove(&mut self, key: &str, member: &str) {
        if self.0.get_mut(key).is_some_and(|set| set.remove(member) && set.is_empty()) {
            self.0.remove(key);
        }
    }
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
            if let (Referenced::Claim, claim) = reference {
                state.claims_on.insert(node, claim);
            }
        }
        state.pods.insert(key(namespace, name), Pod { node: node.into(), references });
    }

    pub fn remove_pod(&self, namespace: &str, name: &str) {
        self.state.write().remove_pod(&key(namespace, name));
    }

    pub fn put_volume(&self, name: &str, references: VolumeReferences) {
        let mut state = self.state.write();
        state.remove_volume(name);
        if !references.secrets.is_empty() {
            state.volumes_of_claim.insert(&references.claim, name);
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
                swap(&mut state.claims_on, &mut fresh.claims_on);
            }
            Referenced::Volume => {
                swap(&mut state.volumes, &mut fresh.volumes);
                swap(&mut state.volumes_of_claim, &mut fresh.volumes_of_claim);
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
            Referenced::Secret => state.is_used_on(kind, key.clone(), node) || state.has_volume_with_secret(node, &key),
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

    fn has_volume_with_secret(&self, node: &str, secret: &Key) -> bool {
        let names = self.claims_on.get(node).flat_map(|claim| self.volumes_of_claim.get(claim));
        let mut volumes = names.filter_map(|name| self.volumes.get(name));
        volumes.any(|volume| volume.secrets.contains(secret))
    }

    fn remove_pod(&mut self, key: &str) {
        let Some(pod) = self.pods.remove(key) else { return };
        for reference in pod.references {
            let Some(nodes) = self.used_on.get_mut(&reference) else { continue };
            if let Some(count) = nodes.get_mut(&pod.node) {
                *count -= 1;
                if *count == 0 {
                    nodes.remove(&pod.node);
                    if let (Referenced::Claim, claim) = &reference {
                        self.claims_on.remove(&pod.node, claim);
                    }
                }
            }

            if nodes.is_empty() {
                self.used_on.remove(&reference);
            }
        }
    }

    fn remove_volume(&mut self, name: &str) {
        if let Some(volume) = self.volumes.remove(name) {
            self.volumes_of_claim.remove(&volume.claim, name);
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn a_node_reaches_the_secrets_of_exactly_the_volumes_that_its_pods_claim() {
        const NAMES: [&str; 4] = ["a", "b", "c", "d"];
        let mut random = StdRng::seed_from_u64(0);
        let graph = Graph::default();
        let mut pods = HashMap::new();
        let mut volumes = HashMap::new();

        for step in 0..2000 {
            let [name, claim, other] = std::array::from_fn(|_| NAMES[random.random_range(0..NAMES.len())]);
            match random.random_range(0..6) {
                0 | 1 => {
                    let pod = json!({"spec": {"volumes": [{"persistentVolumeClaim": {"claimName": claim}}]}});
                    graph.put_pod("n", name, other, &PodReferences::from_pod(&pod));
                    pods.insert(name, (claim, other));
                }
                2 | 3 => {
                    graph.put_volume(name, VolumeReferences { claim: key("n", claim), secrets: vec![key("n", other)] });
                    volumes.insert(name, (claim, other));
                }
                4 => {
                    graph.remove_pod("n", name);
                    pods.remove(name);
                }
                _ => {
                    graph.remove_volume(name);
                    volumes.remove(name);
                }
            }

            for (node, secret) in NAMES.into_iter().flat_map(|node| NAMES.map(|secret| (node, secret))) {
                let links = |claim| {
                    pods.values().any(|pod| *pod == (claim, node))
                        && volumes.values().any(|volume| *volume == (claim, secret))
                };
                assert_eq!(
                    graph.has_path(Referenced::Secret, "n", secret, node),
                    NAMES.into_iter().any(links),
                    "step {step}"
                );
            }
        }

        for name in NAMES {
            graph.remove_pod("n", name);
            graph.remove_volume(name);
        }
        let state = graph.state.read();
        assert!(state.claims_on.0.is_empty() && state.volumes_of_claim.0.is_empty());
    }
}
