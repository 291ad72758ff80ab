//! A request as webhooks and expressions see it: in the version that they ask for, printed as Go prints it.

use std::sync::Arc;

use kuorum_kinds::kind::Kind;
use kuorum_kinds::row::KindRow;
use kuorum_schema::fields::{Managed, managed_of, put_managed, take_managed};
use kuorum_schema::{Schema, Verb, codec};
use serde_json::{Value, json};

use crate::admission::{Operation, Review};
use crate::backends::webhook::type_text;
use crate::conversion;
use crate::objects::without_empties;
use crate::request::options::Writing;
use crate::status::ApiError;

pub struct Subject {
    version: Arc<Kind>,
    /// `None` for the options of a connection.
    pub schema: Option<Arc<Schema>>,
    /// The `request` of an AdmissionReview, without uid and objects.
    pub request: Value,
    pub object: Value,
    pub old: Value,
}

/// The versions that have been asked for, each made once.
#[derive(Default)]
pub struct Subjects(Vec<Arc<Subject>>);

impl Subjects {
    pub async fn get(
        &mut self,
        review: &Review<'_>,
        version: &Arc<Kind>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Arc<Subject>, ApiError> {
        if let Some(known) = self.0.iter().find(|known| Arc::ptr_eq(&known.version, version)) {
            return Ok(known.clone());
        }
        let subject = Arc::new(Subject::new(review, version, object, old).await.map_err(ApiError::internal)?);
        self.0.push(subject.clone());
        Ok(subject)
    }

    /// Puts `mutated`, which was made from `subject`, in the place of `object`. Returns whether that is a change.
    pub async fn adopt(
        &mut self,
        review: &Review<'_>,
        subject: &Subject,
        mut mutated: Value,
        object: &mut Value,
    ) -> Result<bool, ApiError> {
        if subject.printed(&mutated) == subject.object {
            return Ok(false);
        }
        keep_owners_readable(review, &mut mutated, object);
        if is_of_own_kind(review) {
            subject.version.default(&mut mutated);
            if !Arc::ptr_eq(&subject.version, review.call.kind) {
                let converted = conversion::between(review.call, &subject.version, review.call.kind, mutated).await?;
                mutated = codec::decode_value(&converted, &review.kind.schema).map_err(ApiError::internal)?.value;
            }
            review.kind.set_type_meta(&mut mutated);
        }
        *object = mutated;
        self.0.clear();
        Ok(true)
    }
}

impl Subject {
    async fn new(
        review: &Review<'_>,
        version: &Arc<Kind>,
        object: Option<&Value>,
        old: Option<&Value>,
    ) -> Result<Self, ApiError> {
        let (group, body_version, kind) = review.object_kind;
        let schema = if is_of_own_kind(review) {
            Some(Arc::clone(&version.schema))
        } else {
            kuorum_schema::catalog().kind(group, body_version, kind)
        };
        let mut subject = Subject {
            version: version.clone(),
            schema,
            request: request(review, version),
            object: Value::Null,
            old: Value::Null,
        };
        subject.object = subject.show(review, object).await?;
        subject.old = subject.show(review, old).await?;
        Ok(subject)
    }

    async fn show(&self, review: &Review<'_>, object: Option<&Value>) -> Result<Value, ApiError> {
        let Some(object) = object else { return Ok(Value::Null) };
        if !is_of_own_kind(review) || Arc::ptr_eq(&self.version, review.call.kind) {
            return Ok(self.printed(object));
        }
        Ok(self.printed(&conversion::between(review.call, review.call.kind, &self.version, object.clone()).await?))
    }

    fn printed(&self, object: &Value) -> Value {
        let Some(schema) = &self.schema else { return object.clone() };
        let mut text = Vec::with_capacity(1024);
        codec::encode(object, schema, &mut text);
        codec::parse(&text).unwrap_or_else(|_| object.clone())
    }

    /// Reads a patched object as a request's body is read. Returns it with what a strict reader would complain of.
    pub fn decode(&self, patched: Value) -> Result<(Value, Vec<String>), ApiError> {
        let Some(schema) = &self.schema else { return Ok((patched, Vec::new())) };
        if ["apiVersion", "kind"].iter().any(|key| patched.get(key).is_some_and(|named| *named != self.object[key]))
            || !patched.is_object()
        {
            return Err(ApiError::internal(format!(
                "the patch turns a {} into a {}",
                type_text(&self.object),
                type_text(&patched)
            )));
        }
        // From text: the decoder limits depth there.
        let decoded = codec::decode_json(patched.to_string().as_bytes(), schema).map_err(ApiError::internal)?;
        Ok((decoded.value, if self.version.is_unstructured() { Vec::new() } else { decoded.strict_errors }))
    }
}

/// Webhooks that were built on old types drop parts of `managedFields`. That change is undone, with a warning.
fn keep_owners_readable(review: &Review<'_>, mutated: &mut Value, before: &Value) {
    let owners = managed_of(before);
    if managed_of(mutated) != owners
        && let Err(why) = Managed::decode(managed_of(mutated).clone())
    {
        take_managed(mutated);
        put_managed(mutated, (!owners.is_null()).then(|| owners.clone()));
        review.call.warnings.add(format!(
            ".metadata.managedFields was in an invalid state after admission; this could be caused by an outdated \
             mutating admission controller; please fix your requests: {why}"
        ));
    }
}

/// Whether the object is one of the resource, not a Scale, a Binding or the like, which have one version.
fn is_of_own_kind(review: &Review<'_>) -> bool {
    let row = &review.kind.row;
    review.object_kind == (row.group, row.version, row.kind)
}

fn request(review: &Review<'_>, version: &Kind) -> Value {
    let kind = |(group, version, kind): (&str, &str, &str)| json!({"group": group, "version": version, "kind": kind});
    let resource = |row: &KindRow| json!({"group": row.group, "version": row.version, "resource": row.plural});
    let (row, user) = (&version.row, review.user);
    let user = json!({"username": user.name, "uid": user.uid, "groups": user.groups, "extra": user.extra});
    without_empties(json!({
        "kind": kind(if is_of_own_kind(review) { (row.group, row.version, row.kind) } else { review.object_kind }),
        "resource": resource(row),
        "subResource": review.subresource,
        "requestKind": kind(review.object_kind),
        "requestResource": resource(&review.kind.row),
        "requestSubResource": review.subresource,
        "name": if review.call.info.verb == Verb::DeleteCollection { "" } else { review.name },
        "namespace": review.namespace,
        "operation": review.operation.as_str(),
        "userInfo": without_empties(user),
        "dryRun": review.dry_run,
        "options": options(review),
    }))
}

fn options(review: &Review<'_>) -> Value {
    let writing = match review.operation {
        Operation::Create => Writing::Create,
        Operation::Update => Writing::Update,
        Operation::Delete | Operation::Connect => return review.delete_options.cloned().unwrap_or_default(),
    };
    let query = review.call.query;
    without_empties(json!({
        "apiVersion": "meta.k8s.io/v1",
        "kind": writing.kind(),
        "dryRun": query.all("dryRun").collect::<Vec<_>>(),
        "fieldManager": query.text("fieldManager"),
        "fieldValidation": query.text("fieldValidation"),
    }))
}
