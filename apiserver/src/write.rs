//! The write pipeline of create, update, patch and apply. [`Write::attempt`] lists the steps, `steps.rs` and
//! `commit.rs` implement them, and [`retry`] repeats them if the object or the admission configuration has changed.
//! A new definition of a custom kind repeats the whole request. After any other conflict, only the transaction is built
//! again.

mod commit;
pub mod kept_status;
mod permissions;
pub mod removal;
mod steps;

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_admission::Chain;
use kuorum_apiserver_http::request::options::WriteOptions;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::conversion;
use kuorum_apiserver_state::objects::retry::{Observed, retry};
use kuorum_apiserver_state::objects::transaction::AttemptError;
use kuorum_apiserver_state::objects::{CurrentObject, ObjectStorage};
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::value::Name;

use self::kept_status::KeptStatus;

/// One write of the requested object.
pub struct Write<'a> {
    pub request: &'a ResourceRequest<'a>,
    /// `None` if the write belongs to an action that has already passed admission (a binding).
    pub admission: Option<&'a Chain>,
    pub options: &'a WriteOptions,
    pub intent: WriteIntent,
    /// The subresource whose rules apply, or empty for the main resource.
    pub subresource: &'a str,
    /// The UID precondition, if any.
    pub uid: Option<&'a str>,
    /// The field manager for the changed fields. `None` if the decoded object already has its `managedFields`.
    pub manager: Option<&'a str>,
    /// Set for writes to `/scale`: [`Decode`] then returns the Scale, and admission receives it instead of its parent.
    pub subresource_view: Option<SubresourceView>,
    /// Set for a create that does not reset the status.
    pub kept_status: Option<&'a KeptStatus>,
}

/// A view of an object as another kind, such as its Scale.
#[derive(Clone, Copy)]
pub struct SubresourceView {
    pub kind: (&'static str, &'static str, &'static str),
    /// The view as clients and validating admission see it.
    pub to_view: fn(&Kind, &Value) -> Value,
    /// The view with its `managedFields`, as patches and mutating admission see it.
    pub to_managed_view: fn(&ResourceRequest<'_>, &Value) -> Value,
    /// Returns the parent that results from a modified view and the current parent.
    pub to_parent: fn(&ResourceRequest<'_>, &Value, &Value) -> Result<Value, ApiError>,
}

/// Whether a write creates an object, updates it, or may do either.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteIntent {
    Create,
    Update,
    CreateOrUpdate,
}

/// Builds the desired object from the request body and the current object. It is called once per attempt.
pub type Decode<'a> = dyn Fn(Option<&CurrentObject>) -> Result<Value, ApiError> + Sync + 'a;

/// The object after a write, in the served version.
pub struct WriteResult {
    pub json: Bytes,
    pub code: StatusCode,
    pub revision: u64,
}

/// The object of one attempt as it passes through the steps.
struct Draft<'a> {
    write: &'a Write<'a>,
    objects: &'a ObjectStorage<'a>,
    object: Value,
    /// The object being replaced, if any.
    old: Option<&'a CurrentObject>,
    /// Whether the client, or the last patch of admission, gave the object labels before defaulting added any.
    had_labels: bool,
    /// Whether the name came from `generateName`.
    generated_name: bool,
    /// Whether a webhook or policy has changed the object.
    mutated: bool,
    /// A Service before its cluster IPs and node ports were filled in.
    unallocated: Option<Value>,
    /// The object before defaulting, if the kind's `restore_stored` hook needs it.
    undefaulted: Option<Value>,
}

impl<'a> Write<'a> {
    /// Creates a write of the requested object, without a field manager.
    pub fn new(
        request: &'a ResourceRequest<'a>,
        admission: &'a Chain,
        options: &'a WriteOptions,
        intent: WriteIntent,
    ) -> Self {
        Write {
            request,
            admission: Some(admission),
            options,
            intent,
            subresource: request.info.subresource(),
            uid: None,
            manager: None,
            subresource_view: None,
            kept_status: None,
        }
    }

    pub async fn run(&self, decode: &Decode<'_>) -> Result<WriteResult, ApiError> {
        let objects = ObjectStorage::new(self.request)?;
        let mut observed = match self.intent {
            WriteIntent::Create => Observed::for_create(&objects),
            WriteIntent::Update | WriteIntent::CreateOrUpdate => {
                Observed::cached(&objects, objects.namespace(), self.request.info.name()).await?
            }
        };
        if self.options.dry_run {
            observed = Box::pin(observed.for_dry_run()).await?;
        }
        retry(observed, |observed| self.attempt(&objects, observed, decode)).await
    }

    /// Runs the steps once, in kube-apiserver's order.
    async fn attempt(
        &self,
        objects: &ObjectStorage<'_>,
        observed: Observed<'_>,
        decode: &Decode<'_>,
    ) -> Result<WriteResult, AttemptError> {
        let old = self.read_current(objects, &observed).await?;
        let build_draft = || {
            let mut draft = Draft::new(self, objects, decode(old.as_ref())?, old.as_ref());
            draft.apply_defaults()?;
            draft.update_managed_fields();
            Ok(draft)
        };

        // Only an apply depends on the fields of other managers. Other writes go on while a conversion webhook is down.
        let needs_conversions = self.manager.is_none();
        let mut draft = conversion::with_conversions(self.request, needs_conversions, build_draft).await?;
        draft.run_mutating_admission().await?;
        draft.replace_view_with_parent()?;
        draft.check_resource_version()?;
        draft.check_escalation().await?;
        draft.generate_name();

        let mut transaction = observed.transaction(draft.key());
        draft.allocate_addresses(&mut transaction).await?;
        draft.prepare();
        draft.refresh_namespace_label().await?;
        draft.validate()?;
        draft.authorize_creation().await?;
        draft.run_validating_admission().await?;
        if let Some(old) = draft.deleted_by_update() {
            return draft.delete_finalized(old, transaction).await;
        }

        draft.add_preconditions(&mut transaction).await?;
        draft.claim_resources(&mut transaction).await?;
        draft.commit(&observed, transaction).await
    }

    /// Returns the object to replace, or `None` for a create.
    async fn read_current(
        &self,
        objects: &ObjectStorage<'_>,
        observed: &Observed<'_>,
    ) -> Result<Option<CurrentObject>, AttemptError> {
        let may_create = self.intent != WriteIntent::Update && self.subresource.is_empty();
        let creates = may_create && observed.object.is_none();
        let old = if creates { None } else { Some(observed.existing().await?) };
        let actual = old.as_ref().map_or("", |old| object_meta(&old.value).uid());
        if let Some(expected) = self.uid
            && expected != actual
        {
            return Err(objects
                .precondition_failed("UID", expected, actual, self.options.dry_run)
                .into());
        }

        if creates && self.intent != WriteIntent::Create {
            // Admission must not see a PUT or an apply as the creation of an object that exists.
            observed.confirm().await?;
        }
        Ok(old)
    }
}

/// Returns which of `labels` and `annotations` are present and empty.
pub fn empty_metadata_maps(object: &Value) -> Vec<Name> {
    let is_empty = |name: &Name| object_meta(object).member(*name).as_object().is_some_and(|map| map.is_empty());
    [ObjectMeta::LABELS, ObjectMeta::ANNOTATIONS]
        .into_iter()
        .filter(is_empty)
        .collect()
}
