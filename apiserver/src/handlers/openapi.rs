//! `/openapi/v2` and `/openapi/v3`. Documents are built lazily, off the worker threads, and then cached.

use bytes::Bytes;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, EXPIRES, LOCATION, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use kuorum_apiserver_http::request::negotiate;
use kuorum_apiserver_http::response::gzip::accepts_gzip;
use kuorum_apiserver_http::response::respond::{self, empty, with_etag};
use kuorum_apiserver_http::response::{HandlerResponse, Response};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::extension::forward;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::custom;
use kuorum_schema::openapi::Encoding;

/// Serves a path under `/openapi`. Like kube-apiserver, accepts any method.
pub async fn document(request: Request) -> Result<HandlerResponse, ApiError> {
    let path = request.info().path;
    let headers = &request.parts().headers;
    let encoding = if path == "/openapi/v3" {
        Some(Encoding::Json)
    } else {
        negotiate_encoding(headers, path)
    };
    let Some(encoding) = encoding else {
        return Ok(HandlerResponse(empty(StatusCode::NOT_ACCEPTABLE)));
    };

    custom::wait_for_discovery(&request).await?;
    let served = request.app.kinds.load_full();
    let documents = served.documents.openapi.clone();
    let merged = request.app.extensions.merged(&served);

    if let Some(requested) = path.strip_prefix("/openapi/v3/")
        && let Some(extension) = request
            .app
            .extensions
            .all()
            .iter()
            .find(|extension| extension.documents.load().has_v3(requested, &documents))
    {
        return forward(&request, extension, Bytes::new().into()).await.map(HandlerResponse);
    }

    let requested = path.to_owned();
    let compressed = accepts_gzip(headers);
    // Building a document takes milliseconds of CPU, so it runs off the worker threads.
    let built = tokio::task::spawn_blocking(move || {
        let document = match requested.as_str() {
            "/openapi/v2" => {
                documents.v2_with(encoding, merged.as_ref().map(|merged| merged.v2(&served.registry, &documents)))
            }
            "/openapi/v3" => merged.map_or_else(|| documents.index(), |merged| merged.v3_index(&documents)),
            other => documents.v3(other.strip_prefix("/openapi/v3/")?, encoding)?,
        };
        let body = if compressed {
            document.gzip
        } else {
            Bytes::from(document.decompress())
        };
        Some((body, document.hash))
    });
    let Some((body, hash)) = built.await.map_err(ApiError::internal)? else {
        return Ok(HandlerResponse(empty(StatusCode::NOT_FOUND)));
    };

    let requested_hash = if path.starts_with("/openapi/v3/") {
        request.query().get("hash")
    } else {
        None
    };
    if requested_hash.is_some_and(|requested_hash| *requested_hash != *hash) {
        return Ok(HandlerResponse(redirect(path, &hash)));
    }

    let mut response = with_etag(headers, &format!("\"{hash}\""), || {
        let mut response = respond::with_bytes(StatusCode::OK, body, content_type(path, encoding));
        if compressed {
            response
                .headers_mut()
                .insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        response
    });

    if requested_hash.is_some() {
        // The content of a hashed URL never changes.
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
        headers.insert(EXPIRES, HeaderValue::from_static("Thu, 31 Dec 2099 23:59:59 GMT"));
    }
    Ok(HandlerResponse(response))
}

fn redirect(path: &str, hash: &str) -> Response {
    let mut response = respond::text(StatusCode::MOVED_PERMANENTLY, "");
    if let Ok(value) = HeaderValue::from_bytes(format!("{path}?hash={hash}").as_bytes()) {
        response.headers_mut().insert(LOCATION, value);
    }
    response
}

/// The two spellings of a protobuf media type. kubectl before 1.27 accepts only protobuf for v2.
struct ProtobufTypes {
    requested: &'static str,
    /// A `Content-Type` must not contain `@`.
    sent: &'static str,
}

fn protobuf_types(path: &str) -> ProtobufTypes {
    if path == "/openapi/v2" {
        ProtobufTypes {
            requested: "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
            sent: "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
        }
    } else {
        ProtobufTypes {
            requested: "application/com.github.proto-openapi.spec.v3@v1.0+protobuf",
            sent: "application/com.github.proto-openapi.spec.v3.v1.0+protobuf",
        }
    }
}

fn content_type(path: &str, encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Protobuf => protobuf_types(path).sent,
        // kube-apiserver sets no content type for the index, so Go sniffs this one.
        Encoding::Json if path == "/openapi/v3" => "text/plain; charset=utf-8",
        Encoding::Json => "application/json",
    }
}

/// Returns the encoding that `Accept` prefers, or JSON if the header is missing.
fn negotiate_encoding(headers: &HeaderMap, path: &str) -> Option<Encoding> {
    let accept = headers
        .get(ACCEPT)
        .and_then(|v| v.to_str().ok())
        .filter(|t| !t.is_empty())
        .unwrap_or("*/*");

    negotiate::clauses(accept).iter().find_map(|clause| {
        if clause.matches_media_type("application/json") {
            return Some(Encoding::Json);
        }
        let ProtobufTypes { requested, sent } = protobuf_types(path);
        let is_protobuf = clause.matches_media_type(requested) || clause.matches_media_type(sent);
        is_protobuf.then_some(Encoding::Protobuf)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_protobuf_media_types_are_accepted() {
        let negotiated = |accept: &str, path| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, accept.parse().unwrap());
            negotiate_encoding(&headers, path)
        };

        let v3 = protobuf_types("/openapi/v3/api/v1");
        for media in [v3.requested, v3.sent] {
            assert_eq!(negotiated(media, "/openapi/v3/api/v1"), Some(Encoding::Protobuf));
        }
        assert_eq!(negotiated(v3.requested, "/openapi/v2"), None);
        assert_eq!(
            negotiated(&format!("{};q=0.5,application/json", v3.requested), "/openapi/v3/api/v1"),
            Some(Encoding::Json)
        );
        assert_eq!(negotiated("*/*", "/openapi/v2"), Some(Encoding::Json));
    }
}
