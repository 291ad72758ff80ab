//! Conversion between the versions of a kind, where that may take a webhook.
//!
//! Rendering and selecting never wait. So objects are converted first ([`prepare`], [`refresh`]), and the result stays with
//! the cached object, where every later list and watch finds it ([`shown`]).

mod review;

use std::sync::Arc;

use kuorum_cache::Object;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::value as json;
use kuorum_schema::fields::{put_managed, take_managed};
use kuorum_schema::{Verb, codec};
use serde_json::Value;
use tokio::time::Instant;

use crate::call::{Call, Conversion, Request};
use crate::status::ApiError;

/// Of one ConversionReview, unless a single object is larger.
const BATCH_BYTES_MAX: usize = 1 << 20;
/// An apply converts the object, prunes it, and converts it back, once for each version that has an owner.
const OWNER_ROUNDS_MAX: usize = 32;

/// A cached object in the version of `kind`.
pub fn shown(kind: &Arc<Kind>, object: &Object) -> serde_json::Result<Value> {
    if let Some(converted) = object.variant(kind) {
        return codec::parse(&converted);
    }
    let mut value = codec::parse(object.json())?;
    kind.from_storage(&mut value);
    Ok(value)
}

/// Converts those of `objects` to the call's version that no reader has had converted yet.
pub async fn prepare(call: &Call<'_>, objects: &[Arc<Object>]) -> Result<(), ApiError> {
    prepare_until(call.request, call.kind, objects, call.deadline).await
}

pub async fn prepare_until(
    request: &Request,
    kind: &Arc<Kind>,
    objects: &[Arc<Object>],
    deadline: Instant,
) -> Result<(), ApiError> {
    let is_open = |object: &&Arc<Object>| needs_webhook(kind, object) && object.variant(kind).is_none();
    let mut open = objects.iter().filter(is_open).peekable();
    while open.peek().is_some() {
        let converter = review::converter(kind);
        request.give_up_seats();
        // A hundred watchers get an event at the same moment: one asks, the others find its answer.
        let turn = tokio::time::timeout_at(deadline, converter.turn.lock()).await;
        let _turn = turn
            .map_err(|_| ApiError::timeout(format!("conversion webhook for {} is busy", kind.qualified_resource())))?;
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES_MAX
            && let Some(object) = open.find(is_open)
        {
            bytes += object.json().len();
            batch.push(&**object);
        }
        keep_converted(request, kind, &batch, deadline).await?;
    }
    Ok(())
}

/// Converts one object anew: a read or write of one object sees what the webhook says now, as in kube-apiserver.
pub async fn refresh(call: &Call<'_>, object: &Object) -> Result<(), ApiError> {
    if !needs_webhook(call.kind, object) {
        return Ok(());
    }
    Box::pin(keep_converted(call.request, call.kind, &[object], call.deadline)).await.map_err(|mut failed| {
        // kube-apiserver starts a change from its cache of the served version, so it fails on the way back from there.
        if matches!(call.info.verb, Verb::Update | Verb::Patch) {
            failed.from = format!("{}, Kind={}", call.kind.api_version, call.kind.row.kind);
        }
        failed.into()
    })
}

fn needs_webhook(kind: &Kind, object: &Object) -> bool {
    kind.conversion_webhook().is_some()
        && codec::type_meta(object.json()).is_ok_and(|stored| stored.api_version != kind.api_version)
}

async fn keep_converted(
    request: &Request,
    kind: &Arc<Kind>,
    objects: &[&Object],
    deadline: Instant,
) -> Result<(), review::Failed> {
    const VERSION: &str = "resourceVersion";
    let mut stored: Vec<Value> = objects.iter().map(|object| revised(kind, object.value())).collect();
    // A converter sees objects as they are stored.
    let versions: Vec<_> = stored.iter_mut().map(|object| json::remove(object.get_mut("metadata")?, VERSION)).collect();
    let converted = review::convert(request, kind, stored, deadline).await?;
    for ((object, mut converted), version) in objects.iter().zip(converted).zip(versions) {
        if let Some(metadata) = converted.get_mut("metadata") {
            json::set(metadata, VERSION, version);
        }
        let mut json = Vec::with_capacity(object.json().len());
        codec::encode(&converted, &kind.schema, &mut json);
        object.keep_variant(kind, json.into());
    }
    Ok(())
}

/// A stored object, pruned and defaulted as it is when it is read.
pub fn revised(kind: &Kind, mut object: Value) -> Value {
    kind.custom.iter().for_each(|version| version.revise(&mut object));
    object
}

/// An object of one version in another.
pub async fn between(call: &Call<'_>, from: &Kind, to: &Arc<Kind>, mut object: Value) -> Result<Value, ApiError> {
    if from.api_version == to.api_version {
        return Ok(object);
    }
    if to.conversion_webhook().is_some() {
        return Ok(Box::pin(review::convert(call.request, to, vec![object], call.deadline))
            .await?
            .pop()
            .unwrap_or_default());
    }
    if to.is_unstructured() {
        kuorum_kinds::custom::convert(&mut object, to);
    } else {
        from.to_storage(&mut object);
        to.from_storage(&mut object);
    }
    Ok(object)
}

/// Runs `work`, which tracks owners and cannot wait. Where it has missed objects in other versions ([`known_or_wanted`]),
/// these are converted, and it runs again.
pub async fn for_owners<T>(call: &Call<'_>, work: impl Fn() -> Result<T, ApiError>) -> Result<T, ApiError> {
    let conversions = &call.request.conversions;
    for _ in 0..OWNER_ROUNDS_MAX {
        let outcome = work();
        let Some(mut wanted) = conversions.lock().pop_if(|last| last.converted.is_none()) else { return outcome };
        wanted.converted =
            Box::pin(review::convert(call.request, &wanted.to, vec![wanted.object.clone()], call.deadline))
                .await?
                .pop();
        conversions.lock().push(wanted);
    }
    Err(ApiError::internal("the managers of this object need too many conversions"))
}

/// What the webhook has made of an object during this request. The first miss of a round is noted: what is computed from
/// there on is void.
pub fn known_or_wanted(call: &Call<'_>, object: &Value, to: &Arc<Kind>) -> Option<Value> {
    let mut object = object.clone();
    // Their times differ from round to round.
    let owners = take_managed(&mut object);
    let mut conversions = call.request.conversions.lock();
    if let Some(known) =
        conversions.iter().find(|known| known.to.api_version == to.api_version && known.object == object)
    {
        let mut converted = known.converted.clone()?;
        put_managed(&mut converted, owners);
        return Some(converted);
    }
    if conversions.last().is_none_or(|last| last.converted.is_some()) {
        conversions.push(Conversion { object, to: to.clone(), converted: None });
    }
    None
}
