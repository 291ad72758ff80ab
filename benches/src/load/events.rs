//! Reads the events of a watch in protobuf.

use anyhow::Result;
use bytes::BytesMut;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;

use super::protobuf::{self, Metadata, WatchEvent};

/// The query of a streaming list. The first bookmark ends its initial events.
pub const INITIAL_EVENTS: &str = "sendInitialEvents=true&resourceVersionMatch=NotOlderThan";

/// Appends to the query of `path`, which need not have one.
pub fn with_query(path: &str, query: &str) -> String {
    format!("{path}{}{query}", if path.contains('?') { '&' } else { '?' })
}

/// Returns the path of a watch. `start` is the query that says where it begins.
pub fn watch_path(collection: &str, start: &str, timeout_seconds: u64) -> String {
    with_query(collection, &format!("watch=true&allowWatchBookmarks=true&timeoutSeconds={timeout_seconds}&{start}"))
}

pub struct Event {
    pub is_bookmark: bool,
    pub metadata: Metadata,
    pub bytes: u64,
}

pub struct Events {
    body: Incoming,
    received: BytesMut,
}

impl Events {
    pub fn new(body: Incoming) -> Self {
        Events { body, received: BytesMut::new() }
    }

    /// Returns the next event, or `None` when the server has ended the watch. An ERROR event fails with its
    /// [`protobuf::Status`].
    pub async fn next(&mut self) -> Result<Option<Event>> {
        loop {
            if let Some(event) = protobuf::take_event(&mut self.received)? {
                return read(&event).map(Some);
            }

            // Most watches are idle, and should hold no buffer.
            if self.received.is_empty() {
                self.received = BytesMut::new();
            }
            let Some(frame) = self.body.frame().await else { return Ok(None) };
            self.received.extend_from_slice(&frame?.into_data().unwrap_or_default());
        }
    }
}

fn read(event: &WatchEvent) -> Result<Event> {
    let object = &event.object.raw;
    if event.kind == "ERROR" {
        return Err(protobuf::status(object)?.into());
    }

    Ok(Event {
        is_bookmark: event.kind == "BOOKMARK",
        metadata: protobuf::metadata(object)?,
        bytes: object.len() as u64,
    })
}
