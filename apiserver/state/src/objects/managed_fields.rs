//! Maintains `metadata.managedFields`: connects the verb handlers to `kuorum_schema::fields`.

mod atomic;
mod reset;

use std::borrow::Cow;
use std::sync::Arc;

use http::HeaderMap;
use kuorum_apiserver_http::request::info::group_version;
use kuorum_apiserver_http::request::options::{FIELD_MANAGER_BYTES_MAX, WriteOptions, is_print};
use kuorum_apiserver_http::status::ApiError;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::registry::Registry;
use kuorum_schema::Schema;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::changes::Change;
use kuorum_schema::fields::{
    ApplyError, FieldTracker, ResetFields, SingleVersion, VersionConverter, equal_ignoring_timestamps,
    managed_fields_of, set_managed_fields, take_managed_fields,
};

use crate::app::ServedKinds;
use crate::clock::now;
use crate::context::ResourceRequest;
use crate::conversion;

/// The field manager of writes that the server makes itself.
const SERVER_MANAGER: &str = "kube-apiserver";

/// Returns the request's field manager: `fieldManager`, or the user agent up to the first slash. Upstream:
/// `managerOrUserAgent`.
pub fn manager_name<'a>(headers: &'a HeaderMap, options: &'a WriteOptions) -> Cow<'a, str> {
    if !options.field_manager.is_empty() {
        return Cow::Borrowed(&options.field_manager);
    }

    let agent = headers.get(http::header::USER_AGENT).map_or(&b""[..], |value| value.as_bytes());
    let agent = String::from_utf8_lossy(agent);
    let mut name = String::new();
    for c in agent.split('/').next().unwrap_or_default().chars().filter(|c| is_print(*c)) {
        if name.len() + c.len_utf8() > FIELD_MANAGER_BYTES_MAX {
            break;
        }
        name.push(c);
    }
    Cow::Owned(name)
}

/// Restores an explicitly empty `managedFields`, which is a request to reset them. Decoding drops it like any empty
/// list. So does upstream in a custom resource, where only `[{}]` resets them.
pub fn preserve_managed_fields_reset(kind: &Kind, sent: &Value, object: &mut Value) {
    let is_reset = kind.custom.is_none() && managed_fields_of(sent).as_array().is_some_and(Vec::is_empty);
    if is_reset && managed_fields_of(object).is_null() {
        set_managed_fields(object, Some(Value::Array(Default::default())));
    }
}

/// Like [`preserve_managed_fields_reset`], for a raw JSON or YAML body. The body is only parsed again in rare cases.
pub fn preserve_reset_from_body(kind: &Kind, body: &[u8], object: &mut Value) {
    let is_mentioned = memchr::memmem::find(body, b"managedFields").is_some();
    if is_mentioned
        && managed_fields_of(object).is_null()
        && let Ok(document) = kuorum_schema::yaml::to_json(body)
    {
        preserve_managed_fields_reset(kind, &document.value, object);
    }
}

/// Converts between the versions of a kind, served or not.
struct RegistryVersions<'a> {
    registry: &'a Registry,
    request: &'a ResourceRequest<'a>,
    kind: &'a Arc<Kind>,
}

impl RegistryVersions<'_> {
    /// Returns the kind in another version of the same group. Events are shared by two groups, but as in
    /// kube-apiserver, a write through one group drops the managers that wrote through the other.
    fn sibling(&self, api_version: &str) -> Option<&Arc<Kind>> {
        let (group, version) = group_version(api_version)?;
        let name = self.kind.descriptor.kind;
        let kind = self.registry.known_kind(group, version, name).or_else(|| {
            let mut unserved = self.registry.group(group)?.unserved().iter();
            unserved.find(|kind| kind.descriptor.version == version && kind.descriptor.kind == name)
        })?;
        let same = kind.descriptor.group == self.kind.descriptor.group
            && kind.descriptor.storage_kind() == self.kind.descriptor.storage_kind();
        same.then_some(kind)
    }
}

impl VersionConverter for RegistryVersions<'_> {
    fn convert(&self, object: &Value, api_version: &str) -> Option<(Value, Arc<Schema>)> {
        let to = self.sibling(api_version)?;
        let from = self.sibling(PartialObjectMetadata::of(object).api_version())?;
        if to.conversion_webhook().is_some() && !Arc::ptr_eq(from, to) {
            // Without the webhook's result, the object stays in its version. After a failed call, a manager therefore
            // loses the changed fields that have the same path in both versions, and keeps the others.
            return Some(match conversion::cached_or_enqueue(self.request, object, to) {
                Some(converted) => (converted, to.schema.clone()),
                None => (object.clone(), from.schema.clone()),
            });
        }

        let mut object = object.clone();
        to.convert_for_field_manager(from, &mut object);
        Some((object, to.schema.clone()))
    }

    fn has(&self, change: Change) -> bool {
        self.registry.features().has(change)
    }
}

/// The field manager for writes of the requested kind or one of its subresources.
pub struct FieldManager<'a> {
    request: &'a ResourceRequest<'a>,
    subresource: &'a str,
    served: arc_swap::Guard<Arc<ServedKinds>>,
    now: String,
}

impl<'a> FieldManager<'a> {
    pub fn new(request: &'a ResourceRequest<'a>, subresource: &'a str) -> Self {
        FieldManager {
            request,
            subresource,
            served: request.app.kinds.load(),
            now: now(),
        }
    }

    fn with_tracker<T>(&self, run: impl FnOnce(&FieldTracker<'_>) -> T) -> T {
        let kind = self.request.kind;
        run(&FieldTracker {
            schema: &kind.schema,
            api_version: &kind.api_version,
            kind: kind.descriptor.kind,
            subresource: self.subresource,
            reset: reset::reset_fields(kind, self.subresource, self.served.registry.features()),
            versions: &RegistryVersions { registry: &self.served.registry, request: self.request, kind },
            now: &self.now,
        })
    }

    /// Records `manager` as the owner of the fields in which `object` differs from `live` (`None` for a create).
    pub fn update(&self, live: Option<&Value>, object: &mut Value, manager: &str) {
        self.with_tracker(|tracker| tracker.update(live, object, manager));
        self.collapse_owners(object);
    }

    /// Merges an applied configuration into `live`.
    pub fn apply(&self, live: Option<&Value>, config: &Value, manager: &str, force: bool) -> Result<Value, ApiError> {
        let applied = self.with_tracker(|tracker| {
            tracker.check_release(live, config, self.served.registry.features().release())?;
            tracker.apply(live, config, manager, force)
        });
        let mut object = applied.map_err(apply_error)?;
        self.collapse_owners(&mut object);
        Ok(object)
    }

    fn collapse_owners(&self, object: &mut Value) {
        // The main resource resets the status, so its managers own none of it.
        if !self.subresource.is_empty() {
            atomic::collapse_owners(object, &self.request.kind.schema, self.served.registry.features().release());
        }
    }
}

/// Records the server as the manager of another object that it writes as part of a request.
pub fn record_server_write(
    request: &ResourceRequest<'_>,
    kind: &Arc<Kind>,
    subresource: &str,
    live: Option<&Value>,
    object: &mut Value,
) {
    FieldManager::new(&ResourceRequest { kind, ..*request }, subresource).update(live, object, SERVER_MANAGER);
}

/// Records the manager in the body of an action (a TokenRequest), which has its own kind and is not stored.
pub fn record_action(request: &ResourceRequest<'_>, body: &mut Value, schema: &Schema, manager: &str) {
    let type_meta = PartialObjectMetadata::of(body);
    let api_version = type_meta.api_version().to_owned();
    let kind = type_meta.kind().to_owned();
    let tracker = FieldTracker {
        schema,
        api_version: &api_version,
        kind: &kind,
        subresource: request.info.subresource(),
        reset: ResetFields::NONE,
        versions: &SingleVersion,
        now: &now(),
    };
    tracker.update(None, body, manager);
}

/// Returns the requested kind in another API version, if that exists.
pub fn kind_in_version(request: &ResourceRequest<'_>, api_version: &str) -> Option<Arc<Kind>> {
    let served = request.app.kinds.load();
    RegistryVersions { registry: &served.registry, request, kind: request.kind }
        .sibling(api_version)
        .cloned()
}

/// Converts a server-side apply error into an API error.
pub fn apply_error(error: ApplyError) -> ApiError {
    const SUMMARY: &str = "the apply configuration does not fit the object";
    match error {
        ApplyError::BadRequest(message) => ApiError::bad_request(message).quoting_values(SUMMARY),
        ApplyError::Internal(message) => ApiError::plain_500(message).quoting_values(SUMMARY),
        ApplyError::Malformed { group, kind, name, field } => {
            ApiError::invalid(&group, &kind, &name, &[FieldError::invalid(field.path, &field.value, &field.detail)])
        }
        ApplyError::Conflicts(conflicts) => {
            let mut error = ApiError::plain_conflict(conflicts.message());
            for conflict in &conflicts.listed {
                let text = format!("conflict with {}", conflict.manager);
                error = error.with_cause("FieldManagerConflict", text, &conflict.field);
            }
            error
        }
    }
}

/// If the `managedFields` differ only in timestamps, copies those of `old` into `new`. Returns the replaced entries, so
/// that the caller can restore them if anything else has changed.
pub fn keep_old_timestamps(new: &mut Value, old: &Value) -> Option<Value> {
    let before = managed_fields_of(old);
    if managed_fields_of(new) == before || !equal_ignoring_timestamps(managed_fields_of(new), before) {
        return None;
    }
    let after = take_managed_fields(new);
    set_managed_fields(new, Some(before.clone()));
    after
}
