//! What the built-in types and their fields mean, taken out of crate `k8s-openapi` by the build script.

use std::collections::HashMap;
use std::io::Read;

/// gzip of `{definition: {"": text, field: text}}`.
static PACKED: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptions.gz"));

/// The texts, unpacked. Takes some megabytes: made for the time in which documents are built, and dropped.
pub(super) struct Descriptions(HashMap<String, HashMap<String, String>>);

impl Descriptions {
    pub(super) fn unpack() -> Self {
        // The build wrote this data: if it cannot be read, the documents just have no texts.
        let mut json = Vec::new();
        let _ = flate2::bufread::GzDecoder::new(PACKED).read_to_end(&mut json);
        Descriptions(serde_json::from_slice(&json).unwrap_or_default())
    }

    /// Of a type.
    pub(super) fn definition(&self, name: &str) -> Option<&str> {
        self.field(name, "")
    }

    /// Of a field of a type.
    pub(super) fn field(&self, definition: &str, field: &str) -> Option<&str> {
        self.own(definition, field).or_else(|| self.common(definition, field))
    }

    fn own(&self, definition: &str, field: &str) -> Option<&str> {
        self.0.get(definition)?.get(field).map(String::as_str)
    }

    /// The fields that all kinds share: `k8s-openapi` has no texts for lists, which are generic there.
    fn common(&self, definition: &str, field: &str) -> Option<&str> {
        match field {
            "apiVersion" | "kind" => self.own("io.k8s.api.core.v1.Pod", field),
            "metadata" if definition.ends_with("List") => Some(LIST_METADATA),
            "items" if definition.ends_with("List") => Some("The objects of the list."),
            _ => None,
        }
    }
}

/// Where the documentation tells how kinds are made.
pub(super) const CONVENTIONS: &str =
    "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md";
const LIST_METADATA: &str = "Standard list metadata. More info: \
                             https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds";
