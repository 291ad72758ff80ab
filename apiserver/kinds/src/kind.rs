//! The runtime form of a kind, the same for built-ins and custom resources.

mod traits;

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_schema::{Schema, Verb};
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::field::{Errors, FieldError};
use crate::hooks::{Column, Context, TablePrinter};
use crate::metadata::{self, Pass};
use crate::path::Path;
use crate::pod_template::{self, disabled};
use crate::row::{KindRow, Scope};
use crate::table::{self, Head};
use crate::{amounts, custom, value};

/// What the verbs work with. Made from a [`KindRow`] and its schema, or by [`custom::kinds`](crate::custom::kinds).
pub struct Kind {
    pub row: KindRow,
    /// `v1`, `apps/v1`
    pub api_version: String,
    /// `/registry/<group of the stored version, or core>/<plural>/`
    pub storage_prefix: String,
    /// The type of objects in this version.
    pub schema: custom::Type,
    /// What a CustomResourceDefinition says beside the row; `None`: the kind is built in, and its hooks say it.
    pub custom: Option<Box<custom::Version>>,
}

impl Kind {
    pub fn new(row: KindRow, schema: Arc<Schema>) -> Self {
        Self::of_type(row, custom::Type::BuiltIn(schema))
    }

    pub(crate) fn of_type(row: KindRow, schema: custom::Type) -> Self {
        let (group, ..) = row.storage_kind();
        let group = if group.is_empty() { "core" } else { group };
        Kind {
            api_version: row.api_version(),
            storage_prefix: format!("/registry/{group}/{}/", row.plural),
            schema,
            row,
            custom: None,
        }
    }

    /// Whether there are paths for it: a definition may have versions that are only stored.
    pub fn is_served(&self) -> bool {
        self.custom.as_ref().is_none_or(|version| version.served)
    }

    /// The verbs that discovery lists.
    pub fn discovered_verbs(&self) -> &'static [Verb] {
        self.custom.as_ref().map_or(self.row.verbs, |version| version.discovered_verbs())
    }

    /// Whether what is stored in this version may differ from what is shown: the schema has had other defaults or fields
    /// since, or a status is shown that nobody has written.
    pub fn is_revised(&self) -> bool {
        self.custom
            .as_ref()
            .is_some_and(|version| version.revised || version.status_by_default || version.conversion_webhook.is_some())
    }

    /// Whether an object shows a status before there is one.
    pub fn has_status_by_default(&self) -> bool {
        self.custom.as_ref().is_some_and(|version| version.status_by_default)
    }

    /// The storage key of an object; `namespace` is empty for cluster-scoped kinds.
    pub fn key(&self, namespace: &str, name: &str) -> String {
        if namespace.is_empty() {
            format!("{}{name}", self.storage_prefix)
        } else {
            format!("{}{namespace}/{name}", self.storage_prefix)
        }
    }

    /// `storageVersionHash` of discovery; `None` for kinds that are not stored.
    pub fn storage_version_hash(&self) -> Option<String> {
        if !self.row.is_stored() {
            return None;
        }
        let (group, version, kind) = self.row.storage_kind();
        let version = self.row.hash_version.unwrap_or(version);
        let digest = Sha256::digest(format!("{group}/{version}/{kind}"));
        Some(STANDARD.encode(&digest[..8]))
    }

    /// `pods` or `deployments.apps`: how messages name the resource.
    pub fn qualified_resource(&self) -> String {
        if self.row.group.is_empty() {
            self.row.plural.to_owned()
        } else {
            format!("{}.{}", self.row.plural, self.row.group)
        }
    }

    /// Fills in defaults; idempotent. For requests after decoding, and for objects read from the store.
    pub fn default(&self, object: &mut Value) {
        if self.custom.is_some() {
            kuorum_schema::custom::default(object, &self.schema);
        }
        if let Some(default) = self.row.hooks.default {
            default(object);
        }
    }

    /// Makes a decoded, defaulted object ready for creation: status cleared, generation set, the kind's own rules.
    ///
    /// Name, namespace, uid and creationTimestamp are the caller's.
    pub fn prepare_create(&self, object: &mut Value, context: &Context) {
        if self.row.has_status() && !self.row.hooks.keeps_status {
            value::remove(object, "status");
        }
        if let Some(meta) = value::existing(object, "metadata") {
            for key in ["selfLink", "deletionTimestamp", "deletionGracePeriodSeconds"] {
                value::remove(meta, key);
            }
        }
        disabled::drop_from_template(object, self.row.hooks.pod_template, None);
        if let Some(prepare) = self.row.hooks.prepare_create {
            prepare(object, context);
        }
        if self.row.generation {
            set_generation(object, self.row.hooks.first_generation);
        }
    }

    /// Makes a decoded, defaulted object ready to replace `old`: what this request may not change is carried over,
    /// unset system metadata too, and the generation grows if the desired state differs.
    pub fn prepare_update(&self, new: &mut Value, old: &Value, context: &Context) {
        if self.custom.is_some() {
            return custom::prepare_update(&self.row, new, old, context);
        }
        let old_generation = value::int(old, "metadata.generation").unwrap_or(0);
        metadata::prepare_update(new, old);
        match context.subresource {
            "status" => keep_all_but_status(new, old),
            "" if self.row.has_status() => value::carry_over(new, old, "status"),
            _ => {}
        }
        disabled::drop_from_template(new, self.row.hooks.pod_template, Some(old));
        if let Some(prepare) = self.row.hooks.prepare_update {
            prepare(new, old, context);
        }
        self.default(new);
        // Where a pod runs is no wish of its owner.
        if self.row.generation && context.subresource != "binding" {
            let changed = |old: &Value| match self.row.hooks.desired_state_changed {
                Some(changed) => changed(new, old),
                None => !value::same(value::get(new, "spec"), value::get(old, "spec")),
            };
            let changed = changed(old) && amounts::rewritten(&self.schema, old, new).is_none_or(|old| changed(&old));
            set_generation(new, old_generation + i64::from(changed));
        }
    }

    /// What is wrong with a prepared object that is to be created; in the order of the real server's causes.
    pub fn validate_create(&self, object: &Value, context: &Context) -> Errors {
        if let Some(version) = &self.custom {
            return version.validate_create(self, object);
        }
        let hooks = &self.row.hooks;
        let namespaced = self.row.scope == Scope::Namespaced;
        let mut errors = hooks.validate_first.map(|validate| validate(object, None, context)).unwrap_or_default();
        if hooks.create_metadata {
            metadata::validate(object, namespaced, hooks, &mut errors);
        }
        if let Some(validate) = hooks.validate_create {
            errors.append(&mut validate(object, context));
        }
        if !hooks.create_metadata && errors.is_empty() {
            metadata::validate_any(object, namespaced, &mut errors);
        }
        errors
    }

    /// What is wrong with a prepared object that is to replace `old`.
    pub fn validate_update(&self, new: &Value, old: &Value, context: &Context) -> Errors {
        if let Some(version) = &self.custom {
            return version.validate_update(self, new, old, context);
        }
        let errors = self.look_at_update(new, old, context);
        if errors.is_empty() {
            return errors;
        }
        // `1Gi` in the place of `1073741824` is no change that could be refused.
        let again = amounts::rewritten(&self.schema, old, new).map(|old| self.look_at_update(new, &old, context));
        again.filter(|again| again.len() < errors.len()).unwrap_or(errors)
    }

    fn look_at_update(&self, new: &Value, old: &Value, context: &Context) -> Errors {
        let hooks = &self.row.hooks;
        let mut errors = Errors::new();
        let namespaced = self.row.scope == Scope::Namespaced;
        metadata::validate_any(new, namespaced, &mut errors);
        metadata::validate_update(new, old, &mut errors);
        if let Some(validate) = hooks.validate_first {
            errors.append(&mut validate(new, Some(old), context));
        }
        // And once more by the kind's own rules: kubectl shows it all.
        let passes = match context.subresource {
            "" => hooks.update_passes,
            "status" => hooks.status_passes,
            _ => &[Pass::Update],
        };
        let last: &[Pass] = if passes.contains(&Pass::Changes) { &[] } else { &[Pass::Changes] };
        for pass in passes.iter().chain(last) {
            match pass {
                Pass::Create => metadata::validate(new, namespaced, hooks, &mut errors),
                Pass::Update => metadata::validate_kind_update(new, old, hooks, &mut errors),
                Pass::Fields => errors.extend(hooks.validate_create.into_iter().flat_map(|look| look(new, context))),
                Pass::Changes => {
                    errors.extend(hooks.validate_update.into_iter().flat_map(|look| look(new, old, context)));
                }
            }
        }
        errors
    }

    /// Texts for `Warning:` headers about a new object that is not prepared yet. They are given at once, and hold for
    /// what is refused later too.
    pub fn early_warnings(&self, object: &Value) -> Vec<String> {
        self.row.hooks.early_warnings.map(|warnings| warnings(object)).unwrap_or_default()
    }

    /// Texts for `Warning:` headers about a prepared object that is created, or takes the place of `old`. `complaints`:
    /// what validation has found.
    pub fn warnings(
        &self,
        new: &Value,
        old: Option<&Value>,
        subresource: &str,
        complaints: &[FieldError],
    ) -> Vec<String> {
        let custom = self.custom.as_ref().map(|version| version.warnings(new, old, complaints));
        let mut warnings = custom.unwrap_or_default();
        // Of what is refused, only a custom resource is warned.
        if !complaints.is_empty() {
            return warnings;
        }
        if !subresource.is_empty() {
            let of_status = self.row.hooks.status_warnings.filter(|_| subresource == "status");
            warnings.extend(of_status.into_iter().flat_map(|more| more(new)));
            return warnings;
        }
        if old.is_none()
            && let Some(place) = self.row.hooks.name_shows_in
        {
            warnings.extend(pod_template::warnings::name(new, place));
        }
        let revision = self.row.hooks.template_revision;
        if let Some(template) = self.row.hooks.pod_template
            && old.is_none_or(|old| revision(old) != revision(new))
        {
            warnings.extend(pod_template::warnings::template(value::get(new, template), &Path::new(template)));
        }
        if let Some(more) = self.row.hooks.warnings {
            warnings.extend(more(new, old));
        }
        warnings
    }

    /// From the stored version to this one, in place, defaults included.
    pub fn from_storage(&self, object: &mut Value) {
        if let Some(version) = &self.custom {
            version.from_storage(object, self);
        }
        if let Some(convert) = self.row.hooks.from_storage {
            convert(object);
        }
    }

    /// From this version to the stored one, in place.
    pub fn to_storage(&self, object: &mut Value) {
        if let Some(stored) = self.custom.as_ref().and_then(|version| version.stored.as_ref()) {
            custom::convert(object, stored);
        }
        if let Some(convert) = self.row.hooks.to_storage {
            convert(object);
        }
    }

    /// The columns of a Table.
    pub fn heads(&self) -> Vec<Head<'_>> {
        match &self.custom {
            Some(version) => version.heads(),
            None => self.printer().columns.iter().map(Column::head).collect(),
        }
    }

    /// The cells of an object in a Table, in the order of the columns. `now_unix`: seconds, for ages.
    pub fn cells(&self, object: &Value, now_unix: i64) -> Vec<Value> {
        match &self.custom {
            Some(version) => version.cells(object, now_unix),
            None => (self.printer().cells)(object, now_unix),
        }
    }

    /// The `conditions` of an object's row.
    pub fn row_conditions(&self, object: &Value) -> Option<Value> {
        self.printer().conditions.and_then(|conditions| conditions(object))
    }

    /// What the rows of a list are sorted by before their names; `None`: by names alone, as the objects are stored.
    /// `object`: in the stored version, as for [`Kind::cells`].
    pub fn row_rank(&self) -> Option<fn(object: &Value) -> i64> {
        self.printer().rank
    }

    /// The kind's own columns, or name and creation time.
    fn printer(&self) -> TablePrinter {
        self.row.hooks.table.unwrap_or(table::DEFAULT)
    }
}

fn set_generation(object: &mut Value, generation: i64) {
    if let Some(meta) = value::child(object, "metadata") {
        if generation == 0 {
            value::remove(meta, "generation");
        } else {
            value::set(meta, "generation", generation);
        }
    }
}

/// A write to `status` changes status and metadata only.
fn keep_all_but_status(new: &mut Value, old: &Value) {
    let (Some(new), Some(old)) = (new.as_object_mut(), old.as_object()) else { return };
    new.retain(|key, _| matches!(key.as_str(), "apiVersion" | "kind" | "metadata" | "status"));
    for (key, value) in old {
        if !matches!(key.as_str(), "apiVersion" | "kind" | "metadata" | "status") {
            new.insert(key.clone(), value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::hooks::Context;
    use crate::registry::Registry;

    #[test]
    fn how_often_metadata_is_looked_at() {
        let registry = Registry::builtin().unwrap();
        let old = json!({"metadata": {"name": "a", "namespace": "n"}});
        let new = json!({"metadata": {"name": "a", "namespace": "n", "labels": {"no key": ""}}});
        for (group, resource, subresource, times) in [
            ("apps", "deployments", "", 3),
            ("apps", "replicasets", "", 3),
            ("apps", "controllerrevisions", "", 4),
            ("batch", "jobs", "", 4),
            ("batch", "jobs", "status", 3),
            ("batch", "cronjobs", "status", 2),
            ("networking.k8s.io", "ingresses", "", 4),
            ("discovery.k8s.io", "endpointslices", "", 3),
            ("policy", "poddisruptionbudgets", "", 2),
        ] {
            let kind = registry.resource(group, "v1", resource).unwrap();
            let errors = kind.validate_update(&new, &old, &Context { subresource, ..Context::default() });
            let found = errors.iter().filter(|error| error.field == "metadata.labels").count();
            assert_eq!(found, times, "{resource} {subresource}: {errors:?}");
        }
    }
}
