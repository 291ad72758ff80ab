//! Fields that depend on the release or on a feature gate: the whole catalog, and each way of writing one.

use std::collections::BTreeSet;

use kuorum_apiserver_options::Config;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::features::{Features, Gate, Release};
use kuorum_schema::model::{Field, Node, ScalarKind};
use kuorum_schema::{Schema, Value, catalog, gated, json};

use crate::harness::{MERGE, Server, without_service_accounts};
use crate::samples::{samples, stored_kinds};

const PODS: &str = "/api/v1/namespaces/default/pods";
const APPLY: &str = "application/apply-patch+yaml";

/// The fields in which the probe's value is valid, or in which it cannot see the error: a kind and part of a path.
const UNPROBED: [(&str, &str); 8] = [
    // Upstream accepts negative priorities, any name of a controller, and whatever a pool's driver reports.
    ("CompositePodGroup", "spec.priority"),
    ("PodGroup", "spec.priority"),
    ("Workload", "[0].priority"),
    ("Workload", "spec.controllerRef."),
    ("ResourcePoolStatusRequest", "Summary"),
    // It does not validate the status of a claim template.
    ("StatefulSet", "spec.volumeClaimTemplates[0].status."),
    // The claim templates shift the index in the error.
    ("StatefulSet", "spec.template.spec.volumes[0]."),
    // These are checked only once the claim has a name.
    ("Pod", "status.nodeAllocatableResourceClaimStatuses[0]."),
];

/// A scalar in an object, and the way to it.
#[derive(Clone)]
struct Leaf<'s> {
    /// As in a validation error, with the first item of each list and the key `k` of each map.
    path: String,
    fields: Vec<&'s Field>,
    schema: &'s Schema,
}

fn leaves(schema: &Schema) -> Vec<Leaf<'_>> {
    let mut found = Vec::new();
    let mut pending = vec![Leaf { path: String::new(), fields: Vec::new(), schema }];
    while let Some(at) = pending.pop() {
        match at.schema.node() {
            Node::List(list) => pending.push(Leaf { path: at.path + "[0]", schema: list.items(), ..at }),
            Node::Map(map) => pending.push(Leaf { path: at.path + "[k]", schema: map.values(), ..at }),
            // The schema in a CRD, the templates of a Workload and a conditional decision are recursive.
            Node::Object(object) if object.name().ends_with("JSONSchemaProps") => {}
            Node::Object(_) if at.path.matches("compositePodGroupTemplates").count() > 1 => {}
            Node::Object(_) if at.path.contains("conditionalDecision.union") => {}
            Node::Object(object) => pending.extend(object.fields().iter().map(|field| Leaf {
                path: format!("{}.{}", at.path, field.name()).trim_start_matches('.').to_owned(),
                fields: [&at.fields[..], &[field]].concat(),
                schema: field.schema(),
            })),
            _ => found.push(at),
        }
    }
    found
}

impl Leaf<'_> {
    fn segments(&self) -> impl Iterator<Item = &str> {
        self.path.split(['.', '[', ']']).filter(|segment| !segment.is_empty())
    }

    fn get<'v>(&self, object: &'v Value) -> &'v Value {
        self.segments()
            .fold(object, |value, segment| if segment == "0" { &value[0] } else { &value[segment] })
    }

    fn set(&self, object: &mut Value, value: Value) {
        let slot = self.segments().fold(object, |parent, segment| {
            if segment != "0" {
                return &mut parent[segment];
            }
            if !parent.is_set() {
                *parent = json!([null]);
            }
            &mut parent[0]
        });
        *slot = value;
    }

    fn is_in(&self, release: Release) -> bool {
        self.fields.iter().all(|field| field.releases().contains(release))
    }

    /// Returns a value that decodes and that no rule should accept, or `None` if the type has none.
    fn malformed(&self) -> Option<Value> {
        match self.schema.node() {
            Node::Scalar(ScalarKind::Bool | ScalarKind::Time | ScalarKind::MicroTime) => None,
            Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64) | Node::IntOrString => Some(json!(-1)),
            Node::Scalar(ScalarKind::Quantity) => Some(json!("-1")),
            Node::Scalar(ScalarKind::Bytes) => Some(json!("AAAA")),
            _ => Some("not valid! ".repeat(4000).as_str().into()),
        }
    }
}

/// Whether `value` would be stored at `leaf` of the kind's sample: it is neither dropped nor named by an error.
fn is_stored(kind: &Kind, sample: &Value, leaf: &Leaf<'_>, value: Value, features: Features) -> bool {
    let context = Context { features, now: "2026-01-01T00:00:00Z", ..Context::default() };
    let mut old = sample.clone();
    let mut object = sample.clone();
    let errors = if leaf.path.starts_with("status.") && kind.descriptor.has_status() {
        kind.default(&mut old);
        kind.prepare_create(&mut old, &context);
        object = old.clone();
        leaf.set(&mut object, value);
        let context = Context { subresource: "status", ..context };
        kind.prepare_update(&mut object, &old, &context);
        kind.validate_update(&object, &old, &context)
    } else {
        leaf.set(&mut object, value);
        kind.default(&mut object);
        kind.prepare_create(&mut object, &context);
        kind.validate_create(&object, &context)
    };

    // The errors of resource.k8s.io/v1beta1 have the paths of v1.
    let normalized = |path: &str| path.replace(".[", "[").replace(".exactly.", ".").replace(".basic.", ".");
    let is_named = |field: &str| {
        let field = normalized(field);
        let path = normalized(&leaf.path);
        path.starts_with(&field) || field.starts_with(path.trim_end_matches("[k]"))
    };
    !leaf.get(&object).is_null() && !errors.iter().any(|error| is_named(&error.field))
}

fn with_all_gates(release: Release) -> Features {
    Gate::all().fold(Features::defaults(release), |features, gate| features.with(gate, true))
}

fn consecutive_releases() -> impl Iterator<Item = (Release, Release)> {
    Release::all().zip(Release::all().skip(1))
}

#[test]
fn every_new_field_is_validated_or_dropped_by_its_gate() {
    let mut checked = 0;
    let mut unchecked = BTreeSet::new();
    // Up to the baseline, generated requests check the fields against kube-apiserver, which leaves some unvalidated.
    for (previous, release) in consecutive_releases().filter(|(_, release)| *release > Release::BASELINE) {
        for features in [Features::defaults(release), with_all_gates(release)] {
            for (kind, sample) in stored_kinds(features) {
                let is_own = |leaf: &Leaf<'_>| !["metadata", "kind", "apiVersion"].contains(&leaf.fields[0].name());
                let is_new = |leaf: &Leaf<'_>| !leaf.is_in(previous) || !kind.descriptor.exists_in(previous);
                for leaf in leaves(&kind.schema)
                    .iter()
                    .filter(|leaf| leaf.is_in(release) && is_own(leaf) && is_new(leaf))
                {
                    checked += 1;
                    if leaf
                        .malformed()
                        .is_some_and(|value| is_stored(&kind, &sample, leaf, value, features))
                    {
                        unchecked.insert((kind.descriptor.kind, leaf.path.clone()));
                    }
                }
            }
        }
    }

    unchecked.retain(|(kind, path)| !UNPROBED.iter().any(|(exempt, part)| exempt == kind && path.contains(part)));
    assert!(checked > 100, "only {checked} fields were found");
    assert!(unchecked.is_empty(), "a malformed value is stored in {unchecked:#?}");
}

#[test]
fn the_probe_finds_a_field_without_validation() {
    let features = Features::default();
    let (kind, sample) = stored_kinds(features)
        .into_iter()
        .find(|(kind, _)| kind.descriptor.kind == "Node")
        .unwrap();
    for (path, expected) in [("status.nodeInfo.osImage", true), ("spec.providerID", true), ("metadata.name", false)] {
        let leaf = leaves(&kind.schema).into_iter().find(|leaf| leaf.path == path).unwrap();
        assert_eq!(is_stored(&kind, &sample, &leaf, leaf.malformed().unwrap(), features), expected, "{path}");
    }
}

#[test]
fn every_new_enum_value_is_rejected_by_the_previous_release() {
    let mut checked = 0;
    for (previous, release) in consecutive_releases() {
        let features = with_all_gates(previous);
        for (kind, sample) in stored_kinds(features) {
            for leaf in leaves(&kind.schema).iter().filter(|leaf| leaf.is_in(previous)) {
                let known: Vec<&str> = leaf.schema.enum_values(previous).collect();
                // A type that only now is published as an enum had its values before.
                for value in leaf
                    .schema
                    .enum_values(release)
                    .filter(|value| !known.is_empty() && !known.contains(value))
                {
                    checked += 1;
                    let accepts = |text: &str| is_stored(&kind, &sample, leaf, text.into(), features);
                    // Upstream does not validate the tolerations of an allocation result in these releases, nor the
                    // status of a claim template in any.
                    let is_unvalidated = previous < Release::BASELINE && leaf.path.contains("results[0].tolerations");
                    let is_unvalidated =
                        is_unvalidated || leaf.path.starts_with("spec.volumeClaimTemplates[0].status.");
                    assert!(is_unvalidated || !accepts(value), "{}: {value}", leaf.path);
                }
            }
        }
    }
    assert!(checked > 0);
}

#[test]
fn every_field_of_a_gate_is_kept_only_while_the_gate_is_on_or_in_use() {
    let mut checked = BTreeSet::new();
    for all in Release::all().map(with_all_gates) {
        for (kind, _) in stored_kinds(all) {
            for leaf in leaves(&kind.schema).iter().filter(|leaf| leaf.is_in(all.release())) {
                let gates: Vec<Gate> = leaf.fields.iter().flat_map(|field| field.gates()).copied().collect();
                for &gate in &gates {
                    let mut object = json!({});
                    leaf.set(&mut object, json!(1));
                    let is_kept = |old: &Value, features| {
                        // A copy that shares nothing with the old object, like a decoded request.
                        let mut new: Value = serde_json::from_str(&object.to_string()).unwrap();
                        gated::drop_disabled(&mut new, &kind.schema, old, features);
                        !leaf.get(&new).is_null()
                    };

                    for features in [all, all.with(gate, false)] {
                        let expected = gates.iter().all(|gate| features.enabled(*gate));
                        assert_eq!(is_kept(&Value::Null, features), expected, "{} under {features:?}", leaf.path);
                        assert!(is_kept(&object, features), "{} under {features:?}", leaf.path);
                    }
                    checked.insert(gate);
                }
            }
        }
    }
    assert!(checked.contains(&Gate::MaxUnavailableStatefulSet) && checked.contains(&Gate::CSIVolumeHealth));
}

#[test]
fn every_new_field_of_a_request_that_is_not_stored_is_dropped() {
    let registry = Registry::builtin().unwrap();
    let reviews = registry
        .iter()
        .filter(|kind| !kind.descriptor.is_stored())
        .map(|kind| kind.schema.clone());

    let bodies = registry
        .iter()
        .flat_map(|kind| kind.descriptor.subresources)
        .filter_map(|action| action.kind);
    for schema in reviews.chain(bodies.filter_map(|(group, version, kind)| catalog().kind(group, version, kind))) {
        // Validation rejects a token's attestations.
        let is_checked = |leaf: &&Leaf| !leaf.is_in(Release::OLDEST) && !leaf.path.starts_with("spec.attestations");
        for leaf in leaves(&schema).iter().filter(is_checked) {
            let mut object = json!({});
            leaf.set(&mut object, json!(1));
            gated::drop_disabled(&mut object, &schema, &Value::Null, with_all_gates(Release::LATEST));
            assert!(leaf.get(&object).is_null(), "{}: {}", schema.go_type(), leaf.path);
        }
    }
}

async fn serving(minor: u8, gates: &str) -> Server {
    let emulated_version = Some(Release::new(minor));
    let feature_gates = vec![gates.to_owned()];
    Server::with_config(Config {
        emulated_version,
        feature_gates,
        ..without_service_accounts()
    })
    .await
}

fn pod(name: &str, spec: Value) -> Value {
    let mut pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": name}, "spec": spec});
    pod["spec"]["containers"] = json!([{"name": "c", "image": "i"}]);
    pod
}

#[tokio::test]
async fn a_field_of_a_later_release_is_unknown_to_every_verb_and_a_disabled_one_is_dropped_silently() {
    let volumes = |empty_dir: Value| json!({"volumes": [{"name": "v", "emptyDir": empty_dir}]});
    let given = pod("p", volumes(json!({"mode": 448})));
    let path = format!("{PODS}/p");
    let unknown = r#"unknown field "spec.volumes[0].emptyDir.mode""#;

    for (minor, is_unknown) in [(36, true), (37, false)] {
        let server = serving(minor, "").await;
        let created = server.post(PODS, &given).await.is(201);
        let warning = created
            .headers
            .get("warning")
            .map(|warning| warning.to_str().unwrap().replace('\\', ""));
        assert_eq!(warning.is_some_and(|warning| warning.contains(unknown)), is_unknown);

        let mut stored = created.json();
        assert_eq!(stored["spec"]["volumes"], volumes(json!({}))["volumes"]);
        stored["spec"]["volumes"] = given["spec"]["volumes"].clone();

        let strict = "?fieldValidation=Strict&fieldManager=test&dryRun=All";
        let collection = format!("{PODS}{strict}");
        let path = format!("{path}{strict}");
        let undeclared = r#".spec.volumes[name="v"].emptyDir.mode: field not declared in schema"#;

        for (response, code, message) in [
            (server.post(&collection, &pod("q", given["spec"].clone())).await, 400, unknown),
            (server.put(&path, &stored).await, 400, unknown),
            (
                server
                    .patch(&path, MERGE, &json!({"spec": volumes(json!({"mode": 448}))}))
                    .await,
                422,
                unknown,
            ),
            (server.patch(&format!("{path}&force=true"), APPLY, &given).await, 500, undeclared),
        ] {
            if is_unknown {
                let text = response.is(code).message();
                assert!(text.contains(message), "{text}");
            } else {
                assert_eq!(response.json()["spec"]["volumes"], volumes(json!({}))["volumes"], "{response:?}");
            }
        }
    }
}

#[tokio::test]
async fn the_gates_of_a_spec_and_of_a_status_follow_the_flag() {
    for enabled in [true, false] {
        let server = serving(36, &format!("HostnameOverride={enabled}")).await;
        let created = server
            .post(PODS, &pod("p", json!({"hostnameOverride": "h"})))
            .await
            .is(201)
            .json();
        assert_eq!(created["spec"]["hostnameOverride"].is_set(), enabled);

        let server = serving(37, &format!("DeploymentReplicaSetTerminatingReplicas={enabled}")).await;
        let sample = samples()
            .into_iter()
            .find(|sample| sample.text("kind") == "Deployment")
            .unwrap();
        server.post(&sample.collection, &sample.object).await.is(201);

        let path = sample.path() + "/status";
        let status = json!({"status": {"terminatingReplicas": 1}});
        let patched = server.patch(&path, MERGE, &status).await.is(200).json();
        assert_eq!(patched["status"]["terminatingReplicas"].is_set(), enabled);
    }
}
