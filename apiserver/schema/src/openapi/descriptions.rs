//! Descriptions of the built-in types and their fields, from `catalog/descriptions.json`.
//!
//! That file is generated from the `k8s-openapi` crate. In a release that the crate lacks, a type that became stable is
//! described as its beta version was, and a new field by its feature gate.

use std::collections::HashMap;
use std::io::Read;

use crate::bug::OrReportBug;
use crate::features::{Gate, Release};

/// gzip of the [`Texts`] by release. Each has only those that differ from the releases after it.
static COMPRESSED: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/descriptions.gz"));

/// The parts of a definition's name that may precede `.v1.`, newest first.
const BETA_VERSIONS: [&str; 2] = [".v1beta2.", ".v1beta1."];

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
        let beta = || {
            BETA_VERSIONS
                .iter()
                .find_map(|version| self.0.get(&definition.replace(".v1.", version)))
        };
        self.0.get(definition).or_else(beta)?.get(field).map(String::as_str)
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

/// Describes a field by the gates that it needs, if any.
pub(super) fn of_gates(gates: &[Gate]) -> Option<String> {
    let sentences: Vec<String> = gates.iter().map(|gate| format!("Requires the feature gate {gate}.")).collect();
    (!sentences.is_empty()).then(|| sentences.join(" "))
}

/// The URL of the Kubernetes API conventions.
pub(super) const CONVENTIONS: &str =
    "https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md";
const LIST_METADATA: &str = "Standard list metadata. More info: \
                             https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#types-kinds";
