//! `{}` in every struct of the catalog: behind a pointer it differs from an absent field, and anywhere else it does
//! not.

use kuorum_kinds::equality::equal_objects;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::kind::Kind;
use kuorum_schema::features::{Features, Release};
use kuorum_schema::{Node, Schema, Value, codec, json};

use crate::beta_versions::WITH_ALL_VERSIONS;
use crate::harness::Server;
use crate::samples::stored_kinds;

/// The kind, the subresource that is written, and the part that it cannot change.
const IMMUTABLE_PARTS: [(&str, &str, &str); 19] = [
    ("CSIStorageCapacity", "", "/nodeTopology"),
    ("DaemonSet", "", "/spec/selector"),
    ("Deployment", "", "/spec/selector"),
    ("IPAddress", "", "/spec"),
    ("Job", "", "/spec/podFailurePolicy"),
    ("Job", "", "/spec/selector"),
    ("Job", "", "/spec/successPolicy"),
    ("Job", "", "/spec/template"),
    ("PersistentVolume", "", "/spec"),
    ("PersistentVolumeClaim", "", "/spec"),
    ("Pod", "", "/spec"),
    ("Pod", "ephemeralcontainers", "/spec/ephemeralContainers"),
    ("ReplicaSet", "", "/spec/selector"),
    ("ResourceClaim", "", "/spec"),
    ("ResourceClaim", "status", "/status/allocation/"),
    ("ResourceClaimTemplate", "", "/spec"),
    ("StatefulSet", "", "/spec/selector"),
    ("StatefulSet", "", "/spec/volumeClaimTemplates"),
    ("VolumeAttachment", "", "/spec"),
];

/// The fields within those parts that may be set later. All belong to a PersistentVolume.
const MUTABLE_FIELDS: [&str; 3] = ["/spec/claimRef", "/spec/nodeAffinity", "/spec/csi/controllerExpandSecretRef"];

/// A field whose type is a struct.
struct Place {
    /// A JSON pointer, through the first item of each list and the key `k` of each map.
    path: String,
    is_pointer: bool,
}

fn places(schema: &Schema) -> Vec<Place> {
    let mut found = Vec::new();
    let mut pending = vec![(String::new(), schema)];
    while let Some((path, schema)) = pending.pop() {
        match schema.node() {
            Node::List(list) => pending.push((path + "/0", list.items())),
            Node::Map(map) => pending.push((path + "/k", map.values())),
            // The schema in a CRD is recursive.
            Node::Object(object) if !object.name().ends_with("JSONSchemaProps") => {
                for field in object.fields() {
                    let path = format!("{path}/{}", field.name());
                    if field.schema().as_object().is_some() {
                        found.push(Place { path: path.clone(), is_pointer: field.pointer() });
                    }
                    pending.push((path, field.schema()));
                }
            }
            _ => {}
        }
    }
    found
}

impl Place {
    /// Returns the sample with `{}` in this field and without the field, each decoded and defaulted.
    fn variants(&self, kind: &Kind, sample: &Value) -> [Value; 2] {
        [json!({}), Value::Null].map(|value| {
            let mut object = sample.clone();
            *self.path.split('/').skip(1).fold(&mut object, child) = value;
            let mut object = codec::decode_value(&object, &kind.schema).unwrap().value;
            kind.default(&mut object);
            object
        })
    }
}

fn child<'v>(parent: &'v mut Value, segment: &str) -> &'v mut Value {
    if segment != "0" {
        return &mut parent[segment];
    }
    if !parent.is_set() {
        *parent = json!([{}]);
    }
    &mut parent[0]
}

fn context(subresource: &str) -> Context<'_> {
    let features = Features::defaults(Release::LATEST);
    Context {
        subresource,
        features,
        now: "2026-01-01T00:00:00Z",
        ..Context::default()
    }
}

/// Whether the change itself causes an error. Most variants lack a required field, and have other errors too.
fn is_rejected(kind: &Kind, subresource: &str, new: &Value, old: &Value) -> bool {
    let [changed, unchanged] = [old, new].map(|old| {
        Vec::from_iter(
            kind.validate_update(new, old, &context(subresource))
                .iter()
                .map(|error| error.full_message()),
        )
    });
    changed.iter().any(|error| !unchanged.contains(error))
}

#[test]
fn no_pointer_of_an_immutable_part_can_be_set_or_cleared() {
    let kinds = stored_kinds(context("").features);
    let mut accepted = Vec::new();
    for (name, subresource, part) in IMMUTABLE_PARTS {
        let (kind, sample) = kinds.iter().find(|(kind, _)| kind.descriptor.kind == name).unwrap();
        let mut pointers = places(&kind.schema);
        pointers.retain(|place| place.is_pointer && place.path.starts_with(part));
        pointers.retain(|place| !MUTABLE_FIELDS.contains(&place.path.as_str()));
        assert!(!pointers.is_empty(), "{name} has no pointer in {part}");

        for place in pointers {
            let [with, without] = place.variants(kind, sample);
            let is_immutable =
                is_rejected(kind, subresource, &with, &without) && is_rejected(kind, subresource, &without, &with);
            // Defaulting sets some pointers.
            if !is_immutable && with != without {
                accepted.push(format!("{name} {}", place.path));
            }
        }
    }
    assert!(accepted.is_empty(), "{accepted:#?}");
}

#[test]
fn the_generation_rises_for_a_pointer_and_for_no_other_empty_struct() {
    let mut raised = 0;
    let mut wrong = Vec::new();
    for (kind, sample) in stored_kinds(context("").features)
        .iter()
        .filter(|(kind, _)| kind.descriptor.generation)
    {
        for place in places(&kind.schema).iter().filter(|place| place.path.starts_with("/spec/")) {
            let [mut new, old] = place.variants(kind, sample);
            let mut unchanged = old.clone();
            let counts_as_sent = kind.descriptor.hooks.dropped_fields_bump_generation && new != old;
            kind.prepare_update(&mut unchanged, &old, &context(""));
            kind.prepare_update(&mut new, &old, &context(""));

            // Gates and defaults remove or set some pointers.
            let is_changed = place.is_pointer && (counts_as_sent || new["spec"] != unchanged["spec"]);
            let is_raised = new["metadata"]["generation"] != unchanged["metadata"]["generation"];
            raised += usize::from(is_raised);
            if is_raised != is_changed && unchanged["metadata"]["generation"].is_null() {
                wrong.push(format!("{} {}", kind.descriptor.kind, place.path));
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
    assert!(raised > 500, "only {raised} pointers were found");
}

#[test]
fn no_object_with_an_empty_struct_differs_from_its_stored_form() {
    for (kind, sample) in stored_kinds(context("").features) {
        for place in places(&kind.schema).iter().filter(|place| place.path != "/metadata") {
            let [object, _] = place.variants(&kind, &sample);
            let mut json = Vec::new();
            codec::encode_stored(&object, &kind.schema, &mut json);
            let stored = codec::decode_json(&json, &kind.schema).unwrap().value;
            assert!(equal_objects(&object, &stored), "{}: {object} and {stored}", place.path);
        }
    }
}

#[test]
fn conversion_to_the_storage_version_keeps_an_empty_struct() {
    let kinds = stored_kinds(Features::defaults(WITH_ALL_VERSIONS));
    let is_beta =
        |kind: &Kind| kind.api_version == "resource.k8s.io/v1beta1" && kind.descriptor.kind == "ResourceClaim";
    let (kind, sample) = kinds.iter().find(|(kind, _)| is_beta(kind)).unwrap();
    let mut claim = sample.clone();
    claim["spec"]["devices"]["requests"][0]["capacity"] = json!({});
    kind.to_storage(&mut claim);
    assert_eq!(claim["spec"]["devices"]["requests"][0]["exactly"]["capacity"], json!({}));
}

#[tokio::test]
async fn a_patch_cannot_widen_an_affinity_to_all_namespaces() {
    const PODS: &str = "/api/v1/namespaces/default/pods";
    const TERMS: &str = "requiredDuringSchedulingIgnoredDuringExecution";

    let server = Server::start().await;
    let affinity = json!({"podAntiAffinity": {TERMS: [{"topologyKey": "zone", "labelSelector": {}}]}});
    let spec = json!({"containers": [{"name": "c", "image": "i"}], "affinity": affinity});
    server
        .post(PODS, &json!({"metadata": {"name": "p"}, "spec": spec}))
        .await
        .is(201);

    for (path, code) in [
        (format!("/spec/affinity/podAntiAffinity/{TERMS}/0/namespaceSelector"), 422),
        ("/spec/containers/0/resources".to_owned(), 200),
        ("/spec/nodeSelector".to_owned(), 200),
    ] {
        let patch = json!([{"op": "add", "path": path, "value": {}}]);
        server
            .patch(&format!("{PODS}/p"), "application/json-patch+json", &patch)
            .await
            .is(code);
    }
}
