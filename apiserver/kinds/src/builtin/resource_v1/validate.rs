//! Validation of ResourceClaim, ResourceClaimTemplate and DeviceClass. Upstream: `pkg/apis/resource/validation`.

use kuorum_cel::device_selector;
use kuorum_schema::Value;
use kuorum_schema::api::resource_v1::{
    CELDeviceSelector, DeviceClaim, DeviceClass, DeviceClassSpec, DeviceConstraint, DeviceRequest, DeviceSelector,
    DeviceSubRequest, DeviceToleration, ExactDeviceRequest, OpaqueDeviceConfiguration, ResourceClaimSpec,
    ResourceClaimTemplate, ResourceClaimTemplateSpec,
};
use kuorum_schema::api::{FromValue, Items};
use kuorum_schema::changes::Change;
use kuorum_schema::codec::size_as_sent;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::names;
use kuorum_schema::value::name;

use super::derived_attributes::{Derivations, RequestName};
use super::names::{validate_driver_name, validate_fully_qualified_name};
use crate::equality::equal_field;
use crate::field::{Errors, FieldError};
use crate::metadata;
use crate::path::Path;
use crate::pod_template::validate::is_extended_resource;
use crate::validators::{invalid_each, one_of, required};

const LIST_MAX: usize = 32;
const SUBREQUESTS_MAX: usize = 8;
const EXPRESSION_MAX: usize = 10 * 1024;
const EXPRESSION_COST_MAX: u64 = 1_000_000;
const RAW_BYTES_MAX: usize = 10 * 1024;
const REFERENCE: &str =
    "must be the name of a request in the claim or the name of a request and a subrequest separated by '/'";

/// Rejects a list longer than `max`. Otherwise applies `rule` to each item. Upstream: `validateSlice`.
pub fn validate_list<'a, T: FromValue<'a>>(
    list: Items<'a, T>,
    max: usize,
    path: &Path,
    errors: &mut Errors,
    mut rule: impl FnMut(T, &Path, &mut Errors),
) {
    if list.len() > max {
        errors.push(FieldError::too_many(path, list.len(), max));
        return;
    }
    for (i, item) in list.iter().enumerate() {
        rule(item, &path.index(i), errors);
    }
}

/// Like [`validate_list`], but also rejects duplicate names. Upstream: `validateSet`.
pub fn validate_set<'a, T: FromValue<'a>>(
    list: Items<'a, T>,
    max: usize,
    name: fn(&Value) -> Option<&str>,
    path: &Path,
    errors: &mut Errors,
    rule: impl FnMut(T, &Path, &mut Errors),
) {
    validate_list(list, max, path, errors, rule);
    let list = list.as_slice();
    if list.len() > max {
        return;
    }

    for (i, item) in list.iter().enumerate() {
        let key = name(item).unwrap_or_default();
        if list[..i].iter().any(|earlier| name(earlier).unwrap_or_default() == key) {
            errors.push(FieldError::duplicate(path.index(i), &key.into()));
        }
    }
}

pub fn by_name(item: &Value) -> Option<&str> {
    item[name::NAME].as_str()
}

/// Upstream: `validateResourceClaimSpec`.
pub fn validate_claim_spec(spec: &ResourceClaimSpec, features: Features, path: &Path, errors: &mut Errors) {
    let devices = spec.devices();
    let path = path.child(ResourceClaimSpec::DEVICES);
    let request_exists = |name: &str| has_request(devices.requests(), name);
    let mut derived = Derivations::new(devices, features);
    validate_set(
        devices.requests(),
        LIST_MAX,
        by_name,
        &path.child(DeviceClaim::REQUESTS),
        errors,
        |request, path, errors| {
            validate_request(request, &mut derived, features, path, errors);
        },
    );

    validate_list(
        devices.constraints(),
        LIST_MAX,
        &path.child(DeviceClaim::CONSTRAINTS),
        errors,
        |item, path, errors| {
            validate_request_refs(item.requests(), &request_exists, path, errors);
            let attributes =
                [("matchAttribute", item.match_attribute()), ("distinctAttribute", item.distinct_attribute())];

            match attributes.into_iter().find_map(|(key, attribute)| Some((key, attribute?))) {
                Some((key, attribute)) => validate_fully_qualified_name(attribute, features, &path.child(key), errors),
                None if !features.enabled(Gate::DRAConsumableCapacity) => {
                    errors.push(FieldError::required(path.child(DeviceConstraint::MATCH_ATTRIBUTE), ""));
                }
                None => {
                    let detail = "exactly one of \"matchAttribute\" or \"distinctAttribute\" is required, but multiple \
                              fields are set";
                    errors.push(FieldError::required(path, detail));
                }
            }
        },
    );

    validate_list(devices.config(), LIST_MAX, &path.child(DeviceClaim::CONFIG), errors, |item, path, errors| {
        validate_request_refs(item.requests(), &request_exists, path, errors);
        validate_configuration(item.opaque(), path, errors);
    });
    derived.validate_total_cost(&path, errors);
}

/// Returns whether `name` is a request or a `request/subrequest` in `requests`.
pub fn has_request(requests: Items<&DeviceRequest>, name: &str) -> bool {
    let (main, sub) = name.split_once('/').map_or((name, None), |(main, sub)| (main, Some(sub)));
    // Of several requests with one name, the last counts.
    requests
        .iter()
        .rfind(|request| request.name() == main)
        .is_some_and(|request| sub.is_none_or(|sub| request.first_available().iter().any(|inner| inner.name() == sub)))
}

pub fn validate_request_refs(
    names: Items<&str>,
    request_exists: &dyn Fn(&str) -> bool,
    path: &Path,
    errors: &mut Errors,
) {
    validate_set(names, LIST_MAX, Value::as_str, &path.child("requests"), errors, |name, path, errors| {
        validate_request_ref(name, request_exists, path, errors);
    });
}

/// Upstream: `validateRequestNameRef`.
pub fn validate_request_ref(name: &str, request_exists: &dyn Fn(&str) -> bool, path: &Path, errors: &mut Errors) {
    let is_well_formed = name.matches('/').count() < 2;
    if is_well_formed {
        for part in name.split('/') {
            invalid_each(*path, part, names::validate_dns1123_label(part), errors);
        }
    }

    if !is_well_formed || !request_exists(name) {
        errors.push(FieldError::invalid(path, &name.into(), REFERENCE));
    }
}

/// Upstream: `validateDeviceRequest`.
fn validate_request(
    request: &DeviceRequest,
    derived: &mut Derivations,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    const ONE_OF: &str = "exactly one of `exactly` or `firstAvailable` is required";
    let name = request.name();
    let alternatives = request.first_available();
    let exactly = request.exactly();
    invalid_each(path.child(DeviceRequest::NAME), name, names::validate_dns1123_label(name), errors);

    let is_ambiguous = exactly.is_object() && !alternatives.is_empty();
    if !is_ambiguous || !features.has(Change::SHORT_CIRCUIT_VALIDATION) {
        let list = path.child(DeviceRequest::FIRST_AVAILABLE);
        validate_set(alternatives, SUBREQUESTS_MAX, by_name, &list, errors, |item, path, errors| {
            let inner = item.name();
            invalid_each(path.child(DeviceSubRequest::NAME), inner, names::validate_dns1123_label(inner), errors);
            validate_exact_request(ExactDeviceRequest::of(item), (name, Some(inner)), derived, features, path, errors);
        });

        if exactly.is_object() {
            validate_exact_request(
                exactly,
                (name, None),
                derived,
                features,
                &path.child(DeviceRequest::EXACTLY),
                errors,
            );
        }
    }

    if is_ambiguous {
        errors.push(FieldError::invalid(path, &Value::Null, &format!("{ONE_OF}, but multiple fields are set")));
    } else if !exactly.is_object() && alternatives.is_empty() {
        errors.push(FieldError::required(path, ONE_OF));
    }
}

/// Upstream: `validateExactDeviceRequest`, `validateDeviceSubRequest`.
fn validate_exact_request(
    request: &ExactDeviceRequest,
    name: RequestName,
    derived: &mut Derivations,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    required(request, ExactDeviceRequest::DEVICE_CLASS_NAME, path, errors);
    let class = request.device_class_name();
    if !class.is_empty() {
        invalid_each(
            path.child(ExactDeviceRequest::DEVICE_CLASS_NAME),
            class,
            names::validate_dns1123_subdomain(class),
            errors,
        );
    }

    validate_selectors(request.selectors(), features, path, errors);
    derived.validate(request, name, path, errors);
    let count = request.count();
    let problem = match request.allocation_mode() {
        "All" if count != 0 => Some("must not be specified when allocationMode is 'All'"),
        "ExactCount" if count <= 0 => Some("must be greater than zero"),
        _ => None,
    };
    if let Some(detail) = problem {
        errors.push(FieldError::invalid(path.child(ExactDeviceRequest::COUNT), &count.into(), detail));
    }

    one_of(request, ExactDeviceRequest::ALLOCATION_MODE, &["All", "ExactCount"], path, errors);
    validate_tolerations(request.tolerations(), features, path, errors);
    super::names::validate_capacity_names(
        request.capacity().requests(),
        features,
        &path.child("capacity.requests"),
        errors,
    );
}

pub const EFFECTS: [&str; 3] = ["NoExecute", "NoSchedule", "None"];

/// Returns the effects that the served release knows.
pub fn effects(features: Features) -> &'static [&'static str] {
    if features.has(Change::TAINT_EFFECT_NONE) {
        &EFFECTS
    } else {
        &["NoExecute", "NoSchedule"]
    }
}

/// Upstream: `validateDeviceToleration`.
pub fn validate_tolerations(
    tolerations: Items<&DeviceToleration>,
    features: Features,
    path: &Path,
    errors: &mut Errors,
) {
    validate_list(tolerations, usize::MAX, &path.child("tolerations"), errors, |item, path, errors| {
        let key = item.key();
        let value = item.value();
        if !key.is_empty() {
            metadata::validate_label_name(key, &path.child(DeviceToleration::KEY), errors);
        }

        match item.operator() {
            "Exists" if !value.is_empty() => {
                let detail = "must be empty for operator `Exists`";
                errors.push(FieldError::invalid(path.child(DeviceToleration::VALUE), &value.into(), detail));
            }
            "Exists" => {}
            "Equal" => {
                invalid_each(path.child(DeviceToleration::VALUE), value, names::validate_label_value(value), errors)
            }
            "" => errors.push(FieldError::required(path.child(DeviceToleration::OPERATOR), "")),
            _ => one_of(item, DeviceToleration::OPERATOR, &["Equal", "Exists"], path, errors),
        }

        if !item.effect().is_empty() {
            one_of(item, DeviceToleration::EFFECT, effects(features), path, errors);
        }
    });
}

/// Upstream: `validateCELSelector`.
pub fn validate_selectors(selectors: Items<&DeviceSelector>, features: Features, path: &Path, errors: &mut Errors) {
    validate_list(selectors, LIST_MAX, &path.child("selectors"), errors, |item, path, errors| {
        let path = path.child(DeviceSelector::CEL);
        let cel = item.cel();
        if !cel.is_object() {
            errors.push(FieldError::required(path, ""));
            return;
        }

        let check = |source: &str| device_selector::check(source, features);
        validate_expression(cel.expression(), check, path.child(CELDeviceSelector::EXPRESSION), errors);
    });
}

/// Returns the cost that `check` estimates, or 0 if the expression is not compiled. Upstream: `validateCELExpression`.
pub fn validate_expression(
    source: &str,
    check: impl FnOnce(&str) -> Result<u64, String>,
    path: Path,
    errors: &mut Errors,
) -> u64 {
    let (error, cost) = match (source.len() <= EXPRESSION_MAX).then(|| check(source)) {
        None => (FieldError::too_long(path, EXPRESSION_MAX), 0),
        Some(Ok(cost @ ..=EXPRESSION_COST_MAX)) => return cost,
        Some(Ok(cost)) => (FieldError::forbidden(path, "too complex, exceeds cost limit"), cost),
        Some(Err(problem)) => (FieldError::invalid(path, &source.into(), &problem), 0),
    };
    errors.push(error);
    cost
}

/// Upstream: `validateDeviceConfiguration`.
pub fn validate_configuration(opaque: &OpaqueDeviceConfiguration, path: &Path, errors: &mut Errors) {
    let path = path.child("opaque");
    if !opaque.is_object() {
        errors.push(FieldError::required(path, ""));
        return;
    }
    validate_driver_name(opaque.driver(), &path.child(OpaqueDeviceConfiguration::DRIVER), errors);
    validate_raw_extension(opaque.parameters(), &path.child(OpaqueDeviceConfiguration::PARAMETERS), errors);
}

/// Requires an opaque JSON object within the size limit. Upstream: `validateRawExtension`.
pub fn validate_raw_extension(value: &Value, path: &Path, errors: &mut Errors) {
    match value {
        Value::Null => errors.push(FieldError::required(path, "")),
        _ if size_as_sent(value) > RAW_BYTES_MAX => errors.push(FieldError::too_long(path, RAW_BYTES_MAX)),
        Value::Object(_) => {}
        _ => errors.push(FieldError::invalid(path, &"<value omitted>".into(), "must be a valid JSON object")),
    }
}

/// Upstream: `validateResourceClaimTemplateSpec`.
pub fn validate_template(template: &ResourceClaimTemplate, features: Features) -> Errors {
    let mut errors = Errors::new();
    let spec = template.spec();
    let path = Path::SPEC;
    metadata::validate_template(spec.metadata(), &path.child(ResourceClaimTemplateSpec::METADATA), &mut errors);
    validate_claim_spec(spec.spec(), features, &path.child(ResourceClaimTemplateSpec::SPEC), &mut errors);
    errors
}

/// Validates a new class, or an update of `old`. Upstream: `validateDeviceClassSpec`.
pub fn validate_class(class: &DeviceClass, old: Option<&DeviceClass>, features: Features) -> Errors {
    let mut errors = Errors::new();
    let spec = class.spec();
    let path = Path::SPEC;
    // A stored expression may use a field whose gate has been turned off since, or predate the cost limit.
    if !old.is_some_and(|old| equal_field(old.spec(), spec, name::SELECTORS)) {
        validate_selectors(spec.selectors(), features, &path, &mut errors);
    }

    validate_list(
        spec.config(),
        LIST_MAX,
        &path.child(DeviceClassSpec::CONFIG),
        &mut errors,
        |config, path, errors| validate_configuration(config.opaque(), path, errors),
    );

    if let Some(name) = spec.extended_resource_name()
        && !is_extended_resource(name)
    {
        let detail = "must be a valid extended resource name";
        errors.push(FieldError::invalid(path.child(DeviceClassSpec::EXTENDED_RESOURCE_NAME), &name.into(), detail));
    }
    errors
}
