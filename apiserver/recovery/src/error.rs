//! Why reading history or planning a recovery failed. Each message says what to do next.

use crate::object_id::ObjectId;

pub type Result<T, E = Error> = std::result::Result<T, E>;

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{0}")]
    Source(String),
    #[error("the store has compacted the history that is needed")]
    Compacted,
    #[error("the API server cannot be used: {0}. Check --kubeconfig")]
    Api(String),
    #[error("{0:?} is not an object: write TYPE/NAME, such as deployment/web")]
    NotAnObject(String),
    #[error("no resource is called {0:?}, and no CRD in the history. Check --etcd-prefix")]
    UnknownResource(String),
    #[error("{name:?} is ambiguous: write one of {candidates}")]
    AmbiguousResource { name: String, candidates: String },
    #[error("cannot read {id}: {cause}")]
    Unreadable { id: ObjectId, cause: String },
    /// The object is encrypted, and no keys were given for its resource.
    #[error("cannot read {id}: {cause}")]
    NoKeys { id: ObjectId, cause: String },
    #[error("the history has no {0}. Check --namespace and --etcd-prefix")]
    NoHistory(ObjectId),
    #[error(
        "the history has no deletion of {0}. To go back to an earlier moment, give it with --at, such as '10m ago'"
    )]
    NotDeleted(ObjectId),
    #[error("the history has the revisions {known}, but not {revision}. Choose one of those, or use another --backup")]
    UnknownRevision { revision: u64, known: String },
    #[error("{id} did not exist at revision {revision}. `kuorum ctl history` shows when it did")]
    Absent { id: ObjectId, revision: u64 },
    #[error(
        "{id} was changed after the deletion of {first} began, so they have no common moment. Recover them separately, \
         or both as of --revision {revision}"
    )]
    NoCommonMoment { id: Box<ObjectId>, first: Box<ObjectId>, revision: u64 },
    #[error("cannot set Retain on {id}: {cause}")]
    NotRetained { id: ObjectId, cause: String },
    #[error("{0}. To write the objects there all the same, give --allow-other-cluster")]
    OtherCluster(String),
}

impl Error {
    /// Returns whether a source that reaches further back might have what is missing.
    pub fn is_beyond_history(&self) -> bool {
        matches!(self, Self::Compacted | Self::NoHistory(_) | Self::UnknownResource(_))
    }
}
