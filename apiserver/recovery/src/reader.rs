//! Reads the objects of one cluster from a source: maps keys, decrypts, decodes, and bridges the gaps between ranges.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::RangeInclusive;

use bytes::Bytes;
use kuorum_encryption::{ENCRYPTED_PREFIX, Reencryptor};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_proto::Prefix;
use kuorum_proto::prefix::REGISTRY;
use kuorum_schema::{Value, codec};

use crate::error::{Error, Result};
use crate::metadata::api_version;
use crate::object_id::{CRDS, ObjectId, directory};
use crate::resources::Resources;
use crate::source::{Change, Keys, Source, Visit};

/// How often a replay starts again because compaction has overtaken it.
const REPLAY_RETRIES: usize = 3;
/// What a member puts into a snapshot in place of earlier plaintext: `docs/decisions/storage.md`.
const WITHHELD_PREFIX: &[u8] = b"k8s:enc:withheld:";

pub struct Reader<'a> {
    pub source: &'a dyn Source,
    pub prefix: Prefix,
    pub encryption: Reencryptor,
}

/// An object as one revision has left it.
#[derive(Clone, Debug)]
pub struct Version {
    pub id: ObjectId,
    /// `None` after a delete, and null if the version is unreadable.
    pub object: Option<Value>,
    /// Why the version cannot be decrypted or decoded.
    pub unreadable: Option<String>,
    pub revision: u64,
    pub is_create: bool,
    /// Unix time on the leader, or 0 if it is unknown.
    pub time_ms: u64,
}

impl Version {
    /// Returns the object, unless it is deleted or unreadable.
    pub fn readable(&self) -> Option<&Value> {
        if self.unreadable.is_some() { None } else { self.object.as_ref() }
    }
}

impl Reader<'_> {
    /// Resolves `TYPE/NAME`. The type may be that of a CRD that has been deleted.
    pub fn resolve(&self, object: &str, namespace: &str) -> Result<ObjectId> {
        Ok(self.resolve_all(&[object], namespace)?.swap_remove(0))
    }

    /// Resolves each of `objects` like [`Reader::resolve`], and reads the CRDs only once.
    pub fn resolve_all(&self, objects: &[impl AsRef<str>], namespace: &str) -> Result<Vec<ObjectId>> {
        let names = objects.iter().map(|object| split_name(object.as_ref()));
        let names = names.collect::<Result<Vec<_>>>()?;
        let mut resources = Resources::built_in();
        let mut unreadable = BTreeMap::new();

        if names.iter().any(|(kind, _)| resources.find(kind).is_err()) {
            self.replay(&self.directories([(CRDS, "")]), &mut |version| {
                version.readable().into_iter().for_each(|crd| resources.add_crd(crd));
                unreadable.extend(version.unreadable.map(|cause| (version.id, cause)));
                Ok(())
            })?;
        }

        let unreadable = unreadable.iter().find(|(crd, _)| !resources.is_custom(&crd.name));
        let ids = names.into_iter().map(|(kind, name)| match (resources.find(kind), unreadable) {
            (Err(Error::UnknownResource(_)), Some((crd, cause))) => Err(Error::Unreadable {
                id: crd.clone(),
                cause: format!("{cause}. No other CRD is called {kind:?}"),
            }),
            (found, _) => Ok(found?.id(namespace, name)),
        });
        ids.collect()
    }

    /// Visits the known versions of an object, oldest first, including those that cannot be read.
    pub fn versions(&self, id: &ObjectId, visit: &mut dyn FnMut(Version) -> Result<()>) -> Result<()> {
        let mut is_known = false;
        self.replay(&self.keys([id]), &mut |version| {
            is_known = true;
            visit(version)
        })?;
        if is_known { Ok(()) } else { Err(Error::NoHistory(id.clone())) }
    }

    /// Returns an object as it was at a revision.
    pub fn object_at(&self, id: &ObjectId, revision: u64) -> Result<Value> {
        self.get(id, self.locate(id, revision)?)?
            .ok_or_else(|| Error::Absent { id: id.clone(), revision })
    }

    /// Returns a known revision at which the object was as at `revision`. The first version of a range is older than
    /// the range.
    pub(crate) fn locate(&self, id: &ObjectId, revision: u64) -> Result<u64> {
        let ranges = self.source.ranges()?;
        let next = ranges
            .iter()
            .find(|range| *range.end() >= revision)
            .map(|range| revision.max(*range.start()));

        let is_unchanged = |object: Value| {
            object_meta(&object)
                .resource_version()
                .parse()
                .is_ok_and(|at: u64| at <= revision)
        };
        match next {
            Some(next) if next == revision || self.get(id, next)?.is_some_and(is_unchanged) => Ok(next),
            _ => {
                let known = Vec::from_iter(ranges.iter().map(|range| format!("{} to {}", range.start(), range.end())));
                Err(Error::UnknownRevision { revision, known: known.join(", ") })
            }
        }
    }

    pub(crate) fn get(&self, id: &ObjectId, revision: u64) -> Result<Option<Value>> {
        let mut found = None;
        self.state(revision, &self.keys([id]), &mut |_, object| object.map(|object| found = Some(object)))?;
        Ok(found)
    }

    /// Visits the objects among `keys` at a revision, including those that cannot be read.
    pub(crate) fn state(
        &self,
        revision: u64,
        keys: &Keys,
        visit: &mut dyn FnMut(ObjectId, Result<Value>) -> Result<()>,
    ) -> Result<()> {
        if keys.single.is_empty() && keys.directories.is_empty() {
            return Ok(());
        }

        self.source
            .state(revision, keys, &mut |change| match self.id(&change.key).zip(change.value) {
                Some((id, value)) => {
                    let object = self.decode(&id, &value, change.revision);
                    visit(id.clone(), object.map_err(|cause| self.read_error(id, &value, cause)))
                }
                None => Ok(()),
            })
    }

    /// Returns the Unix time of a revision, if the source has it.
    pub(crate) fn time_of(&self, revision: u64) -> Result<Option<u64>> {
        let mut time_ms = 0;
        if self
            .source
            .ranges()?
            .iter()
            .any(|range| *range.start() < revision && revision <= *range.end())
        {
            self.source.changes(&(revision - 1..=revision), &Keys::all(), &mut |change| {
                time_ms = change.time_ms;
                Ok(())
            })?;
        }
        Ok(Some(time_ms).filter(|time_ms| *time_ms != 0))
    }

    /// Returns the latest readable version of an object in each cluster of a shared store. It reads all keys.
    pub(crate) fn in_all_clusters(&self, id: &ObjectId) -> Result<Vec<(Prefix, Value)>> {
        let mut found = Vec::new();
        let suffix = id.key();
        let latest = *self.source.ranges()?.last().ok_or(Error::Compacted)?.end();
        self.source
            .state(latest, &Keys::all(), &mut |Change { key, value, revision, .. }| {
                if key.ends_with(suffix.as_bytes()) {
                    found.extend(
                        Prefix::identified_by(&key).zip(value.and_then(|value| self.decode(id, &value, revision).ok())),
                    );
                }
                Ok(())
            })?;
        Ok(found)
    }

    /// Returns the objects that existed at a revision, were deleted later, and pass `filter`.
    pub(crate) fn deletions(&self, revision: u64, filter: impl Fn(&ObjectId) -> bool) -> Result<BTreeSet<ObjectId>> {
        let mut deleted = BTreeSet::new();
        self.source
            .deletions(revision, self.prefix.key(""), &mut |key| deleted.extend(self.id(&key).filter(&filter)))?;
        Ok(deleted)
    }

    /// Visits all known versions of `keys`. Those of one object come in order.
    pub(crate) fn replay(&self, keys: &Keys, visit: &mut dyn FnMut(Version) -> Result<()>) -> Result<()> {
        self.replay_since(0, keys, visit)
    }

    /// Like [`Reader::replay`], but begins with the versions that are current at the revision `since`.
    pub(crate) fn replay_since(
        &self,
        since: u64,
        keys: &Keys,
        visit: &mut dyn FnMut(Version) -> Result<()>,
    ) -> Result<()> {
        let mut decode = |change: Change| {
            let Some(id) = self.id(&change.key) else { return Ok(()) };
            let Change { value, revision, create_revision, time_ms, .. } = change;
            let decoded = value.map(|value| self.decode(&id, &value, revision));
            let unreadable = decoded.as_ref().and_then(|decoded| decoded.as_ref().err()).cloned();
            let object = decoded.map(Result::unwrap_or_default);
            visit(Version {
                id,
                object,
                unreadable,
                revision,
                is_create: create_revision == revision,
                time_ms,
            })
        };

        let mut seen = Seen::default();
        self.for_each_range(since, |range| self.replay_range(&range, keys, &mut seen, &mut decode))
    }

    /// Returns the Unix time of the last change of each object that has one in the history, or 0 if it is unknown.
    pub(crate) fn last_changes(&self, filter: impl Fn(&ObjectId) -> bool) -> Result<BTreeMap<ObjectId, u64>> {
        let keys = Keys { directories: [self.prefix.key("")].into(), ..Keys::default() };
        let mut times = BTreeMap::new();
        self.for_each_range(0, |range| {
            self.source.changes(&range, &keys, &mut |change| {
                times.extend(self.id(&change.key).filter(&filter).map(|id| (id, change.time_ms)));
                Ok(())
            })
        })?;
        Ok(times)
    }

    /// Reads the ranges from the revision `since` on, and begins again if compaction overtakes that.
    fn for_each_range(&self, since: u64, mut read: impl FnMut(RangeInclusive<u64>) -> Result<()>) -> Result<()> {
        let mut retries = 0;
        loop {
            let ranges = self.source.ranges()?.into_iter().filter(|range| *range.end() >= since);
            let mut ranges = ranges.map(|range| since.max(*range.start())..=*range.end());
            match ranges.try_for_each(&mut read) {
                Err(Error::Compacted) if retries < REPLAY_RETRIES => retries += 1,
                result => return result,
            }
        }
    }

    fn replay_range(&self, range: &RangeInclusive<u64>, keys: &Keys, seen: &mut Seen, visit: Visit<'_>) -> Result<()> {
        let mut vanished = seen.existing();
        self.source.state(*range.start(), keys, &mut |change| {
            vanished.remove(&change.key);
            // A restore of the cluster may have brought back an earlier version.
            let undone = change.revision + 1..=*range.start();
            if seen.0.get(&change.key).is_some_and(|(revision, _)| undone.contains(revision)) {
                seen.0.remove(&change.key);
            }
            seen.pass_if_new(change, visit)
        })?;

        // These keys were deleted in the gap before this range.
        for key in vanished {
            seen.pass_if_new(
                Change {
                    key,
                    value: None,
                    revision: *range.start(),
                    create_revision: 0,
                    time_ms: 0,
                },
                visit,
            )?;
        }
        self.source.changes(range, keys, &mut |change| seen.pass_if_new(change, visit))
    }

    pub(crate) fn keys<'a>(&self, ids: impl IntoIterator<Item = &'a ObjectId>) -> Keys {
        Keys {
            single: ids.into_iter().map(|id| self.prefix.key(id.key())).collect(),
            ..Keys::default()
        }
    }

    /// Returns the keys of each resource in a namespace, or in all if that is empty.
    pub(crate) fn directories<'a>(&self, scopes: impl IntoIterator<Item = (&'a str, &'a str)>) -> Keys {
        let key = |(resource, namespace)| self.prefix.key(ObjectId::new(resource, namespace, "").key());
        let directories = scopes.into_iter().map(key).collect();
        Keys::default().with(Keys { directories, ..Keys::default() })
    }

    fn id(&self, key: &[u8]) -> Option<ObjectId> {
        ObjectId::from_key(std::str::from_utf8(key.strip_prefix(self.prefix.as_bytes())?).ok()?)
    }

    fn read_error(&self, id: ObjectId, stored: &Bytes, cause: String) -> Error {
        let has_keys = self
            .encryption
            .provider(&(REGISTRY.to_owned() + &directory(&id.resource)))
            .is_some();
        match stored.starts_with(ENCRYPTED_PREFIX) && !has_keys {
            true => Error::NoKeys { id, cause },
            false => Error::Unreadable { id, cause },
        }
    }

    fn decode(&self, id: &ObjectId, stored: &Bytes, revision: u64) -> Result<Value, String> {
        if stored.starts_with(WITHHELD_PREFIX) {
            return Err("the snapshot lacks this version, which was plaintext from before the encryption. An earlier \
                        backup may have it"
                .to_owned());
        }

        // Front-ends authenticate the key with the default prefix, whatever their --etcd-prefix.
        let resource = REGISTRY.to_owned() + &directory(&id.resource);
        let key = REGISTRY.to_owned() + &id.key();
        let plaintext = self
            .encryption
            .decrypt(&resource, key.as_bytes(), stored)
            .map_err(|error| error.to_string())?;
        let (_, json) = kuorum_cache::value::unpack(&plaintext).map_err(|error| error.to_string())?;
        // The parser would replace damaged characters, as it does in a request.
        str::from_utf8(json).map_err(|_| "it is not UTF-8")?;

        let mut object = codec::parse(json).map_err(|error| format!("it is not JSON: {error}"))?;
        if api_version(&object).is_empty() || !object["metadata"].is_object() {
            return Err("it is not a Kubernetes object".to_owned());
        }

        object_meta_mut(&mut object).resource_version_mut().set(revision.to_string());
        Ok(object)
    }
}

/// Splits `TYPE/NAME`.
fn split_name(object: &str) -> Result<(&str, &str)> {
    match object.split_once('/') {
        Some((kind, name)) if !kind.is_empty() && !name.is_empty() && !name.contains('/') => Ok((kind, name)),
        _ => Err(Error::NotAnObject(object.to_owned())),
    }
}

/// The last revision of each key that a replay has passed on, and whether it was a put.
#[derive(Default)]
struct Seen(HashMap<Bytes, (u64, bool)>);

impl Seen {
    fn existing(&self) -> BTreeSet<Bytes> {
        self.0
            .iter()
            .filter(|(_, (_, exists))| *exists)
            .map(|(key, _)| key.clone())
            .collect()
    }

    fn pass_if_new(&mut self, change: Change, visit: Visit<'_>) -> Result<()> {
        if self
            .0
            .get(&change.key)
            .is_some_and(|(revision, _)| *revision >= change.revision)
        {
            return Ok(());
        }

        // A key that is a slice of a message would keep all of it in memory.
        self.0
            .insert(Bytes::copy_from_slice(&change.key), (change.revision, change.value.is_some()));
        visit(change)
    }
}
