//! Replays a scenario step by step and compares the results with the recorded responses.

use std::collections::HashMap;
use std::sync::Arc;

use kuorum_kinds::builtin::core_v1::service;
use kuorum_kinds::descriptor::Scope;
use kuorum_kinds::field::Errors;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_kinds::wording;
use kuorum_schema::{Value, json};

use crate::scenario::{self, RecordedStep, collect_differences, fill_placeholders, with_concrete_values};

const NOW: &str = "2024-05-01T10:00:00Z";
const UID: &str = "01234567-89ab-cdef-0123-456789abcdef";

/// Fields that admission plugins or allocators set, which the kinds do not.
const IGNORED_FIELDS: [&str; 11] = [
    "spec.tolerations",
    "spec.priority",
    "spec.preemptionPolicy",
    "spec.clusterIP",
    "spec.clusterIPs",
    "spec.healthCheckNodePort",
    "spec.taints",
    "spec.ports.*.nodePort",
    "metadata.finalizers",
    "metadata.managedFields",
    "metadata.resourceVersion",
];

/// Errors from the front-end (allocators and the resource version check), not from the kinds.
const IGNORED_CAUSES: [&str; 3] = ["must be specified for an update", "failed to allocate", "provided port is"];

/// The resource that a request addresses.
struct RequestTarget {
    kind: Arc<Kind>,
    namespace: String,
    name: String,
    subresource: String,
}

fn parse_target(registry: &Registry, path: &str) -> Option<RequestTarget> {
    let parts: Vec<&str> = path.split('/').filter(|p| !p.is_empty()).collect();
    let (group, version, rest) = match parts.as_slice() {
        ["api", version, rest @ ..] => ("", *version, rest),
        ["apis", group, version, rest @ ..] => (*group, *version, rest),
        _ => return None,
    };
    let (namespace, rest) = match rest {
        ["namespaces", namespace, resource, more @ ..] if registry.resource(group, version, resource).is_some() => {
            (*namespace, std::iter::once(*resource).chain(more.iter().copied()).collect())
        }
        _ => ("", rest.to_vec()),
    };

    let kind = registry.resource(group, version, rest.first()?)?.clone();
    let part = |i: usize| rest.get(i).copied().unwrap_or("").to_owned();
    Some(RequestTarget {
        kind,
        namespace: namespace.to_owned(),
        name: part(1),
        subresource: part(2),
    })
}

/// The counts and failures of one run.
#[derive(Default)]
struct ReplayReport {
    compared: usize,
    skipped: usize,
    failures: Vec<Failure>,
}

/// A step whose result differs from the recording.
struct Failure {
    scenario: String,
    step: usize,
    text: String,
}

struct Replay<'a> {
    registry: &'a Registry,
    name: &'a str,
    /// The latest recorded state of each object, by storage prefix, namespace and name.
    objects: HashMap<String, Value>,
    report: ReplayReport,
}

impl Replay<'_> {
    fn step(&mut self, number: usize, step: &RecordedStep) {
        let Some(target) = parse_target(self.registry, &step.path) else {
            self.report.skipped += 1;
            return;
        };

        let outcome = match step.method.as_str() {
            "POST" if target.name.is_empty() => self.create(step, &target),
            "PUT" | "PATCH" => self.update(step, &target),
            "GET" if step.response["kind"] == "Table" => self.table(step, &target),
            _ => None,
        };

        match outcome {
            None => self.report.skipped += 1,
            Some(problems) => {
                self.report.compared += 1;
                if !problems.is_empty() {
                    let title = format!("{} step {number}: {} {}", self.name, step.method, step.path);
                    let rendered: Vec<String> = problems.iter().take(12).map(|p| format!("    {p}")).collect();
                    self.report.failures.push(Failure {
                        scenario: self.name.to_owned(),
                        step: number,
                        text: format!("{title}\n{}", rendered.join("\n")),
                    });
                }
            }
        }
        self.record_response(step, &target);
    }

    fn key(target: &RequestTarget, name: &str) -> String {
        format!("{}{}/{name}", target.kind.storage_prefix, target.namespace)
    }

    fn record_response(&mut self, step: &RecordedStep, target: &RequestTarget) {
        if step.status >= 300 || step.query.contains("dryRun") || step.method == "DELETE" {
            return;
        }

        let object = &step.response;
        if object["kind"] == target.kind.descriptor.kind
            && object["apiVersion"] == target.kind.api_version.as_str()
            && let Some(name) = object["metadata"]["name"].as_str()
        {
            let mut stored = with_concrete_values(object);
            target.kind.to_storage(&mut stored);
            self.objects.insert(Self::key(target, name), stored);
        }

        for item in object["items"].as_array().into_iter().flatten() {
            if let Some(name) = item["metadata"]["name"].as_str()
                && object["kind"] == target.kind.descriptor.list_kind()
            {
                let mut stored = with_concrete_values(item);
                stored["apiVersion"] = target.kind.api_version.as_str().into();
                stored["kind"] = target.kind.descriptor.kind.into();
                target.kind.to_storage(&mut stored);
                self.objects.insert(Self::key(target, name), stored);
            }
        }
    }

    fn context<'c>(target: &'c RequestTarget, groups: &'c [String]) -> Context<'c> {
        Context {
            subresource: &target.subresource,
            user: "admin",
            groups,
            uid: "admin",
            now: NOW,
            ..Context::default()
        }
    }

    fn create(&mut self, step: &RecordedStep, target: &RequestTarget) -> Option<Vec<String>> {
        if !matches!(step.status, 201 | 422) || !step.body.is_object() || !target.kind.descriptor.is_stored() {
            return None;
        }

        let kind = &target.kind;
        let mut object = decode(kind, &step.body)?;
        let groups = ["system:masters".to_owned(), "system:authenticated".to_owned()];
        let had_labels = object["metadata"]["labels"].is_object();
        let context = Context { had_labels, ..Self::context(target, &groups) };
        kind.default(&mut object);

        let meta = object.as_object_mut()?.entry("metadata").or_insert_with(|| json!({}));
        meta["uid"] = UID.into();
        meta["creationTimestamp"] = NOW.into();
        remove_path(meta, "managedFields");
        if kind.descriptor.scope == Scope::Namespaced {
            meta["namespace"] = target.namespace.as_str().into();
        }

        for wiped in ["deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
            meta.as_object_mut().and_then(|members| members.remove(wiped));
        }
        if meta["generateName"].is_string() && meta["name"].is_null() {
            let name = step.response["metadata"]["name"].as_str().unwrap_or("").to_owned();
            meta["name"] = name.replace("<rand>", "bcdfg").into();
        }

        let mut errors = allocate(kind, &mut object, None);
        let mut warnings = Vec::new();
        if errors.is_empty() {
            warnings = kind.early_warnings(&object);
            kind.prepare_create(&mut object, &context);
            errors = kind.validate_create(&object, &context);
            warnings.extend(kind.warnings(&object, None, &target.subresource, &errors));
        }
        self.compare_response(step, target, &object, errors, &warnings)
    }

    fn update(&mut self, step: &RecordedStep, target: &RequestTarget) -> Option<Vec<String>> {
        if !matches!(step.status, 200 | 201 | 422) || target.subresource == "scale" {
            return None;
        }

        let kind = &target.kind;
        let mut old = self.objects.get(&Self::key(target, &target.name))?.clone();
        kind.from_storage(&mut old);

        let body: Value = if step.body.is_string() { return None } else { step.body.clone() };
        let requested = if step.method == "PUT" {
            if step.status == 201 {
                return None;
            }

            let mut text = body.to_string();
            for key in ["{uid}", "{rv}", "{rv0}"] {
                text = text.replace(key, if key == "{uid}" { UID } else { "7" });
            }
            serde_json::from_str(&text).ok()?
        } else {
            let bytes = body.to_string().into_bytes();
            match step.headers["Content-Type"].as_str().unwrap_or("application/json") {
                "application/merge-patch+json" => kuorum_schema::patch::merge::apply(&old, &bytes).ok()?,
                "application/json-patch+json" => kuorum_schema::patch::json::apply(&old, &bytes).ok()?,
                "application/strategic-merge-patch+json" => {
                    kuorum_schema::patch::strategic::apply(&old, &bytes, &kind.schema).ok()?
                }
                _ => return None,
            }
        };
        let mut new = decode(kind, &requested)?;

        // Patches apply to Go's serialized form, but validation needs the decoded form.
        let old = decode(kind, &old).unwrap_or(old);
        let groups = ["system:masters".to_owned(), "system:authenticated".to_owned()];
        let context = Self::context(target, &groups);
        kind.default(&mut new);

        let meta = new.as_object_mut()?.entry("metadata").or_insert_with(|| json!({}));
        if kind.descriptor.scope == Scope::Namespaced && meta["namespace"].is_null() {
            meta["namespace"] = target.namespace.as_str().into();
        }

        restore_admission_defaults(&mut new, &old);
        // The recording has placeholders for times.
        if new["eventTime"].is_string() && old["eventTime"].is_string() {
            new["eventTime"] = old["eventTime"].clone();
        }

        add_default_tolerations(&mut new, &old);
        let mut errors = if target.subresource.is_empty() {
            allocate(kind, &mut new, Some(&old))
        } else {
            Errors::new()
        };

        let mut warnings = Vec::new();
        if errors.is_empty() {
            kind.prepare_update(&mut new, &old, &context);
            errors = kind.validate_update(&new, &old, &context);
            warnings = kind.warnings(&new, Some(&old), &target.subresource, &errors);
        }
        self.compare_response(step, target, &new, errors, &warnings)
    }

    fn compare_response(
        &self,
        step: &RecordedStep,
        target: &RequestTarget,
        object: &Value,
        mut errors: Errors,
        warnings: &[String],
    ) -> Option<Vec<String>> {
        wording::reword_errors(&mut errors, target.kind.descriptor.group, target.kind.descriptor.release);
        let mut problems = Vec::new();
        compare_warnings(step, target.kind.descriptor.deprecation, warnings, &mut problems);
        if step.status == 422 {
            let text = step.response.to_string();
            if IGNORED_CAUSES.iter().any(|cause| text.contains(cause)) {
                return None;
            }

            let causes: Vec<Value> = errors
                .iter()
                .map(|e| json!({"field": e.field, "reason": e.kind.reason(), "message": e.message}))
                .collect();
            let expected = step.response["details"]["causes"].as_array().cloned().unwrap_or_default();

            for (i, cause) in expected.iter().enumerate() {
                match causes.get(i).cloned() {
                    Some(mut actual) => {
                        // Scenarios omit messages that depend on the recorder's Go version rather than on the rule.
                        if cause.get("message").is_none() {
                            remove_path(&mut actual, "message");
                        }
                        collect_differences(&actual, cause, &format!("cause {i}"), &mut problems);
                    }
                    None => problems.push(format!("cause {i} missing: {} {}", cause["field"], cause["message"])),
                }
            }

            for extra in causes.iter().skip(expected.len()) {
                problems.push(format!("unexpected cause {} {}", extra["field"], extra["message"]));
            }
            return Some(problems);
        }

        if !step.response.is_object() {
            return None;
        }
        for error in errors {
            problems.push(format!("unexpected error: {}", error.full_message()));
        }

        let mut json = Vec::new();
        kuorum_schema::codec::encode_stored(object, &target.kind.schema, &mut json);
        let mut actual: Value = serde_json::from_slice(&json).expect("the encoder writes JSON");
        let mut response = step.response.clone();
        for path in IGNORED_FIELDS {
            remove_path(&mut actual, path);
            remove_path(&mut response, path);
        }

        collect_differences(&actual, &response, "", &mut problems);
        Some(problems)
    }

    fn table(&mut self, step: &RecordedStep, target: &RequestTarget) -> Option<Vec<String>> {
        let kind = &target.kind;
        let definitions = kind.column_definitions();
        let mut problems = Vec::new();
        let columns: Vec<Value> = definitions
            .iter()
            .map(|c| {
                json!({"name": c.name, "type": c.kind, "format": c.format, "description": c.description,
                       "priority": c.priority})
            })
            .collect();
        if let Some(response) = step.response["columnDefinitions"].as_array() {
            collect_differences(&columns.into(), &response.clone().into(), "columns", &mut problems);
        }

        for row in step.response["rows"].as_array().into_iter().flatten() {
            let name_column = definitions.iter().position(|c| c.name == "Name")?;
            let name = row["cells"][name_column]
                .as_str()
                .unwrap_or("")
                .trim_end_matches(" (default)")
                .to_owned();
            let Some(stored) = self.objects.get(&Self::key(target, &name)) else {
                continue;
            };

            let now = 1_784_000_000;
            let cells = kind.cells(stored, now);
            let mut cells: Value = cells.into();
            for (i, column) in definitions.iter().enumerate() {
                // The duration depends on the current time.
                if column.name == "Duration" && cells[i] != "" {
                    cells[i] = row["cells"][i].clone();
                }
            }
            collect_differences(&cells, &row["cells"], &format!("row {name}"), &mut problems);
        }
        Some(problems)
    }
}

/// Compares warnings, except those from the decoder. `deprecation` is the warning that the front-end adds for the kind.
fn compare_warnings(step: &RecordedStep, deprecation: Option<&str>, warnings: &[String], problems: &mut Vec<String>) {
    let mut actual: Vec<String> = deprecation
        .into_iter()
        .chain(warnings.iter().map(String::as_str))
        .map(|w| format!("{w:?}"))
        .collect();
    actual.dedup();

    let from_decoder = |w: &&String| {
        ["\"unknown field", "\"duplicate field", "\"line"]
            .iter()
            .any(|start| w.starts_with(start))
    };
    let recorded: Vec<&String> = step.warnings.iter().filter(|w| !from_decoder(w)).collect();
    if !actual.iter().eq(recorded.iter().copied()) && !recorded.iter().any(|w| w.contains("PodSecurity")) {
        problems.push(format!("warnings {actual:?}, want {recorded:?}"));
    }
}

/// Mimics the front-end's Service allocation before `prepare_*`, with fake addresses and ports.
fn allocate(kind: &Kind, service: &mut Value, old: Option<&Value>) -> Errors {
    if kind.descriptor.kind != "Service" {
        return Errors::new();
    }
    let errors = service::ip_families::resolve_address_fields(service, old, &["IPv4"], Default::default());
    if !errors.is_empty() {
        return errors;
    }
    let Some(spec) = service["spec"].as_object_mut() else {
        return errors;
    };

    if spec["type"] != "ExternalName" && !spec.contains_key("clusterIP") {
        spec.insert("clusterIP".to_owned(), "10.0.0.9".into());
        spec.insert("clusterIPs".to_owned(), json!(["10.0.0.9"]));
    }
    if service::needs_health_check_port(service) && service["spec"]["healthCheckNodePort"].is_null() {
        service["spec"]["healthCheckNodePort"] = 30999.into();
    }
    errors
}

/// Admission plugins rerun on update and set the same values.
fn restore_admission_defaults(new: &mut Value, old: &Value) {
    for key in ["tolerations", "priority", "preemptionPolicy"] {
        if let (Some(spec), Some(value)) = (new.get_mut("spec"), old["spec"].get(key))
            && old["kind"] == "Pod"
            && spec.get(key).is_none()
        {
            spec[key] = value.clone();
        }
    }
}

/// Adds the default tolerations that admission gives every pod, even if an update omits them.
fn add_default_tolerations(new: &mut Value, old: &Value) {
    let is_default = |t: &Value| t["key"].as_str().is_some_and(|key| key.starts_with("node.kubernetes.io/"));
    let kept: Vec<Value> = old["spec"]["tolerations"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|t| is_default(t))
        .cloned()
        .collect();

    if let Some(list) = new["spec"]["tolerations"].as_array_mut()
        && old["kind"] == "Pod"
        && !list.iter().any(is_default)
    {
        list.extend(kept);
    }
}

fn decode(kind: &Kind, body: &Value) -> Option<Value> {
    let filled: Value = serde_json::from_str(&fill_placeholders(&body.to_string())).ok()?;
    kuorum_schema::codec::decode_value(&filled, &kind.schema)
        .ok()
        .map(|decoded| decoded.value)
}

fn remove_path(object: &mut Value, path: &str) {
    if let (Some(rest), Some(items)) = (path.strip_prefix("*."), object.as_array_mut()) {
        for item in items {
            remove_path(item, rest);
        }
        return;
    }

    match path.split_once('.') {
        Some((head, rest)) => {
            if let Some(inner) = object.get_mut(head) {
                remove_path(inner, rest);
            }
        }
        None => {
            if let Some(map) = object.as_object_mut() {
                map.remove(path);
            }
        }
    }
}

fn run(prefixes: &[&str]) -> ReplayReport {
    let registry = scenario::registry();
    let mut total = ReplayReport::default();
    for name in scenario::names(prefixes) {
        let mut replay = Replay {
            registry: &registry,
            name: &name,
            objects: HashMap::new(),
            report: ReplayReport::default(),
        };
        for (number, step) in scenario::read(&name).iter().enumerate() {
            replay.step(number, step);
        }

        let report = replay.report;
        println!("{name}: {} compared, {} skipped, {} differ", report.compared, report.skipped, report.failures.len());
        total.compared += report.compared;
        total.skipped += report.skipped;
        total.failures.extend(report.failures);
    }

    println!("total: {} compared, {} skipped, {} differ", total.compared, total.skipped, total.failures.len());
    total
}

/// Known differences, as `scenario steps reason` lines, where steps are numbers or `*`.
const KNOWN: &str = include_str!("differs.txt");

/// Fails on an unexpected difference, or if a known difference has disappeared.
fn check(prefixes: &[&str]) {
    let report = run(prefixes);
    let known_differences: Vec<(&str, &str)> = KNOWN
        .lines()
        .filter(|line| !line.trim().is_empty() && !line.starts_with('#'))
        .filter_map(|line| {
            let mut words = line.split_whitespace();
            Some((words.next()?, words.next()?))
        })
        .filter(|(scenario, _)| prefixes.iter().any(|prefix| scenario.starts_with(prefix)))
        .collect();

    let is_known = |failure: &Failure| {
        known_differences.iter().any(|(scenario, steps)| {
            *scenario == failure.scenario
                && (*steps == "*" || steps.split(',').any(|step| step == failure.step.to_string()))
        })
    };

    let mut unexpected = 0;
    let verbose = std::env::var_os("KUORUM_ORACLE_VERBOSE").is_some();
    for failure in &report.failures {
        unexpected += usize::from(!is_known(failure));
        if verbose || !is_known(failure) {
            println!("{}", failure.text);
        }
    }

    let mut outdated = Vec::new();
    for (scenario, steps) in &known_differences {
        let failed = |step: &str| {
            report
                .failures
                .iter()
                .any(|f| f.scenario == *scenario && (step == "*" || f.step.to_string() == step))
        };
        outdated.extend(
            steps
                .split(',')
                .filter(|step| !failed(step))
                .map(|step| format!("{scenario} {step}")),
        );
    }
    assert_eq!(unexpected, 0, "{unexpected} of {} steps differ", report.compared);
    assert!(outdated.is_empty(), "these steps no longer differ, remove them from differs.txt: {outdated:?}");
}

#[test]
fn kinds_behave_as_recorded() {
    check(&["kind-"]);
}

#[test]
fn defaults_are_as_recorded() {
    check(&["defaults-"]);
}

#[test]
fn rejections_are_as_recorded() {
    check(&["validation-", "machinery-metadata-rules", "machinery-create-errors"]);
}
