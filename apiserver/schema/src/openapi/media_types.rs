//! The media types that an operation consumes and produces.

use super::operations::{Body, Operation, ResponseBody};
use crate::changes::Change;
use crate::features::{Features, Gate};

pub(super) const ANY: &str = "*/*";
pub(super) const JSON: &str = "application/json";
const YAML: &str = "application/yaml";
const PROTOBUF: &str = "application/vnd.kubernetes.protobuf";
const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";

/// The handlers that differ in their media types.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Handler {
    BuiltIn,
    Custom,
    Log,
    /// The discovery of groups and versions.
    Groups,
    /// The discovery of a version's resources.
    Resources,
    /// One that produces a single type.
    Fixed(&'static str),
}

pub(super) fn produces(operation: &Operation, features: Features) -> Vec<&'static str> {
    let mut types = match operation.handler {
        Handler::Fixed(only) => return vec![only],
        Handler::Custom => return vec![JSON, YAML],
        Handler::Groups if !features.has(Change::CBOR_GROUP_DISCOVERY) => return vec![JSON, YAML, PROTOBUF],
        Handler::Log => vec!["text/plain", JSON, YAML, PROTOBUF],
        Handler::BuiltIn | Handler::Groups | Handler::Resources => vec![JSON, YAML, PROTOBUF],
    };

    let has_cbor = features.enabled(Gate::CBORServingAndStorage);
    types.extend(has_cbor.then_some("application/cbor"));
    if matches!(operation.response, ResponseBody::Collection(_)) {
        types.extend(["application/json;stream=watch", "application/vnd.kubernetes.protobuf;stream=watch"]);
        types.extend(has_cbor.then_some("application/cbor-seq"));
    }
    types
}

pub(super) fn consumes(operation: &Operation, features: Features) -> Vec<&'static str> {
    match (&operation.body, operation.handler) {
        (Some(Body::Patch), handler) => patch_types(handler == Handler::BuiltIn, features),
        (_, Handler::BuiltIn | Handler::Log) => vec![ANY],
        // The documents for OIDC declare none.
        (_, Handler::Fixed(only)) if only != ANY && matches!(operation.response, ResponseBody::Stream) => Vec::new(),
        _ => produces(operation, features),
    }
}

fn patch_types(is_built_in: bool, features: Features) -> Vec<&'static str> {
    let mut types = vec!["application/json-patch+json", "application/merge-patch+json"];
    types.extend(is_built_in.then_some(STRATEGIC_PATCH));
    types.push("application/apply-patch+yaml");
    let has_cbor = is_built_in && features.enabled(Gate::CBORServingAndStorage);
    types.extend(has_cbor.then_some("application/apply-patch+cbor"));
    types
}
