//! The CEL variables available to webhook and policy expressions, and their declared types.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use kuorum_cel::check::Type;

/// The dynamically typed variables of a policy that has a `paramKind`.
pub const UNTYPED_WITH_PARAMS: &[&str] = &["object", "oldObject", "params"];

/// Returns the dynamically typed variables. `params` is included only for a policy that has a `paramKind`.
pub fn untyped(has_params: bool) -> &'static [&'static str] {
    if has_params {
        UNTYPED_WITH_PARAMS
    } else {
        &["object", "oldObject"]
    }
}

/// Returns the statically typed variables.
pub fn typed() -> &'static [(&'static str, Type)] {
    TYPED.as_slice()
}

/// Like [`typed`], for message expressions. They cannot use `authorizer`, which is the last entry.
pub fn typed_for_messages() -> &'static [(&'static str, Type)] {
    &TYPED[..TYPED.len() - 1]
}

static TYPED: LazyLock<[(&str, Type); 3]> = LazyLock::new(|| {
    [("request", request_type()), ("namespaceObject", namespace_type()), ("authorizer", Type::Authorizer)]
});

fn object_type<const N: usize>(name: &'static str, fields: [(&str, Type); N]) -> Type {
    let fields: BTreeMap<String, Type> = fields.into_iter().map(|(name, kind)| (name.to_owned(), kind)).collect();
    Type::Fields(name, Arc::new(fields))
}

fn string_list() -> Type {
    Type::List(Box::new(Type::String))
}

fn map_of(values: Type) -> Type {
    Type::MapOf(Box::new(values))
}

/// The type of `request`: an AdmissionRequest without its objects. Upstream: `BuildRequestType`.
fn request_type() -> Type {
    let group_version_and =
        |name, last| object_type(name, [("group", Type::String), ("version", Type::String), (last, Type::String)]);
    let kind = group_version_and("kubernetes.GroupVersionKind", "kind");
    let resource = group_version_and("kubernetes.GroupVersionResource", "resource");
    let user = object_type(
        "kubernetes.UserInfo",
        [
            ("username", Type::String),
            ("uid", Type::String),
            ("groups", string_list()),
            ("extra", map_of(string_list())),
        ],
    );

    object_type(
        "kubernetes.AdmissionRequest",
        [
            ("kind", kind.clone()),
            ("resource", resource.clone()),
            ("subResource", Type::String),
            ("requestKind", kind),
            ("requestResource", resource),
            ("requestSubResource", Type::String),
            ("name", Type::String),
            ("namespace", Type::String),
            ("operation", Type::String),
            ("userInfo", user),
            ("dryRun", Type::Bool),
            ("options", Type::Dyn),
        ],
    )
}

/// The type of `namespaceObject`. Upstream: `BuildNamespaceType`.
fn namespace_type() -> Type {
    let condition = object_type(
        "kubernetes.NamespaceCondition",
        [
            ("status", Type::String),
            ("type", Type::String),
            ("lastTransitionTime", Type::Timestamp),
            ("message", Type::String),
            ("reason", Type::String),
        ],
    );

    let metadata = object_type(
        "kubernetes.NamespaceMetadata",
        [
            ("name", Type::String),
            ("generateName", Type::String),
            ("namespace", Type::String),
            ("labels", map_of(Type::String)),
            ("annotations", map_of(Type::String)),
            ("UID", Type::String),
            ("creationTimestamp", Type::Timestamp),
            ("deletionGracePeriodSeconds", Type::Int),
            ("deletionTimestamp", Type::Timestamp),
            ("generation", Type::Int),
            ("resourceVersion", Type::String),
            ("finalizers", string_list()),
        ],
    );

    object_type(
        "kubernetes.Namespace",
        [
            ("metadata", metadata),
            ("spec", object_type("kubernetes.NamespaceSpec", [("finalizers", string_list())])),
            (
                "status",
                object_type(
                    "kubernetes.NamespaceStatus",
                    [("conditions", Type::List(Box::new(condition))), ("phase", Type::String)],
                ),
            ),
        ],
    )
}

#[cfg(test)]
mod tests {
    use kuorum_cel::check::{Scope, check_type};

    use super::*;

    #[test]
    fn requests_and_namespaces_have_known_fields() {
        for (source, with_authorizer, msg) in [
            ("request.operation == 'CREATE' && 'a' in request.userInfo.groups", true, ""),
            ("request.namespace.startsWith('a')", true, ""),
            ("namespaceObject.metadata.labels['env'] == 'prod'", true, ""),
            ("'env' in namespaceObject.metadata.labels", true, ""),
            ("authorizer.group('apps').resource('deployments').check('get').allowed()", true, ""),
            ("authorizer.group('apps').resource('deployments').check('get').allowed()", false, "'authorizer'"),
            ("request.operations == 'CREATE'", true, "undefined field 'operations'"),
            ("request.dryRun == 'yes'", true, "'_==_' applied to '(bool, string)'"),
            ("namespaceObject.metadata.name", true, "must evaluate to bool but got string"),
            ("authorizer.requestResource.check('get')", true, "but got kubernetes.authorization.Decision"),
            ("request.kind == 'Pod'", true, "(kubernetes.GroupVersionKind, string)"),
            ("params.on == true", true, "undeclared reference to 'params'"),
        ] {
            let scope = Scope {
                names: untyped(false),
                typed: if with_authorizer { typed() } else { typed_for_messages() },
                ..Scope::default()
            };
            let actual = check_type(source, &scope, &[Type::Bool]).err().unwrap_or_default();
            assert_eq!(actual.is_empty(), msg.is_empty(), "{source}: {actual}");
            assert!(actual.contains(msg), "{source}: {actual}");
        }
    }
}
