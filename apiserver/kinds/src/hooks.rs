//! Hooks: a kind's counterpart of upstream's defaulting functions and REST strategy. They are pure functions without
//! clock, I/O or randomness, and receive request data through [`Context`].
//!
//! Request handlers call them through [`Kind`](crate::kind::Kind), which adds the behavior common to all kinds
//! (metadata, status, generation). The order is that of kube-apiserver's registry: `default*` (after decoding),
//! `prepare_*`, mutating admission, `validate_*`, validating admission, storage.

pub(crate) mod cast;

use std::collections::BTreeMap;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::PodTemplateSpec;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::value::{Name, name};

use crate::field::Errors;
use crate::metadata::Pass;
use crate::pod_template::validate::Options;
use crate::table::TablePrinter;
pub(crate) use cast::untyped;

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
    /// Whether `--allow-privileged` is false.
    pub forbids_privileged: bool,
    /// The release that is served, and its feature gates.
    pub features: Features,
}

impl Context<'_> {
    /// Returns the options for validating a pod or template, which replaces `old` in an update.
    pub(crate) fn pod_options<'o>(&self, old: Option<&'o PodTemplateSpec>) -> Options<'o> {
        let options = old.map_or(Options::for_create(self.features), |old| Options::for_update(self.features, old));
        Options { forbids_privileged: self.forbids_privileged, ..options }
    }
}

/// Takes `(new, old)` in the storage version, and what the request writes, if it changes more than metadata.
pub type RestoreHook = fn(&mut Value, &Value, Option<Written<'_>>);

/// What an update writes.
#[derive(Clone, Copy)]
pub struct Written<'a> {
    /// The one of `spec` and `status` that the request may change.
    pub part: Name,
    /// The object in the request's version, before defaulting.
    pub undefaulted: &'a Value,
}

/// Returns the `Warning` header texts for `(new, old)`.
pub type WarningsHook<T> = fn(&T, Option<&T>) -> Vec<String>;

/// Validates `(new, old)`. `old` is `None` on create.
pub type ValidateHook<T> = fn(&T, Option<&T>, &Context) -> Errors;

/// The hooks of a kind whose generated type is `T`. A `None` hook does nothing.
///
/// A descriptor holds them as hooks of any [`Value`], to which `untyped!` converts them.
pub struct Hooks<T = Value> {
    /// Applies defaults on every write. Like the next two hooks, which run after it, it must be idempotent.
    pub default: Option<fn(&mut T)>,
    /// Defaults the spec, unless the write leaves it as it is stored.
    pub default_spec: Option<fn(&mut T)>,
    /// Defaults the status, unless the write leaves it as it is stored.
    pub default_status: Option<fn(&mut T)>,
    /// Adds to a stored object the defaults that it lacks if it was written under an earlier release, or with a gate
    /// off. It gets the storage version, and does not run on writes.
    pub default_on_read: Option<fn(&mut Value)>,
    /// Defaults fields to the given current time, early enough for the field manager to own them.
    pub default_times: Option<fn(&mut T, &str)>,
    /// The field that `default_spec` changes.
    pub spec_field: Name,
    /// Clears fields that a client may not set on create, and sets server-owned fields. Upstream: `PrepareForCreate`.
    pub prepare_create: Option<fn(&mut T, &Context)>,
    /// Restores from `old` the fields that this request may not change. Also runs for subresources
    /// (`Context::subresource`). Upstream: `PrepareForUpdate`.
    pub prepare_update: Option<fn(&mut T, &T, &Context)>,
    /// Whether a create request's status is kept (Node).
    pub keeps_status: bool,
    /// Whether an update of the main resource also writes the status.
    pub updates_status: bool,
    /// Whether a create request's `metadata.generation` is kept (CSIDriver). Otherwise it starts at 1.
    pub keeps_generation: bool,
    /// Whether a field bumps the generation even if its gate is off, so that it is dropped (ResourceSlice).
    pub dropped_fields_bump_generation: bool,
    /// Whether a generated name is `generateName` and a random suffix, as for every kind but IPAddress.
    pub generates_name_suffix: bool,
    /// Returns whether `(new, old)` bumps `metadata.generation`. The default compares `spec`. Used only if the
    /// descriptor sets `generation`.
    pub desired_state_changed: Option<fn(&T, &T) -> bool>,
    /// Validation that runs before the kind's metadata validation.
    pub validate_first: Option<ValidateHook<T>>,
    pub validate_create: Option<fn(&T, &Context) -> Errors>,
    /// Replaces `validate_create` in [`Pass::ObjectCreate`], where the rules tolerate what `old` already has.
    pub revalidate: Option<fn(&T, &T, &Context) -> Errors>,
    /// Validates `(new, old)`. Upstream: `ValidateUpdate`.
    pub validate_update: Option<fn(&T, &T, &Context) -> Errors>,
    /// Converts in place from the storage version (HPA v2 to v1, core Event to events.k8s.io).
    pub from_storage: Option<fn(&mut Value)>,
    /// Converts in place to the storage version. Validation runs earlier, on the request's version.
    pub to_storage: Option<fn(&mut Value)>,
    /// Follows `to_storage` with the storage version's defaults, except in conversions for field managers.
    pub default_stored: Option<fn(&mut Value)>,
    /// Follows `to_storage` in an update, and restores what this version could not express.
    pub restore_stored: Option<RestoreHook>,
    /// Returns why upstream cannot convert an object to its internal type, where some annotations are fields.
    pub conversion_error: Option<fn(&T) -> Option<String>>,
    /// The annotation that stands for fields of this kind, and that a PartialObjectMetadata therefore lacks.
    pub hidden_annotation: Option<&'static str>,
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
    /// The change before which the whole validation of a create precedes `update_passes`.
    pub validates_twice_until: Option<Change>,
    /// The validation passes of a status update.
    pub status_passes: &'static [Pass],
    /// The namespace label that sets [`Context::namespace_permits`], if validation needs one.
    pub namespace_label: Option<&'static str>,
    /// Whether finalizers may be unqualified.
    pub allow_any_finalizer: bool,
    /// Upstream: `WarningsOnCreate`, `WarningsOnUpdate`.
    pub warnings: Option<WarningsHook<T>>,
    /// Warnings about a new object that must be computed before `prepare_create` changes it.
    pub early_warnings: Option<fn(&T) -> Vec<String>>,
    /// Warnings for a status update.
    pub status_warnings: Option<fn(&T) -> Vec<String>>,
    /// Returns a number that changes with the pod template. Template warnings are repeated only when it changes.
    /// The default is the generation.
    pub template_revision: Option<fn(&T) -> i64>,
    /// Fills in an otherwise empty object, as in a bookmark, with the zero values that kube-apiserver's types always
    /// serialize.
    pub fill_zero_values: Option<fn(&mut T)>,
    /// Prints the storage version, so that all versions of a kind can share the printer.
    pub table: Option<TablePrinter<T>>,
    /// Validates a name, or a `generateName` prefix if the flag is set. Upstream: `ValidateNameFunc`.
    pub validate_name: fn(&str, bool) -> Vec<String>,
}

impl<T> Hooks<T> {
    /// No hooks. Names must be DNS subdomains.
    pub const NONE: Self = Hooks {
        default: None,
        default_spec: None,
        default_status: None,
        default_on_read: None,
        default_times: None,
        spec_field: name::SPEC,
        prepare_create: None,
        prepare_update: None,
        keeps_status: false,
        updates_status: false,
        keeps_generation: false,
        dropped_fields_bump_generation: false,
        generates_name_suffix: true,
        desired_state_changed: None,
        validate_first: None,
        validate_create: None,
        revalidate: None,
        validate_update: None,
        from_storage: None,
        to_storage: None,
        default_stored: None,
        restore_stored: None,
        conversion_error: None,
        hidden_annotation: None,
        pod_template: None,
        name_used_in: None,
        validates_create_metadata: true,
        update_passes: &[Pass::MetadataUpdate],
        validates_twice_until: None,
        status_passes: &[Pass::MetadataUpdate],
        namespace_label: None,
        allow_any_finalizer: false,
        warnings: None,
        early_warnings: None,
        status_warnings: None,
        template_revision: None,
        fill_zero_values: None,
        table: None,
        validate_name: crate::field::name_is_dns_subdomain,
    };
}

impl Hooks {
    /// Runs the defaulting hooks.
    ///
    /// A spec or status that is still the stored one is skipped: the release that wrote it has defaulted it, and it can
    /// then be copied to the new revision without being parsed.
    pub fn apply_defaults(&self, object: &mut Value) {
        if let Some(default) = self.default {
            default(object);
        }

        for (field, hook) in [(self.spec_field, self.default_spec), (name::STATUS, self.default_status)] {
            if let Some(default) = hook
                && !object[field].is_stored()
            {
                default(object);
            }
        }
    }
}

impl<T> Clone for Hooks<T> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<T> Copy for Hooks<T> {}

#[cfg(test)]
mod tests {
    use kuorum_schema::api::apps_v1::Deployment;
    use kuorum_schema::codec::{self, stored};
    use kuorum_schema::{catalog, json};

    use super::*;

    /// A release that adds two defaults, which the stored object lacks.
    const NEXT_RELEASE: Hooks<Deployment> = Hooks {
        default: Some(|deployment| deployment.metadata_mut().or_insert().labels_mut().insert("new", "label")),
        default_spec: Some(|deployment| deployment.spec_mut().or_insert().min_ready_seconds_mut().set_default(5)),
        ..Hooks::NONE
    };

    #[test]
    fn a_new_default_reaches_a_stored_spec_only_when_a_write_changes_it() {
        let schema = catalog().kind("apps", "v1", "Deployment").unwrap();
        let text = |name: &str, replicas: i64| {
            json!({"metadata": {"annotations": {name: ""}}, "spec": {"replicas": replicas}}).to_string()
        };
        let old = stored::decode(&stored::Document::new(text("a", 1)), &schema).unwrap();
        for (request, min_ready_seconds) in [(text("b", 1), 0), (text("a", 2), 5)] {
            let mut new = codec::decode_update(request.as_bytes(), &schema, &old).unwrap().value;
            untyped!(NEXT_RELEASE).apply_defaults(&mut new);
            let new = Deployment::of(&new);
            assert_eq!(new.spec().min_ready_seconds(), min_ready_seconds, "{request}");
            assert_eq!(new.metadata().labels().get("new"), Some("label"), "{request}");
        }
    }
}
