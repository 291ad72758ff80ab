//! Runs one StorageVersionMigration, and shows its progress.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use http::Method;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use kuorum_kinds::builtin::storagemigration_v1::STORAGE_VERSION_MIGRATION;
use kuorum_kinds::builtin::storagemigration_v1::messages::Running;
use kuorum_kinds::builtin::storagemigration_v1::migration::{FAILED, RUNNING, SUCCEEDED, condition};
use kuorum_schema::api::storagemigration_v1::StorageVersionMigration as Migration;
use kuorum_schema::json;

use super::discovery::StoredResource;
use crate::api::{ApiClient, call};
use crate::cli::terminal::printable;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// Without a terminal for the bar, the progress is printed at this interval.
const PRINT_INTERVAL: Duration = Duration::from_secs(10);

const NOT_SERVED: &str = "the cluster does not serve StorageVersionMigrations. Raise its Kubernetes version, or start \
    the front-ends with --feature-gates=StorageVersionMigrator=true --runtime-config=storagemigration.k8s.io/v1beta1=true";
const NOT_STARTED: &str = "no controller has started the migration within --start-timeout. Add \
    storage-version-migrator-controller to the front-ends' --controllers, or wait for the migrations that are running";

/// The message of the condition `Succeeded`, or that of `Failed`.
type Outcome = Result<String, String>;

pub struct Migrator<'a> {
    api: &'a ApiClient,
    /// The path of the StorageVersionMigrations.
    collection: String,
    start_timeout: Duration,
    progress_timeout: Duration,
}

impl<'a> Migrator<'a> {
    pub fn new(
        api: &'a ApiClient,
        resources: &[StoredResource],
        start_timeout: Duration,
        progress_timeout: Duration,
    ) -> Result<Self> {
        let group = STORAGE_VERSION_MIGRATION.group;
        let plural = STORAGE_VERSION_MIGRATION.plural;
        let served = resources
            .iter()
            .find(|resource| resource.group == group && resource.plural == plural);
        let collection = format!("{}/{plural}", served.context(NOT_SERVED)?.base_path);
        Ok(Migrator { api, collection, start_timeout, progress_timeout })
    }

    /// Creates a migration, waits for its end and deletes it.
    pub fn migrate(&self, resource: &StoredResource) -> Result<Outcome> {
        let spec = json!({"resource": {"group": resource.group.as_str(), "resource": resource.plural.as_str()}});
        let migration = json!({"metadata": {"generateName": "reencrypt-"}, "spec": spec});
        let created = call(self.api, Method::POST, &self.collection, Some(&migration))?;
        let path = format!("{}/{}", self.collection, Migration::of(&created).metadata().name());
        let outcome = self.wait(&path, &mut ProgressView::new(resource.name())?);
        if let Err(error) = call(self.api, Method::DELETE, &path, None) {
            eprintln!("warning: the migration was not deleted: {error}");
        }
        outcome
    }

    fn wait(&self, path: &str, view: &mut ProgressView) -> Result<Outcome> {
        let created = Instant::now();
        let mut remaining = None;
        let mut progressed = created;

        loop {
            let migration = call(self.api, Method::GET, path, None)?;
            let message = |state| condition(Migration::of(&migration), state).map(|found| found.message().to_owned());
            if let Some(outcome) = message(SUCCEEDED).map(Ok).or_else(|| message(FAILED).map(Err)) {
                return Ok(outcome);
            }

            match message(RUNNING) {
                Some(message) => {
                    view.show(&message);
                    let now_remaining = Some(Running::parse(&message).map(|running| running.remaining));
                    if now_remaining != remaining {
                        remaining = now_remaining;
                        progressed = Instant::now();
                    } else if progressed.elapsed() >= self.progress_timeout {
                        return Ok(Err(format!("no progress within --progress-timeout: {message}")));
                    }
                }
                None => ensure!(created.elapsed() < self.start_timeout, NOT_STARTED),
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// The progress of a migration on standard error.
struct ProgressView {
    bar: ProgressBar,
    printed_at: Instant,
    printed_error: String,
}

impl ProgressView {
    fn new(resource: String) -> Result<Self> {
        let style = ProgressStyle::with_template("{msg} {wide_bar} {human_pos}/{human_len} objects, {eta} left")?;
        let bar = ProgressBar::new(0)
            .with_style(style)
            .with_message(resource)
            .with_finish(ProgressFinish::AndClear);
        Ok(ProgressView {
            bar,
            printed_at: Instant::now(),
            printed_error: String::new(),
        })
    }

    fn show(&mut self, message: &str) {
        let Some(Running { remaining, total, error }) = Running::parse(message) else {
            return;
        };

        let resource = self.bar.message();
        let done = total.saturating_sub(remaining);
        self.bar.set_length(total as u64);
        self.bar.set_position(done as u64);
        if let Some(error) = error.filter(|error| *error != self.printed_error) {
            self.bar
                .suspend(|| eprintln!("{resource}: retrying after an error: {}", printable(error)));
            error.clone_into(&mut self.printed_error);
        }

        if self.bar.is_hidden() && self.printed_at.elapsed() >= PRINT_INTERVAL {
            eprintln!("{resource}: {done}/{total} objects");
            self.printed_at = Instant::now();
        }
    }
}
