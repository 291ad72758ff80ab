//! A `Source` and an API server in memory. Objects are named by their keys, without the cluster's prefix.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Mutex;

use bytes::Bytes;
use http::{Method, StatusCode};
use kuorum_encryption::Reencryptor;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::{Value, json};

use crate::api::escape;
use crate::metadata::{owner_uids, uid};
use crate::{Api, Change, Error, Keys, ObjectId, Reader, Response, Result, Source, Visit};

const PREFIX: &str = "/tenant/";

pub fn id(key: &str) -> ObjectId {
    ObjectId::from_key(key).unwrap()
}

/// Completes an object. Its UID is its key.
pub fn object(key: &str, kind: &str, mut fields: Value) -> Value {
    let ObjectId { resource, name, .. } = id(key);
    fields["apiVersion"] = resource
        .split_once('.')
        .map_or("v1".to_owned(), |(_, group)| format!("{group}/v1"))
        .into();
    fields["kind"] = kind.into();
    fields["metadata"] = json!({"name": name, "uid": key, "managedFields": [{"manager": "helm"}]});
    fields
}

pub fn owned(mut object: Value, owner: &Value) -> Value {
    let api_version = &owner["apiVersion"];
    let kind = &owner["kind"];
    let name = object_meta(owner).name();
    let reference =
        json!({"apiVersion": api_version, "kind": kind, "name": name, "uid": uid(owner), "controller": true});
    object["metadata"]["ownerReferences"] = json!([reference]);
    object
}

#[derive(Default)]
pub struct MockSource {
    changes: Vec<Change>,
    current: BTreeMap<String, Value>,
    /// The time that has passed besides the millisecond of each change.
    pub paused_ms: u64,
    /// All revisions, if empty.
    pub ranges: Vec<RangeInclusive<u64>>,
}

impl MockSource {
    pub fn reader(&self) -> Reader<'_> {
        Reader {
            source: self,
            prefix: PREFIX.parse().unwrap(),
            encryption: Reencryptor::without_keys(),
        }
    }

    pub fn revision(&self) -> u64 {
        self.changes.len() as u64
    }

    fn last_change(&self, key: &str) -> Option<&Change> {
        self.changes.iter().rfind(|change| change.key == PREFIX.to_owned() + key)
    }

    pub fn revision_of(&self, key: &str) -> u64 {
        self.last_change(key).unwrap().revision
    }

    pub fn write(&mut self, key: &str, value: Option<Bytes>) {
        let revision = self.revision() + 1;
        let existing = self.last_change(key).filter(|change| change.value.is_some());
        let create_revision = existing.map_or(revision, |change| change.create_revision);
        let key = (PREFIX.to_owned() + key).into();
        self.changes.push(Change {
            key,
            value,
            revision,
            create_revision,
            time_ms: revision + self.paused_ms,
        });
    }

    pub fn put(&mut self, objects: impl IntoIterator<Item = Value>) {
        for object in objects {
            let key = uid(&object).to_owned();
            self.write(&key, Some(kuorum_cache::value::pack(object.to_string().as_bytes(), 0)));
            self.current.insert(key, object);
        }
    }

    pub fn get(&self, key: &str) -> Value {
        self.current[key].clone()
    }

    pub fn edit(&mut self, key: &str, patch: &Value) {
        let mut object = self.get(key);
        merge(&mut object, patch);
        self.put([object]);
    }

    pub fn terminate(&mut self, key: &str) {
        let mut object = self.current[key].clone();
        object["metadata"]["deletionTimestamp"] = "now".into();
        object["metadata"]["finalizers"] = json!(["foregroundDeletion"]);
        self.put([object]);
    }

    pub fn delete(&mut self, key: &str) {
        self.current.remove(key);
        self.write(key, None);
    }

    /// Deletes the keys that contain `part`, the shortest first.
    pub fn delete_all(&mut self, part: &str) {
        let mut keys = Vec::from_iter(self.current.keys().filter(|key| key.contains(part)).cloned());
        keys.sort_by_key(String::len);
        keys.iter().for_each(|key| self.delete(key));
    }
}

/// Applies a JSON merge patch.
fn merge(object: &mut Value, patch: &Value) {
    match patch.as_object() {
        Some(members) => members.iter().for_each(|(name, value)| match object.as_object_mut() {
            Some(object) if value.is_null() => drop(object.remove(name)),
            _ => merge(&mut object[name], value),
        }),
        None => *object = patch.clone(),
    }
}

impl Source for MockSource {
    fn ranges(&self) -> Result<Vec<RangeInclusive<u64>>> {
        let all = 0..=self.revision();
        Ok(if self.ranges.is_empty() { vec![all] } else { self.ranges.clone() })
    }

    fn state(&self, revision: u64, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        assert!(self.ranges()?.iter().any(|range| range.contains(&revision)), "revision {revision} is unknown");
        let last = BTreeMap::from_iter(self.changes[..revision as usize].iter().map(|change| (&change.key, change)));
        last.into_values()
            .filter(|change| change.value.is_some() && keys.contains(&change.key))
            .cloned()
            .try_for_each(visit)
    }

    fn changes(&self, range: &RangeInclusive<u64>, keys: &Keys, visit: Visit<'_>) -> Result<()> {
        let changes = self.changes[*range.start() as usize..*range.end() as usize].iter();
        changes.filter(|change| keys.contains(&change.key)).cloned().try_for_each(visit)
    }
}

#[derive(Default)]
pub struct MockApi(Mutex<Cluster>);

#[derive(Default)]
struct Cluster {
    /// By the last two segments of the path.
    objects: BTreeMap<String, Value>,
    /// The names of the created objects, in order.
    created: Vec<String>,
    writes: usize,
    writes_max: Option<usize>,
    /// The plural of a resource to which all requests are denied.
    forbidden: Option<&'static str>,
    /// A merge patch that admission applies to each write.
    mutation: Option<Value>,
    /// Whether the server is kube-apiserver, which cannot create an object with its status.
    is_upstream: bool,
}

fn slot(key: &str) -> String {
    let ObjectId { resource, name, .. } = id(key);
    format!("{}/{}", resource.split('.').next().unwrap(), escape(&name))
}

impl MockApi {
    pub fn get(&self, key: &str) -> Value {
        self.0.lock().unwrap().objects[&slot(key)].clone()
    }

    pub fn insert(&self, key: &str, mut object: Value) {
        if object.get("metadata").is_none() {
            object["metadata"] = json!({"uid": format!("other {key}")});
        }
        self.0.lock().unwrap().objects.insert(slot(key), object);
    }

    pub fn remove(&self, key: &str) {
        self.0.lock().unwrap().objects.remove(&slot(key));
    }

    pub fn created(&self) -> Vec<String> {
        self.0.lock().unwrap().created.clone()
    }

    pub fn writes(&self) -> usize {
        self.0.lock().unwrap().writes
    }

    pub fn forbid(&self, plural: &'static str) {
        self.0.lock().unwrap().forbidden = Some(plural);
    }

    pub fn mutate(&self, patch: Value) {
        self.0.lock().unwrap().mutation = Some(patch);
    }

    pub fn behave_as_upstream(&self) {
        self.0.lock().unwrap().is_upstream = true;
    }

    pub fn fail_after(&self, writes: usize) {
        self.0.lock().unwrap().writes_max = Some(writes);
    }
}

impl Api for MockApi {
    fn call_webhook(&self, url: &str, _: &str, _: &Value) -> anyhow::Result<Value> {
        anyhow::bail!("nothing listens at {url}")
    }

    fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response> {
        let mut cluster = self.0.lock().unwrap();
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let mut segments = Vec::from_iter(path.trim_end_matches("/status").split('/'));
        if cluster.forbidden.is_some_and(|plural| segments.contains(&plural)) {
            return Ok(Response {
                code: StatusCode::FORBIDDEN,
                body: json!({"message": "forbidden"}),
            });
        }

        if query.starts_with("limit=") {
            let listed = cluster
                .objects
                .iter()
                .filter(|(slot, _)| slot.split('/').next() == segments.last().copied());
            let items: Value = listed.map(|(_, object)| object.clone()).collect();
            return Ok(Response { code: StatusCode::OK, body: json!({"items": items}) });
        }

        let name = body.map(|body| escape(object_meta(body).name()));
        if method == Method::POST {
            segments.extend(name.as_deref());
        }
        let slot = segments[segments.len() - 2..].join("/");
        let respond = |code, body| Ok(Response { code, body });
        let (existing, mut object) = match (cluster.objects.get(&slot).cloned(), body) {
            (Some(existing), None) => return respond(StatusCode::OK, existing),
            (None, _) if method != Method::POST => return respond(StatusCode::NOT_FOUND, json!({})),
            (None, None) => unreachable!("a POST has a body"),
            (Some(_), _) if method == Method::POST => {
                return respond(StatusCode::CONFLICT, json!({"reason": "AlreadyExists"}));
            }
            _ if cluster.writes_max == Some(cluster.writes) => return Err(Error::Api("interrupted".to_owned())),
            (existing, Some(body)) => (existing, body.clone()),
        };

        let keeps_status = query.ends_with("kuorumKeepStatus=true") && !cluster.is_upstream;
        if method == Method::POST && !keeps_status && !object_meta(&object).resource_version().is_empty() {
            let message = "resourceVersion should not be set on objects to be created";
            return respond(StatusCode::INTERNAL_SERVER_ERROR, json!({"message": message}));
        }

        cluster.writes += 1;
        for owner in owner_uids(&object) {
            assert!(cluster.objects.values().any(|other| uid(other) == owner), "{slot} has no owner");
        }

        let mut managers = json!([{"manager": crate::api::FIELD_MANAGER}]);
        match existing {
            Some(existing) if method == Method::PATCH => {
                let patch = std::mem::replace(&mut object, existing);
                merge(&mut object, &patch);
                managers = patch["metadata"].get("managedFields").cloned().unwrap_or(managers);
            }
            Some(existing) => object["metadata"]["uid"] = existing["metadata"]["uid"].clone(),
            None => {
                object["metadata"]["uid"] = format!("new {slot}").into();
                cluster.created.push(object_meta(&object).name().to_owned());
                // As if the quota controller had written its status at once.
                if !slot.starts_with("resourcequotas/") && !keeps_status {
                    object.as_object_mut().unwrap().remove("status");
                }
            }
        }

        cluster.mutation.iter().for_each(|patch| merge(&mut object, patch));
        object["metadata"]["managedFields"] = managers;
        cluster.objects.insert(slot, object.clone());
        respond(StatusCode::OK, object)
    }
}
