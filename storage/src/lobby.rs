//! What a member serves while it has no data and looks for its place: who it is, to the others that look for theirs.
//! Everything else is refused as UNAVAILABLE, so that clients and raft messages go elsewhere at once.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use axum::response::{IntoResponse, Response as HttpResponse};
use kuorum_proto::v1::bootstrap_server::{Bootstrap, BootstrapServer};
use kuorum_proto::v1::meet_response::Place;
use kuorum_proto::v1::{Founder, MeetRequest, MeetResponse};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::{Request, Response, Status};

use crate::listen;
use crate::member::Listeners;
use crate::service::{as_itself, is_passed_on};
use crate::tls::Tls;

const WAITING: &str = "this member has no data yet and looks for the others";
/// How long connections get to end when the member has found its place.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The servers of the lobby.
#[derive(Default)]
pub struct Lobby {
    servers: JoinSet<()>,
    stop: CancellationToken,
}

impl Lobby {
    /// Serves on the sockets that the member will serve on.
    ///
    /// # Errors
    /// No file descriptor left.
    pub fn open(
        listeners: &Listeners,
        peer_tls: &Option<Arc<Tls>>,
        client_tls: &Option<Arc<Tls>>,
        host: Host,
    ) -> io::Result<Self> {
        let mut lobby = Self::default();
        let refuse = || Routes::from(axum::Router::new().fallback(unavailable));
        for socket in &listeners.peers {
            lobby.serve(twin(socket)?, peer_tls, refuse().add_service(BootstrapServer::new(host.clone())));
        }
        for socket in &listeners.clients {
            lobby.serve(twin(socket)?, client_tls, refuse());
        }
        for socket in &listeners.metrics {
            let health = (StatusCode::SERVICE_UNAVAILABLE, r#"{"health":"false","reason":"no data yet"}"#);
            let router = axum::Router::new().fallback(move || async move { health });
            let server =
                axum::serve(twin(socket)?, router).with_graceful_shutdown(lobby.stop.clone().cancelled_owned());
            lobby.servers.spawn(async move { drop(server.await) });
        }
        Ok(lobby)
    }

    fn serve(&mut self, socket: TcpListener, tls: &Option<Arc<Tls>>, routes: Routes) {
        let incoming = listen::accept(socket, tls.clone());
        let stopped = self.stop.clone().cancelled_owned();
        let server = Server::builder().add_routes(routes).serve_with_incoming_shutdown(incoming, stopped);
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

/// A second handle of the same socket: connections that come between two owners wait in the kernel's queue.
fn twin(socket: &TcpListener) -> io::Result<TcpListener> {
    use std::os::fd::AsFd;
    TcpListener::from_std(std::net::TcpListener::from(socket.as_fd().try_clone_to_owned()?))
}

async fn unavailable() -> HttpResponse {
    let (parts, ()) = Status::unavailable(WAITING).into_http::<()>().into_parts();
    (parts.status, parts.headers).into_response()
}

/// The member that has no data.
#[derive(Debug, Clone)]
pub struct Host {
    pub cluster_id: u64,
    pub founder: Founder,
    /// Names of `--initial-cluster`.
    pub initial_cluster: Vec<String>,
}

#[tonic::async_trait]
impl Bootstrap for Host {
    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        as_itself(&request, self.cluster_id)?;
        // Whoever passes a question on takes this member for the leader, and belongs to a cluster itself.
        if is_passed_on(&request) {
            return Err(Status::unavailable(WAITING));
        }
        Ok(Response::new(MeetResponse {
            place: Place::NoData as i32,
            member_id: 0,
            founders: vec![self.founder.clone()],
            initial_cluster: self.initial_cluster.clone(),
        }))
    }
}
