//! What the verbs ask of a kind where built-in and custom ones answer differently.

use kuorum_schema::codec;
use serde_json::{Value, json};

use super::Kind;
use crate::row::Scope;
use crate::{custom, value};

impl Kind {
    /// Whether objects have no Go type in kube-apiserver: they are kept as sent, name their own kind (in lists, too), and
    /// have neither a protobuf form nor rules for a strategic merge.
    pub fn is_unstructured(&self) -> bool {
        self.custom.is_some()
    }

    /// The settings of the webhook that converts between the kind's versions, if one does.
    pub fn conversion_webhook(&self) -> Option<&Value> {
        self.custom.as_ref()?.conversion_webhook.as_ref()
    }

    /// Whether kube-apiserver leaves the kind to one of its embedded extension servers, which store JSON under the group's
    /// name.
    pub fn is_of_extension_server(&self) -> bool {
        self.is_unstructured() || matches!(self.row.group, "apiextensions.k8s.io" | "apiregistration.k8s.io")
    }

    /// The kind that a 422 about `object` names: the stored one, or what an unstructured object claims to be.
    pub fn name_in_complaints<'a>(&self, object: &'a Value) -> &'a str {
        if self.is_unstructured() { value::text(object, "kind") } else { self.row.storage_kind().2 }
    }

    /// Sets `apiVersion` and `kind` of a decoded object, where they follow from its type.
    pub fn set_type_meta(&self, object: &mut Value) {
        if !self.is_unstructured() {
            value::set(object, "apiVersion", self.api_version.as_str());
            value::set(object, "kind", self.row.kind);
        }
    }

    /// The beginning of an object's JSON that shrinks to `{` in a list.
    pub fn prefix_omitted_in_lists(&self) -> String {
        if self.is_unstructured() {
            return "{".to_owned();
        }
        format!("{{\"kind\":\"{}\",\"apiVersion\":\"{}\",", self.row.kind, self.api_version)
    }

    /// The JSON of an object that has nothing but `metadata`, as bookmarks carry it.
    pub fn encode_blank(&self, metadata: Value) -> Vec<u8> {
        let mut object = json!({ "apiVersion": self.api_version, "kind": self.row.kind, "metadata": metadata });
        if let Some(fill) = self.row.hooks.blank {
            fill(&mut object);
        }
        let mut out = Vec::with_capacity(256);
        // For so little, the schema of a custom kind need not be compiled.
        if self.is_unstructured() {
            codec::print(&object, &mut out);
        } else {
            codec::encode(&object, &self.schema, &mut out);
        }
        out
    }

    /// Brings an object of the sibling version `from` into this one, to compare what managers own.
    pub fn convert_for_owners(&self, from: &Kind, object: &mut Value) {
        if self.is_unstructured() {
            // Fields that this version lacks are reported, not dropped.
            value::set(object, "apiVersion", self.api_version.as_str());
        } else if self.api_version != from.api_version {
            from.to_storage(object);
            self.from_storage(object);
        }
    }

    /// Where a definition puts the fields of the Scale; `None`: they are at the usual places.
    pub fn scale_paths(&self) -> Option<&custom::Scale> {
        self.custom.as_ref()?.scale.as_ref()
    }

    /// The field that holds the wanted replicas; `None`: this version cannot be scaled.
    pub fn replicas_path(&self) -> Option<Vec<String>> {
        self.row.subresource("scale")?;
        let usual = || vec!["spec".to_owned(), "replicas".to_owned()];
        Some(self.scale_paths().map_or_else(usual, |scale| scale.replicas.names().to_vec()))
    }

    /// The fields that a definition makes selectable.
    pub fn defined_fields(&self) -> &[custom::SelectableField] {
        self.custom.as_ref().map_or(&[], |version| version.fields())
    }

    /// Refuses a field that a selector may not name, in kube-apiserver's words.
    pub fn check_selectable(&self, field: &str) -> Result<(), String> {
        let lists_its_fields = self.is_unstructured() || !self.row.fields.is_empty();
        let selectable = match field {
            "metadata.name" => true,
            "metadata.namespace" => self.row.scope == Scope::Namespaced || !lists_its_fields,
            _ => {
                self.row.fields.iter().any(|known| known.name == field)
                    || self.defined_fields().iter().any(|known| known.name == field)
            }
        };
        if selectable {
            return Ok(());
        }
        if lists_its_fields {
            return Err((self.row.unknown_field)(field));
        }
        Err(format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""))
    }
}
