//! Client RPC metrics, named as in go-grpc-prometheus. A stream is counted when it is opened or rejected.

use std::time::Instant;

use axum::Router;
use axum::extract::Request;
use axum::middleware::{Next, from_fn};
use axum::response::Response;
use metrics::Label;
use tonic::{Code, Status};

pub fn with_metrics(services: Router) -> Router {
    services.route_layer(from_fn(count))
}

async fn count(request: Request, next: Next) -> Response {
    let (uri, started) = (request.uri().clone(), Instant::now());
    let response = next.run(request).await;
    // A rejected call has its status in the headers.
    let code = Status::from_header_map(response.headers()).map_or(Code::Ok, |status| status.code());
    // Unknown methods must not create new time series.
    if code != Code::Unimplemented {
        let mut labels = labels(uri.path());
        metrics::histogram!("grpc_server_handling_seconds", labels.iter()).record(started.elapsed());
        labels.push(Label::new("grpc_code", if code == Code::Ok { "OK".to_owned() } else { format!("{code:?}") }));
        metrics::counter!("grpc_server_handled_total", labels).increment(1);
    }
    response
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
