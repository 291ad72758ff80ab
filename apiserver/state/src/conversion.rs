//! Conversion between the versions of a kind, including conversion webhooks.
//!
//! Rendering and selector matching are synchronous, so objects are converted beforehand ([`ensure_converted`],
//! [`reconvert`]). The result is cached with the object, where later lists and watches find it ([`in_served_version`]).
//! That cache has a budget, so a request also holds the results that it needs.

mod review;

use std::sync::Arc;
use std::time::Duration;

use kuorum_apiserver_http::status::ApiError;
use kuorum_cache::{Object, SlowPath, Variant};
use kuorum_diagnostics::foreign_text::Reader;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::metadata::object_meta_mut;
use kuorum_schema::Value;
use kuorum_schema::api::meta_v1::PartialObjectMetadata;
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::fields::{set_managed_fields, take_managed_fields};
use kuorum_schema::request::{Dependency, GuardError};
use kuorum_schema::{Verb, codec};
use tokio::time::Instant;

use crate::context::{Conversion, Request, ResourceRequest};
use crate::response::served_json::needs_webhook;

/// Maximum size of one ConversionReview, unless a single object is larger.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// Server-side apply converts the object, prunes it and converts it back, once for each version that has a field
/// manager.
const CONVERSION_ROUNDS_MAX: usize = 32;
/// Optional conversions are made in batches of this size, and given up if one exceeds [`OPTIONAL_BATCH_TIMEOUT`].
const OPTIONAL_BATCH_OBJECTS: usize = 500;
const OPTIONAL_BATCH_TIMEOUT: Duration = Duration::from_secs(5);

/// How a list or a watch depends on the conversion webhook.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WebhookUse {
    /// It fails if the webhook does.
    Required,
    /// It shows the stored labels and annotations if the webhook fails.
    Optional,
}

/// Returns a cached object in the version of `kind`.
pub fn in_served_version(kind: &Arc<Kind>, object: &Object) -> serde_json::Result<Value> {
    if object.is_unchanged_in(kind.schema_id()) {
        let mut value = object.value();
        PartialObjectMetadata::of_mut(&mut value)
            .api_version_mut()
            .set(kind.api_version.as_str());
        return Ok(value);
    }

    if let Some(converted) = object.variant(kind) {
        return codec::parse(&converted);
    }
    SlowPath::Conversion.count();
    let mut value = object.value();
    kind.from_storage(&mut value);
    Ok(value)
}

/// Converts `objects` to the requested version, skipping those with a cached conversion.
pub async fn ensure_converted(request: &ResourceRequest<'_>, objects: &[Arc<Object>]) -> Result<(), ApiError> {
    let converted = convert_all(request.base, request.kind, objects, request.deadline).await?;
    hold(request, converted);
    Ok(())
}

/// A read-only copy calls no webhook. It lists the objects that need none, and warns of the versions of the others.
pub fn retain_listable(request: &ResourceRequest<'_>, objects: &mut Vec<Arc<Object>>) {
    if !request.app.config.is_read_only() {
        return;
    }

    for omitted in objects.extract_if(.., |object| needs_webhook(request.kind, object)) {
        request.warnings.add(format!(
            "a read-only copy calls no conversion webhook, so the objects stored as {} are listed only in that version",
            PartialObjectMetadata::of(&omitted.value()).api_version()
        ));
    }
}

/// Keeps conversions until the request ends.
pub fn hold(request: &ResourceRequest<'_>, converted: impl IntoIterator<Item = Variant>) {
    request.base.conversions.lock().held.extend(converted);
}

/// Returns each conversion that the request holds, for a body that outlives it.
pub fn take_held(request: &ResourceRequest<'_>) -> Vec<Variant> {
    let mut held = std::mem::take(&mut request.base.conversions.lock().held);
    held.sort_unstable_by_key(Arc::as_ptr);
    held.dedup_by_key(|json| Arc::as_ptr(json));
    held
}

/// Returns the size of those `conversions` that neither the cache nor another request has.
pub fn unshared_bytes(conversions: &[Variant]) -> usize {
    let unshared = conversions.iter().filter(|json| Arc::strong_count(json) == 1);
    unshared.map(|json| json.len()).sum()
}

/// Like [`convert_all`], but returns only the earlier batches if the webhook fails or is slow.
pub async fn convert_if_possible(
    request: &Request,
    kind: &Arc<Kind>,
    objects: &[Arc<Object>],
    deadline: Instant,
) -> Vec<Variant> {
    let mut converted = Vec::new();
    if request.app.config.is_read_only() {
        return converted;
    }

    for batch in objects.chunks(OPTIONAL_BATCH_OBJECTS) {
        // A webhook that hangs gets only half of the remaining time, so that the response can still be sent.
        let now = Instant::now();
        let timeout = OPTIONAL_BATCH_TIMEOUT.min(deadline.saturating_duration_since(now) / 2);
        match convert_all(request, kind, batch, now + timeout).await {
            Ok(results) => converted.extend(results),
            Err(error) => {
                let resource = kind.qualified_resource();
                tracing::warn!(
                    resource,
                    error = error.to_string(),
                    "conversion webhook failed; serving the stored metadata"
                );
                break;
            }
        }
    }
    converted
}

/// Like [`ensure_converted`], but the caller holds the results.
pub async fn convert_all(
    request: &Request,
    kind: &Arc<Kind>,
    objects: &[Arc<Object>],
    deadline: Instant,
) -> Result<Vec<Variant>, ApiError> {
    let mut converted = Vec::new();
    let mut missing = Vec::new();
    for object in objects.iter().filter(|object| needs_webhook(kind, object)) {
        match object.variant(kind) {
            Some(cached) => converted.push(cached),
            None => missing.push(object),
        }
    }

    let mut missing = missing.into_iter();
    while missing.len() > 0 {
        let webhook = review::webhook_for(kind);
        request.release_seats();
        // Other requests must not wait for the lock while its holder waits for a worker.
        request.take_workers().await?;

        // Many watchers receive an event at once. One calls the webhook, and the others find the cached result.
        let lock = tokio::time::timeout_at(deadline, webhook.lock.lock()).await;
        let _lock = lock.map_err(|_| {
            let resource = kind.qualified_resource();
            let message = format!("conversion webhook for {resource} is busy");
            ApiError::timeout(Dependency::ConversionWebhook(resource), message)
        })?;
        let mut batch = Vec::new();
        let mut bytes = 0;

        while bytes < BATCH_BYTES_MAX
            && let Some(object) = missing.next()
        {
            match object.variant(kind) {
                Some(cached) => converted.push(cached),
                None => {
                    bytes += object.json_len();
                    batch.push(&**object);
                }
            }
        }
        converted.extend(convert_and_cache(request, kind, &batch, deadline).await?);
    }
    Ok(converted)
}

/// Converts one object, bypassing the cache. As in kube-apiserver, single-object requests always call the webhook.
pub async fn reconvert(request: &ResourceRequest<'_>, object: &Object) -> Result<(), ApiError> {
    if !needs_webhook(request.kind, object) {
        return Ok(());
    }

    let converted = Box::pin(convert_and_cache(request.base, request.kind, &[object], request.deadline)).await;
    let converted = converted.map_err(|error| {
        error.map(|mut error| {
            // kube-apiserver starts an update from its cache of the served version, so its error names that version.
            if matches!(request.info.verb, Verb::Update | Verb::Patch) {
                error.from = format!("{}, Kind={}", request.kind.api_version, request.kind.descriptor.kind);
            }
            error
        })
    })?;
    hold(request, converted);
    Ok(())
}

async fn convert_and_cache(
    request: &Request,
    kind: &Arc<Kind>,
    objects: &[&Object],
    deadline: Instant,
) -> Result<Vec<Variant>, GuardError<review::ConversionError>> {
    let mut stored: Vec<Value> = objects.iter().map(|object| prune_and_default(kind, object.value())).collect();
    // The webhook receives objects as stored, without `resourceVersion`.
    let versions: Vec<_> = stored
        .iter_mut()
        .map(|object| object_meta_mut(object).resource_version_mut().remove())
        .collect();

    let converted = review::convert(request, kind, stored, deadline).await?;
    let cached = objects
        .iter()
        .zip(converted)
        .zip(versions)
        .map(|((object, mut converted), version)| {
            object_meta_mut(&mut converted).resource_version_mut().set(version);
            let mut json = Vec::with_capacity(object.json_len());
            codec::encode(&converted, &kind.schema, &mut json);
            object.cache_variant(kind, json.into_boxed_slice().into())
        });
    Ok(cached.collect())
}

/// Prunes and defaults a stored object, as on every read.
pub fn prune_and_default(kind: &Kind, mut object: Value) -> Value {
    kind.custom.iter().for_each(|version| version.prune_and_default(&mut object));
    object
}

/// Converts an object from one version to another.
pub async fn convert_between(
    request: &ResourceRequest<'_>,
    from: &Kind,
    to: &Arc<Kind>,
    mut object: Value,
) -> Result<Value, ApiError> {
    if from.api_version == to.api_version {
        return Ok(object);
    }
    if to.conversion_webhook().is_some() {
        let mut converted = Box::pin(review::convert(request.base, to, vec![object], request.deadline)).await?;
        return Ok(converted.pop().or_report_bug());
    }

    if to.is_unstructured() {
        kuorum_kinds::custom::convert(&mut object, to);
    } else {
        from.to_storage(&mut object);
        to.from_storage(&mut object);
    }
    Ok(object)
}

/// Runs the synchronous field management `work`. If it needed a conversion that is not cached ([`cached_or_enqueue`]),
/// calls the webhook and runs `work` again. If a call fails and conversions are not `required`, `work` does without.
pub async fn with_conversions<T>(
    request: &ResourceRequest<'_>,
    required: bool,
    work: impl Fn() -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    let conversions = &request.base.conversions;
    for _ in 0..CONVERSION_ROUNDS_MAX {
        let result = work();
        let Some(needed) = conversions.lock().needed.take() else {
            return result;
        };

        let call = review::convert(request.base, &needed.to, vec![needed.object.clone()], request.deadline);
        match Box::pin(call).await {
            Ok(mut converted) => conversions.lock().done.push((needed, converted.pop().or_report_bug())),
            Err(GuardError::Failed(review::ConversionError { from, message, .. })) if !required => {
                tracing::warn!(
                    from,
                    cause = message.shown_to(Reader::Log),
                    "conversion webhook failed; updating managed fields without it"
                );
                conversions.lock().has_failed = true;
            }
            Err(error) => return Err(error.into()),
        }
    }
    Err(ApiError::internal("field management needs too many webhook conversions for this object"))
}

/// Returns the object's conversion from this request's cache. On the first miss of a round, records the conversion as
/// needed; the rest of that round is discarded.
pub fn cached_or_enqueue(request: &ResourceRequest<'_>, object: &Value, to: &Arc<Kind>) -> Option<Value> {
    let mut object = object.clone();
    // The `managedFields` timestamps differ between rounds, so they are not part of the cache key.
    let managed_fields = take_managed_fields(&mut object);
    let mut conversions = request.base.conversions.lock();
    let is_same = |done: &Conversion| done.to.api_version == to.api_version && done.object == object;
    if let Some((_, converted)) = conversions.done.iter().find(|(done, _)| is_same(done)) {
        let mut converted = converted.clone();
        set_managed_fields(&mut converted, managed_fields);
        return Some(converted);
    }

    if conversions.needed.is_none() && !conversions.has_failed {
        conversions.needed = Some(Conversion { object, to: to.clone() });
    }
    None
}
