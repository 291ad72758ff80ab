//! Checks the expressions of each ValidatingAdmissionPolicy against the kinds that it matches, and writes what is wrong into
//! its status. The policy is enforced either way.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use kuorum_cache::Resource;
use kuorum_cel::Schema;
use kuorum_cel::check::{self, Scope, Type};
use kuorum_kinds::builtin::admissionregistration_v1::variables;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_kinds::row::KindRow;
use kuorum_kinds::value as json;
use kuorum_schema::{Node, ScalarKind};
use serde_json::{Value, json};

use super::queue::Queue;
use super::{Controller, RETRY_INTERVAL};
use crate::app::App;
use crate::loopback::{Client, Refused};
use crate::request::info::group_version;
use crate::request::query::segment;
use crate::status::ApiError;

const PATH: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const KINDS_MAX: usize = 10;

pub struct PolicyStatus {
    app: Arc<App>,
    policies: Resource,
    queue: Arc<Queue>,
}

impl PolicyStatus {
    pub fn new(app: Arc<App>) -> Result<Self, ApiError> {
        let (_, policies) = app.resource_named("admissionregistration.k8s.io", "v1", "validatingadmissionpolicies")?;
        let queue = Arc::new(Queue::default());
        queue.follow(&policies, |_, after| after.map(|policy| policy.name().to_owned()));
        Ok(PolicyStatus { app, policies, queue })
    }

    async fn update(&self, name: &str) -> Result<(), Refused> {
        let Some(mut policy) = self.policies.get("", name).map(|policy| policy.value()) else { return Ok(()) };
        if json::int(&policy, "status.observedGeneration") >= json::int(&policy, "metadata.generation") {
            return Ok(());
        }
        policy["status"]["typeChecking"] =
            json!({"expressionWarnings": warnings(&self.app.kinds.load().registry, &policy["spec"])});
        policy["status"]["observedGeneration"] = policy["metadata"]["generation"].clone();
        let client = Client::of_controller(self.app.clone(), "validatingadmissionpolicy-status-controller");
        client.put(&format!("{PATH}/{}/status", segment(name)), &policy).await.map(drop)
    }
}

impl Controller for PolicyStatus {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(async {
            let _open = self.queue.open();
            self.policies.snapshot().iter().for_each(|policy| self.queue.add(policy.name()));
            loop {
                let name = self.queue.next().await;
                if let Err(error) = self.update(&name).await {
                    tracing::debug!(policy = name, %error, "policy status could not be written; retrying");
                    self.queue.add_later(name, RETRY_INTERVAL);
                }
            }
        })
    }
}

fn warnings(registry: &Registry, spec: &Value) -> Vec<Value> {
    let (group, version) = group_version(json::text(spec, "paramKind.apiVersion")).unwrap_or_default();
    let params = registry
        .kind(group, version, json::text(spec, "paramKind.kind"))
        .and_then(|kind| Some(("params", kind.row.kind, schema_of(kind)?)));
    let mut complaints: BTreeMap<(usize, &str), Vec<String>> = BTreeMap::new();
    for kind in matched_kinds(registry, spec) {
        let (row, Some(schema)) = (&kind.row, schema_of(kind)) else { continue };
        let kinds: Vec<_> = ["object", "oldObject"]
            .map(|name| (name, row.kind, schema.clone()))
            .into_iter()
            .chain(params.clone())
            .collect();
        let scope =
            Scope { names: variables::untyped(true), typed: variables::typed(true), kinds: &kinds, ..Scope::default() };
        for (place, why) in check_all(spec, &scope) {
            let why = why.trim_start_matches("compilation failed: ");
            complaints
                .entry(place)
                .or_default()
                .push(format!("{}/{}, Kind={}: {why}\n", row.group, row.version, row.kind));
        }
    }
    let warning = |((index, field), texts): ((usize, &str), Vec<String>)| json!({"fieldRef": format!("spec.validations[{index}].{field}"), "warning": texts.join("\n")});
    complaints.into_iter().map(warning).collect()
}

/// Complaints, by the index of their validation and its field.
fn check_all(spec: &Value, scope: &Scope<'_>) -> Vec<((usize, &'static str), String)> {
    let check = |source: &str, variables: &check::Variables| {
        check::check(source, &Scope { variables: Some(variables), ..*scope })
    };
    let (mut variables, mut complaints) = (check::Variables::default(), Vec::new());
    for variable in json::items(spec, "variables") {
        let kind = check(json::text(variable, "expression"), &variables).unwrap_or(Type::Any);
        variables.declare(json::text(variable, "name"), kind);
    }
    for (index, validation) in json::items(spec, "validations").iter().enumerate() {
        for field in ["expression", "messageExpression"] {
            let complaint = validation[field].as_str().and_then(|source| check(source, &variables).err());
            complaints.extend(complaint.map(|why| ((index, field), why)));
        }
    }
    complaints
}

/// Those that rules name without a wildcard.
fn matched_kinds<'a>(registry: &'a Registry, spec: &Value) -> Vec<&'a Arc<Kind>> {
    let names = |rule: &Value, row: &KindRow| {
        [("apiGroups", row.group), ("apiVersions", row.version), ("resources", row.plural)]
            .iter()
            .all(|(key, own)| json::items(rule, key).iter().any(|name| name == own))
    };
    let rules = json::items(spec, "matchConstraints.resourceRules");
    let mut kinds: Vec<_> = registry.iter().filter(|kind| rules.iter().any(|rule| names(rule, &kind.row))).collect();
    kinds.sort_by_key(|kind| (kind.row.group, kind.row.version, kind.row.kind));
    kinds.truncate(KINDS_MAX);
    kinds
}

fn schema_of(kind: &Kind) -> Option<Arc<Schema>> {
    Schema::of(&structural(&kind.schema, &mut Vec::new()), false)
}

/// A type as a structural schema. `within`: the types around it; where one recurs, anything goes.
fn structural<'a>(schema: &'a kuorum_schema::Schema, within: &mut Vec<&'a kuorum_schema::Schema>) -> Value {
    let anything = json!({"x-kubernetes-int-or-string": true});
    if within.iter().any(|outer| std::ptr::eq(*outer, schema)) {
        return anything;
    }
    within.push(schema);
    let described = match schema.node() {
        Node::Object(object) => {
            let fields = object.fields().iter().map(|field| (field.name(), structural(field.schema(), within)));
            json!({"type": "object", "properties": fields.collect::<Value>()})
        }
        Node::List(list) => json!({"type": "array", "items": structural(list.items(), within)}),
        Node::Map(map) => json!({"type": "object", "additionalProperties": structural(map.values(), within)}),
        Node::Scalar(ScalarKind::String) => json!({"type": "string"}),
        Node::Scalar(ScalarKind::Bool) => json!({"type": "boolean"}),
        Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64) => json!({"type": "integer"}),
        Node::Scalar(ScalarKind::Float64) => json!({"type": "number"}),
        Node::Scalar(ScalarKind::Bytes) => json!({"type": "string", "format": "byte"}),
        Node::Scalar(ScalarKind::Time | ScalarKind::MicroTime) => json!({"type": "string", "format": "date-time"}),
        _ => anything,
    };
    within.pop();
    described
}
