//! Descriptions of the built-in types and their fields, from `catalog/descriptions.json`.

use std::collections::HashMap;
use std::io::Read;

use crate::bug::OrReportBug;
use crate::features::Release;

/// gzip of the [`Texts`] by release. Each has only those that differ from the releases after it.
static COMPRESSED: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptions.gz"));

/// `{definition: {"": text, field: text}}`.
type Texts = HashMap<String, HashMap<String, String>>;

/// The descriptions of one release. They take several megabytes, so they are held only while documents are built.
pub(super) struct Descriptions(Texts);

impl Descriptions {
    pub(super) fn decompress(release: Release) -> Self {
        // The build script wrote this data.
        let mut json = Vec::new();
        flate2::bufread::GzDecoder::new(COMPRESSED)
            .read_to_end(&mut json)
            .or_report_bug();
        let mut by_release: HashMap<String, Texts> = serde_json::from_slice(&json).or_report_bug();

        let mut texts = Texts::new();
        for later in Release::all().rev().take_while(|later| *later >= release) {
            for (definition, fields) in by_release.remove(&later.to_string()).unwrap_or_default() {
                texts.entry(definition).or_default().extend(fields);
            }
        }
        Descriptions(texts)
    }

    /// Returns the description of a type.
    pub(super) fn definition(&self, name: &str) -> Option<&str> {
        self.field(name, "")
    }

    /// Returns the description of a field.
    pub(super) fn field(&self, definition: &str, field: &str) -> Option<&str> {
        self.lookup(definition, field).or_else(|| self.common(definition, field))
    }

    fn lookup(&self, definition: &str, field: &str) -> Option<&str> {
        self.0.get(definition)?.get(field).map(String::as_str)
    }

    /// Describes the fields that all kinds share. List types are generic in `k8s-openapi` and have no descriptions.
    fn common(&self, definition: &str, field: &str) -> Option<&str> {
        match field {
            "apiVersion" | "kind" => self.lookup("io.k8s.api.core.v1.Pod", field),
            "metadata" if definition.ends_with("List") => Some(LIST_METADATA),
            "items" if definition.ends_with("List") => Some("The objects of the list."),
            _ => None,
        }
    }
}

/// The URL of the Kubernetes API conventions.
pub(super) const CONVENTIONS: &str =
    "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md";
const LIST_METADATA: &str = "Standard list metadata. More info: \
                             https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds";
