//! Resource descriptors for resource.k8s.io/v1alpha3. No gate hides its kinds, so that their objects can be deleted
//! after a feature has been turned off.

mod pool_status;

use kuorum_schema::features::Release;
use kuorum_schema::value::name::{DEVICE_CLASS_NAME, DEVICE_SELECTOR, SELECTORS, SPEC};

use super::resource_v1::{self, TAINT_RULE_STORED_AS_BETA};
use crate::descriptor::{ResourceDescriptor, Subresource, deprecated_version};
use crate::hooks::Hooks;
use crate::stash::{self, FieldPath};

const VERSION: &str = "v1alpha3";

pub const KINDS: &[ResourceDescriptor] = &[TAINT_RULE, POOL_STATUS_REQUEST];

/// The fields of a DeviceTaintRule that 1.35 removed.
const REMOVED: &[FieldPath] = &[&[SPEC, DEVICE_SELECTOR, DEVICE_CLASS_NAME], &[SPEC, DEVICE_SELECTOR, SELECTORS]];

const TAINT_RULE: ResourceDescriptor = ResourceDescriptor {
    subresources: &[],
    unconditional_update: true,
    return_deleted_object: true,
    hooks: Hooks {
        from_storage: Some(|rule| stash::restore(rule, REMOVED)),
        to_storage: Some(|rule| stash::hide(rule, REMOVED)),
        hidden_annotation: Some(stash::ANNOTATION),
        ..resource_v1::TAINT_RULE.hooks
    },
    changes: &[(Release::new(35), adopt_fields_of_v1), TAINT_RULE_STORED_AS_BETA],
    ..deprecated_version!(
        kept resource_v1::TAINT_RULE.in_version(VERSION),
        "resource.k8s.io/v1alpha3 DeviceTaintRule",
        36,
        39
    )
};

const POOL_STATUS_REQUEST: ResourceDescriptor = ResourceDescriptor {
    group: "resource.k8s.io",
    version: VERSION,
    kind: "ResourcePoolStatusRequest",
    plural: "resourcepoolstatusrequests",
    singular: "resourcepoolstatusrequest",
    since: Release::new(36),
    until: Some(Release::new(41)),
    subresources: &[Subresource::STATUS],
    unconditional_update: false,
    return_deleted_object: true,
    hooks: pool_status::HOOKS,
    declarative: true,
    ..ResourceDescriptor::CLUSTER
};

fn adopt_fields_of_v1(rules: &mut ResourceDescriptor) {
    rules.subresources = resource_v1::TAINT_RULE.subresources;
    rules.hooks = resource_v1::TAINT_RULE.hooks;
}

#[cfg(test)]
mod tests {
    use kuorum_schema::features::Features;
    use kuorum_schema::{Value, json};

    use super::*;
    use crate::hooks::Context;

    fn under(minor: u8) -> (ResourceDescriptor, Context<'static>) {
        let features = Features::defaults(Release::new(minor));
        (TAINT_RULE.under(features), Context { features, now: "now", ..Context::default() })
    }

    fn rule(selector: Value, effect: &str) -> Value {
        let taint = json!({"key": "k", "effect": effect, "timeAdded": "before"});
        json!({"metadata": {"name": "a"}, "spec": {"deviceSelector": selector, "taint": taint}})
    }

    #[test]
    fn a_taint_rule_follows_the_release() {
        for (minor, has_status, errors, time) in
            [(34, false, 1, "before"), (35, true, 0, "before"), (36, true, 0, "now")]
        {
            let (rules, context) = under(minor);
            let mut new = rule(json!({}), "None");
            rules.hooks.prepare_update.unwrap()(&mut new, &rule(json!({}), "NoSchedule"), &context);
            assert_eq!(rules.has_status(), has_status, "1.{minor}");
            assert_eq!(rules.hooks.validate_create.unwrap()(&new, &context).len(), errors, "1.{minor}");
            assert_eq!(new["spec"]["taint"]["timeAdded"].as_str(), Some(time), "1.{minor}");
        }
    }

    #[test]
    fn the_selector_of_1_34_is_validated_and_survives_storage() {
        let (rules, context) = under(34);
        let sent = rule(json!({"deviceClassName": "!", "selectors": [{"cel": {"expression": "1"}}]}), "NoSchedule");
        let errors = rules.hooks.validate_create.unwrap()(&sent, &context);
        let fields: Vec<&str> = errors.iter().map(|error| error.field.as_str()).collect();
        assert_eq!(fields, ["spec.deviceSelector.deviceClassName", "spec.deviceSelector.selectors[0].cel.expression"]);

        let mut stored = sent.clone();
        rules.hooks.to_storage.unwrap()(&mut stored);
        assert_eq!(stored["spec"]["deviceSelector"], json!({}));
        rules.hooks.from_storage.unwrap()(&mut stored);
        assert_eq!(stored, sent);
    }
}
