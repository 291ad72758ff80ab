//! Extracts the names of added objects from a watch without parsing JSON, because the client shares CPU cores with the
//! server.

use anyhow::{Result, ensure};
use bytes::{Bytes, BytesMut};
use http::Method;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use memchr::{memchr, memmem};

use super::client::Client;

pub struct Watch {
    body: Incoming,
    rest: BytesMut,
    last_added: BytesMut,
}

/// An ADDED event.
pub struct Added {
    pub name: String,
    pub bytes: u64,
}

impl Watch {
    pub async fn open(client: &mut Client, path: &str) -> Result<Self> {
        let response = client.send(Method::GET, path, "", Bytes::new()).await?;
        ensure!(response.status() == 200, "GET {path}: {}", response.status());
        Ok(Watch {
            body: response.into_body(),
            rest: BytesMut::new(),
            last_added: BytesMut::new(),
        })
    }

    /// Returns the resourceVersion of the last added object.
    pub fn version(&self) -> Option<&str> {
        added_field(&self.last_added, br#""resourceVersion":""#)
    }

    /// Returns the next ADDED event, or `None` when the watch has ended. Cancel safe.
    pub async fn next_added(&mut self) -> Option<Added> {
        loop {
            while let Some(end) = memchr(b'\n', &self.rest) {
                let line = self.rest.split_to(end + 1);
                if let Some(name) = added_field(&line, br#""name":""#).map(str::to_owned) {
                    self.last_added = line;
                    return Some(Added { name, bytes: end as u64 });
                }
            }
            self.rest.extend_from_slice(self.body.frame().await?.ok()?.data_ref()?);
        }
    }
}

/// Returns the string after `key` in an ADDED event. In built-in kinds, the first name and resourceVersion are the
/// object's own.
fn added_field<'a>(line: &'a [u8], key: &[u8]) -> Option<&'a str> {
    let object = line.strip_prefix(br#"{"type":"ADDED""#)?;
    let text = &object[memmem::find(object, key)? + key.len()..];
    str::from_utf8(&text[..memchr(b'"', text)?]).ok()
}
