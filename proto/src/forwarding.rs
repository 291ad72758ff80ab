//! The metadata and the messages with which a member refuses a write stream, or forwards it to the leader.

use prost::Message;
use tonic::Status;

use crate::v1::{ForwardedWrite, WriteRequest};
use crate::{codec, compression};

/// In a request of `Store.Write`, allows a follower to forward the stream. In the response, says that it does.
pub const FORWARD_KEY: &str = "kuorum-forward";
/// In the response to either stream, says that the member takes no transaction from it. Its one message has the reason.
pub const REFUSED_KEY: &str = "kuorum-refused";
/// In a request of `Forwarding.Forward`, the prefix to which the front-end's certificate is confined.
pub const PREFIX_KEY: &str = "kuorum-prefix-bin";

impl ForwardedWrite {
    pub fn new(request: &WriteRequest) -> Self {
        let plain = Self { request: request.encode_to_vec().into(), ..Self::default() };
        compression::compress(&plain).map_or(plain, |compressed| Self { compressed, ..Self::default() })
    }

    /// Decodes the request with the same checks as one from a front-end.
    ///
    /// # Errors
    /// If it is malformed or has too many items.
    pub fn into_request(self) -> Result<WriteRequest, Status> {
        codec::write::decode(self.request)
    }
}
