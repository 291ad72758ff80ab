//! The memory for the objects that a list or a get reads from the store. It has all that it will need before its
//! response begins, so it can wait or get 429, but is never cut off for lack of memory.

use bytes::Bytes;
use kuorum_apiserver_core::body::Body;
use kuorum_apiserver_core::context::ResourceRequest;
use kuorum_apiserver_core::overload::fair_queue::Permit;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::UNPINNED_BYTES_MAX;

/// A page of an evicted resource ends after this much, whatever its limit.
pub const PAGE_BYTES: usize = 4 << 20;

pub enum Reservation {
    Empty,
    Held(Permit),
    /// For a later page of a streamed list, which takes the place of the first.
    Inherited,
}

impl Reservation {
    /// Changes the reservation to `bytes`. Only an empty one waits for its turn.
    pub async fn resize(&mut self, request: &ResourceRequest<'_>, bytes: usize) -> Result<(), ApiError> {
        match self {
            Reservation::Inherited => {}
            _ if bytes <= UNPINNED_BYTES_MAX => *self = Reservation::Empty,
            _ if bytes > request.app.store.memory_shares().transient().max(PAGE_BYTES) => {
                return Err(ApiError::too_many_requests("the list does not fit into memory; use a limit", 1));
            }
            Reservation::Empty => {
                let permit = request.base.reserve_memory(&request.app.overload.bodies.lists, bytes).await?;
                *self = Reservation::Held(permit);
            }
            Reservation::Held(permit) => {
                if !permit.resize(bytes) {
                    let message = "too many lists are being read from the store; use a limit";
                    return Err(ApiError::too_many_requests(message, 1));
                }
            }
        }
        Ok(())
    }

    /// Keeps the reservation until the connection has sent or dropped `body`.
    pub fn hold_for(self, body: &mut Body) {
        let Reservation::Held(permit) = self else { return };
        match body.as_full().cloned() {
            Some(bytes) => *body = Body::full(Bytes::from_owner(ReservedBytes { bytes, _permit: permit })),
            None => body.on_complete(move |_| drop(permit)),
        }
    }
}

struct ReservedBytes {
    bytes: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for ReservedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
