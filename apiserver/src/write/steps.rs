//! The steps of a write that mutate and validate the object.

use std::borrow::Cow;

use kuorum_apiserver_admission::{Operation, Review};
use kuorum_apiserver_http::body::REQUEST_BYTES_MAX;
use kuorum_apiserver_http::request::query::parse_uint;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::clock::now;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::custom;
use kuorum_apiserver_state::objects::identity::{
    DUPLICATE_OWNERS_AFTER_ADMISSION, check_name, dedup_owner_references, ensure_namespace_matches,
    generate_unused_name, new_uid,
};
use kuorum_apiserver_state::objects::managed_fields::FieldManager;
use kuorum_apiserver_state::objects::transaction::Transaction;
use kuorum_apiserver_state::objects::{CurrentObject, ObjectStorage, set_resource_version};
use kuorum_apiserver_state::permission;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_kinds::wording;
use kuorum_schema::Value;
use kuorum_schema::Verb;
use kuorum_schema::api::meta_v1::{ObjectMeta, PartialObjectMetadata};
use kuorum_schema::fields::{set_managed_fields, take_managed_fields};
use kuorum_schema::gated;
use kuorum_schema::request::Limit;

use super::permissions;
use super::{Draft, Write, WriteIntent};
use crate::services;

impl<'a> Draft<'a> {
    pub fn new(
        write: &'a Write<'a>,
        objects: &'a ObjectStorage<'a>,
        mut object: Value,
        old: Option<&'a CurrentObject>,
    ) -> Self {
        let schema = &write.request.kind.schema;
        let release = write.request.app.features().release();
        gated::drop_unknown(&mut object, schema, old.map_or(&Value::Null, |old| &old.value), release);
        let restores_stored = write.request.kind.descriptor.hooks.restore_stored.is_some();
        Draft {
            had_labels: !object_meta(&object).labels().is_empty(),
            generated_name: false,
            mutated: false,
            unallocated: None,
            undefaulted: restores_stored.then(|| object.clone()),
            write,
            objects,
            object,
            old,
        }
    }

    pub fn apply_defaults(&mut self) -> Result<(), ApiError> {
        if self.write.subresource_view.is_none() {
            let kind = self.write.request.kind;
            if !kind.default_within(&mut self.object, REQUEST_BYTES_MAX) {
                let message =
                    format!("the defaults of its schema make the object larger than {REQUEST_BYTES_MAX} bytes");
                return Err(ApiError::too_large(message).caused_by(Limit::ObjectSize));
            }
            if let Some(default_times) = kind.descriptor.hooks.default_times {
                default_times(&mut self.object, &now());
            }
        }
        Ok(())
    }

    /// Records the field manager as the owner of the changed fields.
    pub fn update_managed_fields(&mut self) {
        let Some(manager) = self.write.manager else { return };
        if self.write.intent == WriteIntent::Create {
            self.drop_server_fields();
        }

        let field_manager = FieldManager::new(self.write.request, self.write.subresource);
        field_manager.update(self.old_value(), &mut self.object, manager);
    }

    /// Runs the mutating plugins, policies and webhooks.
    pub async fn run_mutating_admission(&mut self) -> Result<(), ApiError> {
        let Write { request, admission: Some(admission), .. } = *self.write else {
            return Ok(());
        };

        let name = self.name().to_owned();
        let old = self.old_value();
        if old.is_none() {
            custom::check_not_terminating(request, &name)?;
        }

        let mut review = self.review().with_name(&name);
        if let Some(view) = self.write.subresource_view {
            let old = old.map(|old| (view.to_managed_view)(request, old));
            return admission.admit(&mut review, Some(&mut self.object), old.as_ref()).await;
        }

        review.had_labels = self.had_labels;
        admission.admit(&mut review, Some(&mut self.object), old).await?;
        self.had_labels = review.had_labels;

        // The chain runs a second time exactly if a webhook or a policy has changed the object.
        self.mutated = review.is_reinvocation();
        if self.mutated {
            // A webhook or policy may not change the namespace or name.
            ensure_namespace_matches(request, &mut self.object)?;
            if old.is_none() && self.write.intent != WriteIntent::Create {
                check_name(request, &self.object)?;
            }
        }

        dedup_owner_references(request, &mut self.object, DUPLICATE_OWNERS_AFTER_ADMISSION);
        Ok(())
    }

    /// If the draft is a view such as a Scale, continues with the object that it describes.
    pub fn replace_view_with_parent(&mut self) -> Result<(), ApiError> {
        if let (Some(view), Some(old)) = (self.write.subresource_view, self.old_value()) {
            self.object = (view.to_parent)(self.write.request, &self.object, old)?;
            self.write.request.kind.default(&mut self.object);
        }
        Ok(())
    }

    /// Checks that an update's `resourceVersion`, if set, is current. Some kinds require it to be set.
    pub fn check_resource_version(&mut self) -> Result<(), ApiError> {
        if self.write.intent == WriteIntent::Create {
            return Ok(());
        }

        let text = object_meta(&self.object).resource_version();
        let requested = if text.is_empty() {
            0
        } else {
            parse_uint(text).map_err(ApiError::plain_500)?
        };
        let Some(old) = self.old else { return Ok(()) };

        let descriptor = &self.write.request.kind.descriptor;
        let name = self.name();
        let revision = old.object.revision();
        if requested == 0 && !descriptor.unconditional_update {
            let error = FieldError::invalid("metadata.resourceVersion", &0.into(), "must be specified for an update");
            return Err(ApiError::invalid(descriptor.group, descriptor.plural, name, &[error]));
        }
        if requested != 0 && requested != revision {
            return Err(ApiError::modified(descriptor.group, descriptor.plural, name));
        }

        set_resource_version(&mut self.object, revision);
        Ok(())
    }

    pub async fn check_escalation(&self) -> Result<(), ApiError> {
        permissions::check(self.write.request, &self.object, self.old_value()).await
    }

    pub fn generate_name(&mut self) {
        if self.write.intent == WriteIntent::Create
            && let Some(name) = generate_unused_name(self.objects, &self.object)
        {
            self.generated_name = self.write.request.kind.descriptor.hooks.generates_name_suffix;
            let name = if self.generated_name {
                name
            } else {
                object_meta(&self.object).generate_name().to_owned()
            };
            object_meta_mut(&mut self.object).name_mut().set(name);
        }
    }

    pub async fn allocate_addresses(&mut self, transaction: &mut Transaction) -> Result<(), ApiError> {
        let old = self.old_value();
        let dry_run = self.write.options.dry_run;
        self.unallocated = services::allocate(self.write.request, &mut self.object, old, dry_run, transaction).await?;
        Ok(())
    }

    /// Sets server-managed fields, and restores those that this request may not change. Upstream: `PrepareForCreate`
    /// and `PrepareForUpdate`.
    pub fn prepare(&mut self) {
        let request = self.write.request;
        let time = now();
        let context = self.context(&time);
        if let Some(old) = self.old_value() {
            // The hook restores what this request may not change, but the new `managedFields` must survive that.
            let managed_fields = take_managed_fields(&mut self.object);
            request.kind.prepare_update(&mut self.object, old, &context);
            take_managed_fields(&mut self.object);
            return set_managed_fields(&mut self.object, managed_fields);
        }

        // A Pod that is created as terminating would pass every quota. Upstream closes that for a PUT or an apply only
        // from 1.37, and never for what admission adds.
        self.drop_server_fields();
        let meta = object_meta_mut(&mut self.object);
        meta.uid_mut().set(new_uid());
        meta.creation_timestamp_mut().set(time.as_str());
        for warning in request.kind.early_warnings(&self.object) {
            request.warnings.add(warning);
        }

        let context = Context { had_labels: self.had_labels, ..context };
        request.kind.prepare_create(&mut self.object, &context);
        if let Some(kept) = self.write.kept_status {
            kept.restore(&mut self.object);
        }
    }

    /// Runs a fence if the object needs the namespace's label, because upstream reads that from storage.
    pub async fn refresh_namespace_label(&self) -> Result<(), ApiError> {
        let hooks = &self.write.request.kind.descriptor.hooks;
        let (Some(_), Some(validate)) = (hooks.namespace_label, hooks.validate_first) else {
            return Ok(());
        };

        let time = now();
        let unlabeled = Context { namespace_permits: false, ..self.context(&time) };
        let needs_label = !validate(&self.object, self.old_value(), &unlabeled).is_empty();
        if needs_label {
            Box::pin(self.objects.fence()).await?;
        }
        Ok(())
    }

    /// Runs the kind's validation and adds its warnings.
    pub fn validate(&self) -> Result<(), ApiError> {
        let request = self.write.request;
        let object = &self.object;
        let old = self.old_value();
        let time = now();
        let release = request.app.features().release();
        let mut errors = match old {
            None => request.kind.validate_create(object, &self.context(&time)),
            Some(old) => request.kind.validate_update(object, old, &self.context(&time)),
        };

        if errors.is_empty() || old.is_some() {
            request
                .kind
                .warnings(object, old, self.write.subresource, &errors)
                .into_iter()
                .filter_map(|warning| wording::reword_warning(warning, release))
                .for_each(|warning| request.warnings.add(warning));
        }

        if errors.is_empty() {
            return Ok(());
        }
        let group = request.kind.descriptor.storage_kind().group;
        wording::reword_errors(&mut errors, group, release);
        Err(ApiError::invalid(group, request.kind.name_in_errors(object), object_meta(object).name(), &errors))
    }

    /// A PUT or apply that creates the object also needs the `create` permission.
    pub async fn authorize_creation(&self) -> Result<(), ApiError> {
        let request = self.write.request;
        if self.old.is_some() || self.write.intent == WriteIntent::Create {
            return Ok(());
        }
        permission::authorize_verb(request.base, Verb::Create.as_str()).await
    }

    /// Runs the validating plugins, policies and webhooks.
    pub async fn run_validating_admission(&self) -> Result<(), ApiError> {
        let Some(admission) = self.write.admission else { return Ok(()) };
        let view = |object| match self.write.subresource_view {
            Some(subresource_view) => Cow::Owned((subresource_view.to_view)(self.write.request.kind, object)),
            None => Cow::Borrowed(object),
        };
        admission
            .validate(
                &self.review().with_name(self.name()),
                Some(&view(&self.object)),
                self.old_value().map(view).as_deref(),
            )
            .await
    }

    pub fn name(&self) -> &str {
        if self.old.is_some() {
            self.write.request.info.name()
        } else {
            object_meta(&self.object).name()
        }
    }

    pub fn key(&self) -> String {
        self.objects.key(self.name())
    }

    pub fn old_value(&self) -> Option<&'a Value> {
        self.old.map(|old| &old.value)
    }

    pub fn review(&self) -> Review<'a> {
        let operation = if self.old.is_some() { Operation::Update } else { Operation::Create };
        let mut review = Review::new(self.write.request, operation, self.write.options.dry_run);
        if let Some(view) = self.write.subresource_view {
            review.object_kind = view.kind;
        }
        review
    }

    /// Upstream: `WipeObjectMetaSystemFields`.
    fn drop_server_fields(&mut self) {
        let Some(meta) = PartialObjectMetadata::of_mut(&mut self.object).metadata_mut().existing() else {
            return;
        };

        for name in [
            ObjectMeta::UID,
            ObjectMeta::CREATION_TIMESTAMP,
            ObjectMeta::DELETION_TIMESTAMP,
            ObjectMeta::DELETION_GRACE_PERIOD_SECONDS,
            ObjectMeta::SELF_LINK,
        ] {
            meta.set_member(name, Value::Null);
        }
    }

    /// Builds the request context for the kind's hooks.
    fn context<'t>(&self, now: &'t str) -> Context<'t>
    where
        'a: 't,
    {
        let user = self.write.request.user;
        Context {
            subresource: self.write.subresource,
            user: &user.name,
            groups: &user.groups,
            uid: &user.uid,
            extra: Some(&user.extra),
            now,
            had_labels: false,
            forbids_privileged: !self.write.request.app.config.allow_privileged,
            features: self.write.request.app.features(),
            namespace_permits: namespace_permits(self.write.request),
        }
    }
}

/// Whether the request's namespace has the label that the kind's validation depends on. Few kinds use one.
fn namespace_permits(request: &ResourceRequest<'_>) -> bool {
    let Some(label) = request.kind.descriptor.hooks.namespace_label else {
        return false;
    };

    let namespaces = request.app.resource_named("", "v1", "namespaces");
    let cached = namespaces
        .ok()
        .and_then(|(_, namespaces)| namespaces.view().ok()?.get("", request.info.namespace));
    cached.is_some_and(|namespace| namespace.labels().get(label) == Some("true"))
}
