//! The one method of the `Cluster` service that a fake member has.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use hyper::{Request, Response};
use kuorum_proto::codec::Codec;
use kuorum_proto::v1;
use tonic::Status;
use tonic::body::Body;
use tonic::server::{Grpc, NamedService};

use super::Member;

#[derive(Clone)]
pub struct StatusService(pub Member);

impl NamedService for StatusService {
    const NAME: &'static str = "kuorum.v1.Cluster";
}

impl tower::Service<Request<Body>> for StatusService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let member = Some(v1::Member { id: self.0.id as u64 + 1, ..Default::default() });
        let leader_id = self.0.leader().member_id;
        let revision = *self.0.cluster.revision.borrow();
        let status = v1::StatusResponse { member, leader_id, revision, ..Default::default() };
        let respond = tower::service_fn(move |_: tonic::Request<v1::StatusRequest>| {
            std::future::ready(Ok::<_, Status>(tonic::Response::new(status.clone())))
        });
        Box::pin(async move {
            if !request.uri().path().ends_with("/Status") {
                return Ok(Status::unimplemented("").into_http());
            }
            Ok(Grpc::new(Codec::<v1::StatusResponse, v1::StatusRequest>::default())
                .unary(respond, request)
                .await)
        })
    }
}
