//! The catalog of built-in types. Each type is parsed from an embedded table on first use.
//!
//! `catalog/types.tsv` has the types of every supported release. `generate/catalog.py` and `generate/history.py` write
//! it, and document its notation.

use std::collections::HashMap;
use std::sync::{Arc, LazyLock, OnceLock};

use self::notation::{Extras, listed, parse_type};
use crate::features::Release;
use crate::model::{Field, MapType, Node, Omit, Schema, TypeRef};

mod notation;

/// The embedded type table. A test parses every line, so the parser may assume that it is well-formed.
const TYPES: &str = include_str!("../../catalog/types.tsv");

/// The kinds and paths of the fields whose zero value is encoded only by some releases. It decodes as unset in all.
const ZERO_BY_RELEASE: [(&str, &[&str]); 5] = [
    ("CSINode", &["status"]),
    ("CustomResourceDefinition", &["status", "observedGeneration"]),
    ("CustomResourceDefinition", &["status", "conditions", "observedGeneration"]),
    ("DeviceTaintRule", &["status"]),
    ("ResourceSlice", &["spec", "devices"]),
];

/// The kinds and paths of the structs that only some releases own as a whole.
const ATOMIC_BY_RELEASE: [(&str, &[&str]); 1] = [("Event", &["series"])];

/// Every built-in type of the Kubernetes releases that kuorum serves.
pub struct Catalog {
    /// The table lines of each type, indexed by type number.
    sources: Vec<&'static str>,
    /// The types built so far, indexed by type number.
    built: Vec<OnceLock<Arc<Schema>>>,
    definitions: HashMap<&'static str, u16>,
    /// Type numbers by `group/version/kind`.
    kinds: HashMap<&'static str, u16>,
}

/// Returns the global catalog. The first call builds the index, which takes well under a millisecond.
pub fn catalog() -> &'static Catalog {
    static CATALOG: LazyLock<Catalog> = LazyLock::new(|| Catalog::index(TYPES));
    &CATALOG
}

impl Catalog {
    /// Returns a catalog of further types. `table` has the notation of the built-in one, but refers to a type, its own
    /// or a built-in one, as `@definition`. Its own types must not be recursive.
    pub fn extension(table: &'static str) -> Catalog {
        Catalog::index(table)
    }

    /// Returns the schema of a kind, e.g. `kind("apps", "v1", "Deployment")`. The core group is `""`.
    ///
    /// Also finds list kinds, review and options kinds (`Scale`, `Eviction`, `DeleteOptions`, `Status`…).
    pub fn kind(&self, group: &str, version: &str, kind: &str) -> Option<Arc<Schema>> {
        let number = self.kinds.get(format!("{group}/{version}/{kind}").as_str())?;
        Some(self.by_number(*number).clone())
    }

    /// Like [`Catalog::kind`], but unset fields are encoded, and structs are owned, as in `release`.
    pub fn kind_in(&self, release: Release, group: &str, version: &str, kind: &str) -> Option<Arc<Schema>> {
        let mut root = TypeRef::Catalog(*self.kinds.get(format!("{group}/{version}/{kind}").as_str())?);
        for (_, path) in ZERO_BY_RELEASE
            .iter()
            .filter(|(owner, _)| *owner == kind && release != Release::BASELINE)
        {
            let field = self.unshare_field(&mut root, path)?;
            field.omit = field.in_release(release).map_or(Omit::Zero, Field::declared_omit);
        }
        for (_, path) in ATOMIC_BY_RELEASE.iter().filter(|(owner, _)| *owner == kind) {
            let field = self.unshare_field(&mut root, path)?;
            if !field.schema().as_object()?.atomic_in.contains(release) {
                field.map_type = Some(MapType::Granular);
            }
        }
        Some(root.resolve().clone())
    }

    /// Replaces the types that lead to the field at `path` with copies, so that it can be changed.
    fn unshare_field<'t>(&self, parent: &'t mut TypeRef, path: &[&str]) -> Option<&'t mut Field> {
        if let TypeRef::Catalog(number) = *parent {
            let copy = parse_type(self, self.sources[usize::from(number)], &Extras::default());
            *parent = TypeRef::Inline(Arc::new(copy));
        }

        let TypeRef::Inline(schema) = parent else { return None };
        match &mut Arc::get_mut(schema)?.node {
            Node::List(list) => self.unshare_field(&mut list.items, path),
            Node::Object(object) => {
                let (name, rest) = path.split_first()?;
                let field = object.fields.iter_mut().find(|field| field.name() == *name)?;
                if rest.is_empty() {
                    Some(field)
                } else {
                    self.unshare_field(&mut field.schema, rest)
                }
            }
            _ => None,
        }
    }

    /// The type of an OpenAPI definition: `io.k8s.api.core.v1.PodSpec`.
    pub fn definition(&self, name: &str) -> Option<Arc<Schema>> {
        self.definitions.get(name).map(|&number| self.by_number(number).clone())
    }

    /// Every `group/version/kind`, in no particular order.
    pub fn kind_names(&self) -> impl Iterator<Item = &'static str> + '_ {
        self.kinds.keys().copied()
    }

    pub(crate) fn by_number(&self, number: u16) -> &Arc<Schema> {
        let number = usize::from(number);
        self.built[number].get_or_init(|| Arc::new(parse_type(self, self.sources[number], &Extras::default())))
    }

    /// Builds the index of type offsets without parsing any type.
    fn index(text: &'static str) -> Catalog {
        let mut starts = Vec::new();
        let mut offset = 0;
        for line in text.split_inclusive('\n') {
            if line.starts_with(['T', 'N']) {
                starts.push(offset);
            }
            offset += line.len();
        }

        starts.push(text.len());
        let sources: Vec<&'static str> = starts.array_windows().map(|&[start, end]| &text[start..end]).collect();
        let mut catalog = Catalog {
            built: sources.iter().map(|_| OnceLock::new()).collect(),
            sources,
            definitions: HashMap::new(),
            kinds: HashMap::new(),
        };

        for (number, source) in catalog.sources.iter().enumerate() {
            let mut head = source.lines().next().unwrap_or_default().split('\t');
            if head.next() != Some("T") {
                continue;
            }

            let number = number as u16;
            catalog.definitions.insert(head.next().unwrap_or_default(), number);
            for (kind, _) in listed(head.nth(2).unwrap_or_default(), ';') {
                catalog.kinds.insert(kind, number);
            }
        }
        catalog
    }

    /// Returns a type's name as it appears in Go error messages, without building the type.
    fn go_type(&self, number: u16) -> &'static str {
        self.sources[usize::from(number)]
            .lines()
            .next()
            .and_then(|head| head.split('\t').nth(2))
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::Gate;
    use crate::model::ListType;

    #[test]
    fn every_line_of_the_data_parses() {
        let catalog = catalog();
        for number in 0..catalog.sources.len() {
            let schema = catalog.by_number(number as u16);
            if let Some(object) = schema.as_object() {
                for field in object.fields() {
                    assert!(!field.name().is_empty());
                    assert!(!field.schema().go_type().is_empty() || matches!(field.schema().node(), Node::Union(_)));
                    assert!(std::ptr::eq(object.field(field.name()).unwrap(), field), "{}", field.name());
                    let by_number = object.field_by_proto_path(field.proto_path());
                    assert!(by_number.is_none_or(|same| std::ptr::eq(same, field)), "{} shares a number", field.name());
                }
            }
        }

        let data_lines = TYPES.lines().filter(|line| !line.is_empty()).count();
        let recognized_lines = TYPES
            .lines()
            .filter(|line| matches!(line.as_bytes()[0], b'T' | b'F' | b'E' | b'N'))
            .count();
        assert_eq!(data_lines, recognized_lines);
    }

    #[test]
    fn every_gate_of_a_field_is_known() {
        for gates in TYPES.split(['\t', '\n']).filter_map(|cell| cell.strip_prefix("gt=")) {
            assert!(gates.split(',').all(|gate| gate.parse::<Gate>().is_ok()), "{gates}");
        }
    }

    #[test]
    fn a_field_that_an_older_release_lacks_is_not_printed_when_unset() {
        let mut json = Vec::new();
        crate::codec::encode(&crate::json!({}), &catalog().kind("storage.k8s.io", "v1", "CSINode").unwrap(), &mut json);
        let printed = crate::codec::parse(&json).unwrap();
        assert!(printed["spec"].is_object() && printed.get("status").is_none(), "{printed}");
    }

    #[test]
    fn unset_fields_are_encoded_as_in_the_release() {
        let [old, new] = [34, 35].map(|minor| {
            let schema = |group, kind| catalog().kind_in(Release::new(minor), group, "v1", kind).unwrap();
            let mut json = Vec::new();
            let mut message = Vec::new();
            crate::codec::encode(&crate::json!({}), &schema("resource.k8s.io", "ResourceSlice"), &mut json);
            let crd = crate::json!({"status": {"conditions": [{"type": "Established"}]}});
            crate::protobuf::encode(&crd, &schema("apiextensions.k8s.io", "CustomResourceDefinition"), &mut message);
            (String::from_utf8(json).unwrap(), message.len())
        });
        assert!(old.0.contains(r#""devices":null"#) && !new.0.contains("devices"));
        assert_eq!(old.1 + 4, new.1, "each observedGeneration takes two bytes");
    }

    #[test]
    fn fields_have_their_schema_attributes() {
        let pod = catalog().kind("", "v1", "Pod").unwrap();
        let spec = pod.field("spec").unwrap();
        assert_eq!(spec.schema().go_type(), "v1.PodSpec");

        let containers = spec.schema().field("containers").unwrap();
        assert!(containers.required() && containers.omit() == Omit::Never);
        assert_eq!(containers.patch_merge_key(), Some("name"));
        assert!(containers.patch_strategy().merge);
        assert_eq!(containers.proto_path(), [2]);
        assert_eq!(containers.schema().go_type(), "[]v1.Container");

        let ports = pod.at_path(&["spec", "containers", "*", "ports"]).unwrap();
        assert_eq!(ports.as_list().unwrap().list_type(), ListType::Map);
        assert_eq!(ports.as_list().unwrap().map_keys(), ["containerPort", "protocol"]);
        let selector = pod.at_path(&["spec"]).unwrap();
        assert_eq!(selector.field("nodeSelector").unwrap().map_type(), MapType::Atomic);

        let device = catalog().definition("io.k8s.api.resource.v1.Device").unwrap();
        assert_eq!(device.field("capacity").unwrap().schema().go_type(), "map[v1.QualifiedName]v1.DeviceCapacity");
        let priority = spec.schema().field("priority").unwrap();
        assert!(priority.pointer() && priority.omit() == Omit::Empty);
    }

    #[test]
    fn subresource_and_review_kinds_resolve() {
        for (group, version, kind) in [
            ("autoscaling", "v1", "Scale"),
            ("policy", "v1", "Eviction"),
            ("authentication.k8s.io", "v1", "TokenRequest"),
            ("authentication.k8s.io", "v1", "TokenReview"),
            ("authorization.k8s.io", "v1", "SelfSubjectAccessReview"),
            ("", "v1", "Binding"),
            ("", "v1", "Status"),
            ("", "v1", "DeleteOptions"),
            ("apps", "v1", "DeleteOptions"),
            ("", "v1", "PodExecOptions"),
            ("meta.k8s.io", "v1", "Table"),
            ("meta.k8s.io", "v1", "PartialObjectMetadata"),
            ("admission.k8s.io", "v1", "AdmissionReview"),
            ("apiregistration.k8s.io", "v1", "APIService"),
            ("apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList"),
        ] {
            assert!(catalog().kind(group, version, kind).is_some(), "{group}/{version}/{kind}");
        }
    }

    #[test]
    fn every_served_kind_and_its_list_resolve() {
        #[rustfmt::skip]
        let served = [
            ("", "v1", "Binding ComponentStatus ConfigMap Endpoints Event LimitRange Namespace Node PersistentVolume PersistentVolumeClaim Pod PodTemplate ReplicationController ResourceQuota Secret Service ServiceAccount"),
            ("admissionregistration.k8s.io", "v1", "MutatingAdmissionPolicy MutatingAdmissionPolicyBinding MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding ValidatingWebhookConfiguration"),
            ("apiextensions.k8s.io", "v1", "CustomResourceDefinition"),
            ("apiregistration.k8s.io", "v1", "APIService"),
            ("apps", "v1", "ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet"),
            ("authentication.k8s.io", "v1", "SelfSubjectReview TokenReview"),
            ("authorization.k8s.io", "v1", "LocalSubjectAccessReview SelfSubjectAccessReview SelfSubjectRulesReview SubjectAccessReview"),
            ("autoscaling", "v1", "HorizontalPodAutoscaler"),
            ("autoscaling", "v2", "HorizontalPodAutoscaler"),
            ("batch", "v1", "CronJob Job"),
            ("certificates.k8s.io", "v1", "CertificateSigningRequest"),
            ("coordination.k8s.io", "v1", "Lease"),
            ("discovery.k8s.io", "v1", "EndpointSlice"),
            ("events.k8s.io", "v1", "Event"),
            ("flowcontrol.apiserver.k8s.io", "v1", "FlowSchema PriorityLevelConfiguration"),
            ("networking.k8s.io", "v1", "IPAddress Ingress IngressClass NetworkPolicy ServiceCIDR"),
            ("node.k8s.io", "v1", "RuntimeClass"),
            ("policy", "v1", "PodDisruptionBudget"),
            ("rbac.authorization.k8s.io", "v1", "ClusterRole ClusterRoleBinding Role RoleBinding"),
            ("resource.k8s.io", "v1", "DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice"),
            ("scheduling.k8s.io", "v1", "PriorityClass"),
            ("storage.k8s.io", "v1", "CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment VolumeAttributesClass"),
        ];

        for (group, version, kinds) in served {
            for kind in kinds.split(' ') {
                let schema = catalog()
                    .kind(group, version, kind)
                    .unwrap_or_else(|| panic!("{group}/{version}/{kind}"));
                for field in ["apiVersion", "kind"] {
                    assert!(schema.field(field).is_some(), "{kind}.{field}");
                }

                let object = schema.as_object().unwrap();
                assert!(object.kinds().iter().any(|gvk| gvk.kind == kind && gvk.group == group));

                if object
                    .field("metadata")
                    .is_some_and(|field| field.schema().go_type() == "v1.ObjectMeta")
                    && !NEVER_LISTED.contains(&kind)
                {
                    assert!(catalog().kind(group, version, &format!("{kind}List")).is_some(), "{kind}List");
                }
            }
        }
    }

    /// These kinds have metadata but are not stored, so they have no list kind.
    const NEVER_LISTED: [&str; 7] = [
        "Binding",
        "LocalSubjectAccessReview",
        "SelfSubjectAccessReview",
        "SelfSubjectReview",
        "SelfSubjectRulesReview",
        "SubjectAccessReview",
        "TokenReview",
    ];
}
