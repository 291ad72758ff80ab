//! Extracts the objects that pods and PersistentVolumes reference.

use std::collections::{BTreeSet, HashMap};

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, PersistentVolume, PersistentVolumeSpec, Pod, SecretReference, Volume};

use super::graph::{Referenced, key};

/// Marks a mirror pod. Its references are ignored, because a node creates it and could otherwise grant itself access to
/// anything.
const MIRROR_ANNOTATION: &str = "kubernetes.io/config.mirror";

fn non_empty(text: &str) -> Option<&str> {
    (!text.is_empty()).then_some(text)
}

/// Returns the names of the Secrets that the source of a pod's volume can reference. Most are empty.
pub fn volume_secrets(volume: &Volume) -> [&str; 10] {
    [
        volume.azure_file().secret_name(),
        volume.cephfs().secret_ref().name(),
        volume.cinder().secret_ref().name(),
        volume.csi().node_publish_secret_ref().name(),
        volume.flex_volume().secret_ref().name(),
        volume.iscsi().secret_ref().name(),
        volume.rbd().secret_ref().name(),
        volume.scale_io().secret_ref().name(),
        volume.secret().secret_name(),
        volume.storageos().secret_ref().name(),
    ]
}

/// Returns the Secret references of a PersistentVolume that kubelets need. Those used only by controllers are omitted.
fn persistent_volume_secrets(spec: &PersistentVolumeSpec) -> [&SecretReference; 10] {
    [
        spec.cephfs().secret_ref(),
        spec.cinder().secret_ref(),
        spec.csi().node_expand_secret_ref(),
        spec.csi().node_publish_secret_ref(),
        spec.csi().node_stage_secret_ref(),
        spec.flex_volume().secret_ref(),
        spec.iscsi().secret_ref(),
        spec.rbd().secret_ref(),
        spec.scale_io().secret_ref(),
        SecretReference::of(spec.storageos().secret_ref()),
    ]
}

/// The objects that a pod references in its namespace, by kind and name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodReferences(BTreeSet<(u8, String)>);

const KINDS: [Referenced; 5] = [
    Referenced::Secret,
    Referenced::ConfigMap,
    Referenced::ServiceAccount,
    Referenced::ResourceClaim,
    Referenced::Claim,
];

impl PodReferences {
    /// Extracts the references of a pod.
    pub fn from_pod(pod: &Value) -> Self {
        let pod = Pod::of(pod);
        let mut references = PodReferences::default();
        if pod.metadata().annotations().contains_key(MIRROR_ANNOTATION) {
            return references;
        }

        references.add(Referenced::ServiceAccount, non_empty(pod.spec().service_account_name()));
        for secret in pod.spec().image_pull_secrets() {
            references.add(Referenced::Secret, non_empty(secret.name()));
        }

        if may_have_env_references(pod.spec()) {
            let ephemeral = pod
                .spec()
                .ephemeral_containers()
                .iter()
                .map(|container| Container::of(container));
            let containers = pod
                .spec()
                .init_containers()
                .iter()
                .chain(pod.spec().containers())
                .chain(ephemeral);
            containers.for_each(|container| references.add_container(container));
        }

        let name = pod.metadata().name();
        pod.spec()
            .volumes()
            .iter()
            .for_each(|volume| references.add_volume(name, volume));
        references.add_resource_claims(pod);
        references
    }

    pub fn names(&self) -> impl Iterator<Item = (Referenced, &str)> {
        self.0.iter().map(|(kind, name)| (KINDS[usize::from(*kind)], name.as_str()))
    }

    fn add(&mut self, kind: Referenced, name: Option<&str>) {
        let kind = KINDS.iter().position(|k| *k == kind);
        if let (Some(kind), Some(name)) = (kind, name) {
            self.0.insert((kind as u8, name.to_owned()));
        }
    }

    fn add_container(&mut self, container: &Container) {
        for source in container.env_from() {
            self.add(Referenced::Secret, non_empty(source.secret_ref().name()));
            self.add(Referenced::ConfigMap, non_empty(source.config_map_ref().name()));
        }
        for variable in container.env() {
            self.add(Referenced::Secret, non_empty(variable.value_from().secret_key_ref().name()));
            self.add(Referenced::ConfigMap, non_empty(variable.value_from().config_map_key_ref().name()));
        }
    }

    fn add_volume(&mut self, pod: &str, volume: &Volume) {
        self.add(Referenced::ConfigMap, non_empty(volume.config_map().name()));
        self.add(Referenced::Claim, non_empty(volume.persistent_volume_claim().claim_name()));
        for secret in volume_secrets(volume) {
            self.add(Referenced::Secret, non_empty(secret));
        }
        for source in volume.projected().sources() {
            self.add(Referenced::Secret, non_empty(source.secret().name()));
            self.add(Referenced::ConfigMap, non_empty(source.config_map().name()));
        }

        if volume.ephemeral().is_object()
            && let Some(name) = non_empty(volume.name())
        {
            self.add(Referenced::Claim, Some(&format!("{pod}-{name}")));
        }
    }

    /// Adds the ResourceClaims referenced by name and those generated from templates, whose names are in the pod's
    /// status.
    fn add_resource_claims(&mut self, pod: &Pod) {
        let statuses = pod.status().resource_claim_statuses().iter().rev();
        let generated: HashMap<&str, Option<&str>> =
            statuses.map(|status| (status.name(), status.resource_claim_name())).collect();

        for claim in pod.spec().resource_claims() {
            let from_template = claim
                .resource_claim_template_name()
                .and_then(non_empty)
                .and_then(|_| *generated.get(claim.name())?);
            self.add(
                Referenced::ResourceClaim,
                claim
                    .resource_claim_name()
                    .and_then(non_empty)
                    .or(from_template.and_then(non_empty)),
            );
        }

        self.add(
            Referenced::ResourceClaim,
            non_empty(pod.status().extended_resource_claim_status().resource_claim_name()),
        );
    }
}

/// Returns `false` if the JSON of a stored Pod's spec lacks the fields that [`PodReferences::add_container`] reads. The
/// containers are most of a Pod, and need not be parsed then.
fn may_have_env_references(spec: &Value) -> bool {
    const FIELDS: [&str; 3] = ["secretRef", "configMapRef", "KeyRef"];
    spec.stored_json()
        .is_none_or(|json| FIELDS.iter().any(|name| json.contains(name)))
}

/// The objects that a PersistentVolume references.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeReferences {
    /// The `<namespace>/<name>` of the bound PVC.
    pub(super) claim: Box<str>,
    /// The `<namespace>/<name>` of each Secret that kubelets need for the volume.
    pub(super) secrets: Vec<Box<str>>,
}

impl VolumeReferences {
    /// Extracts the references of a PersistentVolume. Returns `None` if it is not bound.
    pub fn from_volume(volume: &Value) -> Option<Self> {
        let spec = PersistentVolume::of(volume).spec();
        let namespace = spec.claim_ref().namespace();
        let claim = key(namespace, non_empty(spec.claim_ref().name())?);
        let mut secrets = Vec::new();
        if let Some(name) = non_empty(spec.azure_file().secret_name()) {
            secrets.push(key(spec.azure_file().secret_namespace().and_then(non_empty).unwrap_or(namespace), name));
        }

        for reference in persistent_volume_secrets(spec) {
            if let Some(name) = non_empty(reference.name()) {
                secrets.push(key(non_empty(reference.namespace()).unwrap_or(namespace), name));
            }
        }
        Some(VolumeReferences { claim, secrets })
    }
}
