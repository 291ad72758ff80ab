//! A mock of an S3 bucket on loopback, with the restrictions that real ones have.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Result;
use bytes::Bytes;
use http::request::Parts;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::runtime::Runtime;

/// The backup's location in the mock.
pub const LOCATION: &str = "s3://bucket/backup";

/// What the bucket rejects.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Restriction {
    /// `DeleteObjects`.
    NoBulkDelete,
    /// Every deletion.
    NoDelete,
    /// Writes without a checksum.
    ObjectLock,
    /// Writes with a checksum.
    NoChecksums,
    /// Every request.
    ExpiredToken,
}

#[derive(Default)]
struct State {
    objects: BTreeMap<String, Bytes>,
    restrictions: Vec<Restriction>,
}

/// A running server, which stops when dropped.
pub struct MockBucket {
    url: String,
    state: Arc<Mutex<State>>,
    _runtime: Runtime,
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl MockBucket {
    /// Starts an empty bucket without restrictions.
    pub fn start() -> Result<Self> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .enable_all()
            .build()?;

        let listener = runtime.block_on(TcpListener::bind("127.0.0.1:0"))?;
        let state = Arc::<Mutex<State>>::default();
        let url = format!("http://{}", listener.local_addr()?);
        let shared = state.clone();
        runtime.spawn(async move {
            while let Ok((connection, _)) = listener.accept().await {
                let state = shared.clone();
                let service = service_fn(move |request| serve(state.clone(), request));
                tokio::spawn(http1::Builder::new().serve_connection(TokioIo::new(connection), service));
            }
        });
        Ok(Self { url, state, _runtime: runtime })
    }

    /// `http://127.0.0.1:<port>`
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Returns the `AWS_*` variables.
    pub fn env(&self) -> Vec<(&'static str, String)> {
        let credentials = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"].map(|name| (name, "test".to_owned()));
        credentials
            .into_iter()
            .chain([("AWS_ENDPOINT_URL", self.url.clone())])
            .collect()
    }

    /// Replaces the restrictions.
    pub fn restrict(&self, restrictions: &[Restriction]) {
        lock(&self.state).restrictions = restrictions.to_vec();
    }
}

async fn serve(state: Arc<Mutex<State>>, request: Request<Incoming>) -> Result<Response<Full<Bytes>>> {
    let (request, body) = request.into_parts();
    let body = body.collect().await?.to_bytes();
    let (status, body) = lock(&state).respond(&request, body).unwrap_or_else(|(status, code)| {
        (status, format!("<Error><Code>{code}</Code><Message>mock</Message></Error>").into())
    });
    let response = Response::builder().status(status).header("etag", "\"0\"");
    Ok(response
        .header("last-modified", "Thu, 01 Jan 2026 00:00:00 GMT")
        .body(Full::new(body))?)
}

impl State {
    fn respond(&mut self, request: &Parts, body: Bytes) -> Result<(u16, Bytes), (u16, &'static str)> {
        let has_checksum = request.headers.keys().any(|name| name.as_str().starts_with("x-amz-checksum-"));
        for restriction in &self.restrictions {
            match (restriction, &request.method) {
                (Restriction::ExpiredToken, _) => return Err((400, "ExpiredToken")),
                (Restriction::NoBulkDelete, &Method::POST) => return Err((400, "NotImplemented")),
                (Restriction::NoDelete, &Method::POST | &Method::DELETE) => return Err((403, "AccessDenied")),
                (Restriction::ObjectLock, &Method::PUT) if !has_checksum => return Err((400, "InvalidRequest")),
                (Restriction::NoChecksums, &Method::PUT) if has_checksum => return Err((400, "InvalidArgument")),
                _ => {}
            }
        }

        let key = request.uri.path().trim_start_matches("/bucket").trim_start_matches('/');
        match request.method {
            Method::GET if key.is_empty() => return Ok((200, self.list().into())),
            Method::GET => return Ok((200, self.objects.get(key).ok_or((404, "NoSuchKey"))?.clone())),
            Method::POST => return Ok((200, self.delete_all(&String::from_utf8_lossy(&body)).into())),
            Method::PUT => self.objects.insert(key.to_owned(), body),
            _ => self.objects.remove(key),
        };
        Ok((200, Bytes::new()))
    }

    fn list(&self) -> String {
        let entry = |(key, content): (&String, &Bytes)| {
            let size = content.len();
            let time = "2026-01-01T00:00:00Z";
            format!("<Contents><Key>{key}</Key><Size>{size}</Size><LastModified>{time}</LastModified></Contents>")
        };
        format!("<ListBucketResult>{}</ListBucketResult>", self.objects.iter().map(entry).collect::<String>())
    }

    fn delete_all(&mut self, request: &str) -> String {
        let mut deleted = String::new();
        for (key, _) in request.split("<Key>").filter_map(|rest| rest.split_once("</Key>")) {
            self.objects.remove(key);
            deleted += &format!("<Deleted><Key>{key}</Key></Deleted>");
        }
        format!("<DeleteResult>{deleted}</DeleteResult>")
    }
}
