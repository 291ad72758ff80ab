//! The field paths that a CRD declares: selectable fields and the scale subresource's fields.

use kuorum_schema::Value;
use kuorum_schema::api::apiextensions_v1::{CustomResourceSubresourceScale, JSONSchemaProps};

use super::json_path::JsonPath;

/// A field that field selectors may use.
#[derive(Clone)]
pub struct SelectableField {
    /// The selector key, such as `spec.color`.
    pub name: String,
    /// Whether the stored value is final, meaning that no default is applied on read.
    pub as_stored: bool,
    path: JsonPath,
}

impl SelectableField {
    /// Parses a path such as `.spec.color` against the version's `schema`. `revised` means that defaults may have been
    /// added since objects were stored. Returns `None` for an invalid path.
    pub(crate) fn parse(path: &str, schema: &JSONSchemaProps, revised: bool) -> Option<Self> {
        let name = path.trim_start_matches('.').to_owned();
        let mut current = schema;
        let has_default = name.split('.').any(|part| {
            current = JSONSchemaProps::of(&current.properties().raw()[part]);
            !current.default().is_null()
        });
        // Status defaults are not stored either.
        let as_stored = !has_default || !(revised || name.starts_with("status."));
        Some(SelectableField { as_stored, path: JsonPath::parse(path).ok()?, name })
    }

    /// Returns the field's value as a string, or an empty string if it is unset.
    pub fn value(&self, object: &Value) -> String {
        match self.path.first(object) {
            None | Some(Value::Null) => String::new(),
            Some(Value::String(text)) => text.to_string(),
            Some(other) => other.to_string(),
        }
    }
}

/// The field paths behind the scale subresource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalePaths {
    pub replicas: FieldPath,
    pub status_replicas: FieldPath,
    pub selector: Option<FieldPath>,
}

impl ScalePaths {
    /// Parses `subresources.scale`, if present.
    pub(crate) fn parse(scale: &CustomResourceSubresourceScale) -> Option<Self> {
        scale.is_object().then(|| ScalePaths {
            replicas: FieldPath::parse(scale.spec_replicas_path()),
            status_replicas: FieldPath::parse(scale.status_replicas_path()),
            selector: scale
                .label_selector_path()
                .filter(|path| !path.is_empty())
                .map(FieldPath::parse),
        })
    }
}

/// A path of field names from the object's root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldPath(Vec<String>);

impl FieldPath {
    /// Parses a path such as `.spec.replicas`.
    pub fn parse(path: &str) -> FieldPath {
        FieldPath(path.trim_start_matches('.').split('.').map(str::to_owned).collect())
    }

    pub fn names(&self) -> &[String] {
        &self.0
    }

    pub fn get<'v>(&self, object: &'v Value) -> Option<&'v Value> {
        self.0.iter().try_fold(object, |current, name| current.get(name))
    }

    /// Sets the field, creating missing parent objects.
    pub fn set(&self, object: &mut Value, value: Value) {
        // A parent that holds anything but an object is left as it is.
        let is_writable = |parent: &Value| parent.is_object() || parent.is_null();
        let field = self
            .0
            .iter()
            .try_fold(object, |parent, name| is_writable(parent).then(|| &mut parent[name]));
        if let Some(field) = field {
            *field = value;
        }
    }
}

impl std::fmt::Display for FieldPath {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.iter().try_for_each(|name| write!(f, ".{name}"))
    }
}
