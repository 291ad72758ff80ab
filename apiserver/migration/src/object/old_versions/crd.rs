//! CustomResourceDefinition in v1beta1, which is still kube-apiserver's storage version.

use crate::untyped::{
    child, existing, items_mut, remove, set, set_default, set_default_if_empty, set_default_text, text,
};
use kuorum_schema::{Value, json};

use super::rename;

/// The fields that v1beta1 has in `spec` if all versions agree on them, with their names in a version.
const SHARED_FIELDS: [(&str, &str); 4] = [
    ("validation", "schema"),
    ("subresources", "subresources"),
    ("additionalPrinterColumns", "additionalPrinterColumns"),
    ("selectableFields", "selectableFields"),
];

pub fn definition(crd: &mut Value) {
    // v1 defaults `storedVersions` only in a status that exists.
    child(crd, "status");
    let Some(spec) = child(crd, "spec") else { return };
    set_default_text(spec, "scope", "Namespaced");
    set_default(spec, "preserveUnknownFields", true);
    if let Some(name) = remove(spec, "version") {
        set_default_if_empty(spec, "versions", || json!([{"name": name, "served": true, "storage": true}]));
    }

    for (shared, own) in SHARED_FIELDS {
        if let Some(value) = remove(spec, shared) {
            items_mut(spec, "versions")
                .iter_mut()
                .for_each(|version| set(version, own, value.clone()));
        }
    }

    for version in items_mut(spec, "versions") {
        for column in items_mut(version, "additionalPrinterColumns") {
            rename(column, "JSONPath", "jsonPath");
        }
    }
    existing(spec, "conversion").into_iter().for_each(nest_webhook);
}

fn nest_webhook(conversion: &mut Value) {
    if text(conversion, "strategy") == "Webhook" {
        set_default_if_empty(conversion, "conversionReviewVersions", || json!(["v1beta1"]));
    }

    for (from, to) in
        [("webhookClientConfig", "clientConfig"), ("conversionReviewVersions", "conversionReviewVersions")]
    {
        if let Some(value) = remove(conversion, from) {
            conversion["webhook"][to] = value;
        }
    }
}
