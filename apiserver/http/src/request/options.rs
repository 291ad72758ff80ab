//! List and write options, parsed from the query and validated with the rules and messages of `meta/v1/validation`.

use kuorum_kinds::field::{Errors, FieldError};
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::json;

use super::query::Query;
use crate::status::ApiError;

/// A value of `resourceVersionMatch`.
const NOT_OLDER_THAN: &str = "NotOlderThan";

/// Options of GET, LIST and WATCH. Selectors are kept as text: the verb parses them against the kind.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListOptions {
    pub label_selector: String,
    pub field_selector: String,
    pub shard_selector: String,
    pub watch: bool,
    pub allow_watch_bookmarks: bool,
    /// The unparsed value; empty if absent.
    pub resource_version: String,
    pub resource_version_match: String,
    pub timeout_seconds: Option<i64>,
    /// 0 means no limit. Negative values are preserved.
    pub limit: i64,
    pub continue_token: String,
    pub send_initial_events: Option<bool>,
}

impl ListOptions {
    /// Parses the options. Fails with 400 for an invalid number. Call [`ListOptions::validate`] before use.
    pub fn parse(query: &Query<'_>) -> Result<Self, ApiError> {
        if query.is_empty() {
            return Ok(ListOptions::default());
        }

        let mut options = ListOptions {
            label_selector: query.text("labelSelector").to_owned(),
            field_selector: query.text("fieldSelector").to_owned(),
            shard_selector: query.text("shardSelector").to_owned(),
            watch: query.flag("watch"),
            allow_watch_bookmarks: query.flag("allowWatchBookmarks"),
            resource_version: query.text("resourceVersion").to_owned(),
            resource_version_match: query.text("resourceVersionMatch").to_owned(),
            timeout_seconds: query.integer("timeoutSeconds")?,
            limit: query.integer("limit")?.unwrap_or(0),
            continue_token: query.text("continue").to_owned(),
            send_initial_events: query.optional_flag("sendInitialEvents"),
        };

        let from_any_state = matches!(options.resource_version.as_str(), "" | "0");
        if options.watch
            && from_any_state
            && options.send_initial_events.is_none()
            && options.resource_version_match.is_empty()
        {
            // Such watches have always started with the current state. Upstream: `SetListOptionsDefaults`.
            options.send_initial_events = Some(true);
            options.resource_version_match = NOT_OLDER_THAN.to_owned();
        }
        Ok(options)
    }

    /// Like [`ListOptions::parse`], but `sendInitialEvents` is rejected, and not defaulted, if its gate is off.
    pub fn parse_watch(query: &Query<'_>, features: Features) -> Result<Self, ApiError> {
        let mut options = Self::parse(query)?;
        if features.enabled(Gate::WatchList) || !options.watch || options.send_initial_events.is_none() {
            return Ok(options);
        }
        if query.optional_flag("sendInitialEvents").is_some() {
            let detail = "sendInitialEvents is forbidden for watch unless the WatchList feature gate is enabled";
            let error = FieldError::forbidden("sendInitialEvents", detail);
            return Err(ApiError::invalid("meta.k8s.io", "ListOptions", "", &[error]));
        }

        options.send_initial_events = None;
        options.resource_version_match = String::new();
        Ok(options)
    }

    /// Validates the combination of options, failing with 422. A watch requested only by the `/watch/` path is
    /// validated as a list. Upstream: `ValidateListOptions`.
    pub fn validate(&self) -> Result<(), ApiError> {
        let errors = if self.watch { self.validate_watch() } else { self.validate_list() };
        if errors.is_empty() {
            Ok(())
        } else {
            Err(ApiError::invalid("meta.k8s.io", "ListOptions", "", &errors))
        }
    }

    fn validate_list(&self) -> Errors {
        let mut errors = Errors::new();
        let forbidden = |field: &str, detail: &str| FieldError::forbidden(field, detail);
        let matching = self.resource_version_match.as_str();

        if !matching.is_empty() {
            if self.resource_version.is_empty() {
                errors.push(forbidden(
                    "resourceVersionMatch",
                    "resourceVersionMatch is forbidden unless resourceVersion is provided",
                ));
            }

            if !self.continue_token.is_empty() {
                errors.push(forbidden(
                    "resourceVersionMatch",
                    "resourceVersionMatch is forbidden when continue is provided",
                ));
            }

            if !matches!(matching, "Exact" | "NotOlderThan") {
                errors.push(FieldError::not_supported(
                    "resourceVersionMatch",
                    &json!(matching),
                    &["Exact", "NotOlderThan", ""],
                ));
            }

            if matching == "Exact" && self.resource_version == "0" {
                errors.push(forbidden(
                    "resourceVersionMatch",
                    "resourceVersionMatch \"exact\" is forbidden for resourceVersion \"0\"",
                ));
            }
        }

        if self.send_initial_events.is_some() {
            errors.push(forbidden("sendInitialEvents", "sendInitialEvents is forbidden for list"));
        }
        errors
    }

    fn validate_watch(&self) -> Errors {
        let mut errors = Errors::new();
        let forbidden = |detail: &str| FieldError::forbidden("resourceVersionMatch", detail);
        let matching = self.resource_version_match.as_str();
        if self.send_initial_events.is_some() && matching != NOT_OLDER_THAN {
            errors.push(forbidden("sendInitialEvents requires setting resourceVersionMatch to NotOlderThan"));
        }
        if matching.is_empty() {
            return errors;
        }

        if self.send_initial_events.is_none() {
            errors.push(forbidden("resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"));
        }
        if matching != NOT_OLDER_THAN {
            errors.push(FieldError::not_supported("resourceVersionMatch", &json!(matching), &[NOT_OLDER_THAN]));
        }
        if !self.continue_token.is_empty() {
            errors.push(forbidden("resourceVersionMatch is forbidden when continue is provided"));
        }
        errors
    }

    /// Parses `resourceVersion`. Returns `None` if it is empty, and kube-apiserver's 400 if it is not a number.
    pub fn version(&self) -> Result<Option<u64>, ApiError> {
        if self.resource_version.is_empty() {
            return Ok(None);
        }

        super::query::parse_uint(&self.resource_version).map(Some).map_err(|detail| {
            ApiError::bad_request(format!(
                "invalid resource version: resourceVersion: Invalid value: {:?}: {detail}",
                self.resource_version
            ))
        })
    }
}

/// How unknown and duplicate fields of a body are treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FieldValidation {
    Ignore,
    #[default]
    Warn,
    Strict,
}

/// Options of create, update and patch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WriteOptions {
    pub dry_run: bool,
    pub field_manager: String,
    pub field_validation: FieldValidation,
    pub force: Option<bool>,
}

/// The operation that [`WriteOptions`] belong to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteOperation {
    Create,
    Update,
    Patch,
    Apply,
}

impl WriteOperation {
    /// The kind of the operation's options object.
    pub fn kind(self) -> &'static str {
        match self {
            WriteOperation::Create => "CreateOptions",
            WriteOperation::Update => "UpdateOptions",
            WriteOperation::Patch | WriteOperation::Apply => "PatchOptions",
        }
    }
}

/// The longest `fieldManager`, in bytes.
pub const FIELD_MANAGER_BYTES_MAX: usize = 128;

impl WriteOptions {
    /// Parses and validates the options.
    pub fn parse(query: &Query<'_>, operation: WriteOperation) -> Result<Self, ApiError> {
        let apply = operation == WriteOperation::Apply;
        let mut options = WriteOptions::default();
        if query.is_empty() && !apply {
            return Ok(options);
        }

        let mut errors = Errors::new();
        if apply || operation == WriteOperation::Patch {
            options.force = query.optional_flag("force");
            if apply && query.text("fieldManager").is_empty() {
                errors.push(FieldError::required("fieldManager", "is required for apply patch"));
            } else if !apply && options.force.is_some() {
                errors.push(FieldError::forbidden("force", "may not be specified for non-apply patch"));
            }
        }

        options.field_manager = query.text("fieldManager").to_owned();
        errors.extend(validate_field_manager(&options.field_manager));
        errors.extend(validate_dry_run(query.all("dryRun")));
        options.dry_run = query.get("dryRun").is_some();
        options.field_validation = match query.text("fieldValidation") {
            "" | "Warn" => FieldValidation::Warn,
            "Ignore" => FieldValidation::Ignore,
            "Strict" => FieldValidation::Strict,
            other => {
                errors.push(FieldError::not_supported(
                    "fieldValidation",
                    &json!(other),
                    &["", "Ignore", "Strict", "Warn"],
                ));
                FieldValidation::Warn
            }
        };

        if errors.is_empty() {
            Ok(options)
        } else {
            Err(ApiError::invalid("meta.k8s.io", operation.kind(), "", &errors))
        }
    }
}

/// Validates that every `dryRun` value is `All`. Upstream: `ValidateDryRun`.
pub fn validate_dry_run<'q>(values: impl Iterator<Item = &'q str>) -> Errors {
    let values: Vec<&str> = values.collect();
    if values.is_empty() || values.iter().all(|v| *v == "All") {
        return Errors::new();
    }
    FieldError::not_supported("dryRun", &json!(values), &["All"]).into()
}

fn validate_field_manager(manager: &str) -> Errors {
    let mut errors = Errors::new();
    if manager.len() > FIELD_MANAGER_BYTES_MAX {
        errors.push(FieldError::too_long("fieldManager", FIELD_MANAGER_BYTES_MAX));
    }

    errors.extend(manager.char_indices().filter(|(_, c)| !is_print(*c)).map(|(position, c)| {
        let detail = format!("invalid character U+{:04X} (at position {position})", c as u32);
        FieldError::invalid_rendered("fieldManager", &format!("{manager:?}"), &detail)
    }));
    errors
}

/// Approximates Go's `unicode.IsPrint`: no control characters, and no whitespace except U+0020.
#[inline]
pub fn is_print(c: char) -> bool {
    c == ' ' || !(c.is_control() || c.is_whitespace())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn forbidden_combinations_of_list_options() {
        let needs_version = "resourceVersionMatch is forbidden unless resourceVersion is provided";
        let needs_match = "sendInitialEvents requires setting resourceVersionMatch to NotOlderThan";
        let no_token = "resourceVersionMatch is forbidden when continue is provided";
        let table: &[(&str, &[&str])] = &[
            ("resourceVersionMatch=Exact", &[needs_version]),
            ("resourceVersionMatch=Exact&continue=x", &[needs_version, no_token]),
            ("resourceVersionMatch=Exact&resourceVersion=0", &["is forbidden for resourceVersion \"0\""]),
            ("resourceVersionMatch=Near&resourceVersion=1", &["supported values: \"Exact\", \"NotOlderThan\", \"\""]),
            ("sendInitialEvents=true", &["sendInitialEvents is forbidden for list"]),
            ("watch=1", &[]),
            ("watch=1&resourceVersion=5&continue=x", &[]),
            ("watch=1&continue=x", &[no_token]),
            ("watch=1&sendInitialEvents=true", &[needs_match]),
            ("watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan", &[]),
            (
                "watch=1&sendInitialEvents=false&resourceVersionMatch=Exact",
                &[needs_match, "supported values: \"NotOlderThan\""],
            ),
            (
                "watch=1&resourceVersionMatch=NotOlderThan",
                &["resourceVersionMatch is forbidden for watch unless sendInitialEvents is provided"],
            ),
        ];

        for (query, want) in table {
            let options = ListOptions::parse(&Query::parse(query)).unwrap();
            let error = options.validate().err();
            let causes = error
                .and_then(|error| error.status().details.clone())
                .unwrap_or_default()
                .causes;
            assert_eq!(causes.len(), want.len(), "{query}: {causes:?}");

            for (cause, want) in causes.iter().zip(*want) {
                assert!(cause.message.contains(want), "{query}: {causes:?}");
            }
        }
    }

    #[test]
    fn dry_run_is_all_or_nothing() {
        let parse = |q: &str| WriteOptions::parse(&Query::parse(q), WriteOperation::Create);
        assert!(parse("dryRun=All&dryRun=All").unwrap().dry_run);
        assert_eq!(
            parse("dryRun=Some").unwrap_err().to_string(),
            r#"CreateOptions.meta.k8s.io "" is invalid: dryRun: Unsupported value: ["Some"]: supported values: "All""#
        );
    }
}
