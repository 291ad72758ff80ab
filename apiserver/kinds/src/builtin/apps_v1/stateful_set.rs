//! Defaulting, validation, strategy hooks and table printer for StatefulSet.

use std::collections::HashSet;

use kuorum_schema::{Value, json};

use super::workload::{self, SPEC_PATH};
use crate::builtin::core_v1::persistent_volume_claim;
use crate::field::{Errors, FieldError, name_is_dns_label};
use crate::hooks::{Context, Hooks, TablePrinter};
use crate::pod_template::{defaults, validate};
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME};
use crate::validators::non_negative;
use crate::value::{child, deep_equal, existing, get, int, items, items_mut, set, set_default, set_default_text, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(|set, _| drop_disabled(set, None)),
    prepare_update: Some(|new, old, _| drop_disabled(new, Some(old))),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    warnings: Some(warnings),
    fill_zero_values: Some(workload::zero_replicas),
    table: Some(TABLE),
    validate_name: name_is_dns_label,
    pod_template: Some("spec.template"),
    ..Hooks::NONE
};

const TABLE: TablePrinter = TablePrinter::new(
    &[NAME, table::column("Ready", "string", "Number of the pod with ready state"), AGE, CONTAINERS, IMAGES],
    |set, now| {
        let [names, images] = table::containers(set, "spec.template.spec");
        let ready = int(set, "status.readyReplicas").unwrap_or(0);
        let desired = int(set, "spec.replicas").unwrap_or(0);
        vec![table::name(set), format!("{ready}/{desired}").into(), table::age(set, now), names, images]
    },
);

/// Upstream: `SetDefaults_StatefulSet`.
fn default(stateful_set: &mut Value) {
    let Some(spec) = child(stateful_set, "spec") else { return };
    set_default_text(spec, "podManagementPolicy", "OrderedReady");
    if let Some(strategy) = child(spec, "updateStrategy") {
        // `rollingUpdate` is created only when the type is defaulted too.
        if text(strategy, "type").is_empty() {
            set(strategy, "type", "RollingUpdate");
            child(strategy, "rollingUpdate");
        }
        if text(strategy, "type") == "RollingUpdate"
            && let Some(rolling) = existing(strategy, "rollingUpdate")
        {
            set_default(rolling, "partition", 0);
        }
    }
    if let Some(retention) = child(spec, "persistentVolumeClaimRetentionPolicy") {
        set_default_text(retention, "whenDeleted", "Retain");
        set_default_text(retention, "whenScaled", "Retain");
    }
    set_default(spec, "replicas", 1);
    set_default(spec, "revisionHistoryLimit", 10);
    defaults::default_workload_template(spec);
    for claim in items_mut(spec, "volumeClaimTemplates") {
        persistent_volume_claim::default(claim);
        set(claim, "apiVersion", "v1");
        set(claim, "kind", "PersistentVolumeClaim");
        if !claim.get("metadata").is_some_and(Value::is_object) {
            set(claim, "metadata", json!({}));
        }
    }
}

/// Upstream: `WarningsOnCreate`, `WarningsOnUpdate`.
fn warnings(set: &Value, old: Option<&Value>) -> Vec<String> {
    let mut warnings = Vec::new();
    let list = SPEC_PATH.child("volumeClaimTemplates");
    for (i, claim) in items(set, "spec.volumeClaimTemplates").iter().enumerate() {
        let path = list.index(i);
        // kube-apiserver uses a different field path on update.
        let path = if old.is_some() { path.child("Spec") } else { path };
        persistent_volume_claim::spec_warnings(get(claim, "spec"), &path, &mut warnings);
    }
    if int(set, "spec.revisionHistoryLimit").is_some_and(|limit| limit < 0) {
        warnings.push(
            "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended"
                .to_owned(),
        );
    }
    warnings
}

/// Upstream: `ValidateStatefulSet`.
fn validate_create(set: &Value, _: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(set, true, &mut errors);
    errors
}

/// The spec fields that an update may change.
const MUTABLE: [&str; 7] = [
    "replicas",
    "ordinals",
    "template",
    "updateStrategy",
    "revisionHistoryLimit",
    "persistentVolumeClaimRetentionPolicy",
    "minReadySeconds",
];

/// Upstream: `ValidateStatefulSetUpdate`, `ValidateStatefulSetStatusUpdate`.
fn validate_update(new: &Value, old: &Value, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let counters = [
            "replicas",
            "readyReplicas",
            "currentReplicas",
            "updatedReplicas",
            "availableReplicas",
            "observedGeneration",
            "collisionCount",
        ];
        let capped = ["readyReplicas", "currentReplicas", "updatedReplicas", "availableReplicas"];
        workload::validate_status_counters(new, &counters, &capped, &mut errors);
        workload::validate_available_replicas(new, "cannot be greater than status.readyReplicas", &mut errors);
        workload::validate_collision_count(new, old, &mut errors);
        return errors;
    }
    validate_spec(new, false, &mut errors);
    let (after, before) = (get(new, "spec"), get(old, "spec"));
    let rest = |spec: &Value| {
        let mut rest = spec.clone();
        for key in MUTABLE {
            crate::value::remove(&mut rest, key);
        }
        rest
    };
    if !deep_equal(&rest(after), &rest(before)) {
        let detail = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden";
        errors.push(FieldError::forbidden("spec", detail));
    }
    errors
}

/// `serviceName` and the claim templates are immutable, so they are validated only on create. Upstream:
/// `ValidateStatefulSetSpec`.
fn validate_spec(set: &Value, is_new: bool, errors: &mut Errors) {
    let spec = get(set, "spec");
    match text(spec, "podManagementPolicy") {
        "" => errors.push(FieldError::required(SPEC_PATH.child("podManagementPolicy"), "")),
        "OrderedReady" | "Parallel" => {}
        other => {
            let detail = "must be 'OrderedReady' or 'Parallel'";
            errors.push(FieldError::invalid(SPEC_PATH.child("podManagementPolicy"), &other.into(), detail));
        }
    }
    validate_update_strategy(get(spec, "updateStrategy"), errors);
    validate_retention_policy(get(spec, "persistentVolumeClaimRetentionPolicy"), errors);
    let list = SPEC_PATH.child("volumeClaimTemplates");
    let claims = if is_new { items(spec, "volumeClaimTemplates") } else { &[] };
    for (i, claim) in claims.iter().enumerate() {
        let path = list.index(i);
        persistent_volume_claim::validate_spec(get(claim, "spec"), &path.child("spec"), errors);
    }
    non_negative(spec, "replicas", &SPEC_PATH, errors);
    non_negative(spec, "minReadySeconds", &SPEC_PATH, errors);
    non_negative(get(spec, "ordinals"), "start", &SPEC_PATH.child("ordinals"), errors);
    let service = text(spec, "serviceName");
    if is_new && !service.is_empty() {
        let messages = kuorum_schema::names::validate_dns1123_label(service);
        crate::validators::invalid_each(SPEC_PATH.child("serviceName"), service, messages, errors);
    }
    workload::validate_selector(set, "statefulset", true, errors);
    if !workload::report_invalid_selector(set, "", errors) {
        workload::validate_template_labels(set, errors);
        let (template, path) = (effective_pod_template(set), SPEC_PATH.child("template"));
        validate::validate_template(&template, &path, errors);
        // kube-apiserver validates the template metadata a second time for this kind.
        validate::validate_template_metadata(&template, &path, errors);
    }
    workload::validate_long_running(set, "StatefulSet", errors);
}

/// Returns the template as the controller uses it: without hostname and subdomain, and with a volume per claim
/// template.
fn effective_pod_template(set: &Value) -> Value {
    let claims = items(set, "spec.volumeClaimTemplates");
    let mut template = get(set, "spec.template").clone();
    let Some(spec) = child(&mut template, "spec") else { return template };
    for key in ["hostname", "subdomain"] {
        crate::value::remove(spec, key);
    }
    if !claims.is_empty() {
        let mut volumes: Vec<Value> = claims
            .iter()
            .map(|claim| {
                let name = get(claim, "metadata.name");
                json!({"name": name, "persistentVolumeClaim": {"claimName": name}})
            })
            .collect();
        let claim_names: HashSet<&Value> = claims.iter().map(|claim| get(claim, "metadata.name")).collect();
        volumes.extend(items(spec, "volumes").iter().filter(|v| !claim_names.contains(get(v, "name"))).cloned());
        volumes.dedup_by(|a, b| get(a, "name") == get(b, "name"));
        crate::value::set(spec, "volumes", volumes);
    }
    template
}

fn validate_update_strategy(strategy: &Value, errors: &mut Errors) {
    let path = SPEC_PATH.child("updateStrategy");
    let rolling = get(strategy, "rollingUpdate");
    match text(strategy, "type") {
        "" => errors.push(FieldError::required(path, "")),
        "OnDelete" => {
            if rolling.is_object() {
                let detail = "only allowed for updateStrategy 'RollingUpdate'";
                let rendered = crate::internal::render("RollingUpdateStatefulSetStrategy", rolling);
                errors.push(FieldError::invalid_rendered(path.child("rollingUpdate"), &rendered, detail));
            }
        }
        "RollingUpdate" => {
            if rolling.is_object() {
                non_negative(rolling, "partition", &path.child("rollingUpdate"), errors);
            }
        }
        _ => {
            let rendered = crate::internal::render("StatefulSetUpdateStrategy", strategy);
            errors.push(FieldError::invalid_rendered(path, &rendered, "must be 'RollingUpdate' or 'OnDelete'"));
        }
    }
}

/// Upstream: `ValidatePersistentVolumeClaimRetentionPolicy`.
fn validate_retention_policy(policy: &Value, errors: &mut Errors) {
    if policy.is_object() {
        let path = SPEC_PATH.child("persistentVolumeClaimRetentionPolicy");
        for key in ["whenDeleted", "whenScaled"] {
            crate::validators::one_of(policy, key, &["Retain", "Delete"], &path, errors);
        }
    }
}

/// Drops `maxUnavailable`, whose feature gate is off. Upstream: `dropStatefulSetDisabledFields`.
fn drop_disabled(set: &mut Value, old: Option<&Value>) {
    let field = "spec.updateStrategy.rollingUpdate.maxUnavailable";
    if old.is_none_or(|old| get(old, field).is_null())
        && let Some(rolling) = crate::value::get_mut(set, "spec.updateStrategy.rollingUpdate")
    {
        crate::value::remove(rolling, "maxUnavailable");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn explicit_strategy_type_does_not_default_rolling_update() {
        let rolling = json!({"type": "RollingUpdate", "rollingUpdate": {"partition": 0}});
        for (given, filled_in) in [
            (json!({}), rolling.clone()),
            (json!({"type": "RollingUpdate"}), json!({"type": "RollingUpdate"})),
            (json!({"type": "RollingUpdate", "rollingUpdate": {}}), rolling),
            (json!({"type": "OnDelete"}), json!({"type": "OnDelete"})),
        ] {
            let mut set = json!({"spec": {"updateStrategy": given}});
            default(&mut set);
            assert_eq!(set["spec"]["updateStrategy"], filled_in);
        }
    }

    #[test]
    fn immutable_fields_are_validated_only_on_create() {
        let set = |service: &str, mode: &str| {
            let mut set = json!({"spec": {
                "selector": {"matchLabels": {"a": "b"}},
                "serviceName": service,
                "volumeClaimTemplates": [{"metadata": {"name": "c"}, "spec": {
                    "accessModes": [mode], "resources": {"requests": {"storage": "1Gi"}}}}],
                "template": {"metadata": {"labels": {"a": "b"}}, "spec": {"containers": [{"name": "c", "image": "i"}]}},
            }});
            default(&mut set);
            set
        };
        let fields = |errors: Errors| errors.into_iter().map(|error| error.field).collect::<Vec<_>>();
        let (good, bad) = (set("a", "ReadWriteOnce"), set("A", "No"));
        let modes = "spec.volumeClaimTemplates[0].spec.accessModes";
        assert_eq!(fields(validate_create(&good, &Context::default())), [""; 0]);
        assert_eq!(fields(validate_create(&bad, &Context::default())), [modes, "spec.serviceName"]);
        assert_eq!(fields(validate_update(&bad, &good, &Context::default())), ["spec"]);
    }
}
