//! Tests the generated OpenAPI documents.

use std::collections::BTreeSet;

use crate::features::{Features, Gate, Release};
use crate::json;

use super::*;

const ALL: &str = "create delete deletecollection get list patch update watch";

fn resource(group: &str, version: &str, kind: &str, plural: &str, namespaced: bool) -> Resource {
    Resource {
        group: group.into(),
        version: version.into(),
        kind: kind.into(),
        list_kind: format!("{kind}List"),
        plural: plural.into(),
        namespaced,
        verbs: verbs_of(ALL),
        subresources: Vec::new(),
        schema: None,
        selectable_fields: Vec::new(),
        delete_returns_object: false,
    }
}

fn schema(open_api_v3_schema: Value) -> Option<CustomSchema> {
    Some(CustomSchema::new(move || open_api_v3_schema.clone()))
}

fn sample() -> Vec<Resource> {
    let subresource = |name: &str, group: &str, version: &str, kind: &str, verbs: &str| Subresource {
        name: name.into(),
        group: group.into(),
        version: version.into(),
        kind: kind.into(),
        verbs: verbs_of(verbs),
    };

    let mut pods = resource("", "v1", "Pod", "pods", true);
    pods.subresources = vec![
        subresource("status", "", "v1", "Pod", "get patch update"),
        subresource("eviction", "policy", "v1", "Eviction", "create"),
        subresource("exec", "", "v1", "PodExecOptions", "create get"),
        subresource("log", "", "v1", "Pod", "get"),
    ];

    let mut deployments = resource("apps", "v1", "Deployment", "deployments", true);
    deployments.subresources = vec![subresource("scale", "autoscaling", "v1", "Scale", "get patch update")];
    let mut docs = resource("o-crd-openapi.io", "v1", "Doc", "docs", true);
    docs.schema = schema(json!({"type": "object", "description": "a doc", "properties": {
        "spec": {"type": "object", "properties": {"b": {"x-kubernetes-int-or-string": true}}}}}));

    let reviews = Resource {
        verbs: verbs_of("create"),
        ..resource("authorization.k8s.io", "v1", "SubjectAccessReview", "subjectaccessreviews", false)
    };
    let crds = resource("apiextensions.k8s.io", "v1", "CustomResourceDefinition", "customresourcedefinitions", false);
    vec![pods, resource("", "v1", "Node", "nodes", false), deployments, docs, reviews, crds]
}

fn v3(path: &str) -> Value {
    serde_json::from_slice(&Builder::new(&sample(), Features::default()).v3(path, Encoding::Json)).unwrap()
}

/// Collects every `$ref` under `value`.
fn collect_references(value: &Value, references: &mut BTreeSet<String>) {
    match value {
        Value::Object(members) => {
            if let Some(target) = members.get("$ref").and_then(Value::as_str) {
                references.insert(target.to_owned());
            }
            members.values().for_each(|member| collect_references(member, references));
        }
        Value::Array(items) => items.iter().for_each(|item| collect_references(item, references)),
        _ => {}
    }
}

fn assert_references_resolve(document: &Value) {
    let mut references = BTreeSet::new();
    collect_references(document, &mut references);
    assert!(!references.is_empty());
    for target in references {
        let pointer = target.trim_start_matches('#');
        assert!(document.pointer(pointer).is_some(), "{target}");
    }
}

fn verbs_of(names: &str) -> Vec<Verb> {
    names.split(' ').map(|name| Verb::parse(name).unwrap()).collect()
}

#[test]
fn v3_lists_the_operations_of_a_group_version() {
    let document = v3("apis/apps/v1");
    assert_references_resolve(&document);
    let path = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}"];
    assert_eq!(path["patch"]["operationId"], "patchAppsV1NamespacedDeployment");
    assert_eq!(path["patch"]["x-kubernetes-action"], "patch");
    let kind = json!({"group": "apps", "version": "v1", "kind": "Deployment"});
    assert_eq!(path["patch"]["x-kubernetes-group-version-kind"], kind);

    let names: Vec<&str> = path["patch"]["parameters"]
        .as_array()
        .unwrap()
        .iter()
        .map(|one| one["name"].as_str().unwrap())
        .collect();
    assert_eq!(names, ["dryRun", "fieldManager", "fieldValidation", "force"]);

    let scale = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments/{name}/scale"];
    assert_eq!(scale["get"]["operationId"], "readAppsV1NamespacedDeploymentScale");
    assert_eq!(scale["get"]["x-kubernetes-group-version-kind"]["kind"], "Scale");
    let collection = &document["paths"]["/apis/apps/v1/namespaces/{namespace}/deployments"];
    assert_eq!(collection["delete"]["operationId"], "deleteAppsV1CollectionNamespacedDeployment");

    let all = &document["paths"]["/apis/apps/v1/deployments"]["get"]["operationId"];
    assert_eq!(all, "listAppsV1DeploymentForAllNamespaces");
    let watch = &document["paths"]["/apis/apps/v1/watch/namespaces/{namespace}/deployments"]["get"];
    assert_eq!(watch["operationId"], "watchAppsV1NamespacedDeploymentList");
}

#[test]
fn v3_schemas_have_defaults_enums_and_patch_metadata() {
    let document = v3("api/v1");
    assert_references_resolve(&document);

    let schemas = &document["components"]["schemas"];
    let port = &schemas["io.k8s.api.core.v1.ContainerPort"];
    assert_eq!(port["required"], json!(["containerPort"]));
    assert_eq!(port["properties"]["protocol"]["default"], "TCP");
    assert_eq!(port["properties"]["protocol"]["enum"], json!(["SCTP", "TCP", "UDP"]));
    assert!(
        port["properties"]["protocol"]["description"]
            .as_str()
            .unwrap()
            .starts_with("Protocol for port.")
    );

    let containers = &schemas["io.k8s.api.core.v1.PodSpec"]["properties"]["containers"];
    assert_eq!(containers["x-kubernetes-patch-merge-key"], "name");
    assert_eq!(containers["x-kubernetes-list-map-keys"], json!(["name"]));
    let template = &schemas["io.k8s.api.core.v1.Pod"]["properties"]["spec"];
    assert_eq!(template["allOf"][0]["$ref"], "#/components/schemas/io.k8s.api.core.v1.PodSpec");
    assert_eq!(template["default"], json!({}));

    let exec = &document["paths"]["/api/v1/namespaces/{namespace}/pods/{name}/exec"];
    assert_eq!(exec["get"]["operationId"], "connectCoreV1GetNamespacedPodExec");
    assert_eq!(exec["post"]["x-kubernetes-action"], "connect");
    let kind = &schemas["io.k8s.api.core.v1.Pod"]["x-kubernetes-group-version-kind"];
    assert_eq!(kind, &json!([{"group": "", "kind": "Pod", "version": "v1"}]));
}

#[test]
fn v3_describes_a_custom_resource() {
    let document = v3("apis/o-crd-openapi.io/v1");
    assert_references_resolve(&document);
    let path = &document["paths"]["/apis/o-crd-openapi.io/v1/namespaces/{namespace}/docs/{name}"];
    assert_eq!(path["put"]["operationId"], "replaceOCrdOpenapiIoV1NamespacedDoc");
    assert_eq!(path["put"]["tags"], json!(["oCrdOpenapiIo_v1"]));

    let doc = &document["components"]["schemas"]["io.o-crd-openapi.v1.Doc"];
    let int_or_string = json!({"anyOf": [{"type": "integer"}, {"type": "string"}], "x-kubernetes-int-or-string": true});
    assert_eq!(doc["properties"]["spec"]["properties"]["b"], int_or_string);
    assert_eq!(doc["properties"]["kind"]["type"], "string");
    assert!(document["components"]["schemas"]["io.o-crd-openapi.v1.DocList"].is_object());
}

/// Removes the descriptions, some of which differ from upstream's.
fn remove_descriptions(value: &mut Value) {
    match value {
        Value::Object(members) => {
            // A property may also be named "description".
            members.retain(|name, value| name != "description" || value.is_object());
            members.values_mut().for_each(remove_descriptions);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_descriptions),
        _ => {}
    }
}

/// Compares with the document that kube-apiserver publishes for the same CRD.
#[test]
fn v3_of_a_custom_resource_matches_upstream() {
    let scenario = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/oracle/scenarios/crd-openapi");
    let steps = std::fs::read_to_string(format!("{scenario}.yaml")).unwrap();
    let steps = crate::yaml::to_json(steps.as_bytes()).unwrap().value;
    let schema = &steps["steps"][0]["body"]["spec"]["versions"][0]["schema"]["openAPIV3Schema"];
    let mut docs = resource("o-crd-openapi.io", "v1", "Doc", "docs", true);
    docs.schema = self::schema(schema.clone());
    docs.subresources = vec![Subresource {
        name: "status".into(),
        group: docs.group.clone(),
        version: "v1".into(),
        kind: "Doc".into(),
        verbs: verbs_of("get patch update"),
    }];

    let responses: Value =
        serde_json::from_str(&std::fs::read_to_string(format!("{scenario}.answers.json")).unwrap()).unwrap();
    let mut expected = responses[3]["body"].clone();
    let actual =
        Builder::new(&[docs], Features::defaults(Release::new(38))).v3("apis/o-crd-openapi.io/v1", Encoding::Json);
    let mut actual: Value = serde_json::from_slice(&actual).unwrap();
    remove_descriptions(&mut expected);
    remove_descriptions(&mut actual);

    for part in ["info", "openapi", "paths", "components"] {
        let expected = &expected[part];
        let actual = &actual[part];
        assert_eq!(actual, expected, "{part}");
    }
}

#[test]
fn each_group_version_has_a_document() {
    let paths = v3_paths(&sample());
    for path in ["api", "api/v1", "apis/apps", "apis/apps/v1", "apis/o-crd-openapi.io/v1", "version"] {
        assert!(paths.contains(path), "{path}");
    }
    assert!(!paths.contains("apis/o-crd-openapi.io"));

    for path in &paths {
        let document = v3(path);
        assert_eq!(document["openapi"], "3.0.0");
        assert!(document["paths"].as_object().is_some_and(|paths| !paths.is_empty()), "{path}");
    }
}

#[test]
fn v2_lists_definitions_and_parameters() {
    let document: Value =
        serde_json::from_slice(&Builder::new(&sample(), Features::default()).v2(Encoding::Json)).unwrap();
    assert_references_resolve(&document);

    let definitions = document["definitions"].as_object().unwrap();
    let metadata = &definitions["io.k8s.api.core.v1.Pod"]["properties"]["metadata"];
    assert_eq!(metadata["$ref"], "#/definitions/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta");
    assert_eq!(definitions["io.k8s.apimachinery.pkg.api.resource.Quantity"]["type"], "string");
    assert!(
        definitions["io.k8s.api.core.v1.ContainerPort"]["properties"]["protocol"]
            .get("default")
            .is_none()
    );

    let patch = &document["paths"]["/api/v1/nodes/{name}"]["patch"];
    assert_eq!(patch["parameters"][0]["in"], "body");
    assert_eq!(patch["parameters"][1]["name"], "dryRun");
}

/// Returns the v2 definition of a custom resource with this schema.
fn v2_of(open_api_v3_schema: Value) -> Value {
    let mut docs = resource("example.com", "v1", "Doc", "docs", true);
    docs.schema = schema(open_api_v3_schema);
    docs.selectable_fields = vec!["spec.name".to_owned()];
    let document: Value =
        serde_json::from_slice(&Builder::new(&[docs], Features::default()).v2(Encoding::Json)).unwrap();
    assert_references_resolve(&document);
    document["definitions"]["com.example.v1.Doc"].clone()
}

#[test]
fn v2_omits_keywords_that_clients_enforce_too_strictly() {
    let text = json!({"type": "string"});
    let doc = v2_of(json!({"type": "object", "properties": {"spec": {
    "type": "object", "required": ["name", "maybe"], "oneOf": [{"required": ["name"]}], "not": {"required": ["x"]},
    "properties": {
        "name": {"type": "string", "minLength": 1, "default": "x"},
        "maybe": {"type": "string", "nullable": true, "description": "d"},
        "port": {"x-kubernetes-int-or-string": true, "anyOf": [{"type": "integer"}, {"type": "string"}]},
        "any": {"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"a": text}},
        "anything": {"type": "array", "items": {"type": "object"}, "x-kubernetes-preserve-unknown-fields": true},
        "nothing": {"type": "array", "nullable": true, "items": text},
        "map": {"type": "object", "required": ["a"], "additionalProperties": {"type": "string", "nullable": true}},
        "list": {"type": "array", "items": {"type": "object", "allOf": [{"required": ["a"]}], "properties": {"a": text}}},
        "pod": {"type": "object", "x-kubernetes-embedded-resource": true, "properties": {"spec": {"type": "object"}}},
        "object": {"type": "object", "x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true},
    }}}}));

    let mut spec = doc["properties"]["spec"].clone();
    let pod = spec["properties"].as_object_mut().unwrap().remove("pod").unwrap();
    assert_eq!(
        spec,
        json!({"type": "object", "required": ["name"], "properties": {
            "name": {"type": "string", "minLength": 1},
            "maybe": {"description": "d"},
            "port": {"x-kubernetes-int-or-string": true},
            "any": {"x-kubernetes-preserve-unknown-fields": true},
            "anything": {"x-kubernetes-preserve-unknown-fields": true},
            "nothing": {},
            "map": {"type": "object", "additionalProperties": {}},
            "list": {"type": "array", "items": {"type": "object", "properties": {"a": text}}},
            "object": {"x-kubernetes-embedded-resource": true, "x-kubernetes-preserve-unknown-fields": true},
        }})
    );
    assert_eq!(pod["required"], json!(["kind", "apiVersion"]));

    let names: Vec<_> = pod["properties"].as_object().unwrap().keys().collect();
    assert_eq!(names, ["apiVersion", "kind", "metadata", "spec"]);
    assert_eq!(doc["x-kubernetes-selectable-fields"], json!([{"fieldPath": "spec.name"}]));
}

#[test]
fn v2_omits_properties_if_unknown_fields_are_preserved() {
    let kind = json!([{"group": "example.com", "kind": "Doc", "version": "v1"}]);
    let doc =
        v2_of(json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true, "properties": {"spec": {}}}));
    let selectable = json!([{"fieldPath": "spec.name"}]);
    let expected = json!({"type": "object", "x-kubernetes-group-version-kind": kind, "x-kubernetes-selectable-fields": selectable});
    assert_eq!(doc, expected);
}

#[test]
fn v2_can_be_assembled_from_fragments() {
    let (custom, built_in): (Vec<Resource>, Vec<Resource>) = sample().into_iter().partition(Resource::is_custom);
    let builder = Builder::new(&built_in, Features::default());
    let fragments =
        [builder.v2_fragment(Encoding::Json), builder.with_resources(&custom).v2_custom_fragment(Encoding::Json)];
    let [head, between, tail] = v2_frame(Encoding::Json, Release::BASELINE);
    let joined = |part: fn(&DocumentFragment) -> &Vec<u8>| {
        fragments.each_ref().map(|fragment| part(fragment).as_slice()).join(&b',')
    };
    let document =
        [head, joined(|fragment| &fragment.paths), between, joined(|fragment| &fragment.definitions), tail].concat();
    let whole = Builder::new(&sample(), Features::default()).v2(Encoding::Json);
    let parse = |document: &[u8]| serde_json::from_slice::<Value>(document).unwrap();
    assert_eq!(parse(&document), parse(&whole));
}

/// Reads protobuf back without a schema: fields by number.
fn fields(mut bytes: &[u8]) -> Vec<(u32, Vec<u8>)> {
    fn varint(bytes: &mut &[u8]) -> u64 {
        let mut value = 0;
        for shift in (0..).step_by(7) {
            let byte = bytes[0];
            *bytes = &bytes[1..];
            value |= u64::from(byte & 0x7f) << shift;
            if byte < 0x80 {
                break;
            }
        }
        value
    }

    let mut out = Vec::new();
    while !bytes.is_empty() {
        let key = varint(&mut bytes);
        let length = match key & 7 {
            0 => {
                let value = varint(&mut bytes);
                out.push(((key >> 3) as u32, value.to_le_bytes().to_vec()));
                continue;
            }
            1 => 8,
            _ => varint(&mut bytes) as usize,
        };
        out.push(((key >> 3) as u32, bytes[..length].to_vec()));
        bytes = &bytes[length..];
    }
    out
}

fn child(bytes: &[u8], path: &[u32]) -> Vec<u8> {
    path.iter().fold(bytes.to_vec(), |bytes, number| {
        fields(&bytes)
            .into_iter()
            .find(|(field, _)| field == number)
            .unwrap_or_else(|| panic!("no field {number}"))
            .1
    })
}

#[test]
fn v2_encodes_as_protobuf() {
    let document = Builder::new(&sample(), Features::default()).v2(Encoding::Protobuf);
    assert_eq!(child(&document, &[1]), b"2.0");

    let definitions: Vec<Vec<u8>> = fields(&document)
        .into_iter()
        .filter(|(field, _)| *field == 9)
        .map(|(_, entry)| child(&entry, &[1]))
        .collect();
    let pod = definitions
        .iter()
        .find(|entry| child(entry, &[1]) == b"io.k8s.api.core.v1.Pod")
        .unwrap();
    assert_eq!(child(pod, &[2, 22, 1]), b"object");

    let extension = child(pod, &[2, 31]);
    assert_eq!(child(&extension, &[1]), b"x-kubernetes-group-version-kind");
    assert_eq!(child(&extension, &[2, 2]), br#"[{"group":"","kind":"Pod","version":"v1"}]"#);

    let paths: Vec<Vec<u8>> = fields(&document)
        .into_iter()
        .filter(|(field, _)| *field == 8)
        .map(|(_, entry)| child(&entry, &[2]))
        .collect();
    let node = paths
        .iter()
        .find(|entry| child(entry, &[1]) == b"/api/v1/nodes/{name}")
        .unwrap();

    let patch = child(node, &[2, 8]);
    let queries: Vec<String> = fields(&patch)
        .into_iter()
        .filter(|(field, _)| *field == 8)
        .filter_map(|(_, item)| {
            let parameter = child(&item, &[1]);
            let kind = fields(&parameter)[0].0;
            (kind == 2).then(|| String::from_utf8(child(&parameter, &[2, 3, 4])).unwrap())
        })
        .collect();
    assert_eq!(queries, ["dryRun", "fieldManager", "fieldValidation", "force"]);
}

#[test]
fn v3_encodes_as_protobuf() {
    let document = Builder::new(&sample(), Features::default()).v3("apis/o-crd-openapi.io/v1", Encoding::Protobuf);
    assert_eq!(child(&document, &[1]), b"3.0.0");
    assert_eq!(child(&document, &[2, 6]), b"v0.1.0");

    let components: Vec<Vec<u8>> = fields(&document)
        .into_iter()
        .filter(|(field, _)| *field == 5)
        .map(|(_, part)| part)
        .collect();
    assert!(
        components.iter().all(|part| fields(part).iter().all(|(field, _)| *field == 1)),
        "expected no security schemes"
    );

    let schemas: Vec<Vec<u8>> = components
        .iter()
        .filter(|part| fields(part)[0].0 == 1)
        .map(|part| child(part, &[1, 1]))
        .collect();
    let doc = schemas
        .iter()
        .find(|entry| child(entry, &[1]) == b"io.o-crd-openapi.v1.Doc")
        .unwrap();
    let schema = child(doc, &[2, 1]);
    assert_eq!(child(&schema, &[34]), b"a doc");

    let metadata: Vec<u8> = fields(&child(&schema, &[31]))
        .into_iter()
        .map(|(_, property)| property)
        .find(|property| child(property, &[1]) == b"metadata")
        .unwrap();
    let reference = b"#/components/schemas/io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";
    assert_eq!(child(&metadata, &[2, 1, 26, 2, 1]), reference);
}

#[test]
fn definitions_follow_the_release() {
    let mut resources = sample();
    resources.push(resource("apps", "v1", "StatefulSet", "statefulsets", true));
    let [old, new] = [36, 37].map(|minor| {
        let document = Builder::new(&resources, Features::defaults(Release::new(minor))).v2(Encoding::Json);
        serde_json::from_slice::<Value>(&document).unwrap()
    });
    assert_eq!([&old["info"]["version"], &new["info"]["version"]], [&json!("v1.36.2"), &json!("v1.37.4")]);

    let both = |definition: &str, pointer: &str| {
        [&old, &new].map(|document| {
            document["definitions"][format!("io.k8s.{definition}")]
                .pointer(pointer)
                .cloned()
                .unwrap_or_default()
        })
    };
    let [absent, mode] = both("api.core.v1.EmptyDirVolumeSource", "/properties/mode/description");
    assert!(absent.is_null() && mode.as_str().unwrap().starts_with("mode specifies"), "{mode}");
    assert_eq!(both("api.apps.v1.Deployment", "/required"), [Value::Null, json!(["spec"])]);
    assert_eq!(
        both("api.apps.v1.StatefulSetUpdateStrategy", "/properties/type/enum"),
        [json!(["OnDelete", "RollingUpdate"]), json!(["OnDelete", "Recreate", "RollingUpdate"])]
    );
    assert_eq!(
        both("api.core.v1.NodeAllocatableResourceClaimStatus", "/properties/resources/type"),
        [json!("object"), Value::Null]
    );

    let kinds = both("apimachinery.pkg.apis.meta.v1.DeleteOptions", "/x-kubernetes-group-version-kind");
    assert_eq!(kinds.map(|kinds| kinds.to_string().contains("lifecycle.k8s.io")), [false, true]);
}

#[test]
fn markers_follow_the_release() {
    let (group, kind) = ("admissionregistration.k8s.io", "MutatingWebhookConfiguration");
    let resources = [resource(group, "v1", kind, "mutatingwebhookconfigurations", false)];
    let markers = [34, 35].map(|minor| {
        let document = Builder::new(&resources, Features::defaults(Release::new(minor))).v2(Encoding::Json);
        let definitions = &serde_json::from_slice::<Value>(&document).unwrap()["definitions"];
        let scope = &definitions["io.k8s.api.admissionregistration.v1.RuleWithOperations"]["properties"]["scope"];
        let details = &definitions["io.k8s.apimachinery.pkg.apis.meta.v1.Status"]["properties"]["details"];
        (scope["enum"].is_set(), details["x-kubernetes-list-type"].is_set())
    });
    assert_eq!(markers, [(false, true), (true, false)]);
}

#[test]
fn enum_values_of_built_in_types_follow_their_gate() {
    for enabled in [true, false] {
        let features = Features::default().with(Gate::OpenAPIEnums, enabled);
        let document: Value = serde_json::from_slice(&Builder::new(&sample(), features).v2(Encoding::Json)).unwrap();
        let policy = &document["definitions"]["io.k8s.api.core.v1.PodSpec"]["properties"]["restartPolicy"];
        assert_eq!((policy["type"].as_str(), policy["enum"].is_set()), (Some("string"), enabled));
    }
}

#[test]
fn an_enum_may_have_the_empty_string() {
    let source = &v3("api/v1")["components"]["schemas"]["io.k8s.api.core.v1.HostPathVolumeSource"];
    assert_eq!(source["properties"]["type"]["enum"][0], "");
}

#[test]
fn from_1_36_the_kinds_of_all_groups_name_only_those_of_their_document() {
    let groups = |minor| {
        let document =
            Builder::new(&sample(), Features::defaults(Release::new(minor))).v3("apis/apps/v1", Encoding::Json);
        let document: Value = serde_json::from_slice(&document).unwrap();
        let options = &document["components"]["schemas"]["io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions"];
        let kinds = options["x-kubernetes-group-version-kind"].as_array().unwrap();
        Vec::from_iter(kinds.iter().map(|kind| kind["group"].clone()))
    };
    assert_eq!(groups(36), ["", "apps"]);
    assert!(groups(35).contains(&"batch".into()));
}

#[test]
fn unions_are_published_but_their_empty_members_are_none() {
    for (definition, is_union) in [
        ("lifecycle.v1alpha1.EvictionTarget", true),
        ("scheduling.v1beta1.DisruptionMode", true),
        ("scheduling.v1beta1.AllDisruptionMode", false),
    ] {
        let schema = catalog().definition(&format!("io.k8s.api.{definition}")).unwrap();
        assert_eq!(
            extensions::unions(schema.as_object().unwrap(), Release::LATEST).is_some(),
            is_union,
            "{definition}"
        );
    }
}

#[test]
fn descriptions_follow_the_release() {
    for (minor, start) in [(34, "LeaseName is"), (36, "LeaseName is"), (37, "leaseName is")] {
        let field = ("io.k8s.api.coordination.v1beta1.LeaseCandidateSpec", "leaseName");
        let text = field_descriptions(Release::new(minor), &[field]).remove(0).unwrap();
        assert!(text.starts_with(start), "1.{minor}: {text}");
    }
}
