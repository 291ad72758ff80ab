//! The client for sessions and reads. It records the arrival of bulk data, because tonic shows only whole messages, and
//! on a slow link one message takes longer than any timeout.

use std::sync::Arc;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt, TryFutureExt};
use http_body_util::BodyExt;
use hyper::{Request, Response};
use kuorum_proto::BULK_FRAME_BYTES;
use kuorum_proto::v1::store_client::StoreClient;
use tonic::body::Body;
use tonic::transport::{Channel, Error};
use tower::Service;

use super::MESSAGE_BYTES_MAX;
use super::contact::LeaderContact;

pub(super) type ReadClient = StoreClient<Observed>;

pub(super) fn read_client(channel: Channel, contact: &Arc<LeaderContact>) -> ReadClient {
    StoreClient::new(Observed { channel, contact: contact.clone() }).max_decoding_message_size(MESSAGE_BYTES_MAX)
}

#[derive(Clone)]
pub(super) struct Observed {
    channel: Channel,
    contact: Arc<LeaderContact>,
}

impl Service<Request<Body>> for Observed {
    type Response = Response<Body>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<Response<Body>, Error>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.channel.poll_ready(cx)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let contact = self.contact.clone();
        self.channel
            .call(request)
            .map_ok(|response| response.map(|body| observe(body, contact)))
            .boxed()
    }
}

fn observe(body: Body, contact: Arc<LeaderContact>) -> Body {
    Body::new(body.map_frame(move |frame| {
        if frame.data_ref().is_some_and(|data| data.len() >= BULK_FRAME_BYTES) {
            contact.record_progress();
        }
        frame
    }))
}
