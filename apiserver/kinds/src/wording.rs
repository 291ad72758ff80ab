//! The errors and warnings of earlier releases.
//!
//! Validation words its messages as the latest release does. Where an earlier release rejects the same objects in other
//! words, a row here restores them, so that shared validators need not know the release. A rule that accepts other
//! objects is a [`Change`](kuorum_schema::changes::Change) instead.

use std::sync::LazyLock;

use kuorum_schema::features::Release;
use kuorum_schema::names;
use regex::Regex;

use crate::field::ErrorKind::{self, Forbidden, Invalid, Required, TooLong};
use crate::field::{Errors, FieldError};

/// The minor release that changed an error; the API group, or `*`; a pattern for `field: message` from that release on;
/// its replacement; and the earlier reason, if that differs.
type ErrorRow = (u8, &'static str, &'static str, &'static str, Option<ErrorKind>);

/// Newest first, because a row applies to the result of those above it.
#[rustfmt::skip]
const ERRORS: &[ErrorRow] = &[
    (38, "", r",`spec\.schedulingGates` .*while the pod has scheduling gates\)", "", None),
    (38, "certificates.k8s.io", "Ed25519, ECDSA, RSA, and ML-DSA$", "Ed25519, ECDSA, and RSA", None),
    (38, "resource.k8s.io", "(semver.org spec 2.0.0), with at most 18 digits in numbers$", "$1", None),
    (38, "scheduling.k8s.io", "^value: .* field is immutable$", "value: Forbidden: may not be changed in an update.", Some(Forbidden)),
    (38, "storage.k8s.io", r"^spec\.attachRequired:", "spec.attachedRequired:", None),
    (38, "storage.k8s.io", "^storageClassName: Required value$", EMPTY_CLASS_NAME, Some(Invalid)),
    (36, "*", "when pod (`restartPolicy` is 'Never')$", "when $1", None),
    (36, "*", r"(restartPolicyRules|exitCodes\.values): Too many: .* at most ([0-9]+) items$", "$1: Too long: may not be more than $2 bytes", Some(TooLong)),
    (36, "*", r#"(values: "Restart"), "RestartAllContainers"$"#, "$1", None),
    (36, "*", r#""SchedulingGroup"(: ?null)"#, r#""WorkloadRef"$1"#, None),
    (36, "", r"^(status\.resourceClaimStatuses\[[0-9]+\])\.resourceClaimName:", "$1.name:", None),
    (36, "", r"^spec\.initContainers\[[0-9]+\](: .* resources for) init or (sidecar)", "spec$1 $2", None),
    (36, "autoscaling", r"^(spec\.maxReplicas): Required value: .*", "$1: Invalid value: 0: must be greater than 0", Some(Invalid)),
    (36, "autoscaling", r"^(spec\.maxReplicas: .*) or equal to 1$", "$1 0", None),
    (36, "batch", r"^(status\.startTime): .* unsuspended job once set$", "$1: Required value: startTime cannot be removed for unsuspended job", Some(Required)),
    (36, "node.k8s.io", "^handler: Required value$", EMPTY_HANDLER, Some(Invalid)),
    (36, "storage.k8s.io", "^(parameters|provisioner|reclaimPolicy): .* field is immutable$", "$1: Forbidden: updates to $1 are forbidden.", Some(Forbidden)),
    (35, "*", "a valid label key (must consist)", "a qualified name $1", None),
    (35, "*", "(must be no more than (?:63|253)) bytes", "$1 characters", None),
    (35, "*", r#"(values: "Equal", "Exists"), "Lt", "Gt"$"#, "$1", None),
    (35, "*", r#",\s*"(?:WorkloadRef|UserAnnotations)": ?null"#, "", None),
    (35, "node.k8s.io", r"^(scheduling\.tolerations)(\[[0-9]+\]\.)", "$1.tolerations$2", None),
    (35, "resource.k8s.io", r"((?:devices\.requests|firstAvailable|spec\.devices|sharedCounters)\[[0-9]+\])(: Duplicate)", "$1.name$2", None),
    (35, "resource.k8s.io", r"(consumesCounters\[[0-9]+\])(: Duplicate)", "$1.counterSet$2", None),
    (35, "resource.k8s.io", r"^(status\.reservedFor\[[0-9]+\])(: Duplicate)", "$1.uid$2", None),
    (35, "resource.k8s.io", r"^(status\.devices\[[0-9]+\])(: Duplicate)", "$1.deviceID$2", None),
    (35, "resource.k8s.io", r#"Invalid value: "": (exactly one value must be specified|the (?:domain|name) must not be empty)$"#, "Required value: $1", Some(Required)),
    (35, "resource.k8s.io", r#"\{"Driver":".*","ShareID":"[^"]*"\}"#, r#"{"Driver":{},"Pool":{},"Device":{},"ShareID":{}}"#, None),
    (35, "resource.k8s.io", "a fully qualified name must be a domain and a name separated by a slash$", "must include a domain", None),
];

const EMPTY_CLASS_NAME: &str = "storageClassName: Invalid value: \"\": a lowercase RFC 1123 subdomain must consist of \
    lower case alphanumeric characters, '-' or '.', and must start and end with an alphanumeric character (e.g. \
    'example.com', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?(\\.[a-z0-9]([-a-z0-9]*[a-z0-9])?)*')";
const EMPTY_HANDLER: &str = "handler: Invalid value: \"\": a lowercase RFC 1123 label must consist of lower case \
    alphanumeric characters or '-', and must start and end with an alphanumeric character (e.g. 'my-name',  or \
    '123-abc', regex used for validation is '[a-z0-9]([-a-z0-9]*[a-z0-9])?')";

/// The minor release that changed a warning, a part of it, and what that was before, or `None` if the warning is new.
const WARNINGS: &[(u8, &str, Option<&str>)] = &[
    (38, "deprecated since v1.20; use \"node-role", Some("use \"node-role")),
    (38, "an empty selector matches every device", None),
    (36, "\" is invalid: use ", Some("\" will be considered invalid in a future Kubernetes release: use ")),
    (36, "spec.externalIPs is deprecated", None),
    (36, ".static.k8s.io", None),
    (35, "spec.trafficDistribution: \"PreferClose\" is deprecated", None),
    (35, "spec.serviceAccountTokenInSecrets is unset", None),
    (35, ") should be less than limits.", None),
    (35, "a valid label key must", Some("a qualified name must")),
    (35, "no more than 63 bytes", Some("no more than 63 characters")),
];

static PATTERNS: LazyLock<Vec<Regex>> = LazyLock::new(|| {
    ERRORS
        .iter()
        .map(|(_, _, pattern, ..)| Regex::new(pattern).expect("a test compiles every pattern"))
        .collect()
});

/// Words the errors of an object in `group` as `release` does.
pub fn reword_errors(errors: &mut Errors, group: &str, release: Release) {
    if release < Release::new(35) {
        *errors = std::mem::take(errors)
            .into_iter()
            .flat_map(|error| with_format_error(error, group))
            .collect();
    }

    for (at, &(since, scope, _, earlier, reason)) in ERRORS.iter().enumerate() {
        if release.minor() >= since || !["*", group].contains(&scope) {
            continue;
        }

        for error in errors.iter_mut() {
            let text = error.full_message();
            if !PATTERNS[at].is_match(&text) {
                continue;
            }

            let text = PATTERNS[at].replace_all(&text, earlier);
            // A map key in the field may contain the separator.
            let separator = text.match_indices(": ").nth(error.field.matches(": ").count());
            if let Some((end, separator)) = separator {
                let field = text[..end].to_owned();
                let message = text[end + separator.len()..].to_owned();
                *error = FieldError {
                    kind: reason.unwrap_or(error.kind),
                    field,
                    message,
                    origin: error.origin,
                };
            }
        }
    }
}

/// Before 1.35, an empty name of a CSI or DRA driver is reported as malformed too.
fn with_format_error(error: FieldError, group: &str) -> Vec<FieldError> {
    let field = error.field.clone();
    let is_driver = match group {
        "" | "apps" | "batch" => field.ends_with(".csi.driver"),
        "resource.k8s.io" => field.ends_with(".driver"),
        "storage.k8s.io" => {
            field.ends_with(".csi.driver") || (field.starts_with("spec.drivers[") && field.ends_with(".name"))
        }
        _ => false,
    };

    let details = if is_driver && error.kind == Required {
        names::validate_dns1123_subdomain("")
    } else {
        Vec::new()
    };
    [error]
        .into_iter()
        .chain(details.iter().map(|detail| FieldError::invalid(&field, &"".into(), detail)))
        .collect()
}

/// Words an error of Go's JSON decoder as `release` does. Before 1.35, a path names no embedded structs, and ends at a
/// type that decodes itself.
pub fn reword_decoding_error(message: &str, release: Release) -> String {
    if release < Release::new(35)
        && let Some(reworded) = with_earlier_path(message)
    {
        return reworded;
    }
    message.to_owned()
}

/// Returns a decoder's error with the field's path as releases before 1.35 print it, or `None` if it has no path.
fn with_earlier_path(message: &str) -> Option<String> {
    let (start, rest) = message.split_once(" into Go struct field ")?;
    let (path, end) = rest.split_once(' ')?;
    let (owner, path) = path.split_once('.')?;

    let is_embedded = |name: &str| name != "Port" && name.starts_with(char::is_uppercase);
    let mut names: Vec<&str> = path.split('.').filter(|name| !is_embedded(name)).collect();
    let decodes_itself = |name: &&str| ["items", "additionalItems", "additionalProperties"].contains(name);
    if owner == "JSONSchemaProps"
        && let Some(last) = names.iter().position(decodes_itself)
    {
        names.truncate(last + 1);
    }
    Some(format!("{start} into Go struct field {owner}.{} {end}", names.join(".")))
}

/// Returns a warning as `release` words it, or `None` if that release does not send it.
pub fn reword_warning(warning: String, release: Release) -> Option<String> {
    let mut later = WARNINGS.iter().filter(|(since, ..)| release.minor() < *since);
    later.try_fold(warning, |warning, &(_, part, earlier)| {
        if warning.contains(part) {
            Some(warning.replace(part, earlier?))
        } else {
            Some(warning)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reworded(error: &FieldError, group: &str, minor: u8) -> FieldError {
        let mut errors = Errors::from(error.clone());
        reword_errors(&mut errors, group, Release::new(minor));
        errors[0].clone()
    }

    #[test]
    fn a_row_applies_only_to_its_group_and_before_its_release() {
        let error = FieldError::invalid("provisioner", &"a".into(), "field is immutable");
        let earlier =
            FieldError::forbidden("provisioner", "updates to provisioner are forbidden.").with_origin(error.origin);
        assert_eq!(reworded(&error, "storage.k8s.io", 35), earlier);
        assert_eq!(reworded(&error, "storage.k8s.io", 36), error);
        assert_eq!(reworded(&error, "example.com", 35), error);
    }

    #[test]
    fn a_field_may_change_or_contain_the_separator() {
        let duplicate = FieldError::duplicate("spec.devices[1]", &"a".into());
        assert_eq!(reworded(&duplicate, "resource.k8s.io", 34).field, "spec.devices[1].name");
        let long = |unit| FieldError::invalid("limits[a: b]", &"c".into(), &format!("must be no more than 63 {unit}"));
        assert_eq!(reworded(&long("bytes"), "", 34), long("characters"));
    }

    #[test]
    fn an_empty_driver_name_is_also_malformed_in_1_34() {
        let mut errors = Errors::from(FieldError::required("spec.csi.driver", ""));
        reword_errors(&mut errors, "", Release::new(34));
        assert_eq!(errors.iter().map(|error| error.kind).collect::<Vec<_>>(), [Required, Invalid]);
    }

    #[test]
    fn a_decoding_error_of_1_34_names_no_embedded_struct() {
        let message = |path| format!("json: cannot unmarshal bool into Go struct field Probe.{path} of type int32");
        assert_eq!(reword_decoding_error(&message("a.ProbeHandler.b"), Release::new(34)), message("a.b"));
    }

    #[test]
    fn a_warning_is_not_sent_before_its_release() {
        let warning = |minor| reword_warning("spec.externalIPs is deprecated".to_owned(), Release::new(minor));
        assert!(warning(35).is_none() && warning(36).is_some());
    }
}
