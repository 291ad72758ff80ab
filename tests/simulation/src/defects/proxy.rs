//! A proxy inside a front-end that breaks the store's protocol by rewriting gRPC messages.

use std::io;
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioIo};
use kuorum_cache::ConnectError;
use kuorum_proto::forwarding::FORWARD_KEY;
use kuorum_proto::v1::session_response::Response;
use kuorum_proto::v1::{SessionResponse, WriteRequest};
use prost::Message;
use tonic::body::Body;
use tonic::transport::{Channel, Endpoint};
use tower::ServiceExt;

use super::Defect;
use crate::report;

const PIPE_BYTES: usize = 64 << 10;
/// A gRPC message starts with a compression flag and its length.
const HEADER_BYTES: usize = 5;
/// Front-ends have loaded their caches by then.
const SILENT_FROM: Duration = Duration::from_secs(5);

/// Returns a channel that reaches `member` through the proxy if the defect needs it.
pub async fn intercept(defect: Option<Defect>, member: Channel) -> Result<Channel, ConnectError> {
    use Defect::{LostEvent, NoForwarding, RepeatedWrite, SilentSession, StaleFence};
    let Some(defect @ (LostEvent | StaleFence | RepeatedWrite | SilentSession | NoForwarding)) = defect else {
        return Ok(member);
    };

    let connector = tower::service_fn(move |_| {
        let (client, server) = tokio::io::duplex(PIPE_BYTES);
        let member = member.clone();
        let service = hyper::service::service_fn(move |request| forward(defect, member.clone(), request));
        tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(server), service));
        std::future::ready(io::Result::Ok(TokioIo::new(client)))
    });
    let connected = Endpoint::from_static("http://proxy").connect_with_connector(connector).await;
    connected.map_err(|error| ConnectError::Other(error.to_string()))
}

async fn forward(
    defect: Defect,
    member: Channel,
    mut request: http::Request<Incoming>,
) -> Result<http::Response<Body>, tonic::transport::Error> {
    let is_write = request.uri().path().ends_with("/Write");
    let is_session = request.uri().path().ends_with("/Session");
    if defect == Defect::NoForwarding {
        request.headers_mut().remove(FORWARD_KEY);
    }

    let request = request.map(Body::new).map(|body| match defect {
        Defect::RepeatedWrite if is_write => rewrite(body, new_client_id()),
        _ => body,
    });
    Ok(member.oneshot(request).await?.map(|body| match defect {
        Defect::LostEvent if is_session => rewrite(body, lose_events),
        Defect::StaleFence if is_session => rewrite(body, delay_events()),
        Defect::SilentSession if is_session => rewrite(body, fall_silent()),
        _ => body,
    }))
}

/// Gives each stream another client id, so that a retry on the next stream looks new.
fn new_client_id() -> impl FnMut(WriteRequest) -> Vec<WriteRequest> {
    let client_id = Bytes::from(rand::random::<[u8; 16]>().to_vec());
    move |request| vec![WriteRequest { client_id: client_id.clone(), ..request }]
}

fn lose_events(message: SessionResponse) -> Vec<SessionResponse> {
    let is_lost = matches!(message.response, Some(Response::Events(_))) && rand::random_ratio(1, 10);
    if is_lost { Vec::new() } else { vec![message] }
}

/// Holds back the latest batch of events, and lowers the revision of fences to match. A second fence releases it.
fn delay_events() -> impl FnMut(SessionResponse) -> Vec<SessionResponse> {
    let mut held = None;
    let mut stale_revision = None;
    move |mut message| match &mut message.response {
        Some(Response::Events(batch)) => {
            stale_revision = batch.events.first().map(|event| event.revision - 1);
            held.replace(message).into_iter().collect()
        }
        Some(Response::FenceAck(ack)) => match stale_revision.take() {
            Some(revision) => {
                ack.revision = revision;
                ack.compact_revision = ack.compact_revision.min(revision);
                vec![message]
            }
            None => held.take().into_iter().chain([message]).collect(),
        },
        _ => vec![message],
    }
}

/// Drops all events after a fence, and repeats the revision of that fence in the later ones.
fn fall_silent() -> impl FnMut(SessionResponse) -> Vec<SessionResponse> {
    let mut frozen = None;
    move |mut message| {
        match &mut message.response {
            Some(Response::FenceAck(ack)) if report::now() >= SILENT_FROM => {
                (ack.revision, ack.compact_revision) = *frozen.get_or_insert((ack.revision, ack.compact_revision));
            }
            _ if frozen.is_some() => return Vec::new(),
            _ => {}
        }
        vec![message]
    }
}

/// Replaces each message of a body with those that `replace` returns.
fn rewrite<M: Message + Default>(body: Body, mut replace: impl FnMut(M) -> Vec<M> + Send + 'static) -> Body {
    let mut input = BytesMut::new();
    Body::new(body.map_frame(move |frame| {
        frame.map_data(|data| {
            input.extend_from_slice(&data);
            let mut output = BytesMut::new();
            for message in std::iter::from_fn(|| take_message(&mut input)).flat_map(&mut replace) {
                output.put_u8(0);
                output.put_u32(message.encoded_len() as u32);
                output.extend_from_slice(&message.encode_to_vec());
            }
            output.freeze()
        })
    }))
}

fn take_message<M: Message + Default>(input: &mut BytesMut) -> Option<M> {
    let length = HEADER_BYTES + input.get(1..HEADER_BYTES)?.get_u32() as usize;
    let framed = (input.len() >= length).then(|| input.split_to(length))?;
    Some(M::decode(&framed[HEADER_BYTES..]).expect("the product sends valid messages"))
}
