//! Defaulting, validation and table printer for CSIDriver.

use std::collections::HashSet;

use kuorum_schema::Value;
use kuorum_schema::api::Items;
use kuorum_schema::api::storage_v1::{CSIDriver, CSIDriverSpec, TokenRequest};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::value::ToValue;

use crate::descriptor::ResourceDescriptor;
use crate::equality::{equal, equal_field};
use crate::field::{Errors, FieldError};
use crate::hooks::Hooks;
use crate::path::Path;
use crate::table::{self, AGE, NAME, TablePrinter};

pub const HOOKS: Hooks<CSIDriver> = Hooks {
    default: Some(default),
    keeps_generation: true,
    desired_state_changed: Some(desired_state_changed),
    warnings: Some(warnings),
    validate_create: Some(|driver, _| validate(driver)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    table: Some(TABLE),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.storage.v1.CSIDriverSpec";

const TABLE: TablePrinter<CSIDriver> = TablePrinter::new(
    &[
        NAME,
        table::field("AttachRequired", "boolean", SPEC, "attachRequired"),
        table::field("PodInfoOnMount", "boolean", SPEC, "podInfoOnMount"),
        table::field("StorageCapacity", "boolean", SPEC, "storageCapacity"),
        table::field("TokenRequests", "string", SPEC, "tokenRequests"),
        table::field("RequiresRepublish", "boolean", SPEC, "requiresRepublish"),
        table::field("Modes", "string", SPEC, "volumeLifecycleModes"),
        AGE,
    ],
    |driver, now| {
        let spec = driver.spec();
        let modes = table::join(spec.volume_lifecycle_modes().iter());
        let audiences = table::join(spec.token_requests().iter().map(|t| t.audience()));
        let audiences: Value = if spec.token_requests().is_empty() {
            "<unset>".into()
        } else {
            audiences.into()
        };

        vec![
            table::name(driver),
            spec.attach_required().unwrap_or(true).into(),
            spec.pod_info_on_mount().unwrap_or(false).into(),
            spec.storage_capacity().unwrap_or(false).into(),
            audiences,
            spec.requires_republish().unwrap_or(false).into(),
            table::or_none(&modes),
            table::age(driver, now),
        ]
    },
);

/// Upstream: `SetDefaults_CSIDriver`.
fn default(driver: &mut CSIDriver) {
    let spec = driver.spec_mut().or_insert();
    spec.attach_required_mut().set_default(true);
    spec.pod_info_on_mount_mut().set_default(false);
    spec.storage_capacity_mut().set_default(false);
    spec.requires_republish_mut().set_default(false);
    spec.se_linux_mount_mut().set_default(false);
    spec.fs_group_policy_mut().set_default("ReadWriteOnceWithFSType");
    spec.volume_lifecycle_modes_mut().set_default(vec!["Persistent"]);
}

pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if features.enabled(Gate::VolumeLimitScaling) && features.has(Change::CSI_DRIVER_PREVENTS_SCHEDULING) {
        descriptor.hooks.default = Some(|driver| {
            let driver = CSIDriver::of_mut(driver);
            default(driver);
            driver
                .spec_mut()
                .or_insert()
                .prevent_pod_scheduling_if_missing_mut()
                .set_default(false);
        });
    }
}

/// A driver that was stored while `VolumeLimitScaling` was off lacks its default, and gaining it is not a change.
fn desired_state_changed(new: &CSIDriver, old: &CSIDriver) -> bool {
    let [new, old] = [new, old].map(|driver| {
        let mut spec = driver.spec().to_value();
        CSIDriverSpec::of_mut(&mut spec)
            .prevent_pod_scheduling_if_missing_mut()
            .set_default(false);
        spec
    });
    !equal(CSIDriverSpec::of(&new), CSIDriverSpec::of(&old))
}

fn warnings(new: &CSIDriver, old: Option<&CSIDriver>) -> Vec<String> {
    let spec = new.spec();
    let other_requests = !spec.token_requests().is_empty()
        && old.is_none_or(|old| !equal_field(spec, old.spec(), CSIDriverSpec::TOKEN_REQUESTS));
    if other_requests && spec.service_account_token_in_secrets().is_none() {
        vec![
            "spec.serviceAccountTokenInSecrets is unset; if supported by this CSI driver, set to true to prevent possible logging of tokens in volume attributes".to_owned(),
        ]
    } else {
        Vec::new()
    }
}

/// Minimum for `nodeAllocatableUpdatePeriodSeconds`.
const UPDATE_SECONDS_MIN: i64 = 10;
/// Bounds for a token's lifetime, in seconds.
const TOKEN_SECONDS_MIN: i64 = 600;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;

/// Upstream: `validateCSIDriverSpec`.
fn validate(driver: &CSIDriver) -> Errors {
    let mut errors = Errors::new();
    let spec = driver.spec();
    let path = Path::SPEC;
    let policies = ["File", "None", "ReadWriteOnceWithFSType"];
    crate::validators::optional_one_of(spec, CSIDriverSpec::FS_GROUP_POLICY, &policies, &path, &mut errors);
    validate_token_requests(spec.token_requests(), &path.child(CSIDriverSpec::TOKEN_REQUESTS), &mut errors);

    for mode in spec.volume_lifecycle_modes() {
        if mode != "Persistent" && mode != "Ephemeral" {
            let supported = ["Persistent", "Ephemeral"];
            errors.push(FieldError::not_supported(
                path.child(CSIDriverSpec::VOLUME_LIFECYCLE_MODES),
                &mode.into(),
                &supported,
            ));
        }
    }

    if let Some(seconds) = spec.node_allocatable_update_period_seconds()
        && seconds < UPDATE_SECONDS_MIN
    {
        let detail = format!("must be greater than or equal to {UPDATE_SECONDS_MIN} seconds");
        errors.push(FieldError::invalid(
            path.child(CSIDriverSpec::NODE_ALLOCATABLE_UPDATE_PERIOD_SECONDS),
            &seconds.into(),
            &detail,
        ));
    }

    if let Some(in_secrets) = spec.service_account_token_in_secrets()
        && spec.token_requests().is_empty()
    {
        let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        errors.push(FieldError::invalid(
            path.child(CSIDriverSpec::SERVICE_ACCOUNT_TOKEN_IN_SECRETS),
            &in_secrets.into(),
            detail,
        ));
    }
    errors
}

/// Upstream: `validateTokenRequests`.
fn validate_token_requests(requests: Items<&TokenRequest>, list: &Path, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (i, request) in requests.iter().enumerate() {
        let path = list.index(i);
        let audience = request.audience();
        if !seen.insert(audience) {
            errors.push(FieldError::duplicate(path.child(TokenRequest::AUDIENCE), &audience.into()));
            continue;
        }
        let Some(seconds) = request.expiration_seconds() else { continue };

        let detail = match seconds {
            ..TOKEN_SECONDS_MIN => "may not specify a duration less than 10 minutes",
            TOKEN_SECONDS_MIN..=TOKEN_SECONDS_MAX => continue,
            _ => "may not specify a duration larger than 2^32 seconds",
        };
        errors.push(FieldError::invalid(path.child(TokenRequest::EXPIRATION_SECONDS), &seconds.into(), detail));
    }
}

/// Upstream: `ValidateCSIDriverUpdate`.
fn validate_update(new: &CSIDriver, old: &CSIDriver) -> Errors {
    let mut errors = validate(new);
    for key in [CSIDriverSpec::ATTACH_REQUIRED, CSIDriverSpec::VOLUME_LIFECYCLE_MODES] {
        let after = &new.spec()[key];
        let before = &old.spec()[key];
        if after != before {
            errors.push(FieldError::invalid(Path::SPEC.child(key), after, "field is immutable"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;
    use kuorum_schema::json;

    #[test]
    fn changed_token_requests_produce_a_warning() {
        let driver = |audience: &str| json!({"spec": {"tokenRequests": [{"audience": audience}]}});
        let a = driver("a");
        let b = driver("b");
        for (new, old, count) in [(&a, None, 1), (&a, Some(&a), 0), (&a, Some(&b), 1), (&json!({}), Some(&b), 0)] {
            assert_eq!(warnings(CSIDriver::of(new), old.map(CSIDriver::of)).len(), count, "{new} {old:?}");
        }
    }

    #[test]
    fn volume_limit_scaling_adds_a_default_that_is_not_a_change() {
        let mut old = json!({});
        default(CSIDriver::of_mut(&mut old));
        for (enabled, expected) in [(false, Value::Null), (true, false.into())] {
            let mut descriptor = ResourceDescriptor {
                hooks: crate::hooks::untyped!(HOOKS),
                adapt: Some(adapt),
                ..ResourceDescriptor::NAMESPACED
            };
            adapt(&mut descriptor, Features::default().with(Gate::VolumeLimitScaling, enabled));

            let mut driver = old.clone();
            descriptor.hooks.default.unwrap()(&mut driver);
            assert_eq!(driver["spec"]["preventPodSchedulingIfMissing"], expected);
            assert!(!desired_state_changed(CSIDriver::of(&driver), CSIDriver::of(&old)));
        }
    }
}
