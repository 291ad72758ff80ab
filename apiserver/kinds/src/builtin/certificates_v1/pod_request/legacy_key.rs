//! v1beta1 may give the key and the proof of its possession in two fields of their own, instead of a PKCS #10 request.
//! v1 lacks the fields, and carries their values in annotations.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_schema::Value;
use kuorum_schema::api::certificates_v1::PodCertificateRequest as Request;

use crate::metadata::object_meta_mut;

pub const KEY: &str = "pkixPublicKey";
pub const PROOF: &str = "proofOfPossession";

const ANNOTATIONS: [(&str, &str); 2] =
    [(KEY, "certificates.k8s.io/initial-pkix-public-key"), (PROOF, "certificates.k8s.io/initial-proof-of-possession")];

/// Converts from v1beta1 to v1.
pub fn to_annotations(request: &mut Value) {
    for (field, annotation) in ANNOTATIONS {
        let spec = Request::of_mut(request).spec_mut().existing();
        let value = spec.and_then(|spec| spec.as_object_mut()?.remove(field));
        if let Some(value) = value.as_ref().and_then(Value::as_str).filter(|value| !value.is_empty()) {
            object_meta_mut(request).annotations_mut().insert(annotation, value);
        }
    }
}

/// Converts from v1 to v1beta1. An annotation that is not base64 is dropped.
pub fn to_fields(request: &mut Value) {
    for (field, annotation) in ANNOTATIONS {
        let Some(value) = object_meta_mut(request).annotations_mut().remove_key(annotation) else {
            continue;
        };
        if value.as_str().is_some_and(|value| STANDARD.decode(value).is_ok()) {
            Request::of_mut(request).spec_mut().or_insert()[field] = value;
        }
    }
}

/// Returns a request of either version as a v1beta1 client would read it once it is stored. Validation checks this
/// form, or else an annotation could present an unproven key to a signer.
pub fn resolved(request: &Value) -> Value {
    let mut request = request.clone();
    to_annotations(&mut request);
    to_fields(&mut request);
    request
}
