//! Defaulting, validation and table printer for FlowSchema.

use kuorum_schema::api::Items;
use kuorum_schema::api::flowcontrol_v1::{
    FlowSchema, FlowSchemaSpec, NonResourcePolicyRule, PolicyRulesWithSubjects, ResourcePolicyRule,
    ServiceAccountSubject, Subject,
};
use kuorum_schema::names;
use kuorum_schema::value::{Name, name};

use super::{conditions, mandatory};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::metadata::Pass;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::{invalid_each, one_of, required};

pub const HOOKS: Hooks<FlowSchema> = Hooks {
    default: Some(default),
    prepare_update: Some(prepare_update),
    validate_create: Some(|schema, _| validate(schema)),
    validate_update: Some(|new, _, context| match context.subresource {
        "" => validate(new),
        _ => conditions::validate(new),
    }),
    table: Some(TABLE),
    update_passes: &[Pass::MetadataCreate],
    status_passes: &[],
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.flowcontrol.v1.FlowSchemaSpec";

const TABLE: TablePrinter<FlowSchema> = TablePrinter::new(
    &[
        NAME,
        table::field(
            "PriorityLevel",
            "string",
            "io.k8s.api.flowcontrol.v1.PriorityLevelConfigurationReference",
            "name",
        ),
        table::field("MatchingPrecedence", "string", SPEC, "matchingPrecedence"),
        table::field("DistinguisherMethod", "string", SPEC, "distinguisherMethod"),
        AGE,
        table::column("MissingPL", "string", "references a broken or non-existent PriorityLevelConfiguration"),
    ],
    |schema: &FlowSchema, now| {
        let dangling = schema.status().conditions().iter().find(|c| c.r#type() == "Dangling");
        vec![
            table::name(schema),
            schema.spec().priority_level_configuration().name().into(),
            schema.spec().matching_precedence().into(),
            table::or_none(schema.spec().distinguisher_method().r#type()),
            table::age(schema, now),
            dangling.map_or("?", |c| c.status()).into(),
        ]
    },
)
.sorted_by(|schema| schema.spec().matching_precedence());

/// Upstream: `SetDefaults_FlowSchemaSpec`.
fn default(schema: &mut FlowSchema) {
    schema.spec_mut().or_insert().matching_precedence_mut().set_default(1000);
}

fn prepare_update(new: &mut FlowSchema, old: &FlowSchema, context: &Context) {
    if context.subresource == "status" {
        new.metadata_mut().copy_from(old);
    }
}

const PRECEDENCE_MAX: i64 = 10_000;
const VERBS: [&str; 9] = ["create", "delete", "deletecollection", "get", "list", "patch", "proxy", "update", "watch"];

/// Upstream: `ValidateFlowSchema`.
fn validate(schema: &FlowSchema) -> Errors {
    let mut errors = Errors::new();
    let spec = schema.spec();
    let path = Path::SPEC;
    let precedence = spec.matching_precedence();
    let field_path = path.child(FlowSchemaSpec::MATCHING_PRECEDENCE);
    if precedence <= 0 {
        errors.push(FieldError::invalid(field_path, &precedence.into(), "must be a positive value"));
    }

    if precedence > PRECEDENCE_MAX {
        let detail = format!("must not be greater than {PRECEDENCE_MAX}");
        errors.push(FieldError::invalid(field_path, &precedence.into(), &detail));
    }
    if precedence == 1 && schema.metadata().name() != "exempt" {
        let detail = "only the schema named 'exempt' may have matchingPrecedence 1";
        errors.push(FieldError::invalid(field_path, &precedence.into(), detail));
    }

    let method = spec.distinguisher_method();
    if method.is_object() && !matches!(method.r#type(), "ByNamespace" | "ByUser") {
        let rendered = crate::internal::render("FlowDistinguisherMethod", method);
        let supported = ["ByNamespace", "ByUser"];
        errors.push(FieldError::not_supported_rendered(path.child("distinguisherMethod.type"), &rendered, &supported));
    }

    let level = spec.priority_level_configuration().name();
    let field_path = path.child("priorityLevelConfiguration.name");
    if level.is_empty() {
        errors.push(FieldError::required(field_path, "must reference a priority level"));
    } else {
        invalid_each(field_path, level, names::validate_dns1123_subdomain(level), &mut errors);
    }

    let list = path.child(FlowSchemaSpec::RULES);
    for (i, rule) in spec.rules().iter().enumerate() {
        validate_policy_rule(rule, &list.index(i), &mut errors);
    }
    mandatory::validate_flow_schema(schema, &mut errors);
    errors
}

/// Upstream: `ValidateFlowSchemaPolicyRulesWithSubjects`.
fn validate_policy_rule(rule: &PolicyRulesWithSubjects, path: &Path, errors: &mut Errors) {
    let subjects = rule.subjects();
    let list = path.child(PolicyRulesWithSubjects::SUBJECTS);
    if subjects.is_empty() {
        errors.push(FieldError::required(list, "subjects must contain at least one value"));
    }
    for (i, subject) in subjects.iter().enumerate() {
        validate_subject(subject, &list.index(i), errors);
    }

    let resources = rule.resource_rules();
    let others = rule.non_resource_rules();
    if resources.is_empty() && others.is_empty() {
        let detail = "at least one of resourceRules and nonResourceRules has to be non-empty";
        errors.push(FieldError::required(path, detail));
    }

    let list = path.child(PolicyRulesWithSubjects::RESOURCE_RULES);
    for (i, resource_rule) in resources.iter().enumerate() {
        validate_resource_rule(resource_rule, &list.index(i), errors);
    }

    let list = path.child(PolicyRulesWithSubjects::NON_RESOURCE_RULES);
    for (i, non_resource_rule) in others.iter().enumerate() {
        validate_non_resource_rule(non_resource_rule, &list.index(i), errors);
    }
}

/// Each subject kind and its field.
const SUBJECTS: [(&str, Name); 3] =
    [("ServiceAccount", Subject::SERVICE_ACCOUNT), ("User", Subject::USER), ("Group", Subject::GROUP)];

/// Upstream: `ValidateFlowSchemaSubject`.
fn validate_subject(subject: &Subject, path: &Path, errors: &mut Errors) {
    let kind = subject.kind();
    let Some((_, key)) = SUBJECTS.iter().find(|(subject_kind, _)| *subject_kind == kind) else {
        one_of(subject, Subject::KIND, &["Group", "ServiceAccount", "User"], path, errors);
        return;
    };

    let body = &subject[key];
    let field_path = path.child(key);
    if body.is_object() {
        required(body, name::NAME, &field_path, errors);
        if kind == "ServiceAccount" {
            validate_service_account(ServiceAccountSubject::of(body), &field_path, errors);
        }
    } else {
        errors.push(FieldError::required(field_path, &format!("{key} is required when subject kind is '{kind}'")));
    }

    for (other, key) in SUBJECTS {
        if other != kind && subject[key].is_object() {
            let detail = format!("{key} is forbidden when subject kind is not '{other}'");
            errors.push(FieldError::forbidden(path.child(key), &detail));
        }
    }
}

/// Upstream: `ValidateServiceAccountSubject`.
fn validate_service_account(account: &ServiceAccountSubject, path: &Path, errors: &mut Errors) {
    let name = account.name();
    let namespace = account.namespace();
    if !name.is_empty() && name != "*" {
        invalid_each(path.child(ServiceAccountSubject::NAME), name, names::validate_dns1123_subdomain(name), errors);
    }

    if namespace.is_empty() {
        errors.push(FieldError::required(
            path.child(ServiceAccountSubject::NAMESPACE),
            "must specify namespace for service account",
        ));
    } else {
        invalid_each(
            path.child(ServiceAccountSubject::NAMESPACE),
            namespace,
            names::validate_dns1123_label(namespace),
            errors,
        );
    }
}

/// Returns whether the list contains `*`, which must then be its only entry. `noun` names the entries in the error.
fn check_wildcard(list: Items<&str>, noun: &str, path: Path, errors: &mut Errors) -> bool {
    let all = list.contains("*");
    if all && list.len() > 1 {
        let detail = format!("if '*' is present, must not specify other {noun}");
        errors.push(FieldError::invalid(path, list.raw(), &detail));
    }
    all
}

fn validate_verbs(verbs: Items<&str>, path: Path, errors: &mut Errors) {
    if verbs.is_empty() {
        errors.push(FieldError::required(path, "verbs must contain at least one value"));
    } else if !check_wildcard(verbs, "verbs", path, errors) && verbs.iter().any(|verb| !VERBS.contains(&verb)) {
        errors.push(FieldError::not_supported(path, verbs.raw(), &VERBS));
    }
}

/// Upstream: `ValidateFlowSchemaResourcePolicyRule`.
fn validate_resource_rule(rule: &ResourcePolicyRule, path: &Path, errors: &mut Errors) {
    validate_verbs(rule.verbs(), path.child(ResourcePolicyRule::VERBS), errors);
    for (key, list, noun) in
        [("apiGroups", rule.api_groups(), "api group"), ("resources", rule.resources(), "resource")]
    {
        if list.is_empty() {
            let detail = format!("resource rules must supply at least one {noun}");
            errors.push(FieldError::required(path.child(key), &detail));
        }
        check_wildcard(list, &format!("{noun}s"), path.child(key), errors);
    }

    let namespaces = rule.namespaces();
    let list = path.child(ResourcePolicyRule::NAMESPACES);
    if namespaces.is_empty() && !rule.cluster_scope() {
        let detail = "resource rules that are not cluster scoped must supply at least one namespace";
        errors.push(FieldError::required(list, detail));
    } else if !check_wildcard(namespaces, "namespaces", list, errors) {
        for (i, namespace) in namespaces.iter().enumerate() {
            for msg in names::validate_dns1123_label(namespace) {
                let detail = format!("each member of this list must be '*' or a DNS-1123 label; {msg}");
                errors.push(FieldError::invalid(list.index(i), &namespace.into(), &detail));
            }
        }
    }
}

/// Upstream: `ValidateFlowSchemaNonResourcePolicyRule`.
fn validate_non_resource_rule(rule: &NonResourcePolicyRule, path: &Path, errors: &mut Errors) {
    validate_verbs(rule.verbs(), path.child(NonResourcePolicyRule::VERBS), errors);
    let urls = rule.non_resource_urls();
    let list = path.child(NonResourcePolicyRule::NON_RESOURCE_URLS);
    if urls.is_empty() {
        errors.push(FieldError::required(list, "nonResourceURLs must contain at least one value"));
    } else if !check_wildcard(urls, "non-resource URLs", list, errors) {
        for (i, url) in urls.iter().enumerate() {
            if let Some(detail) = url_path_error(url) {
                errors.push(FieldError::invalid(list.index(i), &url.into(), detail));
            }
        }
    }
}

/// Upstream: `ValidateNonResourceURLPath`.
fn url_path_error(path: &str) -> Option<&'static str> {
    match path {
        "" => Some("must not be empty"),
        "/" => None,
        _ if !path.starts_with('/') => Some("must start with slash"),
        _ if path.contains(' ') => Some("must not contain white-space"),
        _ if path.contains("//") => Some("must not contain double slash"),
        _ if path.trim_suffix("/*").contains('*') => Some("wildcard can only do suffix matching"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::{Value, json};

    #[test]
    fn table_rows_are_sorted_by_matching_precedence() {
        let registry = crate::registry::Registry::builtin().unwrap();
        let ranked: Vec<&str> = registry
            .iter()
            .filter(|kind| kind.row_sort_key().is_some())
            .map(|kind| kind.descriptor.plural)
            .collect();
        assert_eq!(ranked, ["flowschemas"]);

        let schemas = registry.resource("flowcontrol.apiserver.k8s.io", "v1", "flowschemas").unwrap();
        let rank =
            |precedence: i64| schemas.row_sort_key().unwrap()(&json!({"spec": {"matchingPrecedence": precedence}}));
        assert!(rank(9) < rank(10));
    }

    #[test]
    fn subjects_and_rules_are_validated() {
        let user = json!({"kind": "User", "user": {"name": "u"}});
        let resources = json!({"verbs": ["get"], "apiGroups": [""], "resources": ["pods"], "namespaces": ["*"]});
        let with = |key: &str, value: Value| {
            let mut rule = resources.clone();
            rule[key] = value;
            json!({"subjects": [user], "resourceRules": [rule]})
        };

        let by = |subject: Value| json!({"subjects": [subject], "resourceRules": [resources]});
        let url =
            |url: &str| json!({"subjects": [user], "nonResourceRules": [{"verbs": ["get"], "nonResourceURLs": [url]}]});

        for (rule, msg) in [
            (with("verbs", json!(["get"])), ""),
            (with("resources", json!(["*", "pods"])), "must not specify other resources"),
            (with("namespaces", json!(["Bad"])), "DNS-1123 label"),
            (by(json!({"kind": "User", "user": {"name": "u"}, "group": {"name": "g"}})), "kind is not 'Group'"),
            (by(json!({"kind": "ServiceAccount", "serviceAccount": {"name": "*", "namespace": "n"}})), ""),
            (by(json!({"kind": "ServiceAccount", "serviceAccount": {"name": "*", "namespace": "N"}})), "RFC 1123"),
            (url("/healthz/*"), ""),
            (url("/health*"), "suffix matching"),
        ] {
            let mut errors = Errors::new();
            validate_policy_rule(PolicyRulesWithSubjects::of(&rule), &Path::new("r"), &mut errors);
            let actual: String = errors.iter().map(FieldError::full_message).collect();
            assert_eq!(actual.is_empty(), msg.is_empty(), "{rule}: {actual}");
            assert!(actual.contains(msg), "{rule}: {actual}");
        }
    }
}
