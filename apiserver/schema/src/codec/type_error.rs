//! Type mismatch errors in the format of Go's JSON decoder, which names the struct and the field path.

use std::fmt;

use crate::model::{Field, Schema};

/// An error for a value that does not match its type.
pub(super) enum TypeError {
    /// The verbatim message of a custom `UnmarshalJSON`.
    Plain(String),
    Mismatch(Mismatch),
}

/// A JSON value whose type differs from the expected Go type.
pub(super) struct Mismatch {
    /// The JSON value as Go describes it, e.g. `string` or `number 2.5`.
    json_type: String,
    go_type: String,
    /// The struct that contains the value. Empty for the document root.
    owner: String,
    /// Field names, outermost first. List indices and map keys are not included.
    path: Vec<String>,
}

impl Mismatch {
    pub fn new(json_type: &str, go_type: &str) -> Self {
        Mismatch {
            json_type: json_type.to_owned(),
            go_type: go_type.to_owned(),
            owner: String::new(),
            path: Vec::new(),
        }
    }

    /// Prepends `fields`, each paired with its containing struct, to the path.
    pub fn prepend_path<'s>(&mut self, fields: impl Iterator<Item = (&'s Field, &'s Schema)>) {
        let mut path = Vec::new();
        for (field, owner) in fields {
            let name = owner.go_type.rsplit_once('.').map_or(&*owner.go_type, |(_, name)| name);
            name.clone_into(&mut self.owner);
            path.extend(embedded_structs(name, owner, field).into_iter().map(str::to_owned));
            path.push(field.name().to_owned());
        }

        path.append(&mut self.path);
        self.path = path;
    }
}

impl fmt::Display for TypeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Mismatch { json_type, go_type, owner, path } = match self {
            TypeError::Plain(text) => return f.write_str(text),
            TypeError::Mismatch(mismatch) => mismatch,
        };
        if path.is_empty() {
            return write!(f, "json: cannot unmarshal {json_type} into Go value of type {go_type}");
        }

        let path = path.join(".");
        write!(f, "json: cannot unmarshal {json_type} into Go struct field {owner}.{path} of type {go_type}")
    }
}

/// Embedded Go structs, whose fields JSON inlines: the outer struct, the protobuf field number of the embedded struct,
/// and its name.
const EMBEDDED: &[(&str, u8, &str)] = &[
    ("DeviceAllocationConfiguration", 3, "DeviceConfiguration"),
    ("DeviceClaimConfiguration", 2, "DeviceConfiguration"),
    ("DeviceClassConfiguration", 1, "DeviceConfiguration"),
    ("EphemeralContainer", 1, "EphemeralContainerCommon"),
    ("IngressRule", 2, "IngressRuleValue"),
    ("NamedRuleWithOperations", 2, "RuleWithOperations"),
    ("PersistentVolumeSpec", 2, "PersistentVolumeSource"),
    ("Probe", 1, "ProbeHandler"),
    ("RuleWithOperations", 2, "Rule"),
    ("Volume", 2, "VolumeSource"),
];

/// Returns the embedded structs through which `owner` (the struct `name`) has `field`. Go's error paths include them.
fn embedded_structs(name: &str, owner: &Schema, field: &Field) -> Vec<&'static str> {
    if field.proto_path().is_empty() {
        let typed = owner.as_object().is_some_and(|object| !object.custom);
        return if typed && matches!(field.name(), "apiVersion" | "kind") {
            vec!["TypeMeta"]
        } else {
            Vec::new()
        };
    }

    let mut embedded = Vec::new();
    let mut outer = name;
    let [numbers @ .., _] = field.proto_path() else { return embedded };

    for number in numbers {
        let entry = EMBEDDED.iter().find(|(owner, at, _)| str::eq(owner, outer) && at == number);
        // The remaining cases are ConfigMap and Secret references, which embed `LocalObjectReference`.
        let inner = entry.map_or("LocalObjectReference", |(.., inner)| inner);
        embedded.push(inner);
        outer = inner;
    }
    embedded
}
