//! Opens a watch and parses its events.

use std::time::Duration;

use anyhow::{Context, Result, bail};
use bytes::{Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::{sleep, timeout};

use super::super::api::{Api, Status};
use super::super::kinds::Event;
use super::super::timeline::Change;

/// The parameters with which informers start.
pub const INITIAL_EVENTS: &str = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";

/// A stream that is idle for this long is abandoned, because its server may have died without closing it.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
const BACKOFF: Duration = Duration::from_millis(50);

/// Why a watch was not opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    NoResponse,
    Status(u16),
}

pub enum WatchEvent<T> {
    Changed(Change, T),
    Bookmark {
        revision: u64,
        ends_initial_events: bool,
    },
    /// An `ERROR` event with this code.
    Failed(u16),
}

/// The objects that a watch has sent before its first change, and the revision of the bookmark after them.
pub struct InitialEvents<T> {
    pub revision: u64,
    pub objects: Vec<T>,
}

pub struct EventStream {
    body: Incoming,
    unparsed: BytesMut,
}

impl EventStream {
    /// Opens a watch with bookmarks. `path` has a query already. A failure returns after a pause, so it can be retried.
    pub async fn open(api: &Api, server: usize, path: &str) -> Result<Self, Refusal> {
        let path = format!("{path}&watch=true&allowWatchBookmarks=true");
        let refusal = match api.open(server, Method::GET, &path, Bytes::new()).await {
            Ok(response) if response.status() == 200 => {
                return Ok(Self { body: response.into_body(), unparsed: BytesMut::new() });
            }
            Ok(response) => Refusal::Status(response.status().as_u16()),
            Err(_) => Refusal::NoResponse,
        };
        sleep(BACKOFF).await;
        Err(refusal)
    }

    /// Returns the next event, or `None` once the stream has ended. Fails if the event is malformed.
    pub async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<WatchEvent<T>>> {
        loop {
            if let Some(end) = self.unparsed.iter().position(|byte| *byte == b'\n') {
                return parse(&self.unparsed.split_to(end + 1)).map(Some).context("malformed event");
            }

            let Ok(Some(Ok(frame))) = timeout(IDLE_TIMEOUT, self.body.frame()).await else {
                return Ok(None);
            };
            self.unparsed.extend_from_slice(&frame.into_data().unwrap_or_default());
        }
    }

    /// Reads the initial events. Returns `None` if the stream ends or fails before their bookmark.
    pub async fn initial_events<T: DeserializeOwned>(&mut self) -> Result<Option<InitialEvents<T>>> {
        let mut objects = Vec::new();
        loop {
            match self.next().await? {
                Some(WatchEvent::Changed(Change::Added, object)) => objects.push(object),
                Some(WatchEvent::Changed(change, _)) => bail!("an object was {change:?} among the initial events"),
                Some(WatchEvent::Bookmark { revision, ends_initial_events: true }) => {
                    return Ok(Some(InitialEvents { revision, objects }));
                }
                Some(WatchEvent::Bookmark { .. }) => bail!("a plain bookmark came among the initial events"),
                Some(WatchEvent::Failed(_)) | None => return Ok(None),
            }
        }
    }
}

fn parse<T: DeserializeOwned>(line: &[u8]) -> Result<WatchEvent<T>> {
    let event: Event<'_> = serde_json::from_slice(line)?;
    let object = event.object.get();
    let change = match event.kind {
        "ADDED" => Change::Added,
        "MODIFIED" => Change::Modified,
        "DELETED" => Change::Deleted,
        "BOOKMARK" => return parse_bookmark(&serde_json::from_str::<Value>(object)?["metadata"]),
        _ => return Ok(WatchEvent::Failed(serde_json::from_str::<Status>(object)?.code)),
    };
    Ok(WatchEvent::Changed(change, serde_json::from_str(object)?))
}

fn parse_bookmark<T>(metadata: &Value) -> Result<WatchEvent<T>> {
    Ok(WatchEvent::Bookmark {
        revision: metadata["resourceVersion"].as_str().unwrap_or_default().parse()?,
        ends_initial_events: metadata["annotations"]["k8s.io/initial-events-end"] == "true",
    })
}
