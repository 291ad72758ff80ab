//! The choices that the operator makes for a recovery.

/// What the operator allows a recovery to do.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    /// Replace objects that exist and differ.
    pub overwrite: bool,
    /// Create a cluster-scoped object because an owner reference names it.
    pub cluster_scoped_owners: bool,
    /// Grant again what was deleted or reduced on its own since the moment.
    pub restore_permissions: bool,
    pub statuses: Statuses,
}

/// What becomes of the status of a custom resource that is created.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Statuses {
    #[default]
    Kept,
    /// Its controller finds none, and so begins its work again.
    Dropped,
}
