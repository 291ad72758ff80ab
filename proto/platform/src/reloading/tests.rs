//! Tests of the reloader. Those that watch files directly run on a paused clock.

use std::fs;
use std::future::ready;
use std::path::Path;
use std::time::Duration;

use parking_lot::Mutex;
use tempfile::NamedTempFile;
use tokio::time::timeout;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

fn file_with(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, text).unwrap();
    file
}

fn text(contents: &Contents) -> Result<String, ReadError> {
    Ok(String::from_utf8_lossy(contents.single()?).into_owned())
}

fn has_failed(path: &Path) -> bool {
    failures().contains(&format!("test {}", path.display()))
}

async fn run_for(duration: Duration, watch: impl Future<Output = ()>) {
    timeout(duration, watch).await.expect_err("a watch never ends");
}

/// Records each attempt, and fails as the file's text says.
#[derive(Default)]
struct Attempts(Mutex<Vec<String>>);

impl Attempts {
    async fn watch(&self, files: &WatchedFiles) {
        files.watch(|contents| ready(self.apply(&contents))).await;
    }

    fn apply(&self, contents: &Contents) -> Result<(), ReloadError> {
        let text = text(contents)?;
        self.0.lock().push(text.clone());
        match text.as_str() {
            "invalid" => Err(ReloadError::Invalid(text)),
            "transient" => Err(ReloadError::Transient(text)),
            _ => Ok(()),
        }
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock())
    }
}

#[tokio::test(start_paused = true)]
async fn a_change_is_seen_before_the_watch_begins_and_whatever_its_time_and_length() {
    let file = file_with("old");
    let modified = file.as_file().metadata().unwrap().modified().unwrap();
    let files = WatchedFiles::new("test", [file.path()]);

    fs::write(&file, "new").unwrap();
    file.as_file().set_modified(modified).unwrap();

    let attempts = Attempts::default();
    run_for(MINUTE, attempts.watch(&files)).await;
    assert_eq!(attempts.take(), ["new"]);
}

#[tokio::test(start_paused = true)]
async fn content_that_only_one_poll_has_seen_is_not_applied() {
    let file = file_with("old");
    let files = WatchedFiles::new("test", [file.path()]);
    let attempts = Attempts::default();
    let mut watch = Box::pin(attempts.watch(&files));

    fs::write(&file, "half").unwrap();
    files.group.differs.notify_one();
    run_for(Duration::from_millis(250), &mut watch).await;
    fs::write(&file, "whole").unwrap();
    run_for(MINUTE, &mut watch).await;

    assert_eq!(attempts.take(), ["whole"]);
}

#[tokio::test(start_paused = true)]
async fn a_failure_is_listed_until_the_file_loads_or_is_no_longer_used() {
    let file = file_with("old");
    let files = WatchedFiles::new("test", [file.path()]);
    let attempts = Attempts::default();
    let mut watch = Box::pin(attempts.watch(&files));

    for (content, is_retried) in [("invalid", false), ("transient", true)] {
        fs::write(&file, content).unwrap();
        run_for(MINUTE, &mut watch).await;
        assert!(has_failed(file.path()), "{content}");
        assert_eq!(attempts.take().len() > 1, is_retried, "{content}");
    }

    fs::write(&file, "old").unwrap();
    run_for(MINUTE, &mut watch).await;
    assert!(!has_failed(file.path()));

    fs::remove_file(&file).unwrap();
    run_for(MINUTE, &mut watch).await;
    assert!(has_failed(file.path()));

    drop(watch);
    assert!(!has_failed(file.path()));
}

#[tokio::test]
async fn a_shared_value_follows_its_file_and_outlasts_it() {
    let file = file_with("old");
    let shared = SharedValues::empty();
    let load = || Reloading::load(WatchedFiles::new("test", [file.path()]), |contents, _| text(contents));
    let value = shared.get_or_load("key", load).unwrap();

    fs::write(&file, "new").unwrap();
    timeout(MINUTE, value.wait_for(|text| text == "new")).await.unwrap();

    fs::remove_file(&file).unwrap();
    assert_eq!(*shared.get_or_load("key", load).unwrap().current(), "new");

    drop(value);
    let error = shared.get_or_load("key", load).unwrap_err().to_string();
    assert!(error.contains("No such file"), "{error}");
}

#[tokio::test]
async fn the_scan_reports_a_change() {
    let file = file_with("old");
    let files = WatchedFiles::new("test", [file.path()]);
    scan::add(&files.group);

    fs::write(&file, "new").unwrap();
    timeout(MINUTE, files.group.differs.notified()).await.unwrap();
}
