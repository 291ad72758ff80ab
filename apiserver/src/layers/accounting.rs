//! Decides which account a request is charged to, and which requests count as identical.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use http::header::USER_AGENT;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_auth::authn::CREDENTIAL_ID;
use kuorum_diagnostics::{Account, KeyParts, Outcome, RequestCost, Target};
use kuorum_schema::Verb;

use super::traces::without_rest;

/// Charges a request up to the head of its response. There is no `code` if the client has given up.
pub fn charge(request: &ReceivedRequest, code: Option<StatusCode>) -> Arc<Account> {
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

    let outcome = outcome(code);
    let may_be_loop = outcome != Outcome::Denial && is_suspect_if_repeated(request, info);
    account.add_cpu(Duration::from_nanos(record.cpu_nanos.get()));
    account.add_request(&RequestCost {
        outcome,
        written_bytes: record.written_bytes.get(),
        created_bytes: record.created_bytes.get(),
        namespace: info.namespace,
        target: may_be_loop.then(|| target(request)),
    });
    diagnostics.webhooks.record(record.steps.webhooks());
    account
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

fn outcome(code: Option<StatusCode>) -> Outcome {
    match code {
        Some(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Outcome::Denial,
        Some(code) if code < StatusCode::BAD_REQUEST => Outcome::Success,
        _ => Outcome::Failure,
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
