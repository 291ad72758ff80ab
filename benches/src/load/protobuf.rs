//! Kubernetes' protobuf encoding for a client that shares its cores with the server: of a response, it reads only the
//! metadata that it needs.

use anyhow::{Context as _, Result, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use kuorum_schema::{catalog, codec, protobuf};
use prost::Message;

pub const MEDIA_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// Encodes an object of a built-in kind, which its `apiVersion` and `kind` name.
pub fn encode(object: &serde_json::Value) -> Result<Bytes> {
    let (api_version, kind) = object["apiVersion"].as_str().zip(object["kind"].as_str()).context("no kind")?;
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let schema = catalog()
        .kind(group, version, kind)
        .with_context(|| format!("{kind} is not built in"))?;
    let mut message = Vec::new();
    let mut body = Vec::new();
    protobuf::encode(&codec::parse(object.to_string().as_bytes())?, &schema, &mut message);
    protobuf::wrap_in_envelope(api_version, kind, &message, &mut body);
    Ok(body.into())
}

/// The part of `ObjectMeta` that clients need to follow an object.
#[derive(Message)]
pub struct Metadata {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "5")]
    pub uid: String,
    #[prost(string, tag = "6")]
    pub resource_version: String,
}

#[derive(Message)]
struct Object {
    #[prost(message, required, tag = "1")]
    metadata: Metadata,
}

/// Returns the metadata of the object in a response or an event.
pub fn metadata(body: &[u8]) -> Result<Metadata> {
    Ok(Object::decode(protobuf::decode_envelope(body)?.raw)?.metadata)
}

#[derive(Message)]
pub struct ListMetadata {
    #[prost(string, tag = "2")]
    pub resource_version: String,
    #[prost(string, tag = "3")]
    pub continue_token: String,
}

/// Returns the metadata of a list from the `head` of a response of `bytes`. Servers write fields in order.
pub fn list_metadata(head: &[u8], bytes: u64) -> Result<ListMetadata> {
    let (type_length, rest) = field(head.strip_prefix(b"k8s\0").context("a list is not in protobuf")?, 1)?;
    let (list_length, list) = field(rest.get(type_length..).unwrap_or_default(), 2)?;
    ensure!(bytes >= (head.len() - list.len()).saturating_add(list_length) as u64, "a list is truncated");
    let (length, metadata) = field(list, 1)?;
    Ok(ListMetadata::decode(metadata.get(..length).context("a list's metadata is too long")?)?)
}

/// Returns the length of the length-delimited field that begins `message`, and the bytes from its value on.
fn field(message: &[u8], number: u8) -> Result<(usize, &[u8])> {
    let mut rest = message
        .strip_prefix(&[(number << 3) | 2])
        .context("a list has an unexpected field")?;
    Ok((prost::decode_length_delimiter(&mut rest)?, rest))
}

/// The error of a response or of an ERROR event.
#[derive(Message, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Status {
    #[prost(string, tag = "3")]
    pub message: String,
    #[prost(uint32, tag = "6")]
    pub code: u32,
}

pub fn status(body: &[u8]) -> Result<Status> {
    Ok(Status::decode(protobuf::decode_envelope(body)?.raw)?)
}

#[derive(Message)]
pub struct WatchEvent {
    #[prost(string, tag = "1")]
    pub kind: String,
    #[prost(message, required, tag = "2")]
    pub object: RawExtension,
}

#[derive(Message)]
pub struct RawExtension {
    #[prost(bytes = "bytes", tag = "1")]
    pub raw: Bytes,
}

/// Removes the first event from the bytes of a watch, if all of it has arrived. Its length precedes it.
pub fn take_event(received: &mut BytesMut) -> Result<Option<WatchEvent>> {
    let Some((length, rest)) = received.split_first_chunk() else {
        return Ok(None);
    };

    let length = u32::from_be_bytes(*length) as usize;
    if rest.len() < length {
        return Ok(None);
    }
    received.advance(size_of::<u32>());
    Ok(Some(WatchEvent::decode(received.split_to(length).freeze())?))
}
