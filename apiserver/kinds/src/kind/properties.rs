//! Properties in which built-in and custom kinds differ.

use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::{Value, codec, object};

use super::Kind;
use crate::crd::fields::{ScalePaths, SelectableField};
use crate::descriptor::Scope;

impl Kind {
    /// Returns whether objects have no Go type in kube-apiserver. Such objects are stored as sent, carry their own
    /// `kind` even in lists, and support neither protobuf nor strategic merge patch.
    pub fn is_unstructured(&self) -> bool {
        self.custom.is_some()
    }

    /// Returns the conversion webhook's configuration, if the kind has one.
    pub fn conversion_webhook(&self) -> Option<&Value> {
        self.custom.as_ref()?.conversion_webhook.as_ref()
    }

    /// Returns whether kube-apiserver delegates the kind to an embedded extension API server, which stores JSON under
    /// the group's name.
    pub fn is_served_by_extension_server(&self) -> bool {
        self.is_unstructured() || matches!(self.descriptor.group, "apiextensions.k8s.io" | "apiregistration.k8s.io")
    }

    /// Returns the release, such as `1.38`, that no longer serves this deprecated version of a built-in kind.
    pub fn removed_release(&self) -> Option<&str> {
        if self.is_unstructured() {
            return None;
        }
        let warning = self.descriptor.deprecation?;
        let (_, rest) = warning.split_once("unavailable in v")?;
        rest.split('+').next()
    }

    /// Returns where kube-apiserver stores the kind, below its `--etcd-prefix`. The path has no group, except for CRDs,
    /// custom resources and APIServices. Upstream: `ResourcePrefix` and `SpecialDefaultResourcePrefixes`.
    pub fn etcd_directory(&self) -> String {
        let group = self.descriptor.group;
        let plural = self.descriptor.plural;
        match (group, plural) {
            _ if self.is_served_by_extension_server() => format!("{group}/{plural}"),
            ("", "endpoints") => "services/endpoints".to_owned(),
            ("", "nodes") => "minions".to_owned(),
            ("", "replicationcontrollers") => "controllers".to_owned(),
            ("", "services") => "services/specs".to_owned(),
            ("networking.k8s.io", "ingresses") => "ingress".to_owned(),
            _ => plural.to_owned(),
        }
    }

    /// Returns the kind to name in a 422 response: the storage kind, or an unstructured object's own `kind`.
    pub fn name_in_errors<'a>(&self, object: &'a Value) -> &'a str {
        if self.is_unstructured() {
            PartialObjectMetadata::of(object).kind()
        } else {
            self.descriptor.storage_kind().kind
        }
    }

    /// Sets `apiVersion` and `kind` on a decoded object, unless it is unstructured.
    pub fn set_type_meta(&self, object: &mut Value) {
        if !self.is_unstructured() {
            PartialObjectMetadata::of_mut(object)
                .api_version_mut()
                .set(self.api_version.as_str());
            PartialObjectMetadata::of_mut(object).kind_mut().set(self.descriptor.kind);
        }
    }

    /// Returns whether converting a stored object to this version changes nothing but its `apiVersion`.
    pub fn differs_only_in_api_version(&self) -> bool {
        self.custom
            .as_ref()
            .is_some_and(|version| version.conversion_webhook.is_none() && version.keeps_stored_fields())
    }

    /// Returns whether an object is the same in all versions of its CRD, apart from `apiVersion`.
    pub fn has_equal_versions(&self) -> bool {
        self.custom
            .as_ref()
            .is_some_and(|version| version.conversion_webhook.is_none() && version.has_one_schema())
    }

    pub fn hidden_annotation(&self) -> Option<&'static str> {
        self.descriptor.hooks.hidden_annotation
    }

    /// Like [`Kind::id`], but shared by the versions of [`Kind::has_equal_versions`].
    pub fn schema_id(&self) -> u32 {
        let stored = self.custom.as_ref().and_then(|version| version.stored.as_ref());
        match stored {
            Some(stored) if self.has_equal_versions() => stored.id,
            _ => self.id,
        }
    }

    /// Returns the prefix of an object's JSON that is replaced by `{` in a list.
    pub fn prefix_omitted_in_lists(&self) -> String {
        if self.is_unstructured() {
            return "{".to_owned();
        }
        format!("{{\"kind\":\"{}\",\"apiVersion\":\"{}\",", self.descriptor.kind, self.api_version)
    }

    /// Encodes an object that has only `metadata`, as in a bookmark.
    pub fn encode_blank(&self, metadata: Value) -> Vec<u8> {
        let mut object = object!(PartialObjectMetadata {
            API_VERSION: self.api_version,
            KIND: self.descriptor.kind,
            METADATA: metadata,
        });
        if let Some(fill) = self.descriptor.hooks.fill_zero_values {
            fill(&mut object);
        }

        let mut out = Vec::with_capacity(256);
        // Avoid compiling a custom kind's schema for such a small object.
        if self.is_unstructured() {
            codec::print(&object, &mut out);
        } else {
            codec::encode(&object, &self.schema, &mut out);
        }
        out
    }

    /// Converts an object from the sibling version `from` to this one, to compare managed fields.
    pub fn convert_for_field_manager(&self, from: &Kind, object: &mut Value) {
        if self.is_unstructured() {
            // Fields that this version lacks are reported, not dropped.
            PartialObjectMetadata::of_mut(object)
                .api_version_mut()
                .set(self.api_version.as_str());
        } else if self.api_version != from.api_version {
            // A default would hide that a field was removed.
            from.convert_to_storage(object);
            self.from_storage(object);
        }
    }

    /// Returns a CRD's scale subresource paths, or `None` if the standard paths apply.
    pub fn scale_paths(&self) -> Option<&ScalePaths> {
        self.custom.as_ref()?.scale.as_ref()
    }

    /// Returns the path of the desired replica count, or `None` if this version has no scale subresource.
    pub fn replicas_path(&self) -> Option<Vec<String>> {
        self.descriptor.subresource("scale")?;
        let default_path = || vec!["spec".to_owned(), "replicas".to_owned()];
        Some(
            self.scale_paths()
                .map_or_else(default_path, |scale| scale.replicas.names().to_vec()),
        )
    }

    /// Returns the selectable fields that a CRD declares.
    pub fn crd_selectable_fields(&self) -> &[SelectableField] {
        self.custom.as_ref().map_or(&[], |version| version.fields())
    }

    /// Rejects a field that selectors may not use, with kube-apiserver's message.
    pub fn check_selectable(&self, field: &str) -> Result<(), String> {
        let has_field_list = self.is_unstructured() || !self.descriptor.fields.is_empty();
        let selectable = match field {
            "metadata.name" => true,
            "metadata.namespace" => self.descriptor.scope == Scope::Namespaced || !has_field_list,
            _ => {
                self.descriptor.fields.iter().any(|candidate| candidate.name == field)
                    || self.crd_selectable_fields().iter().any(|candidate| candidate.name == field)
            }
        };
        if selectable {
            return Ok(());
        }

        if has_field_list {
            return Err((self.descriptor.unknown_field_error)(field));
        }
        Err(format!("{field:?} is not a known field selector: only \"metadata.name\", \"metadata.namespace\""))
    }
}
