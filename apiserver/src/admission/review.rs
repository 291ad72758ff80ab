//! What plugins are asked about.

use std::fmt;
use std::ops::Deref;

use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use kuorum_request::Attributes;
use serde_json::Value;

use super::dynamic::reinvocation::Reinvocation;
use crate::call::Call;
use crate::status::ApiError;

/// What is done to the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    /// exec, attach, portforward, proxy: a stream, not an object.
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

/// What a plugin may know about a request.
#[derive(Clone)]
pub struct Review<'a> {
    pub call: &'a Call<'a>,
    pub kind: &'a Kind,
    pub operation: Operation,
    pub dry_run: bool,
    /// The name is empty for a create with a generated name.
    attributes: Attributes<'a>,
    /// Group, version and kind of the object that plugins see: the kind's own, or that of a subresource's body
    /// (Binding, Eviction, TokenRequest).
    pub object_kind: (&'a str, &'a str, &'a str),
    /// The DeleteOptions of a deletion.
    pub delete_options: Option<&'a Value>,
    pub(super) pass: Pass,
    pub(super) policies: Reinvocation,
    pub(super) webhooks: Reinvocation,
}

/// Which pass of the mutating plugins it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pass {
    #[default]
    First,
    /// A plugin has changed what plugins before it have seen: they are all asked once more.
    AnotherWanted,
    Another,
}

impl<'a> Review<'a> {
    pub fn new(call: &'a Call<'a>, operation: Operation, dry_run: bool) -> Self {
        Review {
            call,
            kind: call.kind,
            operation,
            dry_run,
            attributes: call.info.attributes(call.user),
            object_kind: (call.kind.row.group, call.kind.row.version, call.kind.row.kind),
            delete_options: None,
            pass: Pass::First,
            policies: Reinvocation::default(),
            webhooks: Reinvocation::default(),
        }
    }

    /// Has the mutating plugins asked once more after this pass (a webhook or policy has changed the object).
    pub fn ask_again(&mut self) {
        if self.pass == Pass::First {
            self.pass = Pass::AnotherWanted;
        }
    }

    /// Whether the mutating plugins have been asked before.
    pub fn is_asked_again(&self) -> bool {
        self.pass == Pass::Another
    }

    /// Puts an annotation on the request's audit event.
    pub fn annotate(&self, key: impl Into<String>, value: impl Into<String>) {
        self.call.annotations.add(key, value);
    }

    /// Whether the object is of this kind.
    pub fn is(&self, group: &str, kind: &str) -> bool {
        self.kind.row.group == group && self.kind.row.kind == kind
    }

    /// Whether an object of this kind, not a subresource of it, is made.
    pub fn creates(&self, group: &str, kind: &str) -> bool {
        self.operation == Operation::Create && self.subresource.is_empty() && self.is(group, kind)
    }

    /// The refusal of a plugin: `pods "x" is forbidden: <why>`.
    pub fn forbidden(&self, why: impl std::fmt::Display) -> ApiError {
        ApiError::forbidden(self.kind.row.group, self.kind.row.plural, self.name, why)
    }

    /// As [`Review::forbidden`], for an object that may have no name yet.
    pub fn refusal(&self, object: &Value, why: impl std::fmt::Display) -> ApiError {
        ApiError::forbidden(self.kind.row.group, self.kind.row.plural, self.name_in_refusals(object), why)
    }

    pub(super) fn name_in_refusals<'o>(&self, object: &'o Value) -> &'o str
    where
        'a: 'o,
    {
        let named = if self.call.info.verb == kuorum_schema::Verb::DeleteCollection { "" } else { self.name };
        let names = [named, json::text(object, "metadata.name"), json::text(object, "metadata.generateName")];
        names.into_iter().find(|name| !name.is_empty()).unwrap_or("Unknown")
    }

    /// For an object that the path does not name. A new namespace counts as being in itself, as an existing one does.
    pub fn named(self, name: &'a str) -> Self {
        let namespace = if self.kind.row.is_namespace { name } else { self.namespace };
        Review { attributes: Attributes { name, namespace, ..self.attributes }, ..self }
    }

    /// For a subresource whose body is of another kind.
    pub fn of_kind(self, group: &'a str, version: &'a str, kind: &'a str) -> Self {
        Review { object_kind: (group, version, kind), ..self }
    }

    /// Whether one of these is done to an object of this kind, not to a subresource.
    pub fn does(&self, operations: &[Operation], group: &str, kind: &str) -> bool {
        operations.contains(&self.operation) && self.subresource.is_empty() && self.is(group, kind)
    }
}

impl<'a> Deref for Review<'a> {
    type Target = Attributes<'a>;

    fn deref(&self) -> &Attributes<'a> {
        &self.attributes
    }
}
