//! Generates the JSON schemas of the built-in types from the catalog.

use std::collections::{BTreeMap, BTreeSet};

use crate::{Map as JsonMap, Value, json};

use super::descriptions::Descriptions;
use super::{OpenApiVersion, Publisher, extensions};
use crate::catalog::catalog;
use crate::features::{Features, Gate};
use crate::model::{AnyKind, Field, GroupVersionKind, List, MapType, Node, Object, Omit, ScalarKind, Schema};

pub(super) const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.";
const APIEXTENSIONS: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.";

/// Groups that are not registered in upstream's apiextensions-apiserver scheme.
const GROUPS_NOT_IN_CRD_DOCUMENTS: [&str; 4] =
    ["admission.k8s.io", "apiextensions.k8s.io", "apiregistration.k8s.io", "imagepolicy.k8s.io"];

/// Collects the definitions that a document refers to.
pub(super) struct Definitions<'d> {
    pub(super) dialect: OpenApiVersion,
    publisher: Publisher,
    pub(super) features: Features,
    pub(super) descriptions: &'d Descriptions,
    /// The only group and version, besides the core group, for which the kinds of all groups are published.
    pub(super) scope: Option<(&'d str, &'d str)>,
    done: BTreeMap<String, Value>,
    pending: BTreeSet<String>,
}

impl<'d> Definitions<'d> {
    pub(super) fn new(
        dialect: OpenApiVersion,
        publisher: Publisher,
        features: Features,
        descriptions: &'d Descriptions,
    ) -> Self {
        Definitions {
            dialect,
            publisher,
            features,
            descriptions,
            scope: None,
            done: BTreeMap::new(),
            pending: BTreeSet::new(),
        }
    }

    /// Returns a reference to `name` and schedules its definition.
    pub(super) fn reference(&mut self, name: &str) -> Value {
        if !self.done.contains_key(name) {
            self.pending.insert(name.to_owned());
        }
        json!({"$ref": format!("{}{name}", self.dialect.definitions_prefix())})
    }

    /// Returns a reference with a description. In v3 a `$ref` must not have siblings.
    pub(super) fn described_reference(&mut self, name: &str, text: Option<&str>) -> Value {
        let mut reference = self.reference(name);
        if self.dialect == OpenApiVersion::V3 {
            reference = json!({ "allOf": [reference] });
        }
        reference["description"] = text.into();
        reference
    }

    /// Adds a definition that is not in the catalog.
    pub(super) fn define(&mut self, name: String, schema: Value) {
        self.pending.remove(&name);
        self.done.insert(name, schema);
    }

    /// Returns only the definitions that were added with `define`, by name.
    pub(super) fn into_custom(self) -> BTreeMap<String, Value> {
        self.done
    }

    /// Resolves all references and returns the definitions by name.
    pub(super) fn finish(mut self) -> BTreeMap<String, Value> {
        while let Some(name) = self.pending.pop_first() {
            let schema = match catalog().definition(&name) {
                Some(built_in) => built_in.as_object().map(|object| self.object_schema(object)),
                None => None,
            };
            let schema = schema.unwrap_or_else(|| self.leaf_schema(&name));
            self.done.insert(name, schema);
        }
        self.done
    }

    fn object_schema(&mut self, object: &Object) -> Value {
        let name = object.name();
        let mut schema = JsonMap::new();
        if let Some(text) = self.descriptions.definition(name) {
            schema.insert("description", text.into());
        } else if let Some(kind) = object.kinds().first()
            && let Some(item) = kind.kind.strip_suffix("List")
        {
            schema.insert("description", format!("{} is a list of {item}.", kind.kind).into());
        }

        let mut properties = JsonMap::new();
        let mut required = Vec::new();
        let release = self.features.release();
        for field in object.fields().iter().filter_map(|field| field.in_release(release)) {
            properties.insert(field.name().to_owned(), self.field_schema(name, field));
            if field.required() {
                required.push(Value::from(field.name()));
            }
        }

        schema.insert("type", "object".into());
        if !properties.is_empty() {
            schema.insert("properties", properties.into());
        }
        if !required.is_empty() {
            schema.insert("required", required.into());
        }

        let kinds: Vec<Value> = (object.kinds().iter())
            .filter(|served| served.releases.contains(release))
            .filter(|served| {
                self.publisher == Publisher::ApiServer || !GROUPS_NOT_IN_CRD_DOCUMENTS.contains(&&*served.group)
            })
            .filter(|served| self.is_in_scope(served))
            .map(|served| json!({"group": served.group, "kind": served.kind, "version": served.version}))
            .collect();
        if !kinds.is_empty() {
            schema.insert("x-kubernetes-group-version-kind", kinds.into());
        }

        if let Some(unions) = extensions::unions(object, self.features.release()) {
            schema.insert("x-kubernetes-unions", unions);
        }
        if object.map_type() == MapType::Atomic && object.atomic_in.contains(self.features.release()) {
            schema.insert("x-kubernetes-map-type", "atomic".into());
        } else if extensions::is_marked_granular(object) {
            schema.insert("x-kubernetes-map-type", "granular".into());
        }
        schema.into()
    }

    /// Upstream: `filterScopedGVKs`.
    fn is_in_scope(&self, served: &GroupVersionKind) -> bool {
        let is_in_all_groups = matches!(&*served.kind, "DeleteOptions" | "WatchEvent");
        !is_in_all_groups
            || self
                .scope
                .is_none_or(|scope| [scope, ("", "v1")].contains(&(&served.group, &served.version)))
    }

    fn field_schema(&mut self, definition: &str, field: &Field) -> Value {
        let mut schema = self.type_schema(field.schema());
        let mut keywords = JsonMap::new();
        if let Some(text) = self.descriptions.field(definition, field.name()) {
            keywords.insert("description", text.into());
        }

        if self.dialect == OpenApiVersion::V3
            && let Some(default) = published_default(field)
        {
            keywords.insert("default", default);
        }

        if extensions::is_marked_atomic_list(definition, field.name(), self.features) {
            keywords.insert("x-kubernetes-list-type", "atomic".into());
        }
        let strategy = field.patch_strategy().as_str();
        if !strategy.is_empty() {
            keywords.insert("x-kubernetes-patch-strategy", strategy.into());
        }

        if let Some(key) = field.patch_merge_key() {
            keywords.insert("x-kubernetes-patch-merge-key", key.into());
        }
        if let Some(map_type) = field.map_type {
            keywords.insert("x-kubernetes-map-type", map_type.as_str().into());
        }

        // In v3 a `$ref` must not have siblings.
        if self.dialect == OpenApiVersion::V3 && schema.contains_key("$ref") && !keywords.is_empty() {
            keywords.insert("allOf", json!([schema]));
            return keywords.into();
        }

        schema.extend(keywords);
        schema.into()
    }

    fn type_schema(&mut self, schema: &Schema) -> JsonMap {
        let mut out = JsonMap::new();
        let mut plain = |kind: &str, format: &str| {
            out.insert("type", kind.into());
            if !format.is_empty() {
                out.insert("format", format.into());
            }
        };

        match schema.node() {
            Node::Scalar(ScalarKind::String) => plain("string", ""),
            Node::Scalar(ScalarKind::Bool) => plain("boolean", ""),
            Node::Scalar(ScalarKind::Int32) => plain("integer", "int32"),
            Node::Scalar(ScalarKind::Int64) => plain("integer", "int64"),
            Node::Scalar(ScalarKind::Float64) => plain("number", "double"),
            Node::Scalar(ScalarKind::Bytes) => plain("string", "byte"),
            Node::List(list) => {
                plain("array", "");
                self.add_list_keywords(list, &mut out);
            }
            Node::Map(map) => {
                plain("object", "");
                out.insert("additionalProperties", self.type_schema(map.values()).into());
            }
            Node::Object(object) => return self.reference_map(object.name()),
            Node::Scalar(ScalarKind::Time) => return self.reference_map(&format!("{META}Time")),
            Node::Scalar(ScalarKind::MicroTime) => return self.reference_map(&format!("{META}MicroTime")),
            Node::Scalar(ScalarKind::Quantity) => {
                return self.reference_map("io.k8s.apimachinery.pkg.api.resource.Quantity");
            }
            Node::IntOrString => return self.reference_map("io.k8s.apimachinery.pkg.util.intstr.IntOrString"),
            Node::Any(AnyKind::RawExtension) => {
                return self.reference_map("io.k8s.apimachinery.pkg.runtime.RawExtension");
            }
            Node::Any(AnyKind::FieldsV1) => return self.reference_map(&format!("{META}FieldsV1")),
            Node::Any(AnyKind::Json) => return self.reference_map(&format!("{APIEXTENSIONS}JSON")),
            Node::Union(_) => {
                let name = schema.go_type().rsplit('.').next().unwrap_or_default();
                return self.reference_map(&format!("{APIEXTENSIONS}{name}"));
            }
        }

        let values: Value = schema.enum_values(self.features.release()).map(Value::from).collect();
        if values.is_set()
            && self.features.enabled(Gate::OpenAPIEnums)
            && !extensions::hides_enum(schema, self.features)
        {
            out.insert("enum", values);
        }
        out
    }

    fn add_list_keywords(&mut self, list: &List, out: &mut JsonMap) {
        out.insert("items", self.type_schema(list.items()).into());
        if let Some(list_type) = list.list_type {
            out.insert("x-kubernetes-list-type", list_type.as_str().into());
        }
        if !list.map_keys().is_empty() {
            let keys = list.map_keys().iter().map(|key| Value::from(&**key)).collect();
            out.insert("x-kubernetes-list-map-keys", keys);
        }
    }

    fn reference_map(&mut self, name: &str) -> JsonMap {
        match self.reference(name) {
            Value::Object(reference) => reference,
            _ => JsonMap::new(),
        }
    }

    /// Returns the definition of a named type that is not a struct.
    fn leaf_schema(&self, name: &str) -> Value {
        let v3 = self.dialect == OpenApiVersion::V3;
        let mut schema = match name.rsplit('.').next().unwrap_or_default() {
            "Time" | "MicroTime" => json!({"type": "string", "format": "date-time"}),
            "Quantity" if v3 => json!({"oneOf": [{"type": "string"}, {"type": "number"}]}),
            "Quantity" => json!({"type": "string"}),
            "IntOrString" if v3 => {
                json!({"oneOf": [{"type": "integer"}, {"type": "string"}], "format": "int-or-string"})
            }
            "IntOrString" => json!({"type": "string", "format": "int-or-string"}),
            "RawExtension" | "FieldsV1" | "Patch" => json!({"type": "object"}),
            _ => json!({}),
        };

        let patch_text = (name == format!("{META}Patch"))
            .then_some("Patch is provided to give a concrete name and type to the Kubernetes PATCH request body.");
        if let Some(text) = self.descriptions.definition(name).or(patch_text) {
            schema["description"] = text.into();
        }
        schema
    }
}

/// Returns a field's published default: the declared one, or the zero value if Go never omits the field.
fn published_default(field: &Field) -> Option<Value> {
    if let Some(default) = field.default() {
        return Some(default.clone());
    }
    if field.pointer() {
        return None;
    }

    match field.schema().node() {
        Node::Object(_) => Some(json!({})),
        _ if field.omit() != Omit::Never => None,
        Node::Scalar(ScalarKind::String) => Some("".into()),
        Node::Scalar(ScalarKind::Bool) => Some(false.into()),
        Node::Scalar(ScalarKind::Int32 | ScalarKind::Int64 | ScalarKind::Float64) => Some(0.into()),
        _ => None,
    }
}
