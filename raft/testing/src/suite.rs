//! Runs openraft's storage conformance suite against any [`LogDisk`] and [`StateMachine`].

use std::{io, path::Path};

use futures_util::future::LocalBoxFuture;
use kuorum_raft::{
    adapters::{self, LogStore, Machine, TypeConfig},
    ports::{LogDisk, StateMachine},
};
use openraft::{
    StorageError,
    errors::ErrorSource,
    impls::BoxedErrorSource,
    testing::log::{StoreBuilder, Suite},
};
use tempfile::TempDir;

/// Size of the in-memory tail, small enough that the tests also read from disk.
const TAIL_BYTES: usize = 300;

/// Creates the empty log and state machine of one test. They may keep their files below the given directory.
pub type Open = fn(&Path) -> (Box<dyn LogDisk>, Box<dyn StateMachine>);

/// Runs every test of the suite, each on new storage. The future is boxed, so that the suite is compiled only here.
///
/// # Errors
/// Storage failures, as text. Incorrect results panic.
pub fn run(open: Open) -> LocalBoxFuture<'static, Result<(), String>> {
    Box::pin(async move { Suite::test_all(Builder(open)).await.map_err(|e| e.to_string()) })
}

struct Builder(Open);

impl StoreBuilder<TypeConfig, LogStore, Machine, TempDir> for Builder {
    async fn build(&self) -> Result<(TempDir, LogStore, Machine), StorageError<TypeConfig>> {
        let failed = |e: io::Error| StorageError::read_logs(BoxedErrorSource::from_error(&e));
        let directory = tempfile::tempdir().map_err(failed)?;
        let (disk, machine) = (self.0)(directory.path());
        let snapshot_dir = directory.path().join("snapshots");
        let (store, machine) = adapters::open(disk, machine, &snapshot_dir, TAIL_BYTES).await.map_err(failed)?;
        Ok((directory, store, machine))
    }
}
