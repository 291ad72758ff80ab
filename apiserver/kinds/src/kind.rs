//! The runtime form of a kind, the same for built-ins and custom resources.

pub(crate) mod crd_version;
mod properties;

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use aws_lc_rs::digest::{SHA256, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::changes::Change;
use kuorum_schema::custom::apply_defaults_within;
use kuorum_schema::features::Features;
use kuorum_schema::value::name::{API_VERSION, KIND, METADATA, SPEC, STATUS};
use kuorum_schema::value::{Key, Name};
use kuorum_schema::{Schema, Verb, gated};

use self::crd_version::CrdVersion;
use crate::crd::ObjectSchema;
use crate::descriptor::{ResourceDescriptor, StorageKind};
use crate::field::Errors;
use crate::hooks::Context;
use crate::metadata::{self, Pass};
use crate::path::Path;
use crate::pod_template::{self, gated_fields};
use crate::table::{self, ColumnDefinition, TablePrinter};
use crate::{declarative, descriptions, equality};

/// A served kind, as request handlers use it. Built from a [`ResourceDescriptor`] and its schema, or by
/// [`build_kinds`](crate::custom::build_kinds).
pub struct Kind {
    /// Positive, and unique in this process. A CRD's kinds get new ones whenever it changes.
    pub id: u32,
    pub descriptor: ResourceDescriptor,
    /// The `apiVersion`, such as `v1` or `apps/v1`.
    pub api_version: String,
    /// `/registry/<group of the stored version, or core>/<plural>/`
    pub storage_prefix: String,
    /// The schema of objects in this version.
    pub schema: ObjectSchema,
    /// The CRD-specific data, or `None` for a built-in kind, which uses hooks instead.
    pub custom: Option<Box<CrdVersion>>,
}

impl Kind {
    pub fn new(descriptor: ResourceDescriptor, schema: Arc<Schema>) -> Self {
        Self::with_schema(descriptor, ObjectSchema::BuiltIn(schema))
    }

    pub(crate) fn with_schema(descriptor: ResourceDescriptor, schema: ObjectSchema) -> Self {
        static NEXT_ID: AtomicU32 = AtomicU32::new(1);
        let group = descriptor.storage_kind().group;
        let group = if group.is_empty() { "core" } else { group };
        Kind {
            id: NEXT_ID.fetch_add(1, Ordering::Relaxed),
            api_version: descriptor.api_version(),
            storage_prefix: format!("/registry/{group}/{}/", descriptor.plural),
            schema,
            descriptor,
            custom: None,
        }
    }

    /// Returns whether the version is served. A CRD may have versions that are only stored.
    pub fn is_served(&self) -> bool {
        self.custom.as_ref().is_none_or(|version| version.served)
    }

    /// The verbs that discovery lists.
    pub fn discovered_verbs(&self) -> &'static [Verb] {
        self.custom
            .as_ref()
            .map_or(self.descriptor.verbs, |version| version.discovered_verbs())
    }

    /// Returns whether a stored object may differ from its served form, because of a schema change, a default status or
    /// a conversion webhook.
    pub fn is_revised(&self) -> bool {
        self.custom
            .as_ref()
            .is_some_and(|version| version.revised || version.status_by_default || version.conversion_webhook.is_some())
    }

    /// Returns whether the schema defaults `status`.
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
        if !self.descriptor.is_stored() {
            return None;
        }
        let StorageKind { group, version, kind } = self.descriptor.storage_kind();
        let version = self.descriptor.hash_version.unwrap_or(version);
        let digest = digest(&SHA256, format!("{group}/{version}/{kind}").as_bytes());
        Some(STANDARD.encode(&digest.as_ref()[..8]))
    }

    /// Returns the resource's name in messages, such as `pods` or `deployments.apps`.
    pub fn qualified_resource(&self) -> String {
        if self.descriptor.group.is_empty() {
            self.descriptor.plural.to_owned()
        } else {
            format!("{}.{}", self.descriptor.plural, self.descriptor.group)
        }
    }

    /// Returns the API path of the collection in `namespace`, or at cluster scope if that is empty. The caller escapes
    /// the namespace.
    pub fn collection_path(&self, namespace: &str) -> String {
        let root = if self.descriptor.group.is_empty() { "api" } else { "apis" };
        let version = &self.api_version;
        let plural = self.descriptor.plural;
        match namespace {
            "" => format!("/{root}/{version}/{plural}"),
            namespace => format!("/{root}/{version}/namespaces/{namespace}/{plural}"),
        }
    }

    /// Fails if upstream could not convert a decoded object, unless that is also true of `old`, which may be `Null`.
    pub fn check_convertible(&self, new: &Value, old: &Value) -> Result<(), String> {
        let Some(error_of) = self.descriptor.hooks.conversion_error else {
            return Ok(());
        };
        match error_of(new) {
            Some(error) if error_of(old).is_none() => Err(error),
            _ => Ok(()),
        }
    }

    /// Applies defaults, idempotently, to an object that is about to be written.
    pub fn default(&self, object: &mut Value) {
        let _always_fits = self.default_within(object, usize::MAX);
    }

    /// Like [`Kind::default`], but gives up and returns false once a CRD's defaults have added `bytes_max` of JSON.
    #[must_use]
    pub fn default_within(&self, object: &mut Value, mut bytes_max: usize) -> bool {
        if self.custom.is_some() && apply_defaults_within(object, &self.schema, &mut bytes_max).is_none() {
            return false;
        }
        if self.descriptor.declarative {
            declarative::apply_defaults(&self.schema, object);
        }

        self.descriptor.hooks.apply_defaults(object);
        if self.descriptor.defaults_image_volumes
            && let Some(path) = self.template_path()
            && let Some(spec) = pod_template::changed_spec(object, path)
        {
            pod_template::volumes::default_images(spec);
        }
        true
    }

    /// The fields that lead to the pod template, if there is one. A Pod has the fields of a template at its root.
    fn template_path(&self) -> Option<&'static [Name]> {
        match (self.descriptor.group, self.descriptor.kind) {
            ("", "Pod") => Some(&[]),
            _ => self.descriptor.hooks.pod_template,
        }
    }

    /// Prepares a decoded, defaulted object for creation: clears the status, sets the generation and runs the kind's
    /// hook. Upstream: `BeforeCreate`.
    ///
    /// The caller sets the name, namespace, UID and creation timestamp.
    pub fn prepare_create(&self, object: &mut Value, context: &Context) {
        if self.descriptor.has_status() && !self.descriptor.hooks.keeps_status {
            object.set_member(STATUS, Value::Null);
        }

        self.drop_disabled(object, None, context.features);
        if self.descriptor.declarative {
            declarative::apply_defaults(&self.schema, object);
        }
        if let Some(prepare) = self.descriptor.hooks.prepare_create {
            prepare(object, context);
        }
        if self.descriptor.generation && !self.descriptor.hooks.keeps_generation {
            metadata::object_meta_mut(object).generation_mut().set(1);
        }
    }

    /// Prepares a decoded, defaulted object to replace `old`. Restores the fields that this request may not change and
    /// any omitted system metadata, and bumps the generation if the desired state changed. Upstream: `BeforeUpdate`.
    pub fn prepare_update(&self, new: &mut Value, old: &Value, context: &Context) {
        if self.custom.is_some() {
            return crd_version::prepare_update(&self.descriptor, new, old, context);
        }

        let hooks = &self.descriptor.hooks;
        metadata::prepare_update(new, old);
        match context.subresource {
            "status" => keep_all_but_status(new, old),
            "" if self.descriptor.has_status() && !hooks.updates_status => new.set_member(STATUS, old[STATUS].clone()),
            _ => {}
        }

        let is_ungated = self.descriptor.ungated_status && context.subresource == "status";
        if !hooks.dropped_fields_bump_generation && !is_ungated {
            self.drop_disabled(new, Some(old), context.features);
        }
        if let Some(prepare) = hooks.prepare_update {
            prepare(new, old, context);
        }

        self.default(new);
        // Neither binding a pod to a node, nor an annotation that is written with a status, changes the desired state.
        if self.descriptor.generation && !matches!(context.subresource, "binding" | "status") {
            let changed = match hooks.desired_state_changed {
                Some(changed) => changed(new, old),
                None => !equality::equal_member(&self.schema, new, old, SPEC),
            };
            if changed {
                metadata::bump_generation(new, old);
            }
        }

        if hooks.dropped_fields_bump_generation {
            self.drop_disabled(new, Some(old), context.features);
        }
    }

    /// Drops the fields of gates that are off, unless `old` uses them.
    fn drop_disabled(&self, object: &mut Value, old: Option<&Value>, features: Features) {
        if self.custom.is_none() {
            gated_fields::drop_from_template(object, self.template_path(), old, features);
            let kept = self.descriptor.ungated_fields;
            gated::drop_disabled_except(object, &self.schema, old.unwrap_or(&Value::Null), features, kept);
        }
    }

    /// Validates a prepared object for creation. Errors are in kube-apiserver's order.
    pub fn validate_create(&self, object: &Value, context: &Context) -> Errors {
        if let Some(version) = &self.custom {
            return version.validate_create(self, object, context);
        }

        let hooks = &self.descriptor.hooks;
        let scope = self.descriptor.scope;
        let mut errors = hooks
            .validate_first
            .map(|validate| validate(object, None, context))
            .unwrap_or_default();
        if hooks.validates_create_metadata {
            self.validate_metadata(object, context.features, &mut errors);
        }

        if let Some(validate) = hooks.validate_create {
            errors.append(&mut validate(object, context));
        }

        match (errors.is_empty(), hooks.validates_create_metadata) {
            (true, true) => metadata::validate_generic_names(object, &mut errors),
            (true, false) => metadata::validate_generic(object, scope, context.features, &mut errors),
            (false, _) => {}
        }

        self.validate_declaratively(object, None, context.features, &mut errors);
        errors
    }

    /// Validates a prepared object that replaces `old`.
    pub fn validate_update(&self, new: &Value, old: &Value, context: &Context) -> Errors {
        if let Some(version) = &self.custom {
            return version.validate_update(self, new, old, context);
        }

        let hooks = &self.descriptor.hooks;
        let mut errors = Errors::new();
        let scope = self.descriptor.scope;
        metadata::validate_generic(new, scope, context.features, &mut errors);
        metadata::validate_update(new, old, context.features, &mut errors);
        if let Some(validate) = hooks.validate_first {
            errors.append(&mut validate(new, Some(old), context));
        }

        // The kind's own passes repeat the metadata errors, as upstream does, and kubectl prints them all.
        let passes = match context.subresource {
            "status" | "finalize" | "binding" => hooks.status_passes,
            _ => hooks.update_passes,
        };
        let last: &[Pass] = if passes.contains(&Pass::ObjectUpdate) {
            &[]
        } else {
            &[Pass::ObjectUpdate]
        };

        let repeats = context.subresource.is_empty()
            && hooks.validates_twice_until.is_some_and(|change| !context.features.has(change));
        let first: &[Pass] = if repeats {
            &[Pass::MetadataCreate, Pass::ObjectCreate]
        } else {
            &[]
        };

        for pass in first.iter().chain(passes).chain(last) {
            match pass {
                Pass::MetadataCreate => self.validate_metadata(new, context.features, &mut errors),
                Pass::MetadataUpdate => {
                    metadata::validate_update(new, old, context.features, &mut errors);
                    self.validate_finalizers(new, &mut errors);
                }
                Pass::ObjectCreate => match hooks.revalidate {
                    Some(check) => errors.extend(check(new, old, context)),
                    None => errors.extend(hooks.validate_create.into_iter().flat_map(|check| check(new, context))),
                },
                Pass::ObjectUpdate => {
                    errors.extend(hooks.validate_update.into_iter().flat_map(|check| check(new, old, context)));
                }
            }
        }

        self.validate_declaratively(new, Some(old), context.features, &mut errors);
        errors
    }

    fn validate_declaratively(&self, new: &Value, old: Option<&Value>, features: Features, errors: &mut Errors) {
        // Upstream serves these groups from other libraries, whose strategies have no declarative validation.
        let is_extension = matches!(self.descriptor.group, "apiextensions.k8s.io" | "apiregistration.k8s.io");
        if self.descriptor.declarative || (features.has(Change::DECLARATIVE_VALIDATION) && !is_extension) {
            declarative::validate(&self.schema, new, old, features, errors);
        }
    }

    /// Validates metadata with the kind's rules for names and finalizers. Upstream: `ValidateObjectMeta`.
    fn validate_metadata(&self, object: &Value, features: Features, errors: &mut Errors) {
        let scope = self.descriptor.scope;
        let name_rule = self.descriptor.hooks.validate_name;
        metadata::validate_at(metadata::object_meta(object), &Path::METADATA, scope, name_rule, features, errors);
        self.validate_finalizers(object, errors);
    }

    /// Rejects unknown unqualified finalizers, unless the kind allows them.
    fn validate_finalizers(&self, object: &Value, errors: &mut Errors) {
        if !self.descriptor.hooks.allow_any_finalizer {
            metadata::validate_standard_finalizers(metadata::object_meta(object), errors);
        }
    }

    /// Returns the warnings for a new object before it is prepared. They are sent even if the request is later
    /// rejected.
    pub fn early_warnings(&self, object: &Value) -> Vec<String> {
        self.descriptor
            .hooks
            .early_warnings
            .map(|warnings| warnings(object))
            .unwrap_or_default()
    }

    /// Returns the warnings for a prepared object that is created or replaces `old`. `errors` is the result of
    /// validation.
    pub fn warnings(&self, new: &Value, old: Option<&Value>, subresource: &str, errors: &Errors) -> Vec<String> {
        let custom = self.custom.as_ref().map(|version| version.warnings(new, old, errors));
        let mut warnings = custom.unwrap_or_default();
        // Only custom resources get warnings when they are rejected.
        if !errors.is_empty() {
            return warnings;
        }
        if !subresource.is_empty() {
            if subresource == "status"
                && let Some(hook) = self.descriptor.hooks.status_warnings
            {
                warnings.extend(hook(new));
            }
            return warnings;
        }

        if old.is_none()
            && let Some(usage) = self.descriptor.hooks.name_used_in
        {
            warnings.extend(pod_template::warnings::for_name(new, usage));
        }

        let revision = self
            .descriptor
            .hooks
            .template_revision
            .unwrap_or(|object| metadata::object_meta(object).generation());
        if let Some(template) = self.descriptor.hooks.pod_template
            && old.is_none_or(|old| revision(old) != revision(new))
        {
            let path = template.iter().map(|name| name.as_str()).collect::<Vec<_>>().join(".");
            warnings.extend(pod_template::warnings::for_template(pod_template::at(new, template), &Path::new(&path)));
        }

        if let Some(hook) = self.descriptor.hooks.warnings {
            warnings.extend(hook(new, old));
        }
        warnings
    }

    /// Converts in place from the storage version to this one, applying defaults.
    pub fn from_storage(&self, object: &mut Value) {
        if let Some(version) = &self.custom {
            version.from_storage(object, self);
        }
        if let Some(default) = self.descriptor.hooks.default_on_read {
            default(object);
        }
        if let Some(convert) = self.descriptor.hooks.from_storage {
            convert(object);
        }

        if self.custom.is_none() && self.descriptor.storage.is_some() {
            PartialObjectMetadata::of_mut(object)
                .api_version_mut()
                .set(self.api_version.as_str());
        }
    }

    /// Converts in place from this version to the storage version.
    pub fn to_storage(&self, object: &mut Value) {
        self.convert_to_storage(object);
        if let Some(default) = self.descriptor.hooks.default_stored {
            default(object);
        }
    }

    /// Like [`Kind::to_storage`], without the storage version's defaults.
    fn convert_to_storage(&self, object: &mut Value) {
        if let Some(stored) = self.custom.as_ref().and_then(|version| version.stored.as_ref()) {
            crd_version::convert(object, stored);
        }
        if let Some(convert) = self.descriptor.hooks.to_storage {
            convert(object);
        }

        if let (None, Some(StorageKind { group, version, .. })) = (&self.custom, self.descriptor.storage) {
            let api_version = if group.is_empty() {
                version.to_owned()
            } else {
                format!("{group}/{version}")
            };
            PartialObjectMetadata::of_mut(object)
                .api_version_mut()
                .set(api_version.as_str());
        }
    }

    /// The columns of a Table.
    pub fn column_definitions(&self) -> Vec<ColumnDefinition<'_>> {
        match &self.custom {
            Some(version) => version.column_definitions(),
            None => {
                let release = self.descriptor.release;
                self.printer()
                    .columns
                    .iter()
                    .map(|column| descriptions::definition(column, release))
                    .collect()
            }
        }
    }

    /// Returns an object's table cells in column order. Ages are relative to `now_unix`, in seconds.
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

    /// Returns the primary sort key of a list's rows, or `None` to keep the storage order. The function takes the
    /// storage version, like [`Kind::cells`].
    pub fn row_sort_key(&self) -> Option<fn(object: &Value) -> i64> {
        self.printer().sort_key
    }

    /// Returns the kind's printer, or the default of name and creation time.
    fn printer(&self) -> TablePrinter {
        self.descriptor.hooks.table.unwrap_or(table::DEFAULT)
    }
}

/// A write to `status` changes status and metadata only.
fn keep_all_but_status(new: &mut Value, old: &Value) {
    let (Some(new), Some(old)) = (new.as_object_mut(), old.as_object()) else {
        return;
    };

    let is_writable = |key: &Key| [API_VERSION, KIND, METADATA, STATUS].iter().any(|name| key == name);
    new.retain(|key, _| is_writable(key));
    for (key, value) in old {
        if !is_writable(key) {
            new.insert(key.clone(), value.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::json;

    use crate::hooks::Context;
    use crate::registry::Registry;

    #[test]
    fn annotation_bumps_the_generation_of_a_deployment_unless_it_comes_with_the_status() {
        let registry = Registry::builtin().unwrap();
        let kind = registry.kind("apps", "v1", "Deployment").unwrap();
        let mut old = json!({"metadata": {"generation": 1}});
        kind.default(&mut old);
        for (subresource, generation) in [("", 2), ("status", 1)] {
            let mut new = old.clone();
            new["metadata"]["annotations"] = json!({"deployment.kubernetes.io/revision": "1"});
            kind.prepare_update(&mut new, &old, &Context { subresource, ..Context::default() });
            assert_eq!(new["metadata"]["generation"].as_i64(), Some(generation), "{subresource:?}");
        }
    }

    #[test]
    fn metadata_errors_repeat_as_often_as_upstream() {
        let registry = Registry::builtin().unwrap();
        let old = json!({"metadata": {"name": "a", "namespace": "n"}});
        let new = json!({"metadata": {"name": "a", "namespace": "n", "labels": {"no key": ""}}});

        for (group, resource, subresource, count) in [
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
            let actual = errors.iter().filter(|error| error.field == "metadata.labels").count();
            assert_eq!(actual, count, "{resource} {subresource}: {errors:?}");
        }
    }
}
