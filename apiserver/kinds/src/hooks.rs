//! Hooks: a kind's counterpart of upstream's defaulting functions and REST strategy. They are pure functions without
//! clock, I/O or randomness, and receive request data through [`Context`].
//!
//! Request handlers call them through [`Kind`](crate::kind::Kind), which adds the behavior common to all kinds
//! (metadata, status, generation). The order is that of kube-apiserver's registry: `default` (after decoding and on
//! reads from storage), `prepare_*`, mutating admission, `validate_*`, validating admission, storage.

use std::borrow::Cow;
use std::collections::BTreeMap;

use kuorum_schema::Value;
use kuorum_schema::features::Features;
use kuorum_schema::value::Name;

use crate::descriptions;
use crate::descriptor::ResourceDescriptor;
use crate::field::Errors;
use crate::metadata::{Pass, object_meta};

/// The request data that hooks receive in addition to the objects.
#[derive(Clone, Copy, Debug, Default)]
pub struct Context<'a> {
    /// `""` for the main resource, else the subresource that is written (`"status"`, `"finalize"`…).
    pub subresource: &'a str,
    /// The requesting user's name, for kinds that record it (CertificateSigningRequest).
    pub user: &'a str,
    pub groups: &'a [String],
    pub uid: &'a str,
    /// The user's extra attributes.
    pub extra: Option<&'a BTreeMap<String, Vec<String>>>,
    /// The current time in RFC 3339, UTC, with second precision.
    pub now: &'a str,
    /// Whether a new object had labels before defaulting.
    pub had_labels: bool,
    /// Whether the object's namespace has [`Hooks::namespace_label`] set to `true`.
    pub namespace_permits: bool,
    /// The release that is served, and its feature gates.
    pub features: Features,
}

/// One column of a Table.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub name: &'static str,
    /// One of `string`, `integer`, `number`, `boolean` or `date`.
    pub kind: &'static str,
    /// `name` for the name column, else usually empty.
    pub format: &'static str,
    pub doc: Doc,
    /// 0 for the default view, 1 for `-o wide` only.
    pub priority: i32,
}

/// The source of a column's description. Resolve it with [`Column::description`].
#[derive(Clone, Copy, Debug)]
pub enum Doc {
    /// A literal description.
    Text(&'static str),
    /// The description of a field of a published type: `("io.k8s.api.core.v1.ServiceSpec", "type")`.
    Field(&'static str, &'static str),
}

impl Column {
    /// Returns the description for a Table's `columnDefinitions`.
    pub fn description(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self.doc {
            Doc::Text(text) => text,
            Doc::Field(definition, field) => descriptions::field_description(definition, field),
        })
    }
}

/// Renders objects of a kind as a Table. Upstream: `pkg/printers/internalversion`.
#[derive(Clone, Copy)]
pub struct TablePrinter {
    pub columns: &'static [Column],
    /// Returns an object's cells in column order. Ages are relative to `now_unix`, in seconds.
    pub cells: fn(object: &Value, now_unix: i64) -> Vec<Value>,
    /// The `conditions` of a row (finished Pods have one).
    pub conditions: Option<fn(object: &Value) -> Option<Value>>,
    /// The primary sort key of a list's rows, before the name. `None` keeps the storage order, by name.
    pub sort_key: Option<fn(object: &Value) -> i64>,
    /// Whether every watch event carries the column definitions, not only the first.
    pub repeats_columns: bool,
}

impl TablePrinter {
    /// Creates a printer without row conditions or a sort key.
    pub const fn new(columns: &'static [Column], cells: fn(&Value, i64) -> Vec<Value>) -> TablePrinter {
        TablePrinter { columns, cells, conditions: None, sort_key: None, repeats_columns: false }
    }

    /// Returns the printer with `sort_key` as the primary order of its rows.
    pub const fn sorted_by(self, sort_key: fn(&Value) -> i64) -> TablePrinter {
        TablePrinter { sort_key: Some(sort_key), ..self }
    }
}

/// Returns the `Warning` header texts for `(new, old)`.
pub type WarningsHook = fn(&Value, Option<&Value>) -> Vec<String>;

/// Validates `(new, old)`. `old` is `None` on create.
pub type ValidateHook = fn(&Value, Option<&Value>, &Context) -> Errors;

/// The hooks of one kind. A `None` hook does nothing.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// Replaces what depends on the release or its gates in a descriptor, such as a defaulting hook or a table. It runs
    /// once, when the registry is built.
    pub adapt: Option<fn(&mut ResourceDescriptor, Features)>,
    /// Applies defaults, idempotently, to requests and to objects read from storage.
    pub default: Option<fn(&mut Value)>,
    /// Clears fields that a client may not set on create, and sets server-owned fields. Upstream: `PrepareForCreate`.
    pub prepare_create: Option<fn(&mut Value, &Context)>,
    /// Restores from `old` the fields that this request may not change. Also runs for subresources
    /// (`Context::subresource`). Upstream: `PrepareForUpdate`.
    pub prepare_update: Option<fn(&mut Value, &Value, &Context)>,
    /// Whether a create request's status is kept (Node).
    pub keeps_status: bool,
    /// The `metadata.generation` of a new object. 0 leaves it unset until the first change.
    pub first_generation: i64,
    /// Returns whether `(new, old)` bumps `metadata.generation`. The default compares `spec`. Used only if the
    /// descriptor sets `generation`.
    pub desired_state_changed: Option<fn(&Value, &Value) -> bool>,
    /// Validation that runs before the kind's metadata validation.
    pub validate_first: Option<ValidateHook>,
    pub validate_create: Option<fn(&Value, &Context) -> Errors>,
    /// Validates `(new, old)`. Upstream: `ValidateUpdate`.
    pub validate_update: Option<fn(&Value, &Value, &Context) -> Errors>,
    /// Converts in place from the storage version (HPA v2 to v1, core Event to events.k8s.io).
    pub from_storage: Option<fn(&mut Value)>,
    /// Converts in place to the storage version. Validation runs earlier, on the request's version.
    pub to_storage: Option<fn(&mut Value)>,
    /// The fields that lead to the kind's pod template, if it has one.
    pub pod_template: Option<&'static [Name]>,
    /// Where the object's name appears in its pods, if anywhere. Used to warn about names that are not DNS labels.
    pub name_used_in: Option<&'static str>,
    /// Whether the kind's own validation covers metadata on create. If not, the generic metadata validation runs last,
    /// and only if there are no other errors.
    pub validates_create_metadata: bool,
    /// The kind's validation passes on update, which follow the generic metadata validation. [`Pass::ObjectUpdate`]
    /// runs last if it is not listed.
    pub update_passes: &'static [Pass],
    /// The validation passes of a status update.
    pub status_passes: &'static [Pass],
    /// The namespace label that sets [`Context::namespace_permits`], if validation needs one.
    pub namespace_label: Option<&'static str>,
    /// Whether finalizers may be unqualified.
    pub allow_any_finalizer: bool,
    /// Upstream: `WarningsOnCreate`, `WarningsOnUpdate`.
    pub warnings: Option<WarningsHook>,
    /// Warnings about a new object that must be computed before `prepare_create` changes it.
    pub early_warnings: Option<fn(&Value) -> Vec<String>>,
    /// Warnings for a status update.
    pub status_warnings: Option<fn(&Value) -> Vec<String>>,
    /// Returns a number that changes with the pod template. Template warnings are repeated only when it changes.
    pub template_revision: fn(&Value) -> i64,
    /// Fills in an otherwise empty object, as in a bookmark, with the zero values that kube-apiserver's types always
    /// serialize.
    pub fill_zero_values: Option<fn(&mut Value)>,
    /// Prints the storage version, so that all versions of a kind can share the printer.
    pub table: Option<TablePrinter>,
    /// Validates a name, or a `generateName` prefix if the flag is set. Upstream: `ValidateNameFunc`.
    pub validate_name: fn(&str, bool) -> Vec<String>,
}

impl Hooks {
    /// No hooks. Names must be DNS subdomains.
    pub const NONE: Hooks = Hooks {
        adapt: None,
        default: None,
        prepare_create: None,
        prepare_update: None,
        keeps_status: false,
        first_generation: 1,
        desired_state_changed: None,
        validate_first: None,
        validate_create: None,
        validate_update: None,
        from_storage: None,
        to_storage: None,
        pod_template: None,
        name_used_in: None,
        validates_create_metadata: true,
        update_passes: &[Pass::MetadataUpdate],
        status_passes: &[Pass::MetadataUpdate],
        namespace_label: None,
        allow_any_finalizer: false,
        warnings: None,
        early_warnings: None,
        status_warnings: None,
        template_revision: |object| object_meta(object).generation(),
        fill_zero_values: None,
        table: None,
        validate_name: crate::field::name_is_dns_subdomain,
    };
}
