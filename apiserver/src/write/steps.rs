//! The steps of a write that shape and judge the object.

use std::borrow::Cow;

use kuorum_kinds::field::FieldError;
use kuorum_kinds::hooks::Context;
use kuorum_kinds::value as json;
use kuorum_schema::Verb;
use kuorum_schema::fields::{put_managed, take_managed};
use serde_json::Value;

use super::{Draft, Facet, Intent, Write, grants};
use crate::admission::{Operation, Review};
use crate::auth::permission;
use crate::call::Call;
use crate::clock::now;
use crate::objects::identity::{
    REPEATED_OWNERS_ADMITTED, check_name, keep_owners_once, match_namespace, new_uid, unused_name,
};
use crate::objects::ownership::Owners;
use crate::objects::transaction::Transaction;
use crate::objects::{Current, Objects, set_resource_version};
use crate::request::query::parse_uint;
use crate::status::ApiError;
use crate::{custom, services};

impl<'a> Draft<'a> {
    pub fn new(write: &'a Write<'a>, objects: &'a Objects<'a>, mut object: Value, old: Option<&'a Current>) -> Self {
        if old.is_none() && write.intent != Intent::Create {
            set_resource_version(&mut object, 0);
        }
        Draft { labelled: json::is_set(&object, "metadata.labels"), generated_name: false, write, objects, object, old }
    }

    pub fn default(&mut self) {
        self.write.call.kind.default(&mut self.object);
    }

    /// Records the manager of what changes.
    pub fn own(&mut self) {
        let Some(manager) = self.write.manager else { return };
        if self.old.is_none() {
            self.drop_server_fields();
        }
        Owners::of(self.write.call, self.write.subresource).update(self.old_value(), &mut self.object, manager);
    }

    /// Mutating admission.
    pub async fn admit(&mut self) -> Result<(), ApiError> {
        let Write { call, admission: Some(admission), .. } = *self.write else { return Ok(()) };
        let (name, old) = (self.name().to_owned(), self.old_value());
        if old.is_none() {
            custom::creatable(call, &name)?;
        }
        let mut review = self.review().named(&name);
        if let Some(Facet { show, apply, .. }) = self.write.facet {
            let (mut shown, old) = (show(call.kind, &self.object), old.map(|old| show(call.kind, old)));
            admission.admit(&mut review, Some(&mut shown), old.as_ref()).await?;
            apply(call.kind, &shown, &mut self.object);
            return Ok(());
        }
        admission.admit(&mut review, Some(&mut self.object), old).await?;
        if review.is_asked_again() {
            // A webhook or a policy has changed the object; it may not move it.
            match_namespace(call, &mut self.object)?;
            if old.is_none() && self.write.intent != Intent::Create {
                check_name(call, &self.object)?;
            }
        }
        keep_owners_once(call, &mut self.object, REPEATED_OWNERS_ADMITTED);
        Ok(())
    }

    /// The version in a changed object, where it has one, must be the current one; some kinds demand one.
    pub fn check_version(&mut self) -> Result<(), ApiError> {
        let Some(old) = self.old else { return Ok(()) };
        let (row, name, revision) = (&self.write.call.kind.row, self.name(), old.object.revision());
        let text = json::text(&self.object, "metadata.resourceVersion");
        let wanted = if text.is_empty() { 0 } else { parse_uint(text).map_err(ApiError::plain_500)? };
        if wanted == 0 && !row.unconditional_update {
            let error = FieldError::invalid("metadata.resourceVersion", &0.into(), "must be specified for an update");
            return Err(ApiError::invalid(row.group, row.plural, name, &[error]));
        }
        if wanted != 0 && wanted != revision {
            return Err(ApiError::modified(row.group, row.plural, name));
        }
        set_resource_version(&mut self.object, revision);
        Ok(())
    }

    pub async fn check_grants(&self) -> Result<(), ApiError> {
        grants::check(self.write.call, &self.object, self.old_value()).await
    }

    pub fn choose_name(&mut self) {
        if self.write.intent == Intent::Create
            && let Some(name) = unused_name(self.objects, &self.object)
            && let Some(meta) = json::child(&mut self.object, "metadata")
        {
            json::set(meta, "name", name);
            self.generated_name = true;
        }
    }

    pub async fn choose_addresses(&mut self, transaction: &mut Transaction) -> Result<(), ApiError> {
        let old = self.old_value();
        services::choose(self.write.call, &mut self.object, old, self.write.options.dry_run, transaction).await
    }

    /// Sets what the server alone sets, and carries over what this request may not change.
    pub fn prepare(&mut self) {
        let (call, time) = (self.write.call, now());
        let context = self.context(&time);
        if let Some(old) = self.old_value() {
            // Owners are not carried over.
            let owners = take_managed(&mut self.object);
            call.kind.prepare_update(&mut self.object, old, &context);
            take_managed(&mut self.object);
            return put_managed(&mut self.object, owners);
        }
        if let Some(meta) = json::child(&mut self.object, "metadata") {
            json::set(meta, "uid", new_uid());
            json::set(meta, "creationTimestamp", time.as_str());
        }
        call.kind.early_warnings(&self.object).into_iter().for_each(|warning| call.warnings.add(warning));
        call.kind.prepare_create(&mut self.object, &Context { labelled: self.labelled, ..context });
    }

    /// The rules of the kind.
    pub fn validate(&self) -> Result<(), ApiError> {
        let (call, object, old, time) = (self.write.call, &self.object, self.old_value(), now());
        let errors = match old {
            None => call.kind.validate_create(object, &self.context(&time)),
            Some(old) => call.kind.validate_update(object, old, &self.context(&time)),
        };
        if errors.is_empty() || old.is_some() {
            call.kind
                .warnings(object, old, self.write.subresource, &errors)
                .into_iter()
                .for_each(|warning| call.warnings.add(warning));
        }
        if errors.is_empty() {
            return Ok(());
        }
        let (group, ..) = call.kind.row.storage_kind();
        Err(ApiError::invalid(
            group,
            call.kind.name_in_complaints(object),
            json::text(object, "metadata.name"),
            &errors,
        ))
    }

    /// A PUT or an apply that creates needs the right to create, too.
    pub async fn authorize_creation(&self) -> Result<(), ApiError> {
        let call = self.write.call;
        if self.old.is_some() || self.write.intent == Intent::Create {
            return Ok(());
        }
        permission::check_verb(&call.app.authorization, call.user, call.info, Verb::Create.as_str()).await
    }

    /// Validating admission.
    pub async fn admit_again(&self) -> Result<(), ApiError> {
        let Some(admission) = self.write.admission else { return Ok(()) };
        let shown = |object| match self.write.facet {
            Some(facet) => Cow::Owned((facet.show)(self.write.call.kind, object)),
            None => Cow::Borrowed(object),
        };
        admission
            .validate(
                &self.review().named(self.name()),
                Some(&shown(&self.object)),
                self.old_value().map(shown).as_deref(),
            )
            .await
    }

    pub fn name(&self) -> &str {
        if self.old.is_some() { self.write.call.info.name() } else { json::text(&self.object, "metadata.name") }
    }

    pub fn key(&self) -> String {
        self.objects.key(self.name())
    }

    pub fn old_value(&self) -> Option<&'a Value> {
        self.old.map(|old| &old.value)
    }

    pub fn review(&self) -> Review<'a> {
        let operation = if self.old.is_some() { Operation::Update } else { Operation::Create };
        let mut review = Review::new(self.write.call, operation, self.write.options.dry_run);
        review.object_kind = self.write.facet.map_or(review.object_kind, |facet| facet.kind);
        review
    }

    fn drop_server_fields(&mut self) {
        if let Some(meta) = json::existing(&mut self.object, "metadata") {
            for key in ["uid", "creationTimestamp", "deletionTimestamp", "deletionGracePeriodSeconds", "selfLink"] {
                json::remove(meta, key);
            }
        }
    }

    /// What the kind's hooks may know about the request.
    fn context<'t>(&self, now: &'t str) -> Context<'t>
    where
        'a: 't,
    {
        let user = self.write.call.user;
        Context {
            subresource: self.write.subresource,
            user: &user.name,
            groups: &user.groups,
            uid: &user.uid,
            extra: Some(&user.extra),
            now,
            labelled: false,
            namespace_permits: namespace_permits(self.write.call),
        }
    }
}

/// Whether the request's namespace has the label that the kind's rules ask for; few do.
fn namespace_permits(call: &Call<'_>) -> bool {
    let Some(label) = call.kind.row.hooks.namespace_label else { return false };
    let namespaces = call.app.resource_named("", "v1", "namespaces");
    let found = namespaces.ok().and_then(|(_, namespaces)| namespaces.get("", call.info.namespace));
    found.is_some_and(|namespace| namespace.labels().get(label) == Some("true"))
}
