//! Reads ranges of the store, and decodes their objects on all of the runtime's workers.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt, StreamExt, TryFutureExt, TryStreamExt};
use kuorum_proto::v1;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, interval_at};
use tonic::Status;

use crate::inner::CacheInner;
use crate::key::resource_prefix;
use crate::memory::{DataSize, Subtotal};
use crate::policy::Evictable;
use crate::remote::contact::LeaderContact;
use crate::remote::keyspace::Keyspace;
use crate::remote::read_client::ReadClient;
use crate::remote::validation::{RangeValidator, reject};
use crate::resource::{DecodedValue, Resource};

/// Most resources are small, so round trips take most of their time.
const CONCURRENT_RANGES: usize = 4;
/// Chunks that are being decoded, for each worker. On a busy runtime, this determines the load's share of the CPU.
const CHUNKS_PER_WORKER: usize = 6;
/// A chunk counts once more for each so many bytes, because the memory budget covers it only after it is decoded.
const CHUNK_BYTES: usize = 256 << 10;
/// A load looks at the heap this often while it grows by the size of a significant resource.
const CHECKS_PER_SIGNIFICANT_SIZE: usize = 8;
/// Other tasks get their turn after so many objects have lost their bodies.
const EVICTED_PER_STEP: usize = 512;
/// How long a load waits for a KMS plugin to decrypt a seed. Values are repaired if it arrives later.
const KEY_TIMEOUT: Duration = Duration::from_secs(1);

/// Why a load has ended early.
pub(super) enum LoadError {
    Status(Status),
    TooLarge,
}

impl From<Status> for LoadError {
    fn from(status: Status) -> Self {
        LoadError::Status(status)
    }
}

/// Reads from one member.
#[derive(Clone)]
pub(super) struct Reader {
    pub client: ReadClient,
    pub cache: Weak<CacheInner>,
    pub keyspace: Arc<Keyspace>,
    pub contact: Arc<LeaderContact>,
    /// How long the member may send nothing, neither a chunk nor other bulk data.
    pub idle_timeout: Duration,
}

/// The contents of some resources at one revision.
#[derive(Default)]
pub(super) struct Listing {
    pub revision: u64,
    pub history: v1::HistoryIdentity,
    /// The key that was written last.
    pub newest: Option<v1::KeyValue>,
    /// Whether a restore or a drop of the cluster is unfinished.
    pub is_incomplete: bool,
    /// The revision of the cluster's last restore, or 0.
    pub restored_at: u64,
    /// The revision at which a drop or a restore has last ended the cluster's history, or 0.
    pub ended_at: u64,
    pub skips: Option<v1::Skips>,
    /// By prefix, in key order.
    values: HashMap<String, Vec<DecodedValue>>,
    /// The memory of the values that the caches do not have already.
    bytes: usize,
    subtotal: Option<Subtotal>,
}

type Resources = HashMap<String, Resource>;

impl Reader {
    /// Adds the objects of `resources` in `ranges` to `listing`. Each resource must lie within one range. `fits` gets
    /// the listing's size, which counts against the memory budget, whenever that has grown by a step. If it says no, the
    /// listing goes on without the bodies that can be evicted.
    pub async fn read(
        &self,
        ranges: Vec<v1::RangeRequest>,
        resources: &[Resource],
        listing: &mut Listing,
        fits: impl Fn(&CacheInner, usize) -> bool,
    ) -> Result<(), LoadError> {
        let by_prefix: Arc<Resources> = Arc::new(
            resources
                .iter()
                .map(|resource| (resource.spec().prefix.clone(), resource.clone()))
                .collect(),
        );

        let chunks = stream::iter(ranges).flat_map_unordered(CONCURRENT_RANGES, |range| self.chunks(range));
        let decode = |chunk| self.clone().decode(chunk, by_prefix.clone());
        let mut parts = decode_concurrently(chunks.boxed(), self.decoding_bytes_max(), decode);
        let mut checked_bytes = 0;
        while let Some(part) = parts.try_next().await? {
            listing.append(part);
            let cache = self
                .cache
                .upgrade()
                .ok_or_else(|| Status::cancelled("this front-end is shutting down"))?;
            listing.update_subtotal(&cache);
            // `fits` measures the heap, which takes a third as long as decoding a chunk.
            let step_bytes = cache.context.memory.shares().significant_resource() / CHECKS_PER_SIGNIFICANT_SIZE;
            if listing.bytes.abs_diff(checked_bytes) < step_bytes {
                continue;
            }

            checked_bytes = listing.bytes;
            if fits(&cache, listing.bytes) {
                continue;
            }

            listing.evict_bodies(resources).await;
            listing.update_subtotal(&cache);
            if cache.context.memory.is_exhausted() {
                cache.evict_until_there_is_room().await;
            }
            if !fits(&cache, listing.bytes) {
                return Err(LoadError::TooLarge);
            }
        }
        Ok(())
    }

    /// Counts the objects under `prefix`, until they have `bytes_max` if that is not 0.
    pub async fn count(&self, prefix: &str, bytes_max: usize) -> Result<DataSize, Status> {
        let range = v1::RangeRequest {
            count_only: true,
            bytes_max: bytes_max as u64,
            ..self.keyspace.range(prefix)
        };
        let counted = self.chunks(range).try_next().await?;
        let counted = counted.ok_or_else(|| Status::unavailable("the member sent no count"))?;
        Ok(DataSize { objects: counted.count, bytes: counted.bytes })
    }

    /// A chunk takes about four times its size while it is received and decoded.
    fn decoding_bytes_max(&self) -> usize {
        let cache = self.cache.upgrade();
        cache.map_or(0, |cache| cache.context.memory.shares().transient() / 4)
    }

    fn chunks(&self, range: v1::RangeRequest) -> BoxStream<'static, Result<v1::RangeResponse, Status>> {
        let mut validator = RangeValidator::new(&range);
        let validate = move |chunk: v1::RangeResponse| {
            let checked = validator.check(&chunk).map_err(reject);
            std::future::ready(checked.map(|()| chunk))
        };

        let mut client = self.client.clone();
        let chunks = async move { client.range(range).await.map(tonic::Response::into_inner) }.try_flatten_stream();

        let contact = self.contact.clone();
        let timeout = self.idle_timeout;
        let stopped = move || {
            (contact.since_progress() >= timeout)
                .then(|| Err(Status::deadline_exceeded("the member has stopped sending")))
        };
        tokio_stream::StreamExt::timeout_repeating(chunks, interval_at(Instant::now() + timeout, timeout))
            .filter_map(move |chunk| std::future::ready(chunk.ok().or_else(&stopped)))
            .and_then(validate)
            .boxed()
    }

    async fn decode(self, mut chunk: v1::RangeResponse, resources: Arc<Resources>) -> Listing {
        let find = |key: &[u8]| chunk.kvs.iter().find(|kv| kv.key == key);
        let mut part = Listing {
            revision: chunk.revision,
            history: chunk.history.unwrap_or_default(),
            newest: chunk.kvs.iter().max_by_key(|kv| kv.mod_revision).cloned(),
            is_incomplete: find(&self.keyspace.incomplete_key).is_some(),
            restored_at: find(&self.keyspace.restored_key).map_or(0, |kv| kv.mod_revision),
            ended_at: chunk.ended_revision,
            skips: chunk.skips.clone(),
            ..Listing::default()
        };

        self.keyspace.map_kvs(&mut chunk.kvs);
        if let Some(cache) = self.cache.upgrade() {
            cache.context.prepare_kvs(&chunk.kvs, KEY_TIMEOUT).await;
        }

        for kvs in chunk.kvs.chunk_by(|a, b| resource_prefix(&a.key) == resource_prefix(&b.key)) {
            let Some(resource) = resource_prefix(&kvs[0].key).and_then(|prefix| resources.get(prefix)) else {
                continue;
            };
            let values: Vec<DecodedValue> = kvs.iter().map(|kv| kept_value(resource, kv)).collect();
            part.bytes += values.iter().map(DecodedValue::unshared_bytes).sum::<usize>();
            part.values.insert(resource.spec().prefix.clone(), values);
        }
        part
    }
}

fn kept_value(resource: &Resource, kv: &v1::KeyValue) -> DecodedValue {
    match resource.decode_value(&kv.key, &kv.value, kv.create_revision, kv.mod_revision) {
        DecodedValue::Object(object) => DecodedValue::Object(resource.share_if_unchanged(object)),
        other => other,
    }
}

/// Decodes each chunk in a task of its own, and returns the results in order.
fn decode_concurrently<'a, F: Future<Output = Listing> + Send + 'static>(
    chunks: BoxStream<'a, Result<v1::RangeResponse, Status>>,
    bytes_max: usize,
    decode: impl Fn(v1::RangeResponse) -> F + Send + 'a,
) -> BoxStream<'a, Result<Listing, Status>> {
    let for_workers = CHUNKS_PER_WORKER * Handle::current().metrics().num_workers();
    let limit = (bytes_max / CHUNK_BYTES).clamp(1, for_workers);
    let permits = Arc::new(Semaphore::new(limit));
    let admitted = chunks.and_then(move |chunk| {
        let weight = 1 + chunk.kvs.iter().map(v1::KeyValue::data_bytes).sum::<usize>() / CHUNK_BYTES;
        permits
            .clone()
            .acquire_many_owned(weight.min(limit) as u32)
            .map(|permit| Ok((chunk, permit)))
    });

    let tasks = admitted.map_ok(move |(chunk, permit)| {
        let task = tokio::spawn(decode(chunk).inspect(move |_| drop(permit)));
        task.map_err(|error| Status::internal(error.to_string()))
    });
    tasks.try_buffered(limit).boxed()
}

impl Listing {
    fn append(&mut self, part: Listing) {
        self.revision = part.revision;
        self.history = part.history;
        self.newest = part
            .newest
            .into_iter()
            .chain(self.newest.take())
            .max_by_key(|kv| kv.mod_revision);
        self.bytes += part.bytes;
        self.is_incomplete |= part.is_incomplete;
        self.restored_at = self.restored_at.max(part.restored_at);
        self.ended_at = self.ended_at.max(part.ended_at);
        self.skips = part.skips.or(self.skips.take());

        for (prefix, values) in part.values {
            self.values.entry(prefix).or_default().extend(values);
        }
    }

    fn update_subtotal(&mut self, cache: &CacheInner) {
        self.subtotal
            .get_or_insert_with(|| cache.context.memory.loading.subtotal())
            .set(self.bytes);
    }

    /// Drops the bodies that `resources` can do without.
    async fn evict_bodies(&mut self, resources: &[Resource]) {
        for resource in resources {
            if resource.policy().evictable() != Some(Evictable::Bodies) {
                continue;
            }

            resource.stop_keeping_bodies();
            if let Some(values) = self.values.get_mut(&resource.spec().prefix) {
                for step in values.chunks_mut(EVICTED_PER_STEP) {
                    resource.evict_listed(step);
                    tokio::task::yield_now().await;
                }
            }
        }
        self.bytes = self.values.values().flatten().map(DecodedValue::unshared_bytes).sum();
    }

    /// Returns the memory that the values of `resource` take in addition to its cache.
    pub fn bytes_of(&self, resource: &Resource) -> usize {
        let values = self.values.get(&resource.spec().prefix).into_iter().flatten();
        values.map(DecodedValue::unshared_bytes).sum()
    }

    pub fn objects(&self) -> usize {
        self.values.values().map(Vec::len).sum()
    }

    /// The values count as a load in progress until the listing is dropped, because their indexes may still not fit.
    pub fn take(&mut self, resource: &Resource) -> Vec<DecodedValue> {
        self.values.remove(&resource.spec().prefix).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn fewer_large_chunks_are_decoded_at_once() {
        for (bytes, expected) in [(1, CHUNKS_PER_WORKER), (CHUNK_BYTES, CHUNKS_PER_WORKER / 2), (5 << 20, 1)] {
            let kvs = vec![v1::KeyValue { value: vec![0; bytes].into(), ..Default::default() }];
            let chunks = stream::repeat(v1::RangeResponse { kvs, ..Default::default() }).take(20).map(Ok);
            let started = AtomicUsize::new(0);
            let mut parts = decode_concurrently(chunks.boxed(), usize::MAX, |_| {
                started.fetch_add(1, Ordering::Relaxed);
                std::future::ready(Listing::default())
            });
            assert!(parts.next().now_or_never().is_none());
            assert_eq!(started.load(Ordering::Relaxed), expected);
            assert_eq!(parts.count().await, 20);
        }
    }
}
