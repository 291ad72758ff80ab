//! Records the errors after which decoding continues, each with its path in the document.

use std::fmt::Write;

use super::{Decoder, MapKeys, PathSegment};
use crate::codec::STRICT_ERRORS_MAX;
use crate::codec::type_error::{Mismatch, TypeError};
use crate::codec::type_meta::json_type_name;
use crate::messages::{LISTED_BYTES_MAX, abbreviate};
use crate::value::Value;

#[derive(Clone, Copy)]
pub(super) enum Problem {
    Unknown,
    Duplicate,
}

/// How a path shows a map key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyStyle {
    /// `labels.app`
    Dotted,
    /// `labels[app]`
    Bracketed,
}

/// An unknown or duplicate field.
pub(super) struct StrictError {
    pub message: String,
    problem: Problem,
    is_in_metadata: bool,
    /// Whether the field's parent has a Go type. In a custom resource, only metadata does.
    is_typed: bool,
}

impl StrictError {
    /// Upstream reports duplicate fields first. The unknown ones follow: in the metadata, elsewhere, and in the
    /// metadata of embedded resources.
    pub fn rank_in_custom_resource(&self) -> (u8, String) {
        match self.problem {
            Problem::Duplicate => (0, String::new()),
            Problem::Unknown if self.is_in_metadata => (1, self.message.clone()),
            Problem::Unknown => (if self.is_typed { 3 } else { 2 }, self.message.clone()),
        }
    }
}

impl Decoder<'_, '_> {
    /// Checks the type of a field that every resource has. Upstream: `objectmeta.Coerce`.
    pub(super) fn coerce_resource_field(&mut self, name: &str, value: &mut Value) {
        let detail = match name {
            "metadata" if value.is_null() => return *value = Value::Object(crate::Map::new()),
            _ if self.malformed.is_some() => return,
            "apiVersion" | "kind" if !value.is_string() => "must be a string".to_owned(),
            "metadata" if !value.is_object() => {
                let json_type = value.to_string().bytes().next().and_then(json_type_name).unwrap_or_default();
                TypeError::Mismatch(Mismatch::new(json_type, "v1.ObjectMeta")).to_string()
            }
            _ => return,
        };

        self.malformed = Some(if self.path.is_empty() {
            detail
        } else {
            format!(
                "{}: Invalid value: {}: {detail}",
                self.path_to(name, KeyStyle::Bracketed),
                abbreviate(&value.to_string())
            )
        });
    }

    #[cold]
    pub(super) fn record_mismatch(&mut self, json_type: &str, go_type: &str) {
        if self.type_error.is_none() {
            self.type_error = Some(self.mismatch(json_type, go_type));
        }
    }

    /// Builds the mismatch error for the current value.
    #[cold]
    pub(super) fn mismatch(&self, json_type: &str, go_type: &str) -> TypeError {
        self.with_current_path(TypeError::Mismatch(Mismatch::new(json_type, go_type)))
    }

    /// Prepends the current path to the path of `error`.
    #[cold]
    pub(super) fn with_current_path(&self, mut error: TypeError) -> TypeError {
        if let TypeError::Mismatch(mismatch) = &mut error {
            let fields = self.path.iter().filter_map(|step| match step {
                PathSegment::Field(field, owner) => Some((*field, *owner)),
                _ => None,
            });
            mismatch.prepend_path(fields);
        }
        error
    }

    #[cold]
    pub(super) fn record_strict_error(&mut self, problem: Problem, key: &str) {
        if !self.record_strict || self.strict_errors.len() >= STRICT_ERRORS_MAX || self.strict_bytes >= LISTED_BYTES_MAX
        {
            return;
        }

        let in_custom_metadata = !self.lenient
            && matches!(self.path.first(), Some(PathSegment::Field(_, root)) if root.as_object().is_some_and(|root| root.custom));
        let style = if in_custom_metadata {
            KeyStyle::Bracketed
        } else {
            KeyStyle::Dotted
        };
        let path = self.path_to(key, style);
        let error = match problem {
            Problem::Unknown => format!("unknown field \"{path}\""),
            Problem::Duplicate => format!("duplicate field \"{path}\""),
        };
        self.strict_bytes += error.len();

        if self.strict_errors.iter().all(|earlier| earlier.message != error) {
            let is_in_metadata = path.starts_with("metadata.");
            self.strict_errors.push(StrictError {
                message: error,
                problem,
                is_in_metadata,
                is_typed: !self.lenient,
            });
        }
    }

    /// Returns the path of the current value's member `key`, for a message. Upstream puts map keys in brackets when it
    /// checks an embedded resource.
    fn path_to(&self, key: &str, style: KeyStyle) -> String {
        let mut path = String::new();
        let name = |path: &mut String, name: &str| {
            if !path.is_empty() {
                path.push('.');
            }
            path.push_str(&abbreviate(name));
        };

        for step in &self.path {
            match step {
                PathSegment::Field(field, _) => name(&mut path, field.name()),
                PathSegment::Key(_) if self.map_keys == MapKeys::Omitted => {}
                PathSegment::Key(key) if style == KeyStyle::Bracketed => drop(write!(path, "[{}]", abbreviate(key))),
                PathSegment::Key(key) => name(&mut path, key),
                // Writing to a String cannot fail.
                PathSegment::Index(index) => drop(write!(path, "[{index}]")),
            }
        }

        name(&mut path, key);
        path
    }
}
