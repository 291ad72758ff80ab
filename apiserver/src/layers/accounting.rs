//! Decides which account a request is charged to, which requests count as identical, and why one has failed.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::{Duration, Instant};

use http::header::USER_AGENT;
use http::{HeaderMap, StatusCode};
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::negotiate::asks_for_metadata;
use kuorum_apiserver_state::app::health;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_auth::authn::CREDENTIAL_ID;
use kuorum_auth::authz::node::{NodeIdentity, node_identity};
use kuorum_diagnostics::{Account, Failure, GIVEN_UP, KeyParts, RequestCost, Target};
use kuorum_schema::Verb;
use kuorum_schema::request::user::User;
use kuorum_schema::request::{Cause, Dependency};

use super::traces::without_rest;

/// A client that gives up sooner has not waited for the server.
const CLIENT_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Charges a request up to the head of its response. There is no `code` if the client has given up.
pub fn charge(request: &ReceivedRequest, code: Option<StatusCode>, started: Instant) -> Arc<Account> {
    let diagnostics = &request.app.diagnostics;
    let record = &request.record;
    let info = request.info();
    let account = diagnostics.accounts.account(KeyParts {
        user: &user(request),
        user_agent: user_agent(request),
        verb: info.verb.as_str(),
        group: if info.is_resource() { info.group } else { "" },
        resource: if info.is_resource() {
            info.resource
        } else {
            first_segment(info.path)
        },
        subresource: info.subresource(),
    });

    let is_denied = matches!(code, Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN));
    let may_be_loop = !is_denied && is_suspect_if_repeated(request, info);
    account.add_cpu(Duration::from_nanos(record.cpu_nanos.get()));
    account.add_request(&RequestCost {
        code: code.map_or(GIVEN_UP, |code| code.as_u16()),
        written_bytes: record.written_bytes.get(),
        created_bytes: record.created_bytes.get(),
        namespace: info.namespace,
        target: may_be_loop.then(|| target(request)),
    });
    diagnostics.slow_calls.record(record.steps.calls());

    if code.is_none_or(|code| code >= StatusCode::BAD_REQUEST) {
        let duration = started.elapsed();
        if let Some((cause, message)) =
            &cause(request, code, duration).map(|cause| through_tunnel(request, cause, started))
        {
            let code = code.map(|code| code.as_u16());
            let failure = Failure {
                cause,
                code,
                message,
                path: without_rest(info),
                namespace: info.namespace,
                duration,
            };
            diagnostics.accounts.add_failure(&account, &failure);
        }
    }
    account
}

/// Returns why a request has failed, unless that is the client's own affair.
fn cause(request: &ReceivedRequest, code: Option<StatusCode>, duration: Duration) -> Option<(Cause, String)> {
    let record = &request.record;
    let is_anonymous = record.user.get().is_some_and(|user| user.is_anonymous());
    let timeout = |what: &str| {
        if duration < CLIENT_TIMEOUT_MIN {
            return None;
        }
        let (step, cause) = record.steps.blame(duration)?;
        Some((cause, format!("{what} after {duration:.1?}, with {step}")))
    };

    match (code, record.failure()) {
        (None, _) => timeout("the client has given up"),
        (_, Some(failure @ (Cause::Timeout, _))) => {
            timeout("the request has timed out").or_else(|| Some(failure.clone()))
        }
        (_, Some((Cause::Denied(_), message))) if is_anonymous => Some((Cause::ANONYMOUS, message.clone())),
        (_, Some((cause, message)))
            if *cause == Cause::AUTHORIZATION
                && let Some(user) = record.user.get() =>
        {
            Some((denial(user, request.info()), message.clone()))
        }
        (_, Some(failure)) => Some(failure.clone()),
        (Some(StatusCode::NOT_FOUND), None)
            if matches!(request.info().verb, Verb::List | Verb::Watch) && !is_anonymous =>
        {
            Some((unknown_api(&request.parts().headers), "Not Found".to_owned()))
        }
        // The checks of a probe have problems of their own.
        (Some(code), None)
            if matches!(code.as_u16(), 401 | 403 | 429 | 500..) && !health::is_probe(request.info().path) =>
        {
            Some((Cause::Unforeseen, code.canonical_reason().unwrap_or_default().to_owned()))
        }
        (Some(_), None) => None,
    }
}

/// A kubelet gets a Pod before each update of its status, and goes on after a forced deletion until the containers have
/// ended. The Node authorizer then responds with 403. A kubelet that lacks permissions is denied its other requests too.
fn denial(user: &User, info: &RequestInfo<'_>) -> Cause {
    let gets_pod = info.verb == Verb::Get && (info.group, info.resource, info.subresource()) == ("", "pods", "");
    if gets_pod && matches!(node_identity(user), NodeIdentity::Node(_)) {
        Cause::Ordinary("kubelets ask for Pods that are gone, or on another node")
    } else {
        Cause::AUTHORIZATION
    }
}

/// A client that reads only metadata follows whatever discovery has shown, and needs no API in particular.
/// kube-controller-manager never stops such an informer, so it lists a deleted CRD's resource until it restarts.
fn unknown_api(headers: &HeaderMap) -> Cause {
    if asks_for_metadata(headers) {
        Cause::Ordinary("clients list the metadata of an API that is gone")
    } else {
        Cause::UnknownApi
    }
}

/// A dependency is not to blame if the tunnel to it has not opened, and not alone if the tunnel is silent.
fn through_tunnel(request: &ReceivedRequest, failure: (Cause, String), started: Instant) -> (Cause, String) {
    let ((Cause::Dependency(server), message), Some(tunnel)) = (&failure, &*request.record.tunnel_failures.lock())
    else {
        return failure;
    };
    let has_timed_out = matches!(request.record.failure(), None | Some((Cause::Timeout, _)));
    match tunnel.since(started) {
        Some(error) => (Dependency::EgressProxy.into(), error),
        None if has_timed_out => (Dependency::Tunneled(server.clone().into()).into(), message.clone()),
        None => failure,
    }
}

/// An impersonator pays for its requests, because it can choose any number of names.
fn user(request: &ReceivedRequest) -> Cow<'_, str> {
    let address = request.connection.address.ip().to_canonical();
    match request.record.user.get() {
        Some(user) if user.is_anonymous() => format!("anonymous at {address}").into(),
        Some(user) => user.name.as_str().into(),
        None => format!("unauthenticated at {address}").into(),
    }
}

pub fn user_agent(request: &ReceivedRequest) -> &[u8] {
    request.parts().headers.get(USER_AGENT).map_or(&[], |agent| agent.as_bytes())
}

/// Returns `/openapi` for `/openapi/v3/api/v1`.
fn first_segment(path: &str) -> &str {
    match path.match_indices('/').nth(1) {
        Some((end, _)) => &path[..end],
        None => path,
    }
}

fn is_suspect_if_repeated(request: &ReceivedRequest, info: &RequestInfo<'_>) -> bool {
    match info.verb {
        Verb::List => request.query().text("continue").is_empty(),
        Verb::Update | Verb::Patch => true,
        _ => false,
    }
}

/// The replicas of a workload share their user and user agent. They differ in their address or, behind a load balancer,
/// in their credential.
pub fn target(request: &ReceivedRequest) -> Target<'_> {
    let record = &request.record;
    let query = request.query();
    let credential = record.user.get().and_then(|user| user.extra.get(CREDENTIAL_ID));
    let impersonated = record.impersonated_user.get().map(|user| &user.name);
    let process = (request.connection.address.ip().to_canonical(), credential, impersonated);
    let selectors = (query.text("labelSelector"), query.text("fieldSelector"));
    Target::new(without_rest(request.info()), (process, selectors))
}

#[cfg(test)]
mod tests {
    use http::Method;
    use http::header::ACCEPT;
    use kuorum_apiserver_http::request::info::request_info;
    use kuorum_apiserver_http::request::query::Query;
    use kuorum_auth::authz::node::NODES;

    use super::*;

    #[test]
    fn only_the_denial_of_a_kubelets_get_of_a_pod_is_ordinary() {
        let kubelet = User::new("system:node:n", &[NODES.to_owned()]);
        let is_ordinary = |user: &User, method: Method, rest: &str| {
            let path = format!("/api/v1/namespaces/shop/{rest}");
            denial(user, &request_info(&method, &path, &Query::parse(""))) != Cause::AUTHORIZATION
        };
        assert!(is_ordinary(&kubelet, Method::GET, "pods/p"));

        assert!(!is_ordinary(&User::new("system:node:n", &[]), Method::GET, "pods/p"));
        assert!(!is_ordinary(&kubelet, Method::DELETE, "pods/p"));
        for rest in ["pods", "pods/p/log", "secrets/s"] {
            assert!(!is_ordinary(&kubelet, Method::GET, rest), "{rest}");
        }
    }

    #[test]
    fn only_a_client_that_reads_whole_objects_needs_their_api() {
        let needs_api = |accept: &str| {
            let headers = HeaderMap::from_iter([(ACCEPT, accept.parse().unwrap())]);
            unknown_api(&headers) == Cause::UnknownApi
        };
        for view in ["PartialObjectMetadata", "PartialObjectMetadataList"] {
            let accept = format!("application/vnd.kubernetes.protobuf;as={view};g=meta.k8s.io;v=v1,application/json");
            assert!(!needs_api(&accept), "{view}");
        }
        for accept in ["", "application/json, */*", "application/json;as=Table;v=v1;g=meta.k8s.io"] {
            assert!(needs_api(accept), "{accept}");
        }
    }
}
