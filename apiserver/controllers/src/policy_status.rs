//! Type-checks the expressions of each ValidatingAdmissionPolicy against the kinds that it matches, and reports
//! warnings in `status.typeChecking`. The policy is enforced regardless.

use std::collections::BTreeMap;
use std::sync::Arc;

use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::Resource;
use kuorum_cel::check::{self, Scope, Type};
use kuorum_cel::{Libraries, Schema, SchemaLevel};
use kuorum_kinds::builtin::admissionregistration_v1::variables;
use kuorum_kinds::descriptor::ResourceDescriptor;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::api::admissionregistration_v1::{
    ExpressionWarning, NamedRuleWithOperations, ValidatingAdmissionPolicy, ValidatingAdmissionPolicySpec, Validation,
};
use kuorum_schema::api::apiextensions_v1::JSONSchemaProps;
use kuorum_schema::{Node, ScalarKind, Value, object};

use crate::context::{Built, Context};
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

const PATH: &str = "/apis/admissionregistration.k8s.io/v1/validatingadmissionpolicies";
const KINDS_MAX: usize = 10;

struct PolicyStatusController {
    app: Arc<App>,
    client: Client,
    policies: Resource,
}

pub fn build(context: &Context) -> Built {
    let client = context.client("validatingadmissionpolicy-status-controller");
    let policies = context.resource("admissionregistration.k8s.io", "validatingadmissionpolicies")?;

    let queue = Queue::new("validatingadmissionpolicy-status");
    queue.watch(&policies, |change| change.key());

    Ok(vec![Runner::new(queue, PolicyStatusController { app: context.app.clone(), client, policies })])
}

impl Controller for PolicyStatusController {
    async fn reconcile(&self, name: &str) -> Outcome {
        let Some(mut policy) = self.policies.view()?.get("", name).map(|policy| policy.value()) else {
            return Ok(Action::Done);
        };

        let policy = ValidatingAdmissionPolicy::of_mut(&mut policy);
        let generation = policy.metadata().generation();
        if policy.status().observed_generation() >= generation {
            return Ok(Action::Done);
        }

        let libraries = Libraries::for_stored_expressions(self.app.features());
        let warnings = warnings(&self.app.kinds.load().registry, libraries, policy.spec());
        let status = policy.status_mut().or_insert();
        status.type_checking_mut().or_insert().expression_warnings_mut().set(warnings);
        status.observed_generation_mut().set(generation);

        self.client
            .put(&format!("{PATH}/{}/status", escape_segment(name)), policy)
            .await?;
        Ok(Action::Done)
    }
}

fn warnings(registry: &Registry, libraries: Libraries, spec: &ValidatingAdmissionPolicySpec) -> Vec<Value> {
    let (group, version) = group_version(spec.param_kind().api_version()).unwrap_or_default();
    let params = registry
        .kind(group, version, spec.param_kind().kind())
        .and_then(|kind| Some(("params", kind.descriptor.kind, schema_of(kind)?)));

    let mut errors: BTreeMap<(usize, &str), Vec<String>> = BTreeMap::new();
    for kind in matched_kinds(registry, spec) {
        let (descriptor, Some(schema)) = (&kind.descriptor, schema_of(kind)) else {
            continue;
        };

        let kinds: Vec<_> = ["object", "oldObject"]
            .map(|name| (name, descriptor.kind, schema.clone()))
            .into_iter()
            .chain(params.clone())
            .collect();
        let scope = Scope {
            names: variables::UNTYPED_WITH_PARAMS,
            typed: variables::typed(),
            kinds: &kinds,
            libraries,
            ..Scope::default()
        };

        for (field_ref, message) in type_check(spec, &scope) {
            let message = message.trim_start_matches("compilation failed: ");
            errors
                .entry(field_ref)
                .or_default()
                .push(format!("{}/{}, Kind={}: {message}\n", descriptor.group, descriptor.version, descriptor.kind));
        }
    }

    let warning = |((index, field), texts): ((usize, &str), Vec<String>)| {
        object!(ExpressionWarning {
            FIELD_REF: format!("spec.validations[{index}].{field}"),
            WARNING: texts.join("\n")
        })
    };
    errors.into_iter().map(warning).collect()
}

/// Returns the type errors, each with its validation index and field.
fn type_check(spec: &ValidatingAdmissionPolicySpec, scope: &Scope<'_>) -> Vec<((usize, &'static str), String)> {
    let check = |source: &str, variables: &check::Variables| {
        check::check(source, &Scope { variables: Some(variables), ..*scope })
    };
    let mut variables = check::Variables::default();
    let mut errors = Vec::new();
    for variable in spec.variables() {
        let kind = check(variable.expression(), &variables).unwrap_or(Type::Dyn);
        variables.declare(variable.name(), kind);
    }

    for (index, validation) in spec.validations().iter().enumerate() {
        for field in [Validation::EXPRESSION, Validation::MESSAGE_EXPRESSION] {
            let error = validation[field].as_str().and_then(|source| check(source, &variables).err());
            errors.extend(error.map(|message| ((index, field.as_str()), message)));
        }
    }
    errors
}

/// Returns the kinds that the rules name without wildcards.
fn matched_kinds<'a>(registry: &'a Registry, spec: &ValidatingAdmissionPolicySpec) -> Vec<&'a Arc<Kind>> {
    let names = |rule: &NamedRuleWithOperations, descriptor: &ResourceDescriptor| {
        rule.api_groups().contains(descriptor.group)
            && rule.api_versions().contains(descriptor.version)
            && rule.resources().contains(descriptor.plural)
    };

    let rules = spec.match_constraints().resource_rules();
    let mut kinds: Vec<_> = registry
        .iter()
        .filter(|kind| rules.iter().any(|rule| names(rule, &kind.descriptor)))
        .collect();
    kinds.sort_by_key(|kind| (kind.descriptor.group, kind.descriptor.version, kind.descriptor.kind));
    kinds.truncate(KINDS_MAX);
    kinds
}

fn schema_of(kind: &Kind) -> Option<Arc<Schema>> {
    Schema::from_openapi(&structural(&kind.schema, &mut Vec::new()), SchemaLevel::Value)
}

/// Converts a type to a structural schema. `ancestors` holds the enclosing types; a recursive type becomes dynamically
/// typed.
fn structural<'a>(schema: &'a kuorum_schema::Schema, ancestors: &mut Vec<&'a kuorum_schema::Schema>) -> Value {
    let dynamic = object!(JSONSchemaProps { X_KUBERNETES_INT_OR_STRING: true });
    if ancestors.iter().any(|outer| std::ptr::eq(*outer, schema)) {
        return dynamic;
    }

    ancestors.push(schema);
    let converted = match schema.node() {
        Node::Object(object) => {
            let fields = object
                .fields()
                .iter()
                .map(|field| (field.name(), structural(field.schema(), ancestors)));
            object!(JSONSchemaProps { TYPE: "object", PROPERTIES: fields.collect::<Value>() })
        }
        Node::List(list) => object!(JSONSchemaProps { TYPE: "array", ITEMS: structural(list.items(), ancestors) }),
        Node::Map(map) => {
            object!(JSONSchemaProps {
                TYPE: "object",
                ADDITIONAL_PROPERTIES: structural(map.values(), ancestors)
            })
        }
        Node::Scalar(ScalarKind::String) => object!(JSONSchemaProps { TYPE: "string" }),
        Node::Scalar(ScalarKind::Bool) => object!(JSONSchemaProps { TYPE: "boolean" }),
        Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64) => object!(JSONSchemaProps { TYPE: "integer" }),
        Node::Scalar(ScalarKind::Float64) => object!(JSONSchemaProps { TYPE: "number" }),
        Node::Scalar(ScalarKind::Bytes) => object!(JSONSchemaProps { TYPE: "string", FORMAT: "byte" }),
        Node::Scalar(ScalarKind::Time | ScalarKind::MicroTime) => {
            object!(JSONSchemaProps { TYPE: "string", FORMAT: "date-time" })
        }
        _ => dynamic,
    };
    ancestors.pop();
    converted
}
