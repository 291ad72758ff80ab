//! The scale subresource: an `autoscaling/v1` Scale as a view of an object's replicas.

use std::sync::Arc;

use bytes::Bytes;
use http::StatusCode;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::hooks::Hooks;
use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::KindRow;
use kuorum_kinds::{custom, value as json};
use kuorum_schema::fields::{Scaled, managed_of, put_managed, take_managed};
use kuorum_schema::selector::Selector;
use kuorum_schema::{Verb, codec};
use serde_json::{Value, json};

use super::patch::{self, Patch};
use crate::admission::Chain;
use crate::answer::reply;
use crate::body::Payload;
use crate::call::{Call, Response};
use crate::objects::identity::{check_name, match_namespace, uid_of};
use crate::objects::ownership::{self, Owners};
use crate::objects::{Current, Objects, decode};
use crate::request::options::{WriteOptions, Writing};
use crate::status::ApiError;
use crate::write::{Facet, Intent, Write, Written};

/// The subresource, as owners have it.
const SUBRESOURCE: &str = "scale";

const FACET: Facet = Facet { kind: ("autoscaling", "v1", "Scale"), show: view, apply: set_replicas };

/// What is said of a body of another kind where a custom resource is scaled.
const NO_SCHEME: &str = "no kind is registered for the type v1.Scale in scheme \"k8s.io/apiextensions-apiserver/pkg/apiserver/customresource_handler.go:781\"";

/// Reads, replaces or patches the Scale of an object.
pub async fn handle(call: &Call<'_>, admission: &Chain, verb: Verb, payload: Payload) -> Result<Response, ApiError> {
    let kind = scale_kind()?;
    if verb == Verb::Get {
        let objects = Objects::of(call)?;
        let current = objects.decode(super::get::find(&objects).await?)?;
        if let Some(custom) = call.kind.scale_paths()
            && custom.replicas.get(&current.value).is_none()
        {
            let why = format!("the spec replicas field \"{}\" does not exist", custom.replicas);
            return Err(ApiError::internal(why));
        }
        return answer(call, &kind, StatusCode::OK, &current.value);
    }
    let (body, options) = if verb == Verb::Patch {
        let (patch, options) = patch::read(call, payload).await?;
        (Body::Patch(patch), options)
    } else {
        let body = payload.read().await?;
        let format = decode::format(call)?;
        let options = WriteOptions::parse(call.query, Writing::Update)?;
        let expected = decode::Expected::of(&kind);
        let scale = {
            let served = call.app.kinds.load();
            decode::typed(&served.registry, &body, format, expected, options.field_validation, call.warnings)
        };
        let mut scale = scale.map_err(|error| match call.kind.scale_paths() {
            // Custom resources have no scheme that would know what else it could be.
            Some(_) if !decode::is_kind(&body, format, expected) => ApiError::bad_request(NO_SCHEME),
            _ => error,
        })?;
        match_namespace(call, &mut scale)?;
        check_name(call, &scale)?;
        (Body::Scale(scale), options)
    };
    let changed = change(call, admission, &kind, &body, &options).await?;
    let object = kuorum_schema::codec::parse(&changed.json).unwrap_or_default();
    answer(call, &kind, StatusCode::OK, &object)
}

/// What is to be written.
enum Body {
    Scale(Value),
    Patch(Patch),
}

impl Body {
    /// The new Scale, with its owners, from the current one.
    fn produce(
        &self,
        call: &Call<'_>,
        kind: &Arc<Kind>,
        current: &Value,
        options: &WriteOptions,
    ) -> Result<Value, ApiError> {
        let call = &Call { kind, ..*call };
        let owners = Owners::of(call, SUBRESOURCE);
        let mut scale = match self {
            Body::Patch(Patch::Apply(config)) => return config.apply(call, &owners, Some(current), options),
            Body::Patch(patch) => patch::apply(call, patch, current, kind, options)?,
            Body::Scale(scale) => scale.clone(),
        };
        owners.update(Some(current), &mut scale, &ownership::manager(call.headers, options));
        Ok(scale)
    }
}

/// Changes the replicas of the object to those of the Scale that `body` makes from its current one.
async fn change(
    call: &Call<'_>,
    admission: &Chain,
    kind: &Arc<Kind>,
    body: &Body,
    options: &WriteOptions,
) -> Result<Written, ApiError> {
    // The object is written by its own rules: its hooks see no subresource.
    let uid = match body {
        Body::Scale(scale) => uid_of(scale),
        Body::Patch(_) => None,
    };
    let write =
        Write { uid, facet: Some(FACET), subresource: "", ..Write::new(call, admission, options, Intent::Change) };
    let decode = |current: Option<&Current>| {
        let Some(current) = current else { return Err(ApiError::no_such_path()) };
        let replicas_at = |api_version: &str| ownership::version_of(call, api_version)?.replicas_path();
        let scaled =
            Scaled { managed: managed_of(&current.value), api_version: &call.kind.api_version, replicas: &replicas_at };
        let mut before = view(call.kind, &current.value);
        put_managed(&mut before, scaled.to_scale());
        let mut scale = body.produce(call, kind, &before, options)?;
        match_namespace(call, &mut scale)?;
        check_name(call, &scale)?;
        let replicas = json::int(&scale, "spec.replicas").unwrap_or(0);
        // That of a custom resource is for its schema to judge.
        if replicas < 0 && call.kind.scale_paths().is_none() {
            let error = FieldError::invalid("spec.replicas", &replicas.into(), "must be greater than or equal to 0");
            return Err(ApiError::invalid("autoscaling", "Scale", call.info.name(), &[error]));
        }
        check_uid(call, &scale, &current.value)?;
        let owners = scaled.from_scale(managed_of(&scale));
        let mut object = current.value.clone();
        set_replicas(call.kind, &scale, &mut object);
        take_managed(&mut object);
        put_managed(&mut object, owners);
        // The client's version, where it gave one, is the condition; else any version will do.
        if let Some(meta) = json::child(&mut object, "metadata") {
            match json::text(&scale, "metadata.resourceVersion") {
                "" => json::carry_over(meta, json::get(&current.value, "metadata"), "resourceVersion"),
                version => json::set(meta, "resourceVersion", version),
            }
        }
        Ok(object)
    };
    write.run(&decode).await
}

/// A patched Scale that names an object means that object.
fn check_uid(call: &Call<'_>, scale: &Value, object: &Value) -> Result<(), ApiError> {
    let (wanted, uid) = (json::text(scale, "metadata.uid"), json::text(object, "metadata.uid"));
    if wanted.is_empty() || wanted == uid {
        return Ok(());
    }
    let why = format!("Precondition failed: UID in precondition: {wanted}, UID in object meta: {uid}");
    let row = &call.kind.row;
    Err(ApiError::conflict(row.group, &format!("{}/{SUBRESOURCE}", row.plural), call.info.name(), why))
}

/// The Scale of an object.
fn view(kind: &Kind, object: &Value) -> Value {
    let mut metadata = json!({});
    for key in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
        if json::is_set(object, &format!("metadata.{key}")) {
            json::set(&mut metadata, key, json::get(object, &format!("metadata.{key}")).clone());
        }
    }
    let (wanted, actual, selector) = match kind.scale_paths() {
        Some(custom) => {
            let number = |path: &custom::FieldPath| path.get(object).and_then(Value::as_i64);
            let selector = custom.selector.as_ref().and_then(|path| path.get(object)?.as_str());
            (number(&custom.replicas), number(&custom.status_replicas), selector.unwrap_or_default().to_owned())
        }
        None => {
            let selector = selector_text(json::get(object, "spec.selector"));
            (json::int(object, "spec.replicas"), json::int(object, "status.replicas"), selector)
        }
    };
    let mut spec = json!({});
    if let Some(replicas) = wanted.filter(|r| *r != 0) {
        json::set(&mut spec, "replicas", replicas);
    }
    let mut status = json!({"replicas": actual.unwrap_or(0)});
    if !selector.is_empty() {
        json::set(&mut status, "selector", selector);
    }
    json!({"apiVersion": "autoscaling/v1", "kind": "Scale", "metadata": metadata, "spec": spec, "status": status})
}

/// A selector in its text form; ReplicationController has plain labels.
fn selector_text(selector: &Value) -> String {
    let is_label_selector = selector.get("matchLabels").is_some() || selector.get("matchExpressions").is_some();
    let selector =
        if is_label_selector || !selector.is_object() { selector.clone() } else { json!({"matchLabels": selector}) };
    Selector::from_label_selector(&selector).map(|s| s.to_string()).unwrap_or_default()
}

fn answer(call: &Call<'_>, kind: &Arc<Kind>, code: StatusCode, object: &Value) -> Result<Response, ApiError> {
    let mut out = Vec::with_capacity(512);
    codec::encode(&view(call.kind, object), &kind.schema, &mut out);
    reply::object_of(call, kind, code, Bytes::from(out))
}

/// Scale is not a resource of its own, so it has no row in the registry.
fn scale_kind() -> Result<Arc<Kind>, ApiError> {
    let schema = kuorum_schema::catalog()
        .kind("autoscaling", "v1", "Scale")
        .ok_or_else(|| ApiError::internal("the catalog has no autoscaling/v1 Scale"))?;
    let hooks = Hooks { table: Some(kuorum_kinds::scale::TABLE), ..Hooks::NONE };
    let row =
        KindRow { group: "autoscaling", version: "v1", kind: "Scale", plural: "scales", hooks, ..KindRow::NAMESPACED };
    Ok(Arc::new(Kind::new(row, schema)))
}

fn set_replicas(kind: &Kind, scale: &Value, object: &mut Value) {
    let replicas = json::int(scale, "spec.replicas").unwrap_or(0);
    if let Some(paths) = kind.scale_paths() {
        paths.replicas.set(object, replicas.into());
    } else if let Some(spec) = json::child(object, "spec") {
        json::set(spec, "replicas", replicas);
    }
}
