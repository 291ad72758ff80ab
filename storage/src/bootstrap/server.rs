//! The server that a member without data runs during bootstrap. It responds to other members' discovery requests and
//! rejects everything else with UNAVAILABLE, so that clients and peers fail over immediately.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response as HttpResponse};
use kuorum_proto::v1::bootstrap_server::{Bootstrap, BootstrapServer};
use kuorum_proto::v1::meet_response::Place;
use kuorum_proto::v1::{Founder, MeetRequest, MeetResponse};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::config::Serves;
use crate::service::{authorize_meet, is_forwarded};
use crate::tls::Certificates;
use crate::transport::access::is_raft_message;
use crate::transport::listen::Socket;

const WAITING: &str = "this member has no data yet and is discovering its peers";
/// Grace period for open connections once bootstrap has finished.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The servers that run on a member's listeners during bootstrap.
#[derive(Default)]
pub struct BootstrapServers {
    servers: JoinSet<()>,
    stop: CancellationToken,
}

impl BootstrapServers {
    /// Serves on the sockets that the member will serve on.
    pub fn open(sockets: &[Socket], certificates: &Certificates, responder: DiscoveryResponder) -> Self {
        let mut this = Self::default();
        let cluster_id = responder.cluster_id;
        let called = responder.called.clone();
        let reject_peer = move |request: axum::extract::Request| {
            if is_raft_message(&Request::from_http(request), cluster_id) {
                called.cancel();
            }
            unavailable()
        };

        for socket in sockets {
            let routes = match socket.serves {
                Serves::Peers => Routes::from(axum::Router::new().fallback(reject_peer.clone()))
                    .add_service(BootstrapServer::new(responder.clone())),
                Serves::Clients => axum::Router::new().fallback(unavailable).into(),
                Serves::Http => axum::Router::new().fallback(unhealthy).into(),
            };
            this.serve(socket, certificates, routes);
        }
        this
    }

    fn serve(&mut self, socket: &Socket, certificates: &Certificates, routes: Routes) {
        let stopped = self.stop.clone().cancelled_owned();
        let router = Server::builder().accept_http1(socket.serves == Serves::Http).add_routes(routes);
        let server = router.serve_with_incoming_shutdown(socket.accept(certificates), stopped);
        self.servers.spawn(async move {
            if let Err(error) = server.await {
                tracing::warn!(%error, "peer listener failed during bootstrap; other members cannot reach this one");
            }
        });
    }

    /// Ends every connection, so that clients open new ones to the member itself.
    pub async fn close(mut self) {
        self.stop.cancel();
        let ended = async { while self.servers.join_next().await.is_some() {} };
        let _ = tokio::time::timeout(CLOSE_TIMEOUT, ended).await;
    }
}

async fn unhealthy() -> impl IntoResponse {
    (StatusCode::SERVICE_UNAVAILABLE, r#"{"health":"false","reason":"no data yet"}"#)
}

async fn unavailable() -> HttpResponse {
    let (parts, ()) = Status::unavailable(WAITING).into_http::<()>().into_parts();
    (parts.status, parts.headers).into_response()
}

/// The discovery service of a member without data.
#[derive(Debug, Clone)]
pub struct DiscoveryResponder {
    pub cluster_id: u64,
    pub founder: Founder,
    /// Names of `--initial-cluster`.
    pub initial_cluster: Vec<String>,
    /// Cancelled when a Raft message of the cluster arrives.
    pub called: CancellationToken,
}

#[tonic::async_trait]
impl Bootstrap for DiscoveryResponder {
    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        authorize_meet(&request, request.get_ref().cluster_id == self.cluster_id)?;
        // A forwarded request comes from a member of an existing cluster that considers this member its leader.
        if is_forwarded(&request) {
            return Err(Status::unavailable(WAITING));
        }

        Ok(Response::new(MeetResponse {
            place: Place::NoData as i32,
            founders: vec![self.founder.clone()],
            initial_cluster: self.initial_cluster.clone(),
            ..Default::default()
        }))
    }
}
