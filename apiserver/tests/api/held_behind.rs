//! A front-end whose cache lacks the latest writes responds like a current one, wherever kube-apiserver would.
//!
//! Each of the two has its own store. The writes of the current one are repeated in that of the other, which keeps
//! their events from its caches until its next fence.

use std::time::Duration;

use kuorum_apiserver_options::Config;
use kuorum_cache::backend::{Backend, PastReader};
use kuorum_cache::{Cache, Txn};
use kuorum_cache_testing::{InMemory, MemoryBackend};
use kuorum_schema::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use crate::admission_edge_cases::{ADMISSION, rule};
use crate::custom_resources::APPLY;
use crate::harness::{MERGE, Server, TIMEOUT, config_map, without_service_accounts};

const NAMESPACES: &str = "/api/v1/namespaces";
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";
/// In a path, it stands for the namespace of the case.
const HERE: &str = "/api/v1/namespaces/{}";

#[derive(Clone, Debug)]
struct Call {
    method: &'static str,
    path: String,
    body: Value,
    token: &'static str,
}

fn call(method: &'static str, path: impl Into<String>, body: Value) -> Call {
    Call { method, path: path.into(), body, token: "admin-token" }
}

fn post(path: impl Into<String>, body: Value) -> Call {
    call("POST", path, body)
}

fn delete(path: impl Into<String>) -> Call {
    call("DELETE", path, Value::Null)
}

impl Call {
    fn dry(&self) -> Call {
        let separator = if self.path.contains('?') { '&' } else { '?' };
        Call {
            path: format!("{}{separator}dryRun=All", self.path),
            ..self.clone()
        }
    }

    /// Sends the request, with `namespace` for each `{}` in its path, and for each string `"{}"` in its body.
    async fn send(&self, server: &Server, namespace: &str) -> Outcome {
        let content_type = match self.method {
            "PATCH" if self.path.contains("fieldManager") => APPLY,
            "PATCH" => MERGE,
            _ => "application/json",
        };
        let authorization = format!("Bearer {}", self.token);
        let headers = [("content-type", content_type), ("authorization", &authorization)];
        let body = (!self.body.is_null()).then(|| self.body.to_string().replace(r#""{}""#, &format!("{namespace:?}")));
        let response = server
            .call_with(self.method, &self.path.replace("{}", namespace), &headers, body)
            .await;

        let warnings = response.headers.get_all("warning").iter();
        Outcome {
            code: response.code,
            warnings: warnings.map(|warning| warning.to_str().unwrap().to_owned()).collect(),
            body: without_volatile_fields(response.json()),
        }
    }
}

#[derive(Debug, PartialEq)]
struct Outcome {
    code: u16,
    warnings: Vec<String>,
    body: Value,
}

fn without_volatile_fields(mut value: Value) -> Value {
    let is_volatile = |name: &str| {
        ["uid", "resourceVersion", "token", "time"].contains(&name)
            || name.ends_with("Time")
            || name.ends_with("Timestamp")
    };
    if let Some(members) = value.as_object_mut() {
        members.retain(|name, member| {
            *member = without_volatile_fields(member.take());
            !is_volatile(name)
        });
    } else if let Some(items) = value.as_array_mut() {
        items.iter_mut().for_each(|item| *item = without_volatile_fields(item.take()));
    }
    value
}

/// What both front-ends know, and what only the current one knows.
#[derive(Debug)]
struct History {
    seen: Vec<Call>,
    missed: Vec<Call>,
}

struct FrontEnds {
    current: Server,
    behind: Server,
    cases: usize,
}

fn backend(server: &Server) -> &MemoryBackend {
    server.cache.memory_backend().unwrap()
}

impl FrontEnds {
    async fn start(config: impl Fn() -> Config) -> Self {
        let [current, behind] = [(); 2].map(|()| Server::on_store(config(), Cache::memory()));
        // Their background tasks begin with fences of their own.
        sleep(Duration::from_secs(1)).await;
        FrontEnds { current, behind, cases: 0 }
    }

    /// Makes the writes through the current front-end, and repeats their changes in the store of the other.
    async fn write(&self, calls: &[Call], namespace: &str) {
        let before = self.current.cache.revision();
        for call in calls {
            let outcome = call.send(&self.current, namespace).await;
            assert!(outcome.code < 300, "{call:?}: {outcome:?}");
        }

        let after = self.current.cache.revision();
        let past = backend(&self.current).events("/", before, after, usize::MAX).await.unwrap();
        for event in past.events {
            let txn = if event.value.is_empty() {
                Txn::new().delete(event.key)
            } else {
                Txn::new().put(event.key, event.value)
            };
            backend(&self.behind).commit(txn, Instant::now() + TIMEOUT).await.unwrap();
        }
    }

    /// Runs a case in a new namespace. Returns the code of the current front-end, or how the other one differs.
    async fn compare(&mut self, history: &History, request: &Call) -> Result<u16, String> {
        self.cases += 1;
        let namespace = format!("case-{}", self.cases);
        self.write(&history.seen, &namespace).await;

        let revision = self.behind.cache.revision();
        backend(&self.behind).hold_events();
        self.write(&history.missed, &namespace).await;
        assert_eq!(self.behind.cache.revision(), revision, "the front-end has not stayed behind");

        let actual = request.send(&self.behind, &namespace).await;
        let expected = request.send(&self.current, &namespace).await;
        self.behind.cache.fence(Instant::now() + TIMEOUT).await.unwrap();
        if actual == expected {
            return Ok(expected.code);
        }
        let missed = Vec::from_iter(history.missed.iter().map(|call| call.method));
        Err(format!(
            "{} {} after {missed:?}:\n  behind: {actual:?}\n  current: {expected:?}",
            request.method, request.path
        ))
    }
}

fn namespace(metadata: Value) -> Call {
    let mut namespace = json!({"metadata": metadata});
    namespace["metadata"]["name"] = "{}".into();
    post(NAMESPACES, namespace)
}

fn pod(mut spec: Value) -> Value {
    spec["containers"] = json!([{"name": "c", "image": "i"}]);
    json!({"metadata": {"name": "a", "labels": {"app": "a"}}, "spec": spec})
}

fn create_pod(spec: Value) -> Call {
    post(format!("{HERE}/pods"), pod(spec))
}

/// Returns the ways in which the object `a` of a collection can change.
fn histories(collection: &str, object: &Value) -> Vec<History> {
    let path = format!("{collection}/a");
    let create = |state: &str, finalizers: Value| {
        let mut object = object.clone();
        object["metadata"]["annotations"] = json!({"state": state});
        object["metadata"]["finalizers"] = finalizers;
        post(collection, object)
    };
    let plain = |state| create(state, Value::Null);
    let held = || create("held", json!(["example.com/hold"]));
    let patch = |metadata: Value| call("PATCH", &path, json!({"metadata": metadata}));
    let release = || patch(json!({"finalizers": null}));
    let remove = || delete(format!("{path}?propagationPolicy=Background"));

    let changes = [
        (vec![], vec![plain("new")]),
        (vec![plain("old")], vec![remove()]),
        (vec![plain("old")], vec![patch(json!({"annotations": {"state": "changed"}}))]),
        (vec![plain("old")], vec![remove(), plain("new")]),
        (vec![held()], vec![remove()]),
        (vec![held(), remove()], vec![release()]),
        (vec![held(), remove()], vec![release(), plain("new")]),
    ];
    let history =
        |(seen, missed): (Vec<Call>, Vec<Call>)| History { seen: [vec![namespace(json!({}))], seen].concat(), missed };
    changes.into_iter().map(history).collect()
}

/// Sends each request, and the dry run of each write, after each change of the object.
async fn compare_verbs(plural: &str, object: Value, requests: impl Fn(&str) -> Vec<Call>) {
    let mut front_ends = FrontEnds::start(without_service_accounts).await;
    let collection = format!("{HERE}/{plural}");
    let mut requests = requests(&collection);
    let dry_runs = Vec::from_iter(requests.iter().filter(|request| request.method != "GET").map(Call::dry));
    requests.extend(dry_runs);

    let mut differences = Vec::new();
    for request in &requests {
        let mut codes = Vec::new();
        for history in histories(&collection, &object) {
            match front_ends.compare(&history, request).await {
                Ok(code) => codes.push(code),
                Err(difference) => differences.push(difference),
            }
        }
        assert!(codes.iter().any(|code| *code < 300) || !differences.is_empty(), "{request:?} never works: {codes:?}");
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test(start_paused = true)]
async fn verbs() {
    compare_verbs("configmaps", config_map("a"), |collection| {
        let path = format!("{collection}/a");
        let patch = |metadata: Value| call("PATCH", &path, json!({"metadata": metadata}));
        vec![
            call("GET", &path, Value::Null),
            call("GET", collection, Value::Null),
            post(collection, config_map("a")),
            call("PUT", &path, config_map("a")),
            patch(json!({"labels": {"a": "b"}})),
            patch(json!({"annotations": {"state": "old"}})),
            patch(json!({"finalizers": null})),
            call("PATCH", format!("{path}?fieldManager=m"), config_map("a")),
            delete(&path),
            delete(collection),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn verbs_of_pods() {
    compare_verbs("pods", pod(json!({})), |collection| {
        vec![
            call("PATCH", format!("{collection}/a/status"), json!({"status": {"message": "m"}})),
            post(format!("{collection}/a/binding"), json!({"metadata": {"name": "a"}, "target": {"name": "n"}})),
            post(format!("{collection}/a/eviction"), json!({"metadata": {"name": "a"}})),
            delete(format!("{collection}/a")),
        ]
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn verbs_of_scales() {
    let controller = json!({"metadata": {"name": "a"}, "spec": {"template": pod(json!({}))}});
    compare_verbs("replicationcontrollers", controller, |collection| {
        let path = format!("{collection}/a/scale");
        vec![call("GET", &path, Value::Null), call("PATCH", &path, json!({"spec": {"replicas": 2}}))]
    })
    .await;
}

/// A change that a guard of upstream's reads live, and a request whose response depends on it.
struct Case {
    history: History,
    request: Call,
    code: u16,
}

/// A case in a namespace that both front-ends know.
fn known(missed: Vec<Call>, request: Call, code: u16) -> Case {
    Case {
        history: History { seen: vec![namespace(json!({}))], missed },
        request,
        code,
    }
}

/// A case in a namespace that only the current front-end knows.
fn new(metadata: Value, request: Call, code: u16) -> Case {
    Case {
        history: History { seen: Vec::new(), missed: vec![namespace(metadata)] },
        request,
        code,
    }
}

impl Case {
    fn after(mut self, seen: impl IntoIterator<Item = Call>) -> Self {
        self.history.seen.extend(seen);
        self
    }
}

/// Runs the cases of each plugin with that plugin alone, so that no other one's fence stands in for its own.
async fn compare_guards(plugins: Vec<(&str, Vec<Case>)>) {
    let mut differences = Vec::new();
    for (plugin, cases) in plugins {
        let config = || Config {
            admission_control: Some(vec![plugin.to_owned()]),
            ..without_service_accounts()
        };
        let mut front_ends = FrontEnds::start(config).await;
        for Case { history, request, code } in cases {
            for request in [request.dry(), request] {
                match front_ends.compare(&history, &request).await {
                    Ok(actual) => assert_eq!(actual, code, "{plugin}: {request:?} after {history:?}"),
                    Err(difference) => differences.push(format!("{plugin}: {difference}")),
                }
            }
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

fn create_config_map() -> Call {
    post(format!("{HERE}/configmaps"), config_map("a"))
}

#[tokio::test(start_paused = true)]
async fn plugins_that_read_the_namespace() {
    let annotated = |key: &str, value: &str| {
        let mut metadata = json!({"annotations": {}});
        metadata["annotations"][format!("scheduler.alpha.kubernetes.io/{key}").as_str()] = value.into();
        new(metadata, create_pod(json!({})), 201)
    };
    let restricted = || json!({"labels": {"pod-security.kubernetes.io/enforce": "restricted"}});
    let template = json!({"metadata": {"name": "a"}, "template": pod(json!({}))});
    let exists = || new(json!({}), create_config_map(), 201);

    compare_guards(vec![
        ("NamespaceLifecycle", vec![exists(), known(vec![delete(HERE)], create_config_map(), 403)]),
        ("NamespaceExists", vec![exists()]),
        ("NamespaceAutoProvision", vec![exists()]),
        ("PodNodeSelector", vec![annotated("node-selector", "zone=a")]),
        ("PodTolerationRestriction", vec![annotated("defaultTolerations", r#"[{"key": "a", "operator": "Exists"}]"#)]),
        (
            "PodSecurity",
            vec![
                new(restricted(), create_pod(json!({})), 403),
                new(restricted(), post(format!("{HERE}/podtemplates"), template), 201),
            ],
        ),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn plugins_that_read_other_objects() {
    let range = |limit: Value| {
        vec![post(format!("{HERE}/limitranges"), json!({"metadata": {"name": "l"}, "spec": {"limits": [limit]}}))]
    };
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}});
    let claim = post(format!("{HERE}/persistentvolumeclaims"), json!({"metadata": {"name": "a"}, "spec": claim}));
    let account = json!({"metadata": {"name": "robot"}, "automountServiceAccountToken": false});
    let account = post(format!("{HERE}/serviceaccounts"), account);
    let runtime = post("/apis/node.k8s.io/v1/runtimeclasses", json!({"metadata": {"name": "{}"}, "handler": "h"}));
    let priority = post("/apis/scheduling.k8s.io/v1/priorityclasses", json!({"metadata": {"name": "{}"}, "value": 7}));

    let quota = post(
        format!("{HERE}/resourcequotas"),
        json!({"metadata": {"name": "q"}, "spec": {"hard": {"configmaps": "1"}}}),
    );
    let used = |count: &str| {
        let status = json!({"hard": {"configmaps": "1"}, "used": {"configmaps": count}});
        call("PATCH", format!("{HERE}/resourcequotas/q/status"), json!({"status": status}))
    };

    compare_guards(vec![
        (
            "LimitRanger",
            vec![
                known(range(json!({"type": "Container", "default": {"memory": "1Gi"}})), create_pod(json!({})), 201),
                known(range(json!({"type": "Pod", "max": {"memory": "1Gi"}})), create_pod(json!({})), 403),
                known(range(json!({"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}})), claim, 403),
            ],
        ),
        ("ServiceAccount", vec![known(vec![account], create_pod(json!({"serviceAccountName": "robot"})), 201)]),
        ("RuntimeClass", vec![known(vec![runtime], create_pod(json!({"runtimeClassName": "{}"})), 201)]),
        ("Priority", vec![known(vec![priority], create_pod(json!({"priorityClassName": "{}"})), 201)]),
        (
            "ResourceQuota",
            vec![
                known(vec![used("1")], create_config_map(), 403).after([quota.clone(), used("0")]),
                known(vec![used("0")], create_config_map(), 201).after([quota, used("1")]),
            ],
        ),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn webhooks_and_policies() {
    let selector = || json!({"matchLabels": {"kubernetes.io/metadata.name": "{}"}});
    let webhook = |phase: &str| {
        let webhook = json!({
            "name": "down.example.com", "clientConfig": {"service": {"namespace": "default", "name": "missing"}},
            "rules": [rule("CREATE", "configmaps")], "namespaceSelector": selector(),
            "sideEffects": "None", "admissionReviewVersions": ["v1"],
        });
        let configuration = json!({"metadata": {"name": "{}"}, "webhooks": [webhook]});
        let register = post(format!("{ADMISSION}/{phase}webhookconfigurations"), configuration);
        vec![
            known(vec![register.clone()], create_config_map(), 500),
            new(json!({}), create_config_map(), 500).after([register]),
        ]
    };
    let policy = |phase: &str, mut policy: Value, mut binding: Value, code| {
        policy["matchConstraints"] =
            json!({"resourceRules": [rule("CREATE", "configmaps")], "namespaceSelector": selector()});
        policy["paramKind"] = json!({"apiVersion": "v1", "kind": "Secret"});
        binding["policyName"] = "{}".into();
        binding["paramRef"] = json!({"name": "param", "parameterNotFoundAction": "Allow"});
        let [policy, binding] = [("policies", policy), ("policybindings", binding)].map(|(plural, spec)| {
            post(format!("{ADMISSION}/{phase}admission{plural}"), json!({"metadata": {"name": "{}"}, "spec": spec}))
        });
        let param = post(format!("{HERE}/secrets"), json!({"metadata": {"name": "param"}}));
        vec![
            known(vec![binding.clone()], create_config_map(), code).after([policy.clone(), param.clone()]),
            known(vec![param], create_config_map(), code).after([policy, binding]),
        ]
    };

    let denial = json!({"validations": [{"expression": "false"}]});
    let label = json!({"expression": "Object{metadata: Object.metadata{labels: {'mutated': 'yes'}}}"});
    let mutations = json!([{"patchType": "ApplyConfiguration", "applyConfiguration": label}]);
    let mutation = json!({"reinvocationPolicy": "Never", "mutations": mutations});
    compare_guards(vec![
        ("MutatingAdmissionWebhook", webhook("mutating")),
        ("ValidatingAdmissionWebhook", webhook("validating")),
        ("MutatingAdmissionPolicy", policy("mutating", mutation, json!({}), 201)),
        ("ValidatingAdmissionPolicy", policy("validating", denial, json!({"validationActions": ["Deny"]}), 422)),
    ])
    .await;
}

#[tokio::test(start_paused = true)]
async fn guards_outside_of_admission() {
    let allow_admin = |value: Value| {
        call("PATCH", HERE, json!({"metadata": {"labels": {"resource.kubernetes.io/admin-access": value}}}))
    };
    let devices = json!({"requests": [{"name": "r", "exactly": {"deviceClassName": "c", "adminAccess": true}}]});
    let claim = json!({"metadata": {"name": "a"}, "spec": {"devices": devices}});
    let claim = post("/apis/resource.k8s.io/v1/namespaces/{}/resourceclaims", claim);

    let budget = json!({"metadata": {"name": "b"}, "spec": {"minAvailable": 1, "selector": {}}});
    let budget = post("/apis/policy/v1/namespaces/{}/poddisruptionbudgets", budget);
    let runs = call("PATCH", format!("{HERE}/pods/a/status"), json!({"status": {"phase": "Running"}}));
    let evict = post(format!("{HERE}/pods/a/eviction"), json!({"metadata": {"name": "a"}}));

    let roles = format!("{RBAC}/namespaces/{{}}/roles");
    let role = |name: &str, group: &str, resource: &str| {
        let rules = json!([{"apiGroups": [group], "resources": [resource], "verbs": ["create"]}]);
        post(&roles, json!({"metadata": {"name": name}, "rules": rules}))
    };
    let bind = |name: &str| {
        let subjects = json!([{"kind": "User", "name": "alice"}]);
        let binding =
            json!({"metadata": {"name": name}, "roleRef": {"kind": "Role", "name": name}, "subjects": subjects});
        post(format!("{RBAC}/namespaces/{{}}/rolebindings"), binding)
    };
    let grants =
        [role("roles", "rbac.authorization.k8s.io", "roles"), bind("roles"), role("pods", "", "pods"), bind("pods")];
    let escalate = Call { token: "alice-token", ..role("own", "", "pods") };

    let cases = vec![
        known(vec![allow_admin("true".into())], claim.clone(), 201),
        known(vec![allow_admin(Value::Null)], claim, 422).after([allow_admin("true".into())]),
        known(vec![budget], evict, 429).after([create_pod(json!({"nodeName": "n"})), runs]),
        known(vec![delete(format!("{roles}/pods"))], escalate, 403).after(grants),
    ];
    compare_guards(vec![("AlwaysAdmit", cases)]).await;
}

#[tokio::test(start_paused = true)]
async fn a_namespace_without_limit_ranges_needs_one_fence_in_thirty_seconds() {
    let server = Server::start().await;
    let create = async || {
        let mut pod = pod(json!({}));
        pod["metadata"] = json!({"generateName": "p-"});
        server.post("/api/v1/namespaces/default/pods", &pod).await
    };
    create().await.is(201);

    backend(&server).set_reads_unavailable(true);
    sleep(Duration::from_secs(29)).await;
    create().await.is(201);
    sleep(Duration::from_secs(2)).await;
    create().await.is(503);
}

#[tokio::test(start_paused = true)]
async fn the_write_of_a_limit_range_waits_briefly_for_its_own_event() {
    let server = Server::start().await;
    sleep(Duration::from_secs(1)).await;
    let create = async |name: &str| {
        let range = json!({"metadata": {"name": name}, "spec": {"limits": []}});
        server.post("/api/v1/namespaces/default/limitranges", &range).await
    };

    backend(&server).hold_events();
    let mut waiting = std::pin::pin!(create("a"));
    assert!(timeout(Duration::from_millis(500), &mut waiting).await.is_err(), "the result has overtaken its event");
    server.cache.fence(Instant::now() + TIMEOUT).await.unwrap();
    timeout(Duration::from_millis(1), waiting).await.unwrap().is(201);

    backend(&server).hold_events();
    create("b").await.is(201);
}
