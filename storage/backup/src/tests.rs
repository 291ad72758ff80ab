//! Writes backups of a store in this process, and compares what they hold with the store's own history.
//!
//! The tests run on the paused clock, except those that compare wall-clock times: of moments, retention and other
//! clusters.

mod clusters;
mod damage;
mod failures;
mod moments;
mod writing;

use std::cell::RefCell;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kuorum_proto::Record;
use kuorum_proto::release::SUPPORTED_LEVEL;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{HashKvRequest, RangeRequest, StatusRequest, StatusResponse};
use kuorum_raft::threads::run_workers_as_tasks;
use kuorum_storage::snapshot::RestoreOptions;
use kuorum_storage::{Config, Embedded};
use kuorum_storage_testing::{Client, put};
use kuorum_test_support::wait::{TIMEOUT, until_some};
use object_store::memory::InMemory;
use tempfile::TempDir;
use tokio_util::sync::CancellationToken;

use crate::name::Name;
use crate::{Backup, Clients, Error, Event, Location, Options, Point, Restored, Result, When, Writer, catalog};

const DAY: Duration = Duration::from_secs(86_400);

fn options() -> Options {
    Options {
        name: "test".into(),
        base_interval: DAY,
        segment_interval: Duration::from_millis(400),
        retention: DAY,
        new_base: false,
        take_over: false,
        follow_restores: false,
    }
}

async fn until<T>(condition: impl AsyncFnMut() -> Option<T>) -> T {
    until_some("a state of the backup", condition).await
}

struct Fixture {
    store: Embedded,
    client: Client,
    location: Location,
    events: RefCell<Vec<Event>>,
    root: TempDir,
}

impl Fixture {
    async fn start() -> Self {
        run_workers_as_tasks();
        let root = tempfile::tempdir().unwrap();
        let store = Embedded::start(&root.path().join("store")).await.unwrap();
        let client = Client::new(vec![store.channel()]);
        let location = Location::directory(root.path().join("backup"));
        let fixture = Self { store, client, location, events: RefCell::default(), root };
        let is_ready = |status: &StatusResponse| {
            status.feature_level == SUPPORTED_LEVEL && status.history.is_some_and(|h| h.id != 0)
        };
        until(async || Some(fixture.status().await).filter(is_ready)).await;
        fixture
    }

    /// Unlike a directory, this location has no write in flight after a writer was dropped.
    async fn in_memory() -> Self {
        let store = Arc::new(InMemory::new());
        let location =
            Location::bucket(Clients { full: store.clone(), basic: store }, "some/prefix/", "s3://bucket/some/prefix/");
        Self { location, ..Self::start().await }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Stops the store, calls `meanwhile`, and starts the one in the directory `name`.
    async fn switch_to(self, name: &str, meanwhile: impl FnOnce(&std::path::Path)) -> Self {
        self.store.shutdown().await;
        meanwhile(self.root.path());
        let store = Embedded::start(&self.root.path().join(name)).await.unwrap();
        Self { client: Client::new(vec![store.channel()]), store, ..self }
    }

    async fn status(&self) -> StatusResponse {
        ClusterClient::new(self.store.channel())
            .status(StatusRequest::default())
            .await
            .unwrap()
            .into_inner()
    }

    /// Runs a writer during `body`, and then drops it wherever it is, like a crash.
    async fn with_writer<T>(&self, options: Options, body: impl Future<Output = T>) -> T {
        let report = |event| self.events.borrow_mut().push(event);
        let writer = Writer::new(self.location.clone(), options, &report);
        let stop = CancellationToken::new();
        tokio::select! {
            ended = Box::pin(writer.run(async || Ok(self.store.channel()), &stop)) => panic!("{ended:?}"),
            result = Box::pin(body) => result,
        }
    }

    /// Runs a writer until it gives up.
    async fn refusal(&self, options: Options) -> Error {
        let report = |event| self.events.borrow_mut().push(event);
        let writer = Writer::new(self.location.clone(), options, &report);
        let stop = CancellationToken::new();
        let run = Box::pin(writer.run(async || Ok(self.store.channel()), &stop));
        tokio::time::timeout(TIMEOUT, run)
            .await
            .expect("the writer gives up in time")
            .unwrap_err()
    }

    async fn files(&self) -> Vec<Name> {
        let chains = catalog::load(&self.location).await.unwrap();
        chains
            .iter()
            .flat_map(|chain| chain.files.iter().map(|content| chain.name(*content)))
            .collect()
    }

    /// Waits for an event, and forgets all up to it.
    async fn event(&self, is_wanted: impl Fn(&Event) -> bool) -> Event {
        until(async || {
            let position = self.events.borrow().iter().position(&is_wanted)?;
            self.events.borrow_mut().drain(..=position).next_back()
        })
        .await
    }

    async fn base(&self) {
        self.event(|event| matches!(event, Event::Base { .. })).await;
    }

    async fn open(&self) -> Backup {
        Backup::open(self.location.clone()).await.unwrap()
    }

    /// Waits until the last range ends at the store's revision.
    async fn caught_up(&self) -> Backup {
        let revision = self.status().await.revision;
        let is_current = |backup: &Backup| backup.ranges().last().unwrap().last.revision == revision;
        until(async || Backup::open(self.location.clone()).await.ok().filter(is_current)).await
    }

    async fn put(&self, key: &str) -> u64 {
        self.client
            .commit(vec![], vec![put(key, format!("the value of {key}"))])
            .await
            .unwrap()
    }

    /// Writes a key, and waits until it is in the backup.
    async fn put_durably(&self, key: &str) -> u64 {
        let revision = self.put(key).await;
        self.caught_up().await;
        revision
    }

    async fn assert_state(&self, backup: &Backup, revision: u64) {
        let point = backup.resolve(When::Revision(revision)).await.unwrap();
        let revision = point.moment.revision;
        let request = RangeRequest {
            start: "/".into(),
            end: "0".into(),
            revision,
            ..Default::default()
        };
        let expected = self.client.range(0, request).await.unwrap().1.into_iter();
        let expected = expected.map(|kv| (kv.key, kv.value, kv.create_revision, kv.mod_revision, kv.version));
        let found = records(backup, &point, |_| true).await.into_iter();
        let found = found.map(|r| (r.key, r.value, r.create_revision, r.mod_revision, r.version));
        assert!(found.eq(expected), "the state at revision {revision} differs");
    }

    /// Restores a member into the directory `name`, and checks it against the store's hash at that revision.
    async fn restore(&self, when: When, name: &str) -> Result<Restored> {
        let config = Config::defaults();
        let options = RestoreOptions {
            data_dir: self.path(name),
            name: config.name.clone(),
            initial_cluster: [(config.name, config.listen_peer_urls)].into(),
            initial_cluster_token: config.initial_cluster_token,
        };

        let backup = Backup::open(self.location.clone()).await?;
        let restored = backup.restore(&backup.resolve(when).await?, &options, |_| ()).await?;
        let request = HashKvRequest { revision: restored.info.revision };
        let expected = ClusterClient::new(self.store.channel())
            .hash_kv(request)
            .await
            .unwrap()
            .into_inner();
        assert_eq!(restored.info.hash, expected.hash, "{when}");
        Ok(restored)
    }
}

async fn records(backup: &Backup, point: &Point, filter: impl Fn(&[u8]) -> bool) -> Vec<Record> {
    let mut state = backup.state(point, filter).await.unwrap();
    let mut records = Vec::new();
    while let Some(batch) = state.next().await.unwrap() {
        records.extend(batch);
    }
    records
}

async fn problems(backup: &Backup) -> Vec<String> {
    let mut problems = Vec::new();
    for range in backup.ranges() {
        problems.extend(backup.verify(range, |_| ()).await.problems.iter().map(ToString::to_string));
    }
    problems
}
