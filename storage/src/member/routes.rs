//! The services of each of a member's listeners.

use std::time::Duration;

use axum::http::header::CONTENT_TYPE;
use axum::http::{HeaderMap, StatusCode};
use axum::middleware::{from_fn_with_state, map_request};
use axum::response::{IntoResponse, Response};
use kuorum_proto::MESSAGE_BYTES_MAX;
use kuorum_proto::v1::backup_server::BackupServer;
use kuorum_proto::v1::bootstrap_server::BootstrapServer;
use kuorum_proto::v1::cluster_server::ClusterServer;
use kuorum_proto::v1::forwarding_server::ForwardingServer;
use kuorum_proto::v1::inspect_server::InspectServer;
use kuorum_proto::v1::kubernetes_version_server::KubernetesVersionServer;
use kuorum_proto::v1::prefixes_server::PrefixesServer;
use kuorum_proto::v1::store_server::StoreServer;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Router;

use super::{Member, profiles};
use crate::config::Serves;
use crate::metrics::{self, MetricsSource};
use crate::service::{ClusterService, etcd_routes, observe_arrivals};
use crate::tenant::{CONNECTION_STREAMS_MAX, limit_calls};
use crate::transport::access::peer_interceptor;

/// Flow-control window of a stream and of a connection: a session's events and several ranges in flight.
const WINDOW_BYTES: u32 = 4 << 20;
/// A ping would wait behind bulk data, but none is sent while requests arrive, and a front-end sends one every few
/// seconds.
const KEEP_ALIVE: Duration = Duration::from_secs(10);

impl Member {
    /// Returns the services for front-ends and operators.
    pub fn client_router(&self) -> Router {
        self.router(Serves::Clients)
    }

    /// Returns the services of a listener.
    pub(crate) fn router(&self, serves: Serves) -> Router {
        let streams_max = if serves == Serves::Clients { self.streams_max } else { None };
        self.router_with_limit(serves, streams_max)
    }

    /// Like [`Member::router`], for the connections of confined certificates.
    pub(crate) fn confined_router(&self, serves: Serves) -> Router {
        self.router_with_limit(serves, self.streams_max.or(Some(CONNECTION_STREAMS_MAX)))
    }

    fn router_with_limit(&self, serves: Serves, streams_max: Option<u32>) -> Router {
        let routes = match serves {
            Serves::Clients => self.client_routes(),
            Serves::Peers => self.peer_routes(),
            Serves::Http => self.http_routes(),
        };
        server()
            .accept_http1(serves != Serves::Peers)
            .max_concurrent_streams(streams_max)
            .add_routes(self.limit_tenants(routes))
    }

    fn client_routes(&self) -> axum::Router {
        let store = StoreServer::new(self.store_service.clone())
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX);

        let prefixes = PrefixesServer::new(self.store_service.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let calls = Routes::new(store)
            .add_service(prefixes)
            .add_service(ClusterServer::new(self.cluster_service.clone()));
        let calls = calls.add_service(InspectServer::new(self.store_service.clone()));
        let calls = calls.add_service(BackupServer::new(self.store_service.clone()));
        let calls = calls.add_service(KubernetesVersionServer::new(self.store_service.clone()));
        let calls = calls.into_axum_router().merge(etcd_routes(self.cluster_service.clone()));
        let profiles = self.profiler.map(profiles::routes).unwrap_or_default();
        metrics::grpc::with_metrics(calls)
            .merge(self.http_routes())
            .merge(profiles)
            .fallback(not_found)
    }

    fn peer_routes(&self) -> axum::Router {
        let mut authenticate = peer_interceptor(self.node.status());
        let split_brain = self.split_brain.clone();
        let leftovers = self.cluster_service.leftovers.clone();
        let intercept =
            move |request| leftovers.admit(authenticate(request).inspect(|request| split_brain.inspect(request))?);
        let raft = tonic::service::interceptor::InterceptedService::new(self.node.service(), intercept);
        let bootstrap = BootstrapServer::new(self.cluster_service.clone());
        let calls = Routes::new(raft)
            .add_service(bootstrap)
            .add_service(ClusterServer::new(self.cluster_service.clone()));
        let forwarding = ForwardingServer::new(self.store_service.clone()).max_decoding_message_size(MESSAGE_BYTES_MAX);
        calls.add_service(forwarding).into_axum_router()
    }

    fn limit_tenants(&self, routes: axum::Router) -> Routes {
        routes
            .layer(map_request(observe_arrivals))
            .layer(from_fn_with_state(self.tenants.clone(), limit_calls))
            .into()
    }

    /// Returns the endpoints for metrics and health.
    fn http_routes(&self) -> axum::Router {
        let ClusterService { node, store, fences, quota_bytes, certificates, backups, .. } =
            self.cluster_service.clone();
        metrics::routes(MetricsSource { node, store, fences, quota_bytes, certificates, backups })
    }
}

/// gRPC reports an unknown method with HTTP status 200, which a probe of a mistyped path would take for success.
async fn not_found(headers: HeaderMap) -> Response {
    match headers
        .get(CONTENT_TYPE)
        .is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
    {
        true => tonic::Status::unimplemented("").into_http(),
        false => StatusCode::NOT_FOUND.into_response(),
    }
}

fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .max_frame_size(kuorum_proto::TRANSFER_BYTES)
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE))
}
