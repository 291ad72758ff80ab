//! Defaulting, validation, strategy hooks and table printer for StatefulSet.

use std::collections::HashSet;

use kuorum_schema::api::apps_v1::{
    RollingUpdateStatefulSetStrategy, StatefulSet, StatefulSetOrdinals,
    StatefulSetPersistentVolumeClaimRetentionPolicy, StatefulSetSpec, StatefulSetStatus, StatefulSetUpdateStrategy,
};
use kuorum_schema::api::core_v1::{PersistentVolumeClaim, PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::patch::gofmt::quote;
use kuorum_schema::value::{Name, ToValue};
use kuorum_schema::{Value, object};

use super::workload;
use crate::builtin::core_v1::persistent_volume_claim;
use crate::descriptor::ResourceDescriptor;
use crate::equality::equal_field;
use crate::field::{Errors, FieldError, name_is_dns_label};
use crate::hooks::{Context, Hooks};
use crate::internal;
use crate::path::Path;
use crate::pod_template::validate;
use crate::pod_template::{claim_spec, defaults};
use crate::table::{self, AGE, CONTAINERS, IMAGES, NAME, TablePrinter};
use crate::validators::{int_or_percent_value, non_negative, validate_int_or_percent, validate_max_100_percent};

pub const HOOKS: Hooks<StatefulSet> = Hooks {
    default_spec: Some(default_spec),
    validate_first: Some(|new, _, context| match context.subresource {
        "status" => validate_status(new.status()),
        _ => Errors::new(),
    }),
    validate_create: Some(validate_create),
    validate_update: Some(validate_update),
    warnings: Some(warnings),
    fill_zero_values: Some(|set| set.spec_mut().or_insert().replicas_mut().set(0)),
    table: Some(TABLE),
    validate_name: name_is_dns_label,
    pod_template: Some(crate::pod_template::IN_SPEC),
    ..Hooks::NONE
};

const TABLE: TablePrinter<StatefulSet> = TablePrinter::new(
    &[NAME, table::column("Ready", "string", "Number of the pod with ready state"), AGE, CONTAINERS, IMAGES],
    |set, now| {
        let [names, images] = table::containers(set.spec().template());
        let ready = set.status().ready_replicas();
        let desired = set.spec().replicas().unwrap_or(0);
        vec![table::name(set), format!("{ready}/{desired}").into(), table::age(set, now), names, images]
    },
);

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if !features.enabled(Gate::MaxUnavailableStatefulSet) {
        return;
    }

    descriptor.hooks.default_spec = Some(|set| {
        let set = StatefulSet::of_mut(set);
        default_spec(set);
        default_max_unavailable(set);
    });
    descriptor.hooks.default_on_read = Some(|set| default_max_unavailable(StatefulSet::of_mut(set)));
}

fn default_max_unavailable(set: &mut StatefulSet) {
    if let Some(spec) = set.spec_mut().existing()
        && let Some(strategy) = spec.update_strategy_mut().existing()
        && strategy.r#type() == "RollingUpdate"
        && let Some(rolling) = strategy.rolling_update_mut().existing()
    {
        rolling.max_unavailable_mut().set_default(1);
    }
}

/// Upstream: `SetDefaults_StatefulSet`.
fn default_spec(stateful_set: &mut StatefulSet) {
    let spec = stateful_set.spec_mut().or_insert();
    spec.pod_management_policy_mut().set_default("OrderedReady");
    let strategy = spec.update_strategy_mut().or_insert();
    // `rollingUpdate` is created only when the type is defaulted too.
    if strategy.r#type().is_empty() {
        strategy.type_mut().set("RollingUpdate");
        strategy.rolling_update_mut().or_insert();
    }

    if strategy.r#type() == "RollingUpdate"
        && let Some(rolling) = strategy.rolling_update_mut().existing()
    {
        rolling.partition_mut().set_default(0);
    }

    let retention = spec.persistent_volume_claim_retention_policy_mut().or_insert();
    retention.when_deleted_mut().set_default("Retain");
    retention.when_scaled_mut().set_default("Retain");
    spec.replicas_mut().set_default(1);
    spec.revision_history_limit_mut().set_default(10);
    defaults::default_template(spec.template_mut().or_insert());

    for claim in spec.volume_claim_templates_mut().items() {
        persistent_volume_claim::default(claim);
        claim.api_version_mut().set("v1");
        claim.kind_mut().set("PersistentVolumeClaim");
        claim.metadata_mut().or_insert();
    }
}

/// Upstream: `WarningsOnCreate`, `WarningsOnUpdate`.
fn warnings(set: &StatefulSet, old: Option<&StatefulSet>) -> Vec<String> {
    let mut warnings = Vec::new();
    let list = Path::SPEC.child(StatefulSetSpec::VOLUME_CLAIM_TEMPLATES);
    for (i, claim) in set.spec().volume_claim_templates().iter().enumerate() {
        let path = list.index(i);
        // kube-apiserver uses a different field path on update.
        let path = if old.is_some() { path.child("Spec") } else { path };
        claim_spec::warnings(claim.spec(), &path, &mut warnings);
    }

    if set.spec().revision_history_limit().is_some_and(|limit| limit < 0) {
        warnings.push(
            "spec.revisionHistoryLimit: a negative value retains all historical revisions; a value >= 0 is recommended"
                .to_owned(),
        );
    }
    warnings
}

/// Upstream: `ValidateStatefulSet`.
fn validate_create(set: &StatefulSet, context: &Context) -> Errors {
    let mut errors = Errors::new();
    validate_spec(set, None, context, &mut errors);
    errors
}

/// The spec fields that an update may not change, in the order of their errors.
const IMMUTABLE: [Name; 4] = [
    StatefulSetSpec::SELECTOR,
    StatefulSetSpec::VOLUME_CLAIM_TEMPLATES,
    StatefulSetSpec::SERVICE_NAME,
    StatefulSetSpec::POD_MANAGEMENT_POLICY,
];

/// Upstream: `ValidateStatefulSetUpdate`, `ValidateStatefulSetStatusUpdate`.
fn validate_update(new: &StatefulSet, old: &StatefulSet, context: &Context) -> Errors {
    let mut errors = Errors::new();
    if context.subresource == "status" {
        let status = new.status();
        workload::validate_collision_count(status.collision_count(), old.status().collision_count(), &mut errors);
        return errors;
    }

    validate_spec(new, Some(old), context, &mut errors);
    validate_immutable_fields(new.spec(), old.spec(), context.features, &mut errors);
    errors
}

/// Upstream: `ValidateStatefulSetStatus`.
fn validate_status(status: &StatefulSetStatus) -> Errors {
    let mut errors = Errors::new();
    let counters = [
        StatefulSetStatus::REPLICAS,
        StatefulSetStatus::READY_REPLICAS,
        StatefulSetStatus::CURRENT_REPLICAS,
        StatefulSetStatus::UPDATED_REPLICAS,
        StatefulSetStatus::AVAILABLE_REPLICAS,
        StatefulSetStatus::OBSERVED_GENERATION,
        StatefulSetStatus::COLLISION_COUNT,
    ];

    let capped = [
        StatefulSetStatus::READY_REPLICAS,
        StatefulSetStatus::CURRENT_REPLICAS,
        StatefulSetStatus::UPDATED_REPLICAS,
        StatefulSetStatus::AVAILABLE_REPLICAS,
    ];
    workload::validate_status_counters(status, &counters, &capped, &mut errors);
    workload::validate_available_replicas(status, "status.readyReplicas", &mut errors);
    errors
}

fn validate_immutable_fields(
    after: &StatefulSetSpec,
    before: &StatefulSetSpec,
    features: Features,
    errors: &mut Errors,
) {
    for key in IMMUTABLE.into_iter().filter(|key| !equal_field(after, before, *key)) {
        if !features.has(Change::STATEFUL_SET_IMMUTABLE_FIELDS) {
            let detail = "updates to statefulset spec for fields other than 'replicas', 'ordinals', 'template', 'updateStrategy', 'revisionHistoryLimit', 'persistentVolumeClaimRetentionPolicy' and 'minReadySeconds' are forbidden";
            return errors.push(FieldError::forbidden("spec", detail));
        }
        let value = after.as_sent(key);
        let rendered = match key {
            StatefulSetSpec::SELECTOR => internal::render("LabelSelector", value),
            StatefulSetSpec::VOLUME_CLAIM_TEMPLATES => {
                internal::render_list_in(features.release(), "PersistentVolumeClaim", value)
            }
            _ => quote(value.as_str().unwrap_or_default()),
        };
        errors.push(FieldError::invalid_rendered(Path::SPEC.child(key), &rendered, "field is immutable"));
    }
}

/// `serviceName` and the claim templates are immutable, so they are validated only on create. Upstream:
/// `ValidateStatefulSetSpec`.
fn validate_spec(set: &StatefulSet, old: Option<&StatefulSet>, context: &Context, errors: &mut Errors) {
    let spec = set.spec();
    let is_new = old.is_none();
    match spec.pod_management_policy() {
        "" => errors.push(FieldError::required(Path::SPEC.child(StatefulSetSpec::POD_MANAGEMENT_POLICY), "")),
        "OrderedReady" | "Parallel" => {}
        other => {
            let detail = "must be 'OrderedReady' or 'Parallel'";
            errors.push(FieldError::invalid_named(
                Path::SPEC.child(StatefulSetSpec::POD_MANAGEMENT_POLICY),
                &other.into(),
                detail,
            ));
        }
    }

    let may_recreate = context.features.enabled(Gate::StatefulSetRecreateStrategy)
        || old.is_some_and(|old| old.spec().update_strategy().r#type() == "Recreate");
    validate_update_strategy(spec.update_strategy(), may_recreate, errors);
    validate_retention_policy(spec.persistent_volume_claim_retention_policy(), errors);

    if is_new {
        let list = Path::SPEC.child(StatefulSetSpec::VOLUME_CLAIM_TEMPLATES);
        for (i, claim) in spec.volume_claim_templates().iter().enumerate() {
            let path = list.index(i);
            claim_spec::validate(claim.spec(), &path.child(PersistentVolumeClaim::SPEC), errors);
        }
    }

    non_negative(spec, StatefulSetSpec::REPLICAS, &Path::SPEC, errors);
    non_negative(spec, StatefulSetSpec::MIN_READY_SECONDS, &Path::SPEC, errors);
    non_negative(spec.ordinals(), StatefulSetOrdinals::START, &Path::SPEC.child(StatefulSetSpec::ORDINALS), errors);
    let service = spec.service_name();
    if is_new && !service.is_empty() {
        let messages = kuorum_schema::names::validate_dns1123_label(service);
        crate::validators::invalid_each(Path::SPEC.child(StatefulSetSpec::SERVICE_NAME), service, messages, errors);
    }

    workload::validate_selector(spec.selector(), "statefulset", errors);
    if !workload::report_invalid_selector(spec.selector(), "", errors) {
        workload::validate_template_labels(spec.selector(), spec.template(), errors);
        validate_template(spec, old.map(StatefulSet::spec), context, errors);
    }
    workload::validate_long_running(spec.template(), "StatefulSet", errors);
}

/// Upstream: `ValidatePodTemplateSpecForStatefulSet`.
fn validate_template(spec: &StatefulSetSpec, old: Option<&StatefulSetSpec>, context: &Context, errors: &mut Errors) {
    let options = context.pod_options(old.map(StatefulSetSpec::template));
    let path = Path::new("spec.template");
    let errors_of = |spec: &StatefulSetSpec| {
        let mut errors = Errors::new();
        validate::validate_template(PodTemplateSpec::of(&effective_pod_template(spec)), &options, &path, &mut errors);
        errors
    };

    // Early releases validated only the template's metadata, and what they stored must stay updatable.
    let mut found = errors_of(spec);
    if !found.is_empty() && old.is_none_or(|old| errors_of(old).is_empty()) {
        errors.append(&mut found);
    }
    validate::validate_template_metadata(spec.template(), &options, &path, errors);
}

/// Returns the template as the controller uses it: without hostname and subdomain, and with a volume per claim
/// template.
fn effective_pod_template(set: &StatefulSetSpec) -> Value {
    let mut template = set.template().to_value();
    let spec = PodTemplateSpec::of_mut(&mut template).spec_mut().or_insert();
    spec.hostname_mut().remove();
    spec.subdomain_mut().remove();

    if !set.volume_claim_templates().is_empty() {
        let names = set.volume_claim_templates().iter().map(|claim| claim.metadata().name());
        let mut claimed = HashSet::new();
        let mut volumes: Vec<Value> = names
            .filter(|name| claimed.insert(*name))
            .map(|name| {
                object!(Volume {
                    NAME: name,
                    PERSISTENT_VOLUME_CLAIM: PersistentVolumeClaimVolumeSource { CLAIM_NAME: name },
                })
            })
            .collect();

        volumes.extend(
            spec.volumes()
                .iter()
                .filter(|volume| !claimed.contains(volume.name()))
                .map(Volume::to_value),
        );
        spec.volumes_mut().set(volumes);
    }
    template
}

fn validate_update_strategy(strategy: &StatefulSetUpdateStrategy, may_recreate: bool, errors: &mut Errors) {
    let path = Path::SPEC.child(StatefulSetSpec::UPDATE_STRATEGY);
    let rolling = strategy.rolling_update();
    match (strategy.r#type(), may_recreate) {
        ("", _) => errors.push(FieldError::required(path, "")),
        ("OnDelete", _) | ("Recreate", true) => {
            if rolling.is_object() {
                let detail = "only allowed for updateStrategy 'RollingUpdate'";
                let rendered = crate::internal::render("RollingUpdateStatefulSetStrategy", rolling);
                errors.push(FieldError::invalid_rendered(
                    path.child(StatefulSetUpdateStrategy::ROLLING_UPDATE),
                    &rendered,
                    detail,
                ));
            }
        }
        ("RollingUpdate", _) => validate_rolling_update(rolling, errors),
        _ => {
            let rendered = crate::internal::render("StatefulSetUpdateStrategy", strategy);
            let detail = if may_recreate {
                "must be 'RollingUpdate', 'OnDelete', or 'Recreate'"
            } else {
                "must be 'RollingUpdate' or 'OnDelete'"
            };
            errors.push(FieldError::invalid_rendered(path, &rendered, detail));
        }
    }
}

/// Upstream: `validateRollingUpdateStatefulSet`.
fn validate_rolling_update(rolling: &RollingUpdateStatefulSetStrategy, errors: &mut Errors) {
    let path = Path::new("spec.updateStrategy.rollingUpdate");
    non_negative(rolling, RollingUpdateStatefulSetStrategy::PARTITION, &path, errors);
    let unavailable = rolling.max_unavailable();
    let path = path.child(RollingUpdateStatefulSetStrategy::MAX_UNAVAILABLE);
    validate_int_or_percent(unavailable, path, errors);
    if !unavailable.is_null() && int_or_percent_value(unavailable) == 0 {
        errors.push(FieldError::invalid_named(path, unavailable, "cannot be 0"));
    }
    validate_max_100_percent(unavailable, path, errors);
}

/// Upstream: `ValidatePersistentVolumeClaimRetentionPolicy`.
fn validate_retention_policy(policy: &StatefulSetPersistentVolumeClaimRetentionPolicy, errors: &mut Errors) {
    if policy.is_object() {
        let path = Path::SPEC.child(StatefulSetSpec::PERSISTENT_VOLUME_CLAIM_RETENTION_POLICY);
        for key in [
            StatefulSetPersistentVolumeClaimRetentionPolicy::WHEN_DELETED,
            StatefulSetPersistentVolumeClaimRetentionPolicy::WHEN_SCALED,
        ] {
            crate::validators::one_of(policy, key, &["Retain", "Delete"], &path, errors);
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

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
            default_spec(StatefulSet::of_mut(&mut set));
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
            default_spec(StatefulSet::of_mut(&mut set));
            set
        };

        let fields = |errors: Errors| errors.into_iter().map(|error| error.field).collect::<Vec<_>>();
        let good = set("a", "ReadWriteOnce");
        let bad = set("A", "No");
        let modes = "spec.volumeClaimTemplates[0].spec.accessModes";
        assert_eq!(fields(validate_create(StatefulSet::of(&good), &Context::default())), [""; 0]);
        assert_eq!(fields(validate_create(StatefulSet::of(&bad), &Context::default())), [modes, "spec.serviceName"]);
        assert_eq!(
            fields(validate_update(StatefulSet::of(&bad), StatefulSet::of(&good), &Context::default())),
            ["spec"]
        );
    }
}
