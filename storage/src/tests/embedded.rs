//! Starts embedded stores that can run on the paused clock.

use std::path::Path;

use kuorum_raft::threads::run_workers_as_tasks;

use crate::{Config, Embedded, Result};

pub async fn start(data_dir: &Path) -> Result<Embedded> {
    with_config(Config { data_dir: data_dir.into(), ..Config::defaults() }).await
}

pub async fn with_config(config: Config) -> Result<Embedded> {
    run_workers_as_tasks();
    Embedded::with_config(config).await
}
