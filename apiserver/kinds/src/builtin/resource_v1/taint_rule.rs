//! Strategy hooks, validation and table printer for DeviceTaintRule.

use kuorum_schema::api::Items;
use kuorum_schema::api::resource_v1::{DeviceTaintRule, DeviceTaintSelector};
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::names::{validate_dns1123_label, validate_dns1123_subdomain};
use kuorum_schema::value::name::{DEVICE_CLASS_NAME, SELECTORS};

use super::devices::validate_taint;
use super::names::{validate_driver_name, validate_pool_name};
use super::validate::{effects, validate_selectors};
use crate::field::{Errors, FieldError};
use crate::hooks::{Context, Hooks};
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};
use crate::validators::invalid_each;

const CONDITIONS_MAX: usize = 8;

pub const HOOKS: Hooks<DeviceTaintRule> = Hooks {
    default_times: Some(|rule, now| set_time_added(rule, None, now)),
    // Admission may have removed the time.
    prepare_create: Some(|rule, context| set_time_added(rule, None, context.now)),
    prepare_update: Some(prepare_update),
    validate_create: Some(|rule, context| validate_spec(rule, None, context.features)),
    validate_update: Some(|new, old, context| match context.subresource {
        "status" => validate_status(new, context),
        _ => validate_spec(new, Some(old), context.features),
    }),
    warnings: Some(|rule, _| warnings(rule)),
    table: Some(TABLE),
    ..Hooks::NONE
};

const TAINT: &str = "io.k8s.api.resource.v1.DeviceTaint";

const TABLE: TablePrinter<DeviceTaintRule> = TablePrinter::new(
    &[
        NAME,
        table::field("Key", "string", TAINT, "key"),
        table::field("Value", "string", TAINT, "value"),
        table::field("Effect", "string", TAINT, "effect"),
        table::field("TimeAdded", "string", TAINT, "timeAdded"),
        AGE,
    ],
    |rule, now| {
        let taint = rule.spec().taint();
        vec![
            table::name(rule),
            taint.key().into(),
            taint.value().into(),
            taint.effect().into(),
            taint
                .time_added()
                .map(|added| table::since(added, now))
                .unwrap_or_default()
                .into(),
            table::age(rule, now),
        ]
    },
);

fn prepare_update(new: &mut DeviceTaintRule, old: &DeviceTaintRule, context: &Context) {
    match context.subresource {
        "status" => crate::metadata::reset_for_status(new, old),
        _ if !context.features.has(Change::TAINT_EFFECT_RESETS_TIME) => set_time_added(new, None, context.now),
        _ => set_time_added(new, Some(old), context.now),
    }
}

/// Tolerations count from `timeAdded`, so a new effect resets it unless the request sets another time.
fn set_time_added(rule: &mut DeviceTaintRule, old: Option<&DeviceTaintRule>, now: &str) {
    let taint = rule.spec_mut().or_insert().taint_mut().or_insert();
    let old = old.map(|old| old.spec().taint());
    let is_stale = old.is_some_and(|old| old.effect() != taint.effect() && old.time_added() == taint.time_added());
    if is_stale || taint.time_added().is_none() {
        taint.time_added_mut().set(now);
    }
}

/// Upstream: `warningsForDeviceTaintRule`.
fn warnings(rule: &DeviceTaintRule) -> Vec<String> {
    let is_empty = rule
        .spec()
        .device_selector()
        .as_object()
        .is_some_and(|fields| fields.is_empty());
    let warning = "spec.deviceSelector: an empty selector matches every device from every driver in the cluster; set \
                   `all: true` to make this explicit and silence this warning";
    is_empty.then(|| warning.to_owned()).into_iter().collect()
}

/// Upstream: `validateDeviceTaintRuleSpec`.
fn validate_spec(rule: &DeviceTaintRule, old: Option<&DeviceTaintRule>, features: Features) -> Errors {
    let mut errors = Errors::new();
    let selector = rule.spec().device_selector();
    let path = Path::new("spec.deviceSelector");
    // Only the v1alpha3 of 1.34 selects by class and by expressions.
    if let Some(class) = selector[DEVICE_CLASS_NAME].as_str() {
        invalid_each(path.child(DEVICE_CLASS_NAME), class, validate_dns1123_subdomain(class), &mut errors);
    }
    if let Some(driver) = selector.driver() {
        validate_driver_name(driver, &path.child(DeviceTaintSelector::DRIVER), &mut errors);
    }

    if let Some(pool) = selector.pool() {
        validate_pool_name(pool, &path.child(DeviceTaintSelector::POOL), &mut errors);
    }
    if let Some(device) = selector.device() {
        invalid_each(path.child(DeviceTaintSelector::DEVICE), device, validate_dns1123_label(device), &mut errors);
    }
    if old.is_none_or(|old| old.spec().device_selector()[SELECTORS] != selector[SELECTORS]) {
        validate_selectors(Items::of(&selector[SELECTORS]), features, &path, &mut errors);
    }

    // Unknown effects are tolerated since the release that first added one.
    let old = match old {
        Some(old) if features.has(Change::TAINT_EFFECT_NONE) => Some(old.spec().taint()),
        _ => None,
    };
    validate_taint(rule.spec().taint(), old, effects(features), &Path::new("spec.taint"), &mut errors);
    errors
}

/// Upstream: `ValidateDeviceTaintRuleStatusUpdate`.
fn validate_status(rule: &DeviceTaintRule, context: &Context) -> Errors {
    let mut errors = Errors::new();
    let conditions = rule.status().conditions();
    let path = Path::new("status.conditions");
    crate::conditions::validate(conditions, &path, context.features, &mut errors);
    if conditions.len() > CONDITIONS_MAX {
        errors.push(FieldError::too_many(path, conditions.len(), CONDITIONS_MAX));
    }
    errors
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use super::*;

    fn fields(errors: &Errors) -> Vec<&str> {
        errors.iter().map(|error| error.field.as_str()).collect()
    }

    #[test]
    fn a_new_effect_resets_the_time() {
        let rule = |effect: &str, time: Option<&str>| json!({"spec": {"taint": {"effect": effect, "timeAdded": time}}});
        for (effect, sent, expected) in [
            ("None", Some("before"), "before"),
            ("None", None, "now"),
            ("NoExecute", Some("before"), "now"),
            ("NoExecute", Some("chosen"), "chosen"),
        ] {
            let mut new = rule(effect, sent);
            prepare_update(
                DeviceTaintRule::of_mut(&mut new),
                DeviceTaintRule::of(&rule("None", Some("before"))),
                &Context { now: "now", ..Context::default() },
            );
            assert_eq!(new, rule(effect, Some(expected)), "{sent:?}");
        }
    }

    #[test]
    fn selector_and_taint_are_validated() {
        let selector = json!({"driver": "", "pool": "a//b", "device": "a.b"});
        let rule =
            json!({"spec": {"deviceSelector": selector, "taint": {"key": "k", "value": "!", "effect": "Future"}}});
        let rule = DeviceTaintRule::of(&rule);
        let expected = [
            "spec.deviceSelector.driver",
            "spec.deviceSelector.pool",
            "spec.deviceSelector.device",
            "spec.taint.value",
            "spec.taint.effect",
        ];
        assert_eq!(fields(&validate_spec(rule, None, Features::default())), expected);
        assert_eq!(fields(&validate_spec(rule, Some(rule), Features::default())), expected[..4]);
    }

    #[test]
    fn conditions_are_limited() {
        let condition = |i: usize| json!({"type": format!("T{i}"), "status": "True", "reason": "R", "lastTransitionTime": "2026-01-01T00:00:00Z"});
        for (count, expected) in [(CONDITIONS_MAX, &[][..]), (CONDITIONS_MAX + 1, &["status.conditions"])] {
            let rule = json!({"status": {"conditions": (0..count).map(condition).collect::<Vec<_>>()}});
            assert_eq!(fields(&validate_status(DeviceTaintRule::of(&rule), &Context::default())), expected);
        }
    }
}
