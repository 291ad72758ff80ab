//! The objects of a recovery, and what the history says about each.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use kuorum_schema::Value;

use crate::advice::Advice;
use crate::object_id::ObjectId;
use crate::resources::Resources;

/// The objects to recover, as they were at one revision.
#[derive(Default)]
pub struct Selection {
    /// The objects that the operator has named.
    pub targets: BTreeSet<ObjectId>,
    pub revision: u64,
    /// The time of the revision, if it was chosen by the user and is known.
    pub time_ms: Option<u64>,
    /// When the first deletion began, if the revision is the one before it and the time is known.
    pub deleted_at_ms: Option<u64>,
    /// When the source may begin to compact the revision, if it does and that is known.
    pub expires_at_ms: Option<u64>,
    pub warnings: Vec<String>,
    /// A warning says that objects are missing.
    pub is_partial: bool,
    /// Builds the commands that a plan advises.
    pub advice: Advice,
    /// The history reaches as far as the beginning of a target's deletion.
    pub(crate) shows_accident: bool,
    /// The cluster-scoped objects that were deleted after the moment, if a target is a namespace.
    pub(crate) deleted_outside: Vec<Outside>,
    pub(crate) items: BTreeMap<ObjectId, Item>,
    /// The targets that each item is, is contained in or descends from. A prerequisite has none.
    pub(crate) origins: HashMap<ObjectId, BTreeSet<ObjectId>>,
    /// The resources that the cluster had at the moment.
    pub(crate) resources: Resources,
    /// The UID of the Namespace `kube-system`, which identifies a cluster.
    pub(crate) cluster_uid: Option<String>,
}

impl Selection {
    pub fn object_count(&self) -> usize {
        self.items.len()
    }

    /// Returns the targets for whose sake an object may have been selected.
    pub(crate) fn origins_of(&self, id: &ObjectId) -> &BTreeSet<ObjectId> {
        self.origins.get(id).unwrap_or(&self.targets)
    }
}

/// A cluster-scoped object that was deleted too.
pub(crate) struct Outside {
    pub id: ObjectId,
    pub api_version: String,
    /// It belongs to a Helm release in a target namespace.
    pub is_of_release: bool,
}

pub(crate) struct Item {
    pub role: Role,
    /// Only a summary, if the object is left out.
    pub object: Value,
    pub left_out: Option<&'static str>,
    /// Why the object cannot be decrypted or decoded. It is left out then.
    pub unreadable: Option<String>,
    /// The object is a revision or pod of a workload, and is created before it.
    pub is_adopted: bool,
    pub later: Later,
}

/// Why an object is selected.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    Target,
    /// An object in the target namespace or of the target CRD, or a dependent that was deleted.
    Content,
    /// A dependent, or a StatefulSet's claim, that the history does not show to be deleted. It is never overwritten.
    Survivor,
    /// The namespace or the CRD of another object.
    Container,
    /// The owner of another object. Whoever may write that object chooses it, and needs no permission on it.
    Owner,
    /// A claim of a StatefulSet that is an owner.
    Claim,
}

impl Role {
    /// A prerequisite is created only for another object's sake, and is never overwritten.
    pub fn is_prerequisite(self) -> bool {
        matches!(self, Role::Container | Role::Owner | Role::Claim)
    }
}

/// What the history shows of an object after the moment.
#[derive(Clone, Default)]
pub(crate) struct Later {
    /// Whether the object was deleted at some time.
    pub was_deleted: bool,
    /// The revision at which it was deleted for good on its own, and not with the target or its namespace.
    pub removed_at: Option<u64>,
    /// Its last version from a time when neither it nor the target was being deleted. It is null if it is unreadable.
    pub intact: Option<Value>,
    /// Its very last version.
    pub last: Option<Value>,
}
