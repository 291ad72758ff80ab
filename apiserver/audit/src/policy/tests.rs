//! Tests of audit policy parsing and evaluation.

use std::assert_matches;

use kuorum_schema::request::{Attributes, User};

use kuorum_apiserver_testing::settings::{assert_fields_have_effects, shape};

use super::*;

fn parse(text: &str) -> Result<Policy, PolicyError> {
    Policy::parse(format!("apiVersion: audit.k8s.io/v1\nkind: Policy\n{text}").as_bytes())
}

/// The attributes of a test request.
struct TestRequest {
    user: &'static str,
    groups: Vec<String>,
    verb: &'static str,
    /// group, resource, subresource, namespace, name
    resource: Option<[&'static str; 5]>,
    path: &'static str,
}

fn level(policy: &Policy, request: &TestRequest) -> Level {
    let [group, resource, subresource, namespace, name] = request.resource.unwrap_or_default();
    let attributes = Attributes {
        user: &User::new(request.user, &request.groups),
        verb: request.verb,
        is_resource: request.resource.is_some(),
        path: request.path,
        namespace,
        group,
        resource,
        subresource,
        name,
        ..Attributes::default()
    };
    policy.evaluate(&attributes).level
}

fn get(resource: [&'static str; 5]) -> TestRequest {
    TestRequest {
        user: "alice",
        groups: vec!["dev".to_owned()],
        verb: "get",
        resource: Some(resource),
        path: "",
    }
}

fn path(path: &'static str) -> TestRequest {
    TestRequest {
        user: "alice",
        groups: vec!["dev".to_owned()],
        verb: "get",
        resource: None,
        path,
    }
}

#[test]
fn rules_match_by_each_of_their_fields() {
    let pods = || get(["", "pods", "", "default", "web"]);
    let log = || get(["", "pods", "log", "default", "web"]);
    let node = || get(["", "nodes", "", "", "n1"]);
    let scale = || get(["apps", "deployments", "scale", "default", "web"]);
    let anonymous = || TestRequest { user: "", groups: Vec::new(), ..pods() };

    // rule without its level, request, whether it matches
    let table = [
        ("", pods(), true),
        ("", path("/healthz"), true),
        ("users: [alice]", pods(), true),
        ("users: [bob]", pods(), false),
        ("users: [alice]", anonymous(), false),
        ("userGroups: [ops, dev]", pods(), true),
        ("userGroups: [ops]", pods(), false),
        ("userGroups: [dev]", anonymous(), false),
        ("verbs: [get, list]", pods(), true),
        ("verbs: [list]", pods(), false),
        ("namespaces: [default]", pods(), true),
        ("namespaces: [kube-system]", pods(), false),
        // Cluster-scoped requests have the empty namespace.
        ("namespaces: ['']", node(), true),
        ("namespaces: ['']", pods(), false),
        ("namespaces: [default]", path("/healthz"), false),
        ("resources: [{group: ''}]", pods(), true),
        ("resources: [{group: '*', resources: ['*/scale']}]", scale(), true),
        ("resources: [{group: '*', resources: ['*/scale']}]", pods(), false),
        ("resources: [{group: ''}]", scale(), false),
        ("resources: [{group: '', resources: [pods]}]", pods(), true),
        // A resource without its subresources.
        ("resources: [{group: '', resources: [pods]}]", log(), false),
        ("resources: [{group: '', resources: [pods/log]}]", log(), true),
        ("resources: [{group: '', resources: ['pods/*']}]", log(), true),
        ("resources: [{group: '', resources: ['pods/*']}]", pods(), true),
        ("resources: [{group: '', resources: ['*/log']}]", log(), true),
        ("resources: [{group: '', resources: ['*/log']}]", pods(), false),
        ("resources: [{group: '', resources: ['*']}]", log(), true),
        ("resources: [{group: apps, resources: ['*/scale']}]", scale(), true),
        ("resources: [{group: '', resources: [pods], resourceNames: [web]}]", pods(), true),
        ("resources: [{group: '', resources: [pods], resourceNames: [db]}]", pods(), false),
        ("resources: [{group: '', resources: [pods]}]", path("/api/v1/pods"), false),
        ("nonResourceURLs: [/healthz]", path("/healthz"), true),
        ("nonResourceURLs: [/healthz]", path("/healthz/ping"), false),
        ("nonResourceURLs: ['/healthz*']", path("/healthz/ping"), true),
        ("nonResourceURLs: ['*']", path("/metrics"), true),
        ("nonResourceURLs: ['*']", pods(), false),
    ];

    for (rule, request, want) in table {
        let fields = if rule.is_empty() { String::new() } else { format!(", {rule}") };
        let policy = parse(&format!("rules: [{{level: Metadata{fields}}}]")).unwrap();
        assert_eq!(
            level(&policy, &request) == Level::Metadata,
            want,
            "{rule} on {:?}{}",
            request.resource,
            request.path
        );
    }
}

#[test]
fn first_matching_rule_wins_and_default_level_is_none() {
    let policy = parse(
        "rules:
- {level: None, users: [alice]}
- {level: RequestResponse, verbs: [get]}
- {level: Request, resources: [{group: apps}]}",
    )
    .unwrap();
    let bob = |request: TestRequest| TestRequest { user: "bob", ..request };
    assert_eq!(level(&policy, &get(["", "pods", "", "", ""])), Level::None);
    assert_eq!(level(&policy, &bob(get(["apps", "deployments", "", "", ""]))), Level::RequestResponse);

    let update = TestRequest {
        verb: "update",
        ..bob(get(["apps", "deployments", "", "", ""]))
    };
    assert_eq!(level(&policy, &update), Level::Request);
    let delete = TestRequest { verb: "delete", ..bob(get(["", "pods", "", "", ""])) };
    assert_eq!(level(&policy, &delete), Level::None);
}

#[test]
fn stages_and_managed_fields_are_inherited() {
    let policy = parse(
        "omitStages: [RequestReceived]
omitManagedFields: true
rules:
- {level: Metadata, users: [a], omitStages: [Panic], omitManagedFields: false}
- {level: Metadata}",
    )
    .unwrap();
    let decide = |user| policy.evaluate(&Attributes { user: &User::new(user, &[]), ..Attributes::default() });
    let overridden = decide("a");
    assert!(overridden.omit_stages.contains(Stage::RequestReceived) && overridden.omit_stages.contains(Stage::Panic));
    assert!(!overridden.omit_stages.contains(Stage::ResponseComplete) && !overridden.omit_managed_fields);

    let inherited = decide("b");
    assert!(inherited.omit_stages.contains(Stage::RequestReceived) && !inherited.omit_stages.contains(Stage::Panic));
    assert!(inherited.omit_managed_fields);
}

#[test]
fn invalid_policies_are_rejected() {
    let table = [
        ("rules: []", "loaded illegal policy with 0 rules"),
        ("rules: [{users: [a]}]", "rules[0].level: Required value"),
        ("rules: [{level: Meta}]", "rules[0].level: Unsupported value: \"Meta\""),
        ("rules: [{level: None, omitStages: [Start]}]", "rules[0].omitStages[0]: Invalid value: \"Start\""),
        ("omitStages: [Start]\nrules: [{level: None}]", "omitStages[0]: Invalid value"),
        ("rules: [{level: None, nonResourceURLs: [healthz]}]", "must begin with a '/'"),
        ("rules: [{level: None, nonResourceURLs: ['/a*/b']}]", "must be the final character"),
        ("rules: [{level: None, nonResourceURLs: [/a], namespaces: [b]}]", "cannot apply to both"),
        ("rules: [{level: None, resources: [{group: apps/v1}]}]", "RFC 1123 subdomain"),
        ("rules: [{level: None, resources: [{resourceNames: [a]}]}]", "requires at least one resource"),
        ("rules: {}", "failed decoding: rules: invalid type: map"),
        ("rules: [{level: None, verbs: get}]", "failed decoding: rules[0].verbs: invalid type: string"),
    ];

    for (text, want) in table {
        let message = parse(text).unwrap_err().to_string();
        assert!(message.contains(want), "{text}: {message}");
    }
    assert_matches!(
        Policy::parse(b"kind: Policy\nrules: [{level: None}]"),
        Err(PolicyError::WrongKind { .. }),
        "no version"
    );
    assert_matches!(
        Policy::parse(b"kind: Policy\napiVersion: audit.k8s.io/v1beta1\nrules: [{level: None}]"),
        Err(PolicyError::WrongKind { .. })
    );
    assert!(Policy::parse(b"kind: Pod").unwrap_err().to_string().contains("no kind \"Pod\""));
}

/// A commonly copied mistake nests `verbs` one level too deep, so that the rule matches all verbs.
#[test]
fn unknown_fields_are_ignored() {
    let policy =
        parse("rules: [{level: Metadata, resources: [{group: '', resources: [pods], verbs: [watch]}], verb: x}]");
    assert_eq!(level(&policy.unwrap(), &get(["", "pods", "", "", ""])), Level::Metadata);
}

#[test]
fn accepts_crlf_utf16_and_null_fields() {
    let text = "apiVersion: audit.k8s.io/v1\r\nomitStages:\r\nrules:\r\n- level: Metadata\r\n  users:\r\n";
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    for text in [text.as_bytes(), &utf16] {
        assert_eq!(level(&Policy::parse(text).unwrap(), &path("/healthz")), Level::Metadata);
    }
}

#[test]
fn every_field_has_an_effect() {
    let example = "
apiVersion: audit.k8s.io/v1
kind: Policy
omitStages: [Panic]
omitManagedFields: true
rules:
- {level: None, users: [a], userGroups: [b], verbs: [get], nonResourceURLs: [/a], omitStages: [RequestReceived]}
- level: Request
  namespaces: [a]
  resources: [{group: apps, resources: [deployments], resourceNames: [a]}]
  omitStages: [ResponseStarted]
  omitManagedFields: false";

    let mut shape = shape::<PolicyFile>();
    // These describe the file, and are no settings. As in kube-apiserver, the kind may be left out.
    shape
        .as_object_mut()
        .unwrap()
        .retain(|name, _| !["kind", "metadata"].contains(&name.as_str()));

    let other_stage = example.replace("Panic", "ResponseComplete");
    assert_fields_have_effects(&shape, &[example, &other_stage], |document| {
        Some(format!("{:?}", Policy::parse(document.to_string().as_bytes()).ok()?))
    });
}
