//! A mock OTLP/gRPC collector on loopback.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http2;
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo};
use opentelemetry_proto::tonic::collector::trace::v1::ExportTraceServiceRequest;
use opentelemetry_proto::tonic::trace::v1::ResourceSpans;
use parking_lot::Mutex;
use prost::Message;

/// The prefix of a gRPC message of length 0, which is a whole successful response.
const EMPTY_MESSAGE: &[u8] = &[0; 5];

#[derive(Clone)]
pub struct Collector {
    pub address: SocketAddr,
    pub received: Arc<Mutex<Vec<ResourceSpans>>>,
}

impl Collector {
    pub async fn start() -> Self {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let collector = Collector {
            address: listener.local_addr().unwrap(),
            received: Arc::default(),
        };

        let serving = collector.clone();
        tokio::spawn(async move {
            while let Ok((socket, _)) = listener.accept().await {
                let handler = serving.clone();
                let service = service_fn(move |request| handler.clone().export(request));
                tokio::spawn(http2::Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(socket), service));
            }
        });
        collector
    }

    async fn export(self, request: http::Request<Incoming>) -> Result<http::Response<axum::body::Body>, Infallible> {
        assert_eq!(request.uri().path(), "/opentelemetry.proto.collector.trace.v1.TraceService/Export");
        let body = request.into_body().collect().await.unwrap().to_bytes();
        let export = ExportTraceServiceRequest::decode(&body[EMPTY_MESSAGE.len()..]).unwrap();
        self.received.lock().extend(export.resource_spans);

        let trailers = HeaderMap::from_iter([(HeaderName::from_static("grpc-status"), HeaderValue::from(0))]);
        let body = Full::new(Bytes::from_static(EMPTY_MESSAGE)).with_trailers(std::future::ready(Some(Ok(trailers))));
        Ok(http::Response::builder()
            .header("content-type", "application/grpc")
            .body(axum::body::Body::new(body))
            .unwrap())
    }
}
