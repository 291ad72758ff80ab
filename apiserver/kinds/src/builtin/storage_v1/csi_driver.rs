//! Defaulting, validation, strategy hooks and table printer for CSIDriver.

use std::collections::HashSet;

use kuorum_schema::{Value, json};

use crate::field::{Errors, FieldError};
use crate::hooks::{Hooks, TablePrinter};
use crate::path::Path;
use crate::table::{self, AGE, NAME};
use crate::value::{child, equal, existing, flag, get, int, is_set, items, remove, set, set_default, text};

pub const HOOKS: Hooks = Hooks {
    default: Some(default),
    prepare_create: Some(|driver, _| drop_disabled(driver, None)),
    prepare_update: Some(|new, old, _| drop_disabled(new, Some(old))),
    first_generation: 0,
    desired_state_changed: Some(|new, old| !equal(get(new, "spec"), get(old, "spec"))),
    warnings: Some(warnings),
    validate_create: Some(|driver, _| validate(driver)),
    validate_update: Some(|new, old, _| validate_update(new, old)),
    table: Some(TABLE),
    ..Hooks::NONE
};

const SPEC: &str = "io.k8s.api.storage.v1.CSIDriverSpec";

const TABLE: TablePrinter = TablePrinter::new(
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
        let modes = table::join(items(driver, "spec.volumeLifecycleModes").iter().filter_map(Value::as_str));
        let audiences = table::join(items(driver, "spec.tokenRequests").iter().map(|t| text(t, "audience")));
        let audiences: Value = if is_set(driver, "spec.tokenRequests") { audiences.into() } else { "<unset>".into() };
        vec![
            table::name(driver),
            get(driver, "spec.attachRequired").as_bool().unwrap_or(true).into(),
            flag(driver, "spec.podInfoOnMount").into(),
            flag(driver, "spec.storageCapacity").into(),
            audiences,
            flag(driver, "spec.requiresRepublish").into(),
            table::or_none(&modes),
            table::age(driver, now),
        ]
    },
);

/// Upstream: `SetDefaults_CSIDriver`.
fn default(driver: &mut Value) {
    let Some(spec) = child(driver, "spec") else { return };
    set_default(spec, "attachRequired", true);
    for field in ["podInfoOnMount", "storageCapacity", "requiresRepublish", "seLinuxMount"] {
        set_default(spec, field, false);
    }
    set_default(spec, "fsGroupPolicy", "ReadWriteOnceWithFSType");
    if !is_set(spec, "volumeLifecycleModes") {
        set(spec, "volumeLifecycleModes", json!(["Persistent"]));
    }
}

/// Drops a field whose feature gate is off, unless the old object already has it.
fn drop_disabled(driver: &mut Value, old: Option<&Value>) {
    const FIELD: &str = "preventPodSchedulingIfMissing";
    if old.is_none_or(|old| get(get(old, "spec"), FIELD).is_null())
        && let Some(spec) = existing(driver, "spec")
    {
        remove(spec, FIELD);
    }
}

fn warnings(new: &Value, old: Option<&Value>) -> Vec<String> {
    const REQUESTS: &str = "spec.tokenRequests";
    let other_requests = is_set(new, REQUESTS) && old.is_none_or(|old| !equal(get(new, REQUESTS), get(old, REQUESTS)));
    if other_requests && get(new, "spec.serviceAccountTokenInSecrets").is_null() {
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
fn validate(driver: &Value) -> Errors {
    let mut errors = Errors::new();
    let spec = get(driver, "spec");
    let path = Path::new("spec");
    let policies = ["File", "None", "ReadWriteOnceWithFSType"];
    crate::validators::optional_one_of(spec, "fsGroupPolicy", &policies, &path, &mut errors);
    validate_token_requests(items(spec, "tokenRequests"), &path.child("tokenRequests"), &mut errors);
    for mode in items(spec, "volumeLifecycleModes") {
        if mode != "Persistent" && mode != "Ephemeral" {
            let supported = ["Persistent", "Ephemeral"];
            errors.push(FieldError::not_supported(path.child("volumeLifecycleModes"), mode, &supported));
        }
    }
    if let Some(seconds) = int(spec, "nodeAllocatableUpdatePeriodSeconds")
        && seconds < UPDATE_SECONDS_MIN
    {
        let detail = format!("must be greater than or equal to {UPDATE_SECONDS_MIN} seconds");
        errors.push(FieldError::invalid(path.child("nodeAllocatableUpdatePeriodSeconds"), &seconds.into(), &detail));
    }
    let in_secrets = get(spec, "serviceAccountTokenInSecrets");
    if !in_secrets.is_null() && !is_set(spec, "tokenRequests") {
        let detail = "serviceAccountTokenInSecrets is set but no tokenRequests are specified";
        errors.push(FieldError::invalid(path.child("serviceAccountTokenInSecrets"), in_secrets, detail));
    }
    errors
}

/// Upstream: `validateTokenRequests`.
fn validate_token_requests(requests: &[Value], list: &Path, errors: &mut Errors) {
    let mut seen = HashSet::new();
    for (i, request) in requests.iter().enumerate() {
        let path = list.index(i);
        let audience = text(request, "audience");
        if !seen.insert(audience) {
            errors.push(FieldError::duplicate(path.child("audience"), &audience.into()));
            continue;
        }
        let Some(seconds) = int(request, "expirationSeconds") else { continue };
        let detail = match seconds {
            ..TOKEN_SECONDS_MIN => "may not specify a duration less than 10 minutes",
            TOKEN_SECONDS_MIN..=TOKEN_SECONDS_MAX => continue,
            _ => "may not specify a duration larger than 2^32 seconds",
        };
        errors.push(FieldError::invalid(path.child("expirationSeconds"), &seconds.into(), detail));
    }
}

/// Upstream: `ValidateCSIDriverUpdate`.
fn validate_update(new: &Value, old: &Value) -> Errors {
    let mut errors = validate(new);
    // `attachedRequired` is kube-apiserver's misspelling.
    for (reported_field, key) in
        [("attachedRequired", "attachRequired"), ("volumeLifecycleModes", "volumeLifecycleModes")]
    {
        let (after, before) = (get(get(new, "spec"), key), get(get(old, "spec"), key));
        if after != before {
            errors.push(FieldError::invalid(format!("spec.{reported_field}"), after, "field is immutable"));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_token_requests_produce_a_warning() {
        let driver = |audience: &str| json!({"spec": {"tokenRequests": [{"audience": audience}]}});
        let (a, b) = (driver("a"), driver("b"));
        for (new, old, count) in [(&a, None, 1), (&a, Some(&a), 0), (&a, Some(&b), 1), (&json!({}), Some(&b), 0)] {
            assert_eq!(warnings(new, old).len(), count, "{new} {old:?}");
        }
    }

    #[test]
    fn disabled_field_is_kept_if_already_set() {
        let with = json!({"spec": {"preventPodSchedulingIfMissing": true}});
        for (old, kept) in [(None, false), (Some(json!({"spec": {}})), false), (Some(with.clone()), true)] {
            let mut driver = with.clone();
            drop_disabled(&mut driver, old.as_ref());
            assert_eq!(is_set(&driver, "spec"), kept, "{old:?}");
        }
    }
}
