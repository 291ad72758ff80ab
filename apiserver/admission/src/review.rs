//! The request attributes that admission plugins receive.

mod reinvocation;

use std::fmt;
use std::ops::Deref;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::webhook::secrecy_of;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_diagnostics::foreign_text::Secrecy;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::request::Attributes;

use reinvocation::Reinvocation;

/// The operation being admitted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    /// A streaming request: exec, attach, portforward or proxy.
    Connect,
}

impl Operation {
    pub fn as_str(self) -> &'static str {
        match self {
            Operation::Create => "CREATE",
            Operation::Update => "UPDATE",
            Operation::Delete => "DELETE",
            Operation::Connect => "CONNECT",
        }
    }
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

/// A request under admission. Upstream: `admission.Attributes`.
#[derive(Clone)]
pub struct Review<'a> {
    pub request: &'a ResourceRequest<'a>,
    pub kind: &'a Kind,
    pub operation: Operation,
    pub dry_run: bool,
    /// The name is empty for a create with a generated name.
    attributes: Attributes<'a>,
    /// The group, version and kind of the object passed to plugins: the resource's own, or that of a subresource's body
    /// (Binding, Eviction, TokenRequest).
    pub object_kind: (&'a str, &'a str, &'a str),
    /// The DeleteOptions of a delete request.
    pub delete_options: Option<&'a Value>,
    /// Whether the object had labels before its last defaulting. Even a patch that changes nothing repeats that.
    pub had_labels: bool,
    pub(super) pass: Pass,
    pub(super) policies: Reinvocation,
    pub(super) webhooks: Reinvocation,
}

/// The reinvocation state of the mutating phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pass {
    #[default]
    First,
    /// A plugin has changed the object after earlier plugins saw it, so all plugins run once more.
    ReinvocationRequested,
    Reinvocation,
}

impl<'a> Review<'a> {
    pub fn new(request: &'a ResourceRequest<'a>, operation: Operation, dry_run: bool) -> Self {
        Review {
            request,
            kind: request.kind,
            operation,
            dry_run,
            attributes: request.info.attributes(request.user),
            object_kind: (request.kind.descriptor.group, request.kind.descriptor.version, request.kind.descriptor.kind),
            delete_options: None,
            had_labels: false,
            pass: Pass::First,
            policies: Reinvocation::default(),
            webhooks: Reinvocation::default(),
        }
    }

    /// Requests a second pass of the mutating plugins, because a webhook or policy has changed the object.
    pub fn request_reinvocation(&mut self) {
        if self.pass == Pass::First {
            self.pass = Pass::ReinvocationRequested;
        }
    }

    /// Whether this is the second pass of the mutating plugins.
    pub fn is_reinvocation(&self) -> bool {
        self.pass == Pass::Reinvocation
    }

    /// Adds an annotation to the request's audit event.
    pub fn annotate(&self, key: impl Into<String>, value: impl Into<String>) {
        self.request.annotations.add(key, value);
    }

    /// Whether the requested resource has this group and kind.
    pub fn is_kind(&self, group: &str, kind: &str) -> bool {
        self.kind.descriptor.group == group && self.kind.descriptor.kind == kind
    }

    /// Whether the request creates an object of this kind, not a subresource.
    pub fn creates(&self, group: &str, kind: &str) -> bool {
        self.operation == Operation::Create && self.subresource.is_empty() && self.is_kind(group, kind)
    }

    /// Returns a 403 error of the form `pods "x" is forbidden: <reason>`.
    pub fn forbidden(&self, reason: impl std::fmt::Display) -> ApiError {
        ApiError::forbidden(self.kind.descriptor.group, self.kind.descriptor.plural, self.name, reason)
    }

    /// Like [`Review::forbidden`], for an object that may not have a name yet.
    pub fn forbidden_for(&self, object: &Value, reason: impl std::fmt::Display) -> ApiError {
        ApiError::forbidden(
            self.kind.descriptor.group,
            self.kind.descriptor.plural,
            self.name_for_errors(object),
            reason,
        )
    }

    /// Returns the name as kube-apiserver's admission knows it, which is empty in a deletecollection.
    pub(super) fn requested_name(&self) -> &'a str {
        if self.request.info.verb == kuorum_schema::Verb::DeleteCollection {
            ""
        } else {
            self.attributes.name
        }
    }

    pub(super) fn name_for_errors<'o>(&self, object: &'o Value) -> &'o str
    where
        'a: 'o,
    {
        let names = [self.requested_name(), object_meta(object).name(), object_meta(object).generate_name()];
        names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown")
    }

    /// Sets the name of an object that is not named in the URL. A new Namespace is its own namespace, like an existing
    /// one.
    pub fn with_name(self, name: &'a str) -> Self {
        let namespace = if self.kind.descriptor.is_namespace { name } else { self.namespace };
        Review {
            attributes: Attributes { name, namespace, ..self.attributes },
            ..self
        }
    }

    /// Sets the object kind, for a subresource whose body has a different kind.
    pub fn with_object_kind(self, group: &'a str, version: &'a str, kind: &'a str) -> Self {
        Review { object_kind: (group, version, kind), ..self }
    }

    /// Whether the request performs one of `operations` on an object of this kind, not on a subresource.
    pub fn is_operation_on(&self, operations: &[Operation], group: &str, kind: &str) -> bool {
        operations.contains(&self.operation) && self.subresource.is_empty() && self.is_kind(group, kind)
    }

    /// Returns how confidential the object is that webhooks and policies get to see.
    pub(crate) fn secrecy(&self) -> Secrecy {
        secrecy_of(self.request.app, self.kind)
    }
}

impl<'a> Deref for Review<'a> {
    type Target = Attributes<'a>;

    fn deref(&self) -> &Attributes<'a> {
        &self.attributes
    }
}
