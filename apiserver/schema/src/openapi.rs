//! The OpenAPI documents, built from the catalog and the list of served resources.
//!
//! Building takes tens of milliseconds, so callers cache the result.

mod custom;
mod definitions;
mod descriptions;
mod document;
mod extensions;
mod gnostic;
mod media_types;
mod operations;
mod render;
mod writer;

use std::fmt;
use std::sync::{Arc, LazyLock};

use crate::Value;
use crate::bug::OrReportBug;

use crate::Verb;
use crate::catalog::catalog;
use crate::features::Release;

pub use document::{Builder, DocumentFragment, v2_external_fragment, v2_frame, v3_paths};

/// The `openAPIV3Schema` of a CRD version. It is loaded on demand because there may be thousands.
#[derive(Clone)]
pub struct CustomSchema(Arc<dyn Fn() -> Value + Send + Sync>);

impl CustomSchema {
    pub fn new(read: impl Fn() -> Value + Send + Sync + 'static) -> Self {
        CustomSchema(Arc::new(read))
    }

    fn read(&self) -> Value {
        (self.0)()
    }
}

impl fmt::Debug for CustomSchema {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("CustomSchema")
    }
}

/// A served resource from the front-end's registry.
#[derive(Debug, Clone)]
pub struct Resource {
    /// `""` for the core group.
    pub group: String,
    pub version: String,
    pub kind: String,
    /// Set for custom resources. The list kind of a built-in resource is derived from its kind.
    pub list_kind: String,
    pub plural: String,
    pub namespaced: bool,
    pub verbs: Vec<Verb>,
    /// Whether DELETE returns the object instead of a Status.
    pub delete_returns_object: bool,
    pub subresources: Vec<Subresource>,
    /// The schema of a custom resource. `None` for a built-in resource, whose type is in the catalog.
    pub schema: Option<CustomSchema>,
    /// Fields of a custom resource that selectors may name: `spec.color`.
    pub selectable_fields: Vec<String>,
}

/// A subresource of a [`Resource`].
#[derive(Debug, Clone, PartialEq)]
pub struct Subresource {
    /// `status`, `scale`, `eviction`…
    pub name: String,
    /// The group, version and kind of the body: `autoscaling`/`v1`/`Scale` for `deployments/scale`.
    pub group: String,
    pub version: String,
    pub kind: String,
    pub verbs: Vec<Verb>,
}

/// Returns the description of each `(definition, field)` of a built-in type, in input order.
///
/// Each call decompresses all descriptions, so batch the lookups and cache the result.
pub fn field_descriptions(release: Release, fields: &[(&str, &str)]) -> Vec<Option<String>> {
    let all = descriptions::Descriptions::decompress(release);
    fields
        .iter()
        .map(|(definition, field)| all.field(definition, field).map(str::to_owned))
        .collect()
}

/// Returns the description of a field in the tables of `release`, if it is not that of [`field_descriptions`].
pub fn column_description(release: Release, definition: &str, field: &str) -> Option<&'static str> {
    static TEXTS: LazyLock<serde_json::Value> =
        LazyLock::new(|| serde_json::from_str(include_str!("../catalog/columns.json")).or_report_bug());
    let (_, name) = definition.rsplit_once('.')?;
    TEXTS.get(release.to_string())?.get(format!("{name}.{field}"))?.as_str()
}

/// The encoding of a document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    Json,
    /// The messages of google/gnostic, which client-go reads.
    Protobuf,
}

/// The upstream server whose conventions a document follows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Publisher {
    ApiServer,
    /// Publishes the v3 documents that contain only custom resources. They have no security schemes.
    ApiExtensions,
}

/// The two versions of OpenAPI.
#[derive(Clone, Copy, PartialEq)]
enum OpenApiVersion {
    V2,
    V3,
}

impl OpenApiVersion {
    fn definitions_prefix(self) -> &'static str {
        match self {
            OpenApiVersion::V2 => "#/definitions/",
            OpenApiVersion::V3 => "#/components/schemas/",
        }
    }
}

impl Resource {
    /// Returns the path of the OpenAPI v3 document for this resource: `api/v1`, `apis/apps/v1`.
    pub fn document_path(&self) -> String {
        operations::base_path(&self.group, &self.version)
            .trim_start_matches('/')
            .to_owned()
    }

    fn is_custom(&self) -> bool {
        self.schema.is_some()
    }

    fn has_verb(&self, verb: Verb) -> bool {
        self.verbs.contains(&verb)
    }

    /// The name of the definition of the kind.
    fn definition(&self) -> String {
        self.definition_named(&self.kind)
    }

    fn list_definition(&self) -> String {
        match self.list_kind.as_str() {
            "" => self.definition_named(&format!("{}List", self.kind)),
            list_kind => self.definition_named(list_kind),
        }
    }

    fn definition_named(&self, kind: &str) -> String {
        let built_in = if self.is_custom() {
            None
        } else {
            definition_of(&self.group, &self.version, kind)
        };

        built_in.unwrap_or_else(|| {
            let mut parts: Vec<&str> = self.group.split('.').rev().collect();
            parts.extend([self.version.as_str(), kind]);
            let name = parts.join(".");
            // A document has each name once, and the built-in type keeps its own.
            if self.is_custom() && catalog().definition(&name).is_some() {
                format!("{name}_v2")
            } else {
                name
            }
        })
    }
}

/// The name of the definition of a built-in kind.
fn definition_of(group: &str, version: &str, kind: &str) -> Option<String> {
    let schema = catalog().kind(group, version, kind)?;
    Some(schema.as_object()?.name().to_owned())
}

#[cfg(test)]
mod tests;
