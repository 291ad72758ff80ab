//! Hooks: the pure functions of a kind. No clock, no I/O, no randomness: what they need arrives in [`Context`].
//!
//! The verbs call them through the methods of [`Kind`](crate::kind::Kind), which add what all kinds have in common
//! (metadata, status, generation), in the order of kube-apiserver's registry: `default` (after decoding and on reads
//! from storage), `prepare_*`, mutating admission, `validate_*`, validating admission, store.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde_json::Value;

use crate::descriptions;
use crate::field::Errors;
use crate::metadata::Pass;
use crate::value::int;

/// What a hook may know about the request, besides the objects.
#[derive(Clone, Copy, Debug, Default)]
pub struct Context<'a> {
    /// `""` for the main resource, else the subresource that is written (`"status"`, `"finalize"`…).
    pub subresource: &'a str,
    /// The requesting user's name, for kinds that record it (CertificateSigningRequest).
    pub user: &'a str,
    pub groups: &'a [String],
    pub uid: &'a str,
    /// Further facts about the user, by key.
    pub extra: Option<&'a BTreeMap<String, Vec<String>>>,
    /// RFC 3339 seconds, UTC.
    pub now: &'a str,
    /// Whether a new object had labels before defaults gave it any.
    pub labelled: bool,
    /// Whether the object's namespace has the label that the kind asks for ([`Hooks::namespace_label`]), as `true`.
    pub namespace_permits: bool,
}

/// One column of a Table.
#[derive(Clone, Copy, Debug)]
pub struct Column {
    pub name: &'static str,
    /// `string`, `integer`, `number`, `boolean`, `date`
    pub kind: &'static str,
    /// `name` for the name column, else usually empty.
    pub format: &'static str,
    pub doc: Doc,
    /// 0 is shown always, 1 with `-o wide`.
    pub priority: i32,
}

/// Where the description of a column comes from. Read it with [`Column::description`].
#[derive(Clone, Copy, Debug)]
pub enum Doc {
    /// A text of the printer's own.
    Text(&'static str),
    /// The description of a field of a published type: `("io.k8s.api.core.v1.ServiceSpec", "type")`.
    Field(&'static str, &'static str),
}

impl Column {
    /// The text that a Table's `columnDefinitions` carry.
    pub fn description(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self.doc {
            Doc::Text(text) => text,
            Doc::Field(definition, field) => descriptions::of(definition, field),
        })
    }
}

/// How a kind prints itself as a Table.
#[derive(Clone, Copy)]
pub struct TablePrinter {
    pub columns: &'static [Column],
    /// The cells of one object, in column order. `now_unix`: seconds, for ages.
    pub cells: fn(object: &Value, now_unix: i64) -> Vec<Value>,
    /// The `conditions` of a row (finished Pods have one).
    pub conditions: Option<fn(object: &Value) -> Option<Value>>,
    /// What the rows of a list are sorted by, then by name; `None`: by name alone, as they are stored.
    pub rank: Option<fn(object: &Value) -> i64>,
    /// Every event of a watch describes the columns, not only the first.
    pub repeats_columns: bool,
}

impl TablePrinter {
    /// A printer without row conditions, whose rows are in the order of names.
    pub const fn new(columns: &'static [Column], cells: fn(&Value, i64) -> Vec<Value>) -> TablePrinter {
        TablePrinter { columns, cells, conditions: None, rank: None, repeats_columns: false }
    }

    /// The same, with the rows of a list sorted.
    pub const fn ranked(self, rank: fn(&Value) -> i64) -> TablePrinter {
        TablePrinter { rank: Some(rank), ..self }
    }
}

/// Texts for `Warning:` headers about `(new, old)`.
pub type WarningsHook = fn(&Value, Option<&Value>) -> Vec<String>;

/// Complaints about `(new, old)`; there is no `old` of a new object.
pub type ValidateHook = fn(&Value, Option<&Value>, &Context) -> Errors;

/// The hooks of one kind; `None` means that there is nothing to do.
#[derive(Clone, Copy)]
pub struct Hooks {
    /// Fills in defaults. Idempotent. Applied to requests and to objects read from storage.
    pub default: Option<fn(&mut Value)>,
    /// Clears what a client may not set at creation (status, for most kinds) and sets what the server sets.
    pub prepare_create: Option<fn(&mut Value, &Context)>,
    /// Carries over from `old` what this request may not change. Called for subresources too (`Context::subresource`).
    pub prepare_update: Option<fn(&mut Value, &Value, &Context)>,
    /// The status in a create request is kept (Node).
    pub keeps_status: bool,
    /// `metadata.generation` of a new object; 0: it is unset until the first change.
    pub first_generation: i64,
    /// Whether `metadata.generation` must grow, `(new, old)`; `None`: if `spec` differs. Only asked where the row says
    /// `generation`.
    pub desired_state_changed: Option<fn(&Value, &Value) -> bool>,
    /// Complaints that come before those about the metadata.
    pub validate_first: Option<ValidateHook>,
    pub validate_create: Option<fn(&Value, &Context) -> Errors>,
    /// `(new, old)`
    pub validate_update: Option<fn(&Value, &Value, &Context) -> Errors>,
    /// From the stored version to this one (HPA v2 to v1, core Event to events.k8s.io), in place.
    pub from_storage: Option<fn(&mut Value)>,
    /// From this version to the stored one, in place. Objects are validated in their own version, before this.
    pub to_storage: Option<fn(&mut Value)>,
    /// Where the kind has the template of its pods (`"spec.template"`); `None`: it makes none.
    pub pod_template: Option<&'static str>,
    /// Where pods show the name of an object of this kind, which then better is a DNS label; `None`: nowhere.
    pub name_shows_in: Option<&'static str>,
    /// Whether the kind's own rules look at the metadata of a new object. Where they do not, the rules for all kinds
    /// have the last word, if nothing else is wrong.
    pub create_metadata: bool,
    /// How the kind's own rules look at the metadata of a changed object, after those that hold for all kinds, and at
    /// what else. [`Pass::Changes`] comes last where it is not named.
    pub update_passes: &'static [Pass],
    /// The same for a change of the status.
    pub status_passes: &'static [Pass],
    /// A label that permits something in a namespace, for [`Context::namespace_permits`]; `None`: the rules ask for none.
    pub namespace_label: Option<&'static str>,
    /// Finalizers need no domain.
    pub any_finalizer: bool,
    /// Texts of `Warning:` headers. `(new, old)`
    pub warnings: Option<WarningsHook>,
    /// Texts of `Warning:` headers about what preparation is going to hide in a new object.
    pub early_warnings: Option<fn(&Value) -> Vec<String>>,
    /// Texts of `Warning:` headers about a changed status.
    pub status_warnings: Option<fn(&Value) -> Vec<String>>,
    /// What changes with the pod template, about which clients are then warned anew.
    pub template_revision: fn(&Value) -> i64,
    /// What an object still has of which nothing is set, as bookmarks show one: zeros that kube-apiserver's own types
    /// cannot tell from none.
    pub blank: Option<fn(&mut Value)>,
    /// Prints the stored version, which is why the versions of a kind can share it.
    pub table: Option<TablePrinter>,
    /// Which names are legal, as a function from the name (and whether it is a generateName prefix) to complaints.
    pub name: fn(&str, bool) -> Vec<String>,
}

impl Hooks {
    /// No hook; names are DNS subdomains.
    pub const NONE: Hooks = Hooks {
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
        name_shows_in: None,
        create_metadata: true,
        update_passes: &[Pass::Update],
        status_passes: &[Pass::Update],
        namespace_label: None,
        any_finalizer: false,
        warnings: None,
        early_warnings: None,
        status_warnings: None,
        template_revision: |object| int(object, "metadata.generation").unwrap_or(0),
        blank: None,
        table: None,
        name: crate::field::name_is_dns_subdomain,
    };
}
