//! The gRPC codec of all services. It encodes as tonic's does, and its decoder differs in three respects:
//!
//! - prost drops unknown fields. A transaction or a log entry must not be accepted without one of its parts, which may
//!   be a precondition.
//! - The lists of a write request are counted before they are decoded, which bounds their memory.
//! - A message that its sender has [compressed](crate::compression) is unwrapped.

pub(crate) mod write;

use std::any::{Any, TypeId};
use std::marker::PhantomData;

use prost::Message;
use prost::bytes::{Buf, Bytes};
use tonic::Status;
use tonic::codec::{DecodeBuf, Decoder, EncodeBuf, Encoder};

pub use self::write::TXN_OPS_MAX;
use crate::compression;
use crate::v1::{AppendRequest, ForwardedWrite, SessionResponse, WriteRequest};

/// Encodes `T` and decodes `U`.
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<T: Message + 'static, U: Message + Default + 'static> tonic::codec::Codec for Codec<T, U> {
    type Encode = T;
    type Decode = U;
    type Encoder = Self;
    type Decoder = Self;

    fn encoder(&mut self) -> Self {
        Self::default()
    }

    fn decoder(&mut self) -> Self {
        Self::default()
    }
}

impl<T: Message, U> Encoder for Codec<T, U> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, message: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.encode(buffer).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<T, U: Message + Default + 'static> Decoder for Codec<T, U> {
    type Item = U;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<U>, Status> {
        let mut received = buffer.copy_to_bytes(buffer.remaining());
        if may_be_compressed::<U>() {
            received = compression::decompress(received)?;
        }

        let mut message = U::default();
        if let Some(request) = (&mut message as &mut dyn Any).downcast_mut::<WriteRequest>() {
            *request = write::decode(received)?;
            return Ok(Some(message));
        }

        message.merge(received.clone()).map_err(invalid)?;
        if let Some(request) = (&message as &dyn Any).downcast_ref() {
            reject_incomplete_entries(request, received)?;
        }
        Ok(Some(message))
    }
}

/// Only the messages that have the field `compressed` may grow after their size was checked.
fn may_be_compressed<M: 'static>() -> bool {
    [TypeId::of::<AppendRequest>(), TypeId::of::<ForwardedWrite>(), TypeId::of::<SessionResponse>()]
        .contains(&TypeId::of::<M>())
}

/// Returns whether `message` holds everything that was `received`. Protobuf encoders write the shortest form, so a
/// field that was dropped at any depth shows as a difference in length.
pub fn is_complete(message: &impl Message, received: &[u8]) -> bool {
    message.encoded_len() == received.len()
}

fn invalid(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

/// The entries of an `AppendRequest`, left encoded.
#[derive(Message)]
struct EncodedEntries {
    #[prost(bytes = "bytes", repeated, tag = "3")]
    entries: Vec<Bytes>,
}

/// Keeps an entry that lost a field, such as a newer membership, out of the log. Commands stay encoded here, and are
/// checked when they are applied. Unknown fields outside the entries are harmless.
fn reject_incomplete_entries(request: &AppendRequest, received: Bytes) -> Result<(), Status> {
    if is_complete(request, &received) {
        return Ok(());
    }

    let mut entries = request
        .entries
        .iter()
        .zip(EncodedEntries::decode(received).map_err(invalid)?.entries);
    let Some((entry, _)) = entries.find(|(entry, encoded)| !is_complete(*entry, encoded)) else {
        return Ok(());
    };

    let index = entry.id.unwrap_or_default().index;
    Err(Status::failed_precondition(format!("log entry {index} holds an unknown field: upgrade the member")))
}
