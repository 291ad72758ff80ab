//! Finds the objects of a page, in a snapshot or in the store.

use std::sync::Arc;

use kuorum_apiserver_core::context::ResourceRequest;
use kuorum_apiserver_core::conversion;
use kuorum_apiserver_core::objects::version::snapshot_error;
use kuorum_apiserver_core::overload::cpu_isolation;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::{Object, Pinned, Resource, Snapshot, SnapshotCursor, UNPINNED_BYTES_MAX};

use super::items::Items;
use crate::verbs::selection::Selection;

/// A selector that needs the conversion webhook sends it this many objects at a time, and stops when the page is full.
const CONVERTED_OBJECTS_PER_BATCH: usize = 500;
/// Matching a typical object costs less than reading the clock. It takes longer only if the object has many labels,
/// so objects with this much JSON are matched between checkpoints.
const MATCHED_BYTES_PER_CHECKPOINT: usize = 256 << 10;
/// A page of a resource that is not cached ends after this much, whatever its limit.
pub(super) const PAGE_BYTES: usize = 4 << 20;

/// A search for the first `limit` selected objects from the key `start` on.
pub(super) struct Scan<'a> {
    pub request: &'a ResourceRequest<'a>,
    pub resource: &'a Resource,
    pub selection: &'a Selection,
    pub start: String,
    pub limit: usize,
    /// Whether the page may end after [`PAGE_BYTES`].
    pub may_cut: bool,
}

pub(super) struct Scanned {
    pub revision: u64,
    pub items: Items,
    /// The last of the items, if more objects follow, and the number of those if it is known.
    pub rest: Option<(Arc<Object>, Option<usize>)>,
    pub pinned: Option<Pinned>,
}

impl Scan<'_> {
    /// Scans the objects at `revision`, or the current ones.
    pub async fn run(&self, revision: Option<u64>) -> Result<Scanned, ApiError> {
        let Scan { request, resource, selection, .. } = *self;
        let is_everything =
            self.limit == usize::MAX && selection.scope.namespace.is_none() && selection.scope.name.is_none();
        let snapshot = match revision {
            // The read waits for a key that is on its way, or else fails.
            _ if self.has_unreadable() => None,
            None => resource.if_cached(Resource::snapshot),
            Some(revision) => match resource.snapshot_in_memory(revision).map_err(snapshot_error)? {
                None if is_everything && resource.is_cached() => {
                    Some(resource.snapshot_at(revision, request.deadline).await.map_err(snapshot_error)?)
                }
                snapshot => snapshot,
            },
        };
        match snapshot {
            Some(snapshot) => self.in_snapshot(snapshot).await,
            None => Box::pin(self.in_store(revision.unwrap_or_else(|| resource.current_revision()))).await,
        }
    }

    /// Whether the cache omits an object that may be selected, which would suggest that it does not exist.
    fn has_unreadable(&self) -> bool {
        let (resource, scope) = (self.resource, &self.selection.scope);
        let namespace = scope.namespace.as_deref().unwrap_or("");
        match &scope.name {
            Some(name) if !namespace.is_empty() || !resource.spec().namespaced => {
                resource.check_readable(namespace, name)
            }
            _ => resource.check_all_readable(namespace),
        }
        .is_err()
    }

    async fn in_snapshot(&self, snapshot: Snapshot) -> Result<Scanned, ApiError> {
        let Scan { request, resource, selection, ref start, limit, .. } = *self;
        let scope = &selection.scope;
        let (mut cursor, scoped) = match scope.key(resource.spec().namespaced).filter(|_| start.is_empty()) {
            Some(key) => (snapshot.cursor_for_key(&key), true),
            None => {
                // A page that may be full is scanned, because its continue token depends on all remaining objects.
                let on_node = resource.node_cursor(&snapshot, scope, start).filter(|cursor| cursor.remaining() < limit);
                let namespace = scope.namespace.as_deref().unwrap_or("");
                (on_node.unwrap_or_else(|| snapshot.cursor(namespace, start)), scope.name.is_none())
            }
        };
        let (selected, scanned) = if scoped && selection.is_key_range() {
            (None, limit)
        } else {
            let (selected, scanned) = select(request, selection, cursor.clone(), limit).await?;
            (Some(selected), scanned)
        };
        let remaining = cursor.truncate(scanned);
        let rest = cursor.last().filter(|_| remaining > 0).map(|last| (last.clone(), Some(remaining)));
        if rest.is_some() {
            // Later pages read the same snapshot.
            resource.retain(&snapshot);
        }
        let (pinned, items) = match selected {
            None => (resource.pin_cursor(&mut cursor), Items::Range(cursor)),
            Some(objects) => {
                let is_large = objects.iter().map(|object| object.json_len()).sum::<usize>() > UNPINNED_BYTES_MAX;
                (is_large.then(|| resource.pin(&snapshot)), Items::Selected(objects.into_iter()))
            }
        };
        Ok(Scanned { revision: snapshot.revision(), items, rest, pinned })
    }

    /// Reads until the page is full and one more object shows that it is not the last.
    async fn in_store(&self, revision: u64) -> Result<Scanned, ApiError> {
        let Scan { request, resource, selection, ref start, limit, may_cut } = *self;
        let mut range = resource.range_at(revision, &selection.scope, start);
        let (mut objects, mut rejected, mut bytes) = (Vec::new(), 0, 0);
        let (mut rest, mut pinned) = (None, None::<Pinned>);
        while rest.is_none() {
            let missing = limit - objects.len();
            // Batches double in size while a selector rejects their objects.
            let batch = range.next_batch(missing.saturating_add(rejected + 1), request.deadline).await;
            let Some(batch) = batch.map_err(snapshot_error)? else { break };
            let (selected, scanned) = select(request, selection, batch.cursor("", ""), missing).await?;
            if pinned.take().is_some_and(|pinned| pinned.eviction().is_pending()) {
                return Err(ApiError::too_many_requests(
                    "too many lists are being read from the store; use a limit",
                    1,
                ));
            }
            bytes += selected.iter().map(|object| object.memory_bytes()).sum::<usize>();
            pinned = Some(request.app.store.pin_bytes(bytes));
            rejected += scanned - selected.len();
            objects.extend(selected);
            let is_cached = resource.is_cached();
            if scanned < batch.len() || (may_cut && !is_cached && bytes >= PAGE_BYTES && !range.is_exhausted()) {
                let remaining = is_cached.then(|| batch.len() - scanned + range.estimate_remaining());
                rest = objects.last().map(|last| (last.clone(), remaining));
            }
        }
        Ok(Scanned { revision, items: Items::Selected(objects.into_iter()), rest, pinned })
    }
}

/// Returns the first `limit` matching objects, and the number of objects scanned.
async fn select(
    request: &ResourceRequest<'_>,
    selection: &Selection,
    mut cursor: SnapshotCursor,
    limit: usize,
) -> Result<(Vec<Arc<Object>>, usize), ApiError> {
    let converts = selection.reads_served_fields && selection.needs_conversion(request);
    let (mut selected, mut scanned, mut bytes, mut _batch) = (Vec::new(), 0_usize, 0, Vec::new());
    while selected.len() < limit {
        if converts && scanned.is_multiple_of(CONVERTED_OBJECTS_PER_BATCH) {
            let objects: Vec<_> = Items::Range(cursor.clone()).take(CONVERTED_OBJECTS_PER_BATCH).collect();
            _batch = conversion::convert_all(request.base, request.kind, &objects, request.deadline).await?;
        }
        let Some(object) = cursor.next_object() else { break };
        scanned += 1;
        if selection.matches(object) {
            if converts {
                conversion::hold(request, object.variant(request.kind));
            }
            selected.push(object.clone());
        }
        bytes += object.json_len();
        if selection.reads_served_fields || bytes >= MATCHED_BYTES_PER_CHECKPOINT {
            bytes = 0;
            cpu_isolation::checkpoint().await;
        }
    }
    Ok((selected, scanned))
}
