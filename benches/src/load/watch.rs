//! Reads a watch for the names of added objects, without parsing them: the client shares its cores with the server.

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
        Ok(Watch { body: response.into_body(), rest: BytesMut::new() })
    }

    /// `None` when the watch has ended. Cancel safe.
    pub async fn added(&mut self) -> Option<Added> {
        loop {
            while let Some(end) = memchr(b'\n', &self.rest) {
                if let Some(name) = added_name(&self.rest.split_to(end + 1)) {
                    return Some(Added { name: name.to_owned(), bytes: end as u64 });
                }
            }
            self.rest.extend_from_slice(self.body.frame().await?.ok()?.data_ref()?);
        }
    }
}

/// In built-in kinds the first name is the object's.
fn added_name(line: &[u8]) -> Option<&str> {
    const NAME: &[u8] = br#""name":""#;
    let object = line.strip_prefix(br#"{"type":"ADDED""#)?;
    let name = &object[memmem::find(object, NAME)? + NAME.len()..];
    str::from_utf8(&name[..memchr(b'"', name)?]).ok()
}
