//! Everything that the response to a get or a list keeps in memory, and the budgets that it counts against.
//!
//! | memory | budget | when that is exhausted |
//! |---|---|---|
//! | objects that are read from the store | a reservation, made before the response begins | the request waits, or gets 429 |
//! | old versions in a snapshot | a pin | the response is aborted |
//! | conversions, and the encoder's state | the bytes of stalled responses | the response is aborted |

use bytes::Bytes;
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::body::delivery::SendLimits;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_overload::fair_queue::Permit;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::conversion;
use kuorum_cache::{Pinned, UNPINNED_BYTES_MAX};
use kuorum_schema::request::Limit;

/// A page of an evicted resource ends after this much, whatever its limit.
pub const PAGE_BYTES: usize = 4 << 20;

/// The holds of one response. They end when it has been sent or dropped.
#[derive(Default)]
#[must_use = "a response must be passed to `attach`, or its memory counts against no budget"]
pub struct Holds {
    reservation: Reservation,
    pinned: Option<Pinned>,
    encoder_bytes: usize,
}

#[derive(Default)]
enum Reservation {
    #[default]
    Empty,
    Held(Permit),
    /// For a later page of a streamed list, which takes the place of the first.
    Inherited,
}

impl Holds {
    /// Returns the holds for a later page of a response, which has reserved the memory for one page at a time.
    pub fn for_later_page() -> Self {
        Holds { reservation: Reservation::Inherited, ..Holds::default() }
    }

    pub fn is_for_later_page(&self) -> bool {
        matches!(self.reservation, Reservation::Inherited)
    }

    /// Changes the reservation to `bytes`. Only an empty one waits for its turn.
    pub async fn reserve(&mut self, request: &ResourceRequest<'_>, bytes: usize) -> Result<(), ApiError> {
        match &mut self.reservation {
            Reservation::Inherited => {}
            _ if bytes <= UNPINNED_BYTES_MAX => self.reservation = Reservation::Empty,
            _ if bytes > request.app.cache.memory_shares().transient().max(PAGE_BYTES) => {
                return Err(ApiError::too_many_requests(
                    Limit::Memory,
                    "the list does not fit into memory; use a limit",
                    1,
                ));
            }
            Reservation::Empty => {
                let permit = request.base.reserve_memory(&request.app.overload.bodies.lists, bytes).await?;
                self.reservation = Reservation::Held(permit);
            }
            Reservation::Held(permit) => {
                if !permit.resize(bytes) {
                    let message = "too many lists are being read from the store; use a limit";
                    return Err(ApiError::too_many_requests(Limit::Memory, message, 1));
                }
            }
        }
        Ok(())
    }

    pub fn pin(&mut self, pinned: Pinned) {
        self.pinned = Some(pinned);
    }

    /// Pins objects that the cache no longer has, unless the reservation covers them. This replaces an earlier pin.
    pub fn pin_deleted(&mut self, request: &ResourceRequest<'_>, bytes: usize) {
        self.pinned = match self.reservation {
            Reservation::Held(_) => None,
            Reservation::Empty | Reservation::Inherited => Some(request.app.cache.pin_bytes(bytes)),
        };
    }

    /// Counts the memory that an encoder needs to produce the later parts of the body.
    pub fn add_encoder(&mut self, bytes: usize) {
        self.encoder_bytes += bytes;
    }

    /// Hands the holds, and the conversions that the request holds, over to `response`.
    pub fn attach(self, request: &ResourceRequest<'_>, mut response: Response) -> Response {
        // A body that is already encoded needs neither pins nor conversions. It keeps only the reservation, because it
        // is about as large as the objects that were read from the store for it.
        if let Some(bytes) = response.body().as_full() {
            if let Reservation::Held(permit) = self.reservation {
                let reserved = ReservedBytes { bytes: bytes.clone(), _permit: permit };
                *response.body_mut() = Body::full(Bytes::from_owner(reserved));
            }
            return response;
        }

        let conversions = conversion::take_held(request);
        let limits = response.extensions_mut().get_or_insert_default::<SendLimits>();
        limits.held_bytes += self.encoder_bytes + conversion::unshared_bytes(&conversions);
        if let Some(pinned) = &self.pinned {
            limits.abort = pinned.abort();
        }

        response.body_mut().on_complete(move |_| drop((self, conversions)));
        response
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
