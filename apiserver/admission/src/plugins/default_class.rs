//! The DefaultStorageClass and DefaultIngressClass plugins assign the default class to objects that specify none.

use kuorum_apiserver_state::app::classes::{Classes, Defaults};
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::PersistentVolumeClaimSpec;
use kuorum_schema::api::networking_v1::IngressSpec;
use kuorum_schema::value::Name;
use kuorum_schema::value::name::SPEC;

use crate::lister::{Lister, default_class};
use crate::{AdmissionFuture, Plugin, Review, reject};

/// Describes a kind that gets a default class, and the resource that holds the classes.
pub struct DefaultClass {
    name: &'static str,
    group: &'static str,
    kind: &'static str,
    classes: Lister,
    defaults: fn(&Classes) -> &Defaults,
    /// Annotations that mark a class as the default when set to `true`.
    default_annotations: &'static [&'static str],
    /// The field of the spec that names the class.
    field: Name,
    /// The legacy annotation that named the class before the field existed.
    annotation: &'static str,
}

pub const STORAGE_CLASSES: Lister = Lister("storage.k8s.io", "v1", "storageclasses");
pub const STORAGE_CLASS_ANNOTATION: &str = "volume.beta.kubernetes.io/storage-class";

pub const STORAGE: DefaultClass = DefaultClass {
    name: "DefaultStorageClass",
    group: "",
    kind: "PersistentVolumeClaim",
    classes: STORAGE_CLASSES,
    defaults: |classes| &classes.storage,
    default_annotations: &[
        "storageclass.kubernetes.io/is-default-class",
        "storageclass.beta.kubernetes.io/is-default-class",
    ],
    field: PersistentVolumeClaimSpec::STORAGE_CLASS_NAME,
    annotation: STORAGE_CLASS_ANNOTATION,
};

pub const INGRESS: DefaultClass = DefaultClass {
    name: "DefaultIngressClass",
    group: "networking.k8s.io",
    kind: "Ingress",
    classes: Lister("networking.k8s.io", "v1", "ingressclasses"),
    defaults: |classes| &classes.ingress,
    default_annotations: &["ingressclass.kubernetes.io/is-default-class"],
    field: IngressSpec::INGRESS_CLASS_NAME,
    annotation: "kubernetes.io/ingress.class",
};

impl Plugin for DefaultClass {
    fn name(&self) -> &'static str {
        self.name
    }

    fn admit<'a>(
        &'a self,
        review: &'a mut Review<'_>,
        object: Option<&'a mut Value>,
        _old: Option<&'a Value>,
    ) -> Option<AdmissionFuture<'a>> {
        if !review.creates(self.group, self.kind) {
            return None;
        }

        let object = object.filter(|object| !self.has_class(object))?;
        let defaults = (self.defaults)(&review.request.app.classes);
        match self.classes.list_defaults(review.request, defaults) {
            Ok(classes) => {
                let class = default_class(classes, self.default_annotations)?;
                object[SPEC][self.field] = class.into();
                None
            }
            Err(error) => Some(reject(error)),
        }
    }
}

impl DefaultClass {
    /// Whether the object specifies a class. The empty string counts: it explicitly requests no class.
    fn has_class(&self, object: &Value) -> bool {
        !object[SPEC][self.field].is_null() || object_meta(object).annotations().contains_key(self.annotation)
    }
}

#[cfg(test)]
mod tests {
    use kuorum_apiserver_state::app::classes::ANNOTATION_MARKER;
    use kuorum_schema::json;

    use super::*;

    #[test]
    fn field_and_annotation_both_specify_a_class() {
        for class in [STORAGE, INGRESS] {
            let cases = [
                (json!({"spec": {}}), false),
                (json!({"spec": {(class.field): null}}), false),
                (json!({"spec": {(class.field): ""}}), true),
                (json!({"spec": {(class.field): "x"}}), true),
                (json!({"metadata": {"annotations": {(class.annotation): ""}}}), true),
                (json!({"metadata": {"annotations": {"other": "x"}}}), false),
            ];
            for (object, expected) in cases {
                assert_eq!(class.has_class(&object), expected, "{object}");
            }
        }
    }

    #[test]
    fn every_default_class_contains_the_marker() {
        for class in [STORAGE, INGRESS] {
            for annotation in class.default_annotations {
                assert!(json!({ annotation: "true" }).to_string().contains(ANNOTATION_MARKER));
            }
        }
    }
}
