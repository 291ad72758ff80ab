//! `/openapi/v2` and `/openapi/v3`: made when they are asked for, off the request threads, then kept.

use bytes::Bytes;
use http::header::{ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, EXPIRES, LOCATION, VARY};
use http::{HeaderMap, HeaderValue, StatusCode};
use kuorum_schema::openapi::Encoding;

use crate::answer::respond::{self, empty, with_etag};
use crate::answer::{Answer, compression};
use crate::backends::extension::forward;
use crate::call::{Request, Response};
use crate::custom;
use crate::request::negotiate;
use crate::status::ApiError;

/// Answers a path under `/openapi`. Any method is answered, as by the real server.
pub async fn document(request: Request) -> Result<Answer, ApiError> {
    let path = request.info().path;
    let headers = &request.parts().headers;
    let encoding = if path == "/openapi/v3" { Some(Encoding::Json) } else { accepted(headers, path) };
    let Some(encoding) = encoding else { return Ok(Answer(empty(StatusCode::NOT_ACCEPTABLE))) };
    custom::describable(&request).await?;
    let served = request.app.kinds.load_full();
    let (documents, merged) = (served.documents.openapi.clone(), request.app.extensions.merged(&served));
    if let Some(wanted) = path.strip_prefix("/openapi/v3/")
        && let Some(extension) =
            request.app.extensions.all().iter().find(|extension| extension.described.load().has_v3(wanted, &documents))
    {
        return forward(&request, extension, Bytes::new().into()).await.map(Answer);
    }
    let wanted = path.to_owned();
    let compressed = compression::accepts_gzip(headers);
    // Building a document takes milliseconds of CPU: not on a thread that others wait for.
    let built = tokio::task::spawn_blocking(move || {
        let document = match wanted.as_str() {
            "/openapi/v2" => documents.v2_with(encoding, merged.as_ref().map(|merged| merged.v2(&served.registry))),
            "/openapi/v3" => merged.map_or_else(|| documents.index(), |merged| merged.v3_index(&documents)),
            other => documents.v3(other.strip_prefix("/openapi/v3/")?, encoding)?,
        };
        let body = if compressed { document.gzip } else { Bytes::from(document.plain()) };
        Some((body, document.hash))
    });
    let Some((body, hash)) = built.await.map_err(ApiError::internal)? else {
        return Ok(Answer(empty(StatusCode::NOT_FOUND)));
    };
    let given = request.query().get("hash").filter(|_| path.starts_with("/openapi/v3/"));
    if given.is_some_and(|given| *given != *hash) {
        return Ok(Answer(redirect(path, &hash)));
    }
    let mut response = with_etag(headers, &format!("\"{hash}\""), || {
        let mut response = respond::bytes_of(StatusCode::OK, body, content_type(path, encoding));
        if compressed {
            response.headers_mut().insert(CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            response.headers_mut().append(VARY, HeaderValue::from_static("Accept-Encoding"));
        }
        response
    });
    if given.is_some() {
        // A hashed address never changes its content.
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("public, immutable"));
        headers.insert(EXPIRES, HeaderValue::from_static("Thu, 31 Dec 2099 23:59:59 GMT"));
    }
    Ok(Answer(response))
}

fn redirect(path: &str, hash: &str) -> Response {
    let mut response = respond::text(StatusCode::MOVED_PERMANENTLY, "");
    if let Ok(value) = HeaderValue::from_str(&format!("{path}?hash={hash}")) {
        response.headers_mut().insert(LOCATION, value);
    }
    response
}

/// What clients ask for when they want protobuf, and what the answer is called: `@` is not allowed in a content type.
/// kubectl before 1.27 takes nothing else for version 2.
fn protobuf_types(path: &str) -> [&'static str; 2] {
    if path == "/openapi/v2" {
        [
            "application/com.github.proto-openapi.spec.v2@v1.0+protobuf",
            "application/com.github.proto-openapi.spec.v2.v1.0+protobuf",
        ]
    } else {
        [
            "application/com.github.proto-openapi.spec.v3@v1.0+protobuf",
            "application/com.github.proto-openapi.spec.v3.v1.0+protobuf",
        ]
    }
}

fn content_type(path: &str, encoding: Encoding) -> &'static str {
    match encoding {
        Encoding::Protobuf => protobuf_types(path)[1],
        // The index has no content type of its own in the real server; Go guesses one.
        Encoding::Json if path == "/openapi/v3" => "text/plain; charset=utf-8",
        Encoding::Json => "application/json",
    }
}

/// The encoding that the request's `Accept` prefers; without one, JSON.
fn accepted(headers: &HeaderMap, path: &str) -> Option<Encoding> {
    let accept = headers.get(ACCEPT).and_then(|v| v.to_str().ok()).filter(|t| !t.is_empty()).unwrap_or("*/*");
    negotiate::clauses(accept).iter().find_map(|clause| {
        if clause.takes("application/json") {
            return Some(Encoding::Json);
        }
        protobuf_types(path).iter().any(|media| clause.takes(media)).then_some(Encoding::Protobuf)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_spellings_of_protobuf_are_understood() {
        let ask = |accept: &str, path| {
            let mut headers = HeaderMap::new();
            headers.insert(ACCEPT, accept.parse().unwrap());
            accepted(&headers, path)
        };
        let v3 = protobuf_types("/openapi/v3/api/v1");
        assert_eq!(v3.map(|media| ask(media, "/openapi/v3/api/v1")), [Some(Encoding::Protobuf); 2]);
        assert_eq!(ask(v3[0], "/openapi/v2"), None);
        assert_eq!(ask(&format!("{};q=0.5,application/json", v3[0]), "/openapi/v3/api/v1"), Some(Encoding::Json));
        assert_eq!(ask("*/*", "/openapi/v2"), Some(Encoding::Json));
    }
}
