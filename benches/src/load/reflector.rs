//! Follows a collection in protobuf, across timeouts and failures. Upstream: client-go's `Reflector` with streaming
//! lists.

use anyhow::{Result, bail, ensure};
use bytes::{Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::client::Client;
use super::protobuf::{self, WatchEvent};

pub struct Reflector {
    /// The collection's path and selectors, with a final `?` or `&`.
    path: String,
    /// Where the next watch resumes. Without it, the watch begins with the current objects.
    version: Option<String>,
    body: Option<Incoming>,
    received: BytesMut,
}

pub enum Event {
    /// An object exists, or has changed.
    Object {
        name: String,
        bytes: u64,
    },
    Bookmark,
}

impl Reflector {
    /// Follows `collection`, which may have a query, from `version` or else from its current objects.
    pub fn new(collection: &str, version: Option<String>) -> Self {
        let separator = if collection.contains('?') { '&' } else { '?' };
        Reflector { path: format!("{collection}{separator}"), version, body: None, received: BytesMut::new() }
    }

    /// Starts the next watch. `client` must accept protobuf.
    pub async fn watch(&mut self, client: &mut Client, timeout_seconds: u32) -> Result<()> {
        let start = match &self.version {
            Some(version) => format!("resourceVersion={version}"),
            None => "sendInitialEvents=true&resourceVersionMatch=NotOlderThan".to_owned(),
        };
        let path = format!("{}watch=true&allowWatchBookmarks=true&timeoutSeconds={timeout_seconds}&{start}", self.path);
        let response = client.send(Method::GET, &path, "", Bytes::new()).await?;
        ensure!(response.status() == 200, "GET {path}: {}", response.status());
        (self.body, self.received) = (Some(response.into_body()), BytesMut::new());
        Ok(())
    }

    /// Whether the initial objects have arrived.
    pub fn is_synced(&self) -> bool {
        self.version.is_some()
    }

    /// Returns the next event, or `None` when the server has ended the watch. After an ERROR event, the next watch
    /// begins with the current objects.
    pub async fn next(&mut self) -> Result<Option<Event>> {
        loop {
            if let Some(event) = protobuf::take_event(&mut self.received)? {
                return self.read(&event).map(Some);
            }
            let Some(body) = &mut self.body else { return Ok(None) };
            match body.frame().await.transpose()? {
                Some(frame) => self.received.extend_from_slice(&frame.into_data().unwrap_or_default()),
                None => self.body = None,
            }
        }
    }

    fn read(&mut self, event: &WatchEvent) -> Result<Event> {
        let object = &event.object.raw;
        if event.kind == "ERROR" {
            (self.version, self.body) = (None, None);
            bail!("the watch of {} failed: {}", self.path, object.escape_ascii());
        }
        let (metadata, is_bookmark) = (protobuf::metadata(object)?, event.kind == "BOOKMARK");
        // Initial objects are not in the order of their versions, and the first bookmark ends them.
        if is_bookmark || self.is_synced() {
            self.version = Some(metadata.resource_version);
        }
        Ok(if is_bookmark {
            Event::Bookmark
        } else {
            Event::Object { name: metadata.name, bytes: object.len() as u64 }
        })
    }
}
