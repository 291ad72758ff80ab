//! Discovery: which paths, groups, versions and resources are served.

use http::header::{CACHE_CONTROL, CONTENT_TYPE, VARY};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use kuorum_apiserver_http::request::negotiate::{Accept, Format, Offer, Views};
use kuorum_apiserver_http::response::{HandlerResponse, Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::custom;
use kuorum_apiserver_state::objects::wait_loaded;
use kuorum_apiserver_state::response::api_response::unknown_path;
use kuorum_discovery::{aggregated, encode, git_version, groups};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};
use kuorum_schema::json;

use super::zpages;

/// Paths of the index that come neither from the registry nor from health checks.
const OTHER_PATHS: &[&str] =
    &["/api", "/apis", "/apis/", "/metrics", "/metrics/slis", "/openapi/v2", "/openapi/v3", "/openapi/v3/", "/version"];

/// `/`: the paths that are served.
pub async fn index(request: Request) -> Result<HandlerResponse, ApiError> {
    custom::wait_for_discovery(&request).await?;
    let served = request.app.kinds.load_full();
    let mut paths: Vec<String> = OTHER_PATHS.iter().map(|&path| path.to_owned()).collect();
    paths.extend(health::paths(&request.app).chain(zpages::paths(&request.app)));

    for group in served.registry.groups().iter().filter(|group| !group.versions.is_empty()) {
        let base = if group.name.is_empty() {
            "/api".to_owned()
        } else {
            format!("/apis/{}", group.name)
        };
        paths.extend(group.versions.iter().map(|version| format!("{base}/{}", version.version)));
        paths.extend((!group.name.is_empty()).then_some(base));
    }

    for extension in request.app.extensions.all().iter() {
        let (group, version) = extension.group_version();
        paths.extend([format!("/apis/{group}"), format!("/apis/{group}/{version}")]);
    }

    paths.sort_unstable();
    paths.dedup();
    // kube-apiserver always indents this document.
    let mut out = Vec::new();
    kuorum_schema::codec::pretty(&encode(&json!({ "paths": paths })), &mut out);
    Ok(HandlerResponse(respond::with_bytes(StatusCode::OK, out, Format::Json.content_type())))
}

/// `/version`. kubectl compares `minor` with its own; `gitVersion` names the compatible release, with ours as build
/// metadata, which every semantic version parser ignores.
pub async fn version(request: Request) -> Result<HandlerResponse, ApiError> {
    if request.parts().method != Method::GET {
        return Err(ApiError::method_not_allowed());
    }
    Accept::check_routable(&request.parts().headers, ["application/json"].into_iter())?;

    // Without a store, the cluster's release is unknown, and this front-end's default is reported.
    let _ = wait_loaded(&request).await;
    let features = request.app.features();
    let release = features.release();
    let min_compatibility = features.min_compatibility().unwrap_or(release.previous());
    let (minor, git_version) = match request.app.config.version_to_report(release) {
        Some(reported) => (reported.minor, reported.git_version()),
        None => (release.minor().into(), git_version(release)),
    };

    let body = json!({
        "major": "1",
        "minor": minor.to_string(),
        "emulationMajor": "1",
        "emulationMinor": release.minor().to_string(),
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": min_compatibility.minor().to_string(),
        "gitVersion": git_version,
        "gitCommit": option_env!("KUORUM_GIT_COMMIT").unwrap_or(""),
        "gitTreeState": "clean",
        "buildDate": option_env!("KUORUM_BUILD_DATE").unwrap_or("1970-01-01T00:00:00Z"),
        "goVersion": "rust",
        "compiler": "rustc",
        "platform": kuorum_platform::go_platform(),
    });

    let mut out = Vec::new();
    kuorum_schema::codec::pretty(&encode(&body), &mut out);
    Ok(HandlerResponse(respond::with_bytes(StatusCode::OK, out, Format::Json.content_type())))
}

/// `/api` and `/apis`: the lists of versions and groups, or aggregated discovery. As in kube-apiserver, `/apis`
/// accepts any method.
pub async fn root(request: Request) -> Result<HandlerResponse, ApiError> {
    let path = request.info().path.trim_end_matches('/');
    if path == "/api" && request.parts().method != Method::GET {
        return Err(ApiError::method_not_allowed());
    }

    let headers = &request.parts().headers;
    let pretty = request.query().get("pretty");
    custom::wait_for_discovery(&request).await?;

    let served = request.app.kinds.load_full();
    let documents = &served.documents;
    let merged = if path == "/apis" {
        request.app.extensions.merged(&served)
    } else {
        None
    };
    let merged = merged.as_ref().map(|merged| merged.discovery(documents));
    let offer = offer_for_groups(request.app.features());
    let aggregated = Offer { views: Views::Discovery, ..offer };
    if let Ok(accept) = Accept::negotiate(headers, pretty, aggregated) {
        let document = match merged {
            Some(merged) => &merged.aggregated,
            None if path == "/api" => documents.aggregated_core(),
            None => documents.aggregated_groups(),
        };
        return Ok(HandlerResponse(aggregated_response(document, headers, &accept)));
    }

    let accept = Accept::negotiate(headers, pretty, offer)?;
    let body = match path {
        "/api" => encode(&groups::api_versions(&request.app.external_address)),
        _ => merged
            .map_or_else(|| documents.group_list(), |merged| &merged.group_list)
            .clone(),
    };
    let mut response = respond::json(StatusCode::OK, body.to_vec(), &accept);
    response.headers_mut().append(VARY, HeaderValue::from_static("Accept"));
    Ok(HandlerResponse(response))
}

/// `/apis/<group>`, `/apis/<group>/<version>` and `/api/<version>`.
pub async fn group(request: Request) -> Result<HandlerResponse, ApiError> {
    let path = request.info().path.trim_end_matches('/');
    custom::wait_for_discovery(&request).await?;
    let served = request.app.kinds.load_full();
    let merged = request.app.extensions.merged(&served);
    let extended = merged
        .as_ref()
        .and_then(|merged| merged.discovery(&served.documents).groups.get(path));
    let Some(body) = extended.or_else(|| served.documents.get(&served.registry, path)) else {
        return match path.strip_prefix("/apis/").and_then(|rest| rest.split('/').next()) {
            Some(name) if name.is_empty() || served.registry.group(name).is_none_or(|group| group.custom) => {
                unknown_path(request.app.features()).map(HandlerResponse)
            }
            _ => Err(ApiError::no_such_path()),
        };
    };

    let is_group = path.strip_prefix("/apis/").is_some_and(|rest| !rest.contains('/'));
    if !is_group && request.parts().method != Method::GET {
        return Err(ApiError::method_not_allowed());
    }

    let features = request.app.features();
    let offer = if is_group {
        offer_for_groups(features)
    } else {
        offer_for_resources(features)
    };
    let accept = Accept::negotiate(&request.parts().headers, request.query().get("pretty"), offer)?;
    Ok(HandlerResponse(respond::json(StatusCode::OK, body.to_vec(), &accept)))
}

fn offer_for_resources(features: Features) -> Offer {
    Offer {
        cbor: features.enabled(Gate::CBORServingAndStorage),
        ..Offer::DOCUMENT
    }
}

fn offer_for_groups(features: Features) -> Offer {
    if features.has(Change::CBOR_GROUP_DISCOVERY) {
        offer_for_resources(features)
    } else {
        Offer::DOCUMENT
    }
}

fn aggregated_response(document: &aggregated::Document, request_headers: &HeaderMap, accept: &Accept) -> Response {
    let mut response = respond::with_etag(request_headers, &document.etag, || {
        let mut response = respond::json(StatusCode::OK, document.json.to_vec(), accept);
        let content_type =
            format!("{};g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList", accept.format.content_type());
        if let Ok(value) = HeaderValue::from_bytes(content_type.as_bytes()) {
            response.headers_mut().insert(CONTENT_TYPE, value);
        }
        response
    });
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("public"));
    response
}
