//! Finds the objects of a page, in a snapshot or in the store.

use std::sync::Arc;

use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::cpu_isolation;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::conversion;
use kuorum_apiserver_state::objects::version::snapshot_error;
use kuorum_cache::{Namespaces, Object, Resource, Snapshot, SnapshotCursor, UNPINNED_BYTES_MAX};

use super::items::Items;
use super::streamed;
use crate::verbs::holds::{Holds, PAGE_BYTES};
use crate::verbs::selection::Selection;

/// A selector that needs the conversion webhook sends it this many objects at a time, and stops when the page is full.
const CONVERTED_OBJECTS_PER_BATCH: usize = 500;
/// Matching a typical object costs less than reading the clock. It takes longer only if the object has many labels,
/// so objects with this much JSON are matched between checkpoints.
const MATCHED_BYTES_PER_CHECKPOINT: usize = 256 << 10;

/// A search for the first `limit` selected objects from the key `start` on.
pub(super) struct Scan<'a> {
    pub request: &'a ResourceRequest<'a>,
    pub resource: &'a Resource,
    pub selection: &'a Selection,
    pub start: String,
    pub limit: usize,
    /// Whether the client has set a limit, even one that is ignored, and so follows a continue token.
    pub has_limit: bool,
    pub holds: &'a mut Holds,
}

pub(super) struct Scanned {
    pub revision: u64,
    pub items: Items,
    /// `None` for the last page.
    pub rest: Option<Rest>,
}

/// The objects that follow a page.
pub(super) struct Rest {
    /// The last object of the page.
    pub after: Arc<Object>,
    /// How many follow, if that is known. Selectors have not been applied to them.
    pub count: Option<usize>,
}

impl Scan<'_> {
    /// Scans the objects at `revision`, or the current ones.
    pub async fn run(mut self, revision: Option<u64>) -> Result<Scanned, ApiError> {
        let Scan { request, resource, selection, .. } = self;
        let is_everything =
            self.limit == usize::MAX && selection.scope.namespace.is_none() && selection.scope.name.is_none();
        let snapshot = match revision {
            None => resource.view().ok().map(|view| view.snapshot()),
            Some(revision) => match resource.snapshot_in_memory(revision).map_err(snapshot_error)? {
                // A whole past revision is read into a snapshot, which concurrent lists share.
                None if is_everything && !self.reads_in_pages() => {
                    Some(resource.snapshot_at(revision, request.deadline).await.map_err(snapshot_error)?)
                }
                snapshot => snapshot,
            },
        };

        // The cache omits a value that it cannot decrypt. A read of the store waits for the encryption key if that is
        // on its way, and otherwise reports the error.
        match snapshot.filter(|snapshot| resource.is_complete(snapshot, &selection.scope)) {
            Some(snapshot) if self.may_pin(&snapshot) => self.in_snapshot(snapshot).await,
            // Labels and indexed fields stay in memory when bodies are evicted, so the snapshot can still select.
            Some(snapshot) if !selection.reads_served_fields => Box::pin(self.in_metadata(snapshot)).await,
            _ => Box::pin(self.in_store(revision.unwrap_or_else(|| resource.current_revision()))).await,
        }
    }

    /// Whether the response can be sent straight from `snapshot`.
    fn may_pin(&self, snapshot: &Snapshot) -> bool {
        snapshot.has_bodies() && !self.holds.is_for_later_page() && !self.resource.awaits_eviction()
    }

    /// Whether the page may end after [`PAGE_BYTES`].
    fn may_cut(&self) -> bool {
        self.has_limit || streamed::format(self.request).is_some()
    }

    /// Whether the objects may be too large to hold all at once.
    fn reads_in_pages(&self) -> bool {
        self.resource.is_evicted() || self.resource.awaits_eviction() || self.holds.is_for_later_page()
    }

    async fn in_snapshot(&mut self, snapshot: Snapshot) -> Result<Scanned, ApiError> {
        let Scan { request, resource, selection, limit, .. } = *self;
        let mut cursor = self.candidates(&snapshot);

        // If all candidates are selected, the response is sent from the cursor without looking at them. That is not so
        // for a name in any namespace.
        let has_applied_name = selection.scope.name.is_none() || self.single_key().is_some();
        if has_applied_name && selection.is_key_range() {
            let rest = self.end_page(&mut cursor, limit);
            if let Some(pinned) = resource.pin_cursor(&mut cursor) {
                self.holds.pin(pinned);
            }
            return Ok(Scanned {
                revision: snapshot.revision(),
                items: Items::Range(cursor),
                rest,
            });
        }

        let selected = select(request, selection, cursor.clone(), limit, usize::MAX).await?;
        let rest = self.end_page(&mut cursor, selected.scanned);
        if selected.bytes > UNPINNED_BYTES_MAX {
            self.holds.pin(resource.pin(&snapshot));
        }
        Ok(Scanned {
            revision: snapshot.revision(),
            items: Items::Selected(selected.objects.into_iter()),
            rest,
        })
    }

    /// Selects the objects in memory, and reads only their bodies from the store.
    async fn in_metadata(&mut self, snapshot: Snapshot) -> Result<Scanned, ApiError> {
        let Scan { request, resource, selection, limit, .. } = *self;
        let bytes_max = if self.may_cut() { PAGE_BYTES } else { usize::MAX };

        let mut cursor = self.candidates(&snapshot);
        let selected = select(request, selection, cursor.clone(), limit, bytes_max).await?;
        let rest = self.end_page(&mut cursor, selected.scanned);

        self.holds.reserve(request, selected.bytes.min(bytes_max)).await?;
        let objects = resource.load_bodies(&snapshot, selected.objects, request.deadline).await;
        let items = Items::Selected(objects.map_err(snapshot_error)?.into_iter());
        Ok(Scanned { revision: snapshot.revision(), items, rest })
    }

    /// Returns the key of the only object that can be selected. A later page has none, because it begins at `start`.
    fn single_key(&self) -> Option<String> {
        if !self.start.is_empty() {
            return None;
        }
        self.selection.scope.key(self.resource.spec().namespaced)
    }

    /// Returns the objects that the best index leaves.
    fn candidates(&self, snapshot: &Snapshot) -> SnapshotCursor {
        if let Some(key) = self.single_key() {
            return snapshot.cursor_for_key(&key);
        }

        // The node's index serves only a page that cannot become full. Whether a full one has a continue token depends
        // on the objects of all nodes.
        let scope = &self.selection.scope;
        match self
            .resource
            .view()
            .ok()
            .and_then(|view| view.node_cursor(snapshot, scope, &self.start))
        {
            Some(on_node) if on_node.remaining() < self.limit => on_node,
            _ => snapshot.cursor(scope.namespaces(), &self.start),
        }
    }

    /// Limits `cursor` to its first `count` objects, and returns [`Scanned::rest`].
    fn end_page(&self, cursor: &mut SnapshotCursor, count: usize) -> Option<Rest> {
        let remaining = cursor.truncate(count);
        if remaining == 0 {
            return None;
        }

        let last = cursor.last()?;
        // Later pages read the same snapshot.
        self.resource.retain(cursor.snapshot());
        Some(Rest { after: last.clone(), count: Some(remaining) })
    }

    /// Reads until the page is full and one more object shows that it is not the last.
    async fn in_store(&mut self, revision: u64) -> Result<Scanned, ApiError> {
        let Scan { request, resource, selection, limit, .. } = *self;
        let bytes_max = if self.reads_in_pages() && self.may_cut() {
            PAGE_BYTES
        } else {
            usize::MAX
        };
        // The size is unknown before the read, so a whole page is reserved now, and corrected at the end.
        self.holds.reserve(request, PAGE_BYTES).await?;

        let mut range = resource.range_at(revision, &selection.scope, &self.start);
        let mut objects = Vec::new();
        let mut rejected = 0;
        let mut bytes = 0;
        let mut rest = None;

        while rest.is_none() {
            let missing = limit - objects.len();
            // Batches double in size while a selector rejects their objects.
            let batch = range.next_batch(missing.saturating_add(rejected + 1), request.deadline).await;
            let Some(batch) = batch.map_err(snapshot_error)? else { break };

            let selected = select(request, selection, batch.cursor(Namespaces::All, ""), missing, usize::MAX).await?;
            rejected += selected.scanned - selected.objects.len();
            bytes += selected
                .objects
                .iter()
                .map(|object| unshared_bytes(resource, object))
                .sum::<usize>();
            objects.extend(selected.objects);
            self.holds.reserve(request, bytes.clamp(PAGE_BYTES, bytes_max)).await?;

            let unscanned = batch.len() - selected.scanned;
            if unscanned > 0 || (bytes >= bytes_max && !range.is_exhausted()) {
                let remaining = resource.view().is_ok().then(|| unscanned + range.estimate_remaining());
                rest = objects.last().map(|last| Rest { after: last.clone(), count: remaining });
            }
        }

        self.holds.reserve(request, bytes.min(bytes_max)).await?;
        Ok(Scanned { revision, items: Items::Selected(objects.into_iter()), rest })
    }
}

/// Returns the memory that a page adds by holding `object`. A past version that is still current is the cache's own.
fn unshared_bytes(resource: &Resource, object: &Arc<Object>) -> usize {
    let current = resource.view().ok().and_then(|view| view.get_key(object.key()));
    let is_shared = current.is_some_and(|current| Arc::ptr_eq(&current, object));
    if is_shared { 0 } else { object.memory_bytes() }
}

#[derive(Default)]
struct Selected {
    objects: Vec<Arc<Object>>,
    /// The size of their JSON.
    bytes: usize,
    /// The number of objects that were examined.
    scanned: usize,
}

/// Returns the first `limit` matching objects, or fewer if they reach `bytes_max`.
async fn select(
    request: &ResourceRequest<'_>,
    selection: &Selection,
    mut cursor: SnapshotCursor,
    limit: usize,
    bytes_max: usize,
) -> Result<Selected, ApiError> {
    let converts = selection.reads_served_fields && request.kind.conversion_webhook().is_some();
    let mut selected = Selected::default();
    let mut bytes_since_checkpoint = 0;
    // This keeps the conversions of the current batch alive while its objects are matched.
    let mut _batch = Vec::new();

    while selected.objects.len() < limit && selected.bytes < bytes_max {
        if converts && selected.scanned.is_multiple_of(CONVERTED_OBJECTS_PER_BATCH) {
            let mut objects: Vec<_> = Items::Range(cursor.clone()).take(CONVERTED_OBJECTS_PER_BATCH).collect();
            conversion::retain_listable(request, &mut objects);
            _batch = conversion::convert_all(request.base, request.kind, &objects, request.deadline).await?;
        }

        let Some(object) = cursor.next_object() else { break };
        selected.scanned += 1;
        if selection.matches(object) {
            if converts {
                conversion::hold(request, object.variant(request.kind));
            }
            selected.objects.push(object.clone());
            selected.bytes += object.json_len();
        }

        // A selector that reads the served version converts each object, which is slow enough for a checkpoint.
        bytes_since_checkpoint += object.json_len();
        if selection.reads_served_fields || bytes_since_checkpoint >= MATCHED_BYTES_PER_CHECKPOINT {
            bytes_since_checkpoint = 0;
            cpu_isolation::checkpoint().await;
        }
    }
    Ok(selected)
}
