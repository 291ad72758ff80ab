//! Client RPC metrics, named as in go-grpc-prometheus. A stream is counted when it is opened or rejected.

use std::pin::pin;
use std::task::Poll;
use std::time::Instant;

use axum::Router;
use axum::body::Body;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use http_body_util::BodyExt;
use metrics::{Counter, Label};
use tonic::{Code, Status};

pub fn with_metrics(services: Router) -> Router {
    services.route_layer(from_fn(count))
}

async fn count(request: Request, next: Next) -> Response {
    let mut labels = labels(request.uri().path());
    let started = Instant::now();
    let received = metrics::counter!("etcd_network_client_grpc_received_bytes_total");
    let mut call = pin!(next.run(request.map(|body| count_bytes(body, received))));
    let first_poll = futures_util::poll!(call.as_mut());
    // An unknown method is rejected at once, and must not create new time series.
    if !matches!(&first_poll, Poll::Ready(response) if code(response) == Code::Unimplemented) {
        metrics::counter!("grpc_server_started_total", labels.iter()).increment(1);
    }

    let response = match first_poll {
        Poll::Ready(response) => response,
        Poll::Pending => call.await,
    };
    let code = code(&response);
    if code != Code::Unimplemented {
        metrics::histogram!("grpc_server_handling_seconds", labels.iter()).record(started.elapsed());
        labels.push(Label::new("grpc_code", if code == Code::Ok { "OK".to_owned() } else { format!("{code:?}") }));
        metrics::counter!("grpc_server_handled_total", labels).increment(1);
    }
    response.map(|body| count_bytes(body, metrics::counter!("etcd_network_client_grpc_sent_bytes_total")))
}

/// A rejected call has its status in the headers.
fn code(response: &Response) -> Code {
    Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code())
}

fn count_bytes(body: Body, counter: Counter) -> Body {
    Body::new(body.map_frame(move |frame| {
        counter.increment(frame.data_ref().map_or(0, |data| data.len() as u64));
        frame
    }))
}

fn labels(path: &str) -> Vec<Label> {
    let (service, method) = path.trim_start_matches('/').split_once('/').unwrap_or_default();
    let kind = match method {
        "Session" | "Write" | "Follow" => "bidi_stream",
        "Range" if service == "etcdserverpb.KV" => "unary",
        "Range" | "History" | "Snapshot" | "Save" | "Remove" | "RemoveAll" | "Usage" | "Deletions" | "Base" => {
            "server_stream"
        }
        "Restore" => "client_stream",
        _ => "unary",
    };

    vec![
        Label::new("grpc_service", service.to_owned()),
        Label::new("grpc_method", method.to_owned()),
        Label::new("grpc_type", kind),
    ]
}
