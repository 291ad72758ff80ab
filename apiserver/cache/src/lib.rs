//! A front-end's view of the store: transactions and fences over gRPC, a snapshot cache, and watches. It has the role
//! of upstream's watch cache (`k8s.io/apiserver/pkg/storage/cacher`).
//!
//! The crate handles keys, bytes and the object fields that selectors use. It has no knowledge of kinds.
//!
//! - [`Cache`]: fences, transactions and the registered resources. Cheap to clone.
//! - [`Resource`]: the in-memory objects of one key prefix, with its watches. Its [`View`] has the objects.
//! - [`value`]: the stored format (`docs/architecture.md`, "Values").
//!
//! A change takes this path. `remote::session` receives and validates its event, and `apply` decodes it into a copy of
//! the resource's state, which shares all unchanged objects with the old one. `resource::publish` then shows that state
//! to observers, readers and watchers. Readers keep the state that they have taken, and `pinned` bounds the cost.
//! When memory is short, the `governor` evicts or unloads resources, and `read_through` reads them from the store.
//!
//! A module imports only modules that come before it in this list:
//!
//! 1. Data: `memory`, `error`, `invariants`, `key`, `value`, `resource_metrics`, `slow_path`, `transform`, `object`,
//!    `namespaces`, `observer`, `txn`, `object_tree`, `node_index`, `snapshot`, `pinned`, `policy`, `shared_reads`,
//!    `negotiation`, `own_writes`, `unloads`.
//! 2. One resource: `context`, `watch`, `resource`, `uncached`, `past_objects`, `bodies`, `read_through`, `unreadable`,
//!    `eviction`, `repacking`, `replay`, `initial_events`, `watch_start`, `stats`.
//! 3. All resources: `inner`, `pressure`, `old_versions`, `apply`, `backend`.
//! 4. The gRPC backend, `remote`, and then `cache`, `growth`, `governor`, `scan` and `kubernetes_version`.

mod apply;
pub mod backend;
mod bodies;
mod cache;
mod context;
mod error;
mod eviction;
mod governor;
mod growth;
mod initial_events;
mod inner;
mod invariants;
mod key;
pub mod kubernetes_version;
mod memory;
mod namespaces;
mod negotiation;
mod node_index;
mod object;
mod object_tree;
mod observer;
mod old_versions;
mod own_writes;
mod past_objects;
mod pinned;
mod policy;
mod pressure;
mod read_through;
mod remote;
mod repacking;
mod replay;
mod resource;
mod resource_metrics;
mod scan;
mod shared_reads;
mod slow_path;
mod snapshot;
mod stats;
mod transform;
mod txn;
mod uncached;
mod unloads;
mod unreadable;
pub mod value;
pub mod watch;
mod watch_start;

pub use backend::{Detail, MemberState};
pub use cache::Cache;
pub use error::{NotLoaded, StoreError};
pub use governor::{FrontEnd, Governor};
pub use growth::{Growth, Turn};
pub use invariants::Violation;
pub use kuorum_proto::Prefix;
pub use kuorum_proto::prefix::VERSION_GUARD_KEY;
pub use kuorum_proto::v1::UsageRow;
pub use memory::level::{Class, Level, Treatment};
pub use memory::policy::Held;
pub use memory::reserve::{Limit, Occupant, Purpose, Refusal, Room};
pub use memory::{DataSize, MemoryShares, MemoryUsage};
pub use namespaces::Namespaces;
pub use object::{
    Field, LabelSummary, Labels, Message, Object, Piece, RetainedSource, Source, Variant, limit_encodings,
};
pub use observer::Observer;
pub use past_objects::PastRange;
pub use pinned::{Abort, Pinned, PinnedStats, UNPINNED_BYTES_MAX};
pub use policy::{CachePolicy, Evictable};
pub use read_through::Lookup;
pub use remote::connect::{Config, Connect, ConnectError, PlainText, TlsFiles, endpoint, until_silent};
pub use resource::{Resource, ResourceSpec, View};
pub use scan::{ScanBatch, StoredValue};
pub use slow_path::SlowPath;
pub use snapshot::{Snapshot, SnapshotCursor, SnapshotError};
pub use transform::{KeyTag, TransformerError, Unreadable, ValueTransformer};
pub use txn::{CommitOutcome, Expect, Txn};
pub use unloads::UnloadCount;
