//! A location that fails: the writer goes on if it can, and never looks current if it cannot.

use std::assert_matches;
use std::fmt;
use std::sync::Mutex;

use async_trait::async_trait;
use bytes::Bytes;

use super::*;
use crate::location::Files;

/// Gets an operation and the name of its file.
type Fault = fn(&str, &str) -> Result<()>;

struct Faulty(Location, Mutex<Fault>);

impl Faulty {
    async fn fixture() -> (Fixture, Arc<Self>) {
        let fixture = Fixture::in_memory().await;
        let faulty = Arc::new(Self(fixture.location.clone(), Mutex::new(|_, _| Ok(()))));
        (Fixture { location: Location(faulty.clone()), ..fixture }, faulty)
    }

    fn inject(&self, fault: Fault) {
        *self.1.lock().unwrap() = fault;
    }

    fn check(&self, operation: &str, name: &str) -> Result<()> {
        self.1.lock().unwrap()(operation, name)
    }
}

impl fmt::Display for Faulty {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

#[async_trait]
impl Files for Faulty {
    async fn prepare(&self) -> Result<()> {
        self.0.0.prepare().await
    }

    async fn list(&self) -> Result<Vec<(String, u64)>> {
        self.check("list", "")?;
        self.0.0.list().await
    }

    async fn get(&self, name: String) -> Result<Option<Bytes>> {
        self.0.0.get(name).await
    }

    async fn put(&self, name: String, content: Bytes) -> Result<()> {
        self.check("put", &name)?;
        self.0.0.put(name, content).await
    }

    async fn delete(&self, names: Vec<String>) -> Result<()> {
        self.check("delete", "")?;
        self.0.0.delete(names).await
    }
}

fn fail_if(condition: bool) -> Result<()> {
    if condition {
        Err(Error::io("use", "the location")("injected"))
    } else {
        Ok(())
    }
}

async fn lag_ms(fixture: &Fixture) -> u64 {
    fixture.status().await.backups[0].lag_ms
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_shows_as_lag_and_leaves_no_gap() {
    let (fixture, location) = Faulty::fixture().await;
    let body = async {
        fixture.base().await;
        let before = fixture.put_durably("/before").await;
        location.inject(|operation, _| fail_if(operation == "put"));

        let during = fixture.put("/during").await;
        fixture
            .event(|event| matches!(event, Event::Retrying { error } if error.contains("injected")))
            .await;
        until(async || (lag_ms(&fixture).await > 3000).then_some(())).await;
        assert_eq!(fixture.restore(When::Latest, "restored").await.unwrap().info.revision, before);

        location.inject(|_, _| Ok(()));
        let backup = fixture.caught_up().await;
        assert_eq!(backup.ranges().len(), 1);
        fixture.assert_state(&backup, during).await;
        until(async || (lag_ms(&fixture).await < 3000).then_some(())).await;
    };
    fixture.with_writer(options(), body).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lag_grows_while_segments_are_written_without_a_base_or_a_listing() {
    let (fixture, location) = Faulty::fixture().await;
    let period = Duration::from_secs(1);
    let body = async {
        fixture.base().await;
        location.inject(|operation, _| fail_if(operation == "list"));
        until(async || (lag_ms(&fixture).await > 4000).then_some(())).await;
        location.inject(|_, name| fail_if(name.contains("-base-")));
        until(async || (lag_ms(&fixture).await < 3000).then_some(())).await;

        let bases = fixture
            .files()
            .await
            .into_iter()
            .filter(|name| name.to_string().contains("-base-"));
        fixture.location.delete(&Vec::from_iter(bases)).await.unwrap();
        fixture.event(|event| *event == Event::Unrestorable).await;
        until(async || (lag_ms(&fixture).await > 4000).then_some(())).await;
    };
    fixture.with_writer(Options { retention: period, ..options() }, body).await;
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_cannot_start_is_known_to_the_leader() {
    let (fixture, location) = Faulty::fixture().await;
    location.inject(|_, _| fail_if(true));
    assert_matches!(fixture.refusal(options()).await, Error::Io { .. });
    assert_eq!(fixture.status().await.backups[0].name, "test");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_that_cannot_delete_says_so_once_and_goes_on() {
    let (fixture, location) = Faulty::fixture().await;
    location.inject(|operation, _| fail_if(operation == "delete"));
    let period = Duration::from_secs(1);
    let count =
        |is_counted: fn(&Event) -> bool| fixture.events.borrow().iter().filter(|event| is_counted(event)).count();

    for _ in 0..2 {
        let body = async {
            until(async || (count(|event| matches!(event, Event::Base { .. })) >= 5).then_some(())).await;
            fixture.put_durably("/a").await
        };
        let revision = fixture
            .with_writer(Options { retention: period, base_interval: period, ..options() }, body)
            .await;
        fixture.assert_state(&fixture.open().await, revision).await;
        assert_eq!(count(|event| matches!(event, Event::NotDeleted { .. })), 1);
        fixture.events.take();
    }
    assert_eq!(problems(&fixture.open().await).await, [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_backup_whose_credentials_expire_gives_up() {
    let (fixture, location) = Faulty::fixture().await;
    let expire = async {
        fixture.base().await;
        location.inject(|_, name| {
            Err(Error::Denied {
                operation: "use",
                path: name.into(),
                reason: "expired".into(),
            })
        });
    };
    let (error, ()) = tokio::join!(fixture.refusal(options()), expire);
    assert_matches!(error, Error::Denied { .. }, "{error}");
}
