//! POST serviceaccounts/token: issues a service account token, optionally bound to a pod, secret or node. Upstream:
//! `TokenREST`.

mod validate;

use bytes::Bytes;
use http::StatusCode;
use kuorum_apiserver_access::auth::setup::audiences;
use kuorum_apiserver_admission::{Chain, Operation, Review};
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::request::options::WriteOptions;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::objects::store_error;
use kuorum_apiserver_state::response::api_response;
use kuorum_auth::authn::service_account::{
    BoundTo, EXTENDED_EXPIRATION_SECONDS, Reference, TokenSpec, WARN_AFTER_SECONDS,
};
use kuorum_diagnostics::steps::Step;
use kuorum_kinds::field::FieldError;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::authentication_v1::{TokenRequest, TokenRequestStatus};
use kuorum_schema::api::core_v1::Pod;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::codec;
use kuorum_schema::features::Gate;
use kuorum_schema::request::Dependency;
use kuorum_schema::time::Timestamp;
use kuorum_schema::{Value, json, object};

use super::action;

const GROUP: &str = "authentication.k8s.io";
const KIND: &str = "TokenRequest";
/// The default token lifetime.
const EXPIRATION_SECONDS: i64 = 3600;

/// Issues the token. Nothing is stored.
pub async fn create(request: &ResourceRequest<'_>, admission: &Chain, payload: Payload) -> Result<Response, ApiError> {
    let (mut token_request, options) = action::decode_body(request, payload, (GROUP, "v1", KIND), set_defaults).await?;
    let Some(issuer) = &request.app.authenticator.issuer else {
        return Err(ApiError::no_such_path());
    };
    let schema = kuorum_schema::catalog()
        .kind(GROUP, "v1", KIND)
        .ok_or_else(|| ApiError::internal(format!("the catalog has no {KIND}")))?;

    let token_request = TokenRequest::of_mut(&mut token_request);
    run_mutating_admission(request, admission, token_request, &options).await?;
    let name = request.info.name();
    let given = &token_request.metadata()[ObjectMeta::NAME];
    if given.as_str().is_some_and(|given| !given.is_empty() && given != name) {
        let error = FieldError::invalid("metadata.name", given, "must match the service account name if specified");
        return Err(ApiError::invalid(GROUP, KIND, name, &[error]));
    }

    let account = get(request, "serviceaccounts", request.info.namespace, name).await?;
    let uid = object_meta(&account).uid().to_owned();
    check_uid(request, token_request.metadata().uid(), name, &uid)?;
    let now = unix_now();
    set_audiences_and_metadata(request, token_request, &uid, now);
    let errors = validate::validate(token_request.spec(), request.app.features());
    if !errors.is_empty() {
        return Err(ApiError::invalid(GROUP, KIND, "", &errors));
    }
    run_validating_admission(request, admission, token_request, &options).await?;

    let bound_to = resolve_bound_object(request, token_request).await?;
    let mut seconds = token_request.spec().expiration_seconds().unwrap_or(EXPIRATION_SECONDS);
    let configured_max = request.app.config.authentication.service_account_max_token_expiration.as_secs();
    let signer_max = match issuer.external_signer() {
        Some(signer) => {
            let _step = Step::Call(Dependency::TokenSigner).begin();
            let seconds = signer.expiration_seconds_max().await;
            Some(seconds.map_err(|error| ApiError::internal(error).caused_by(Dependency::TokenSigner))?)
        }
        None => None,
    };
    let max_seconds = i64::try_from(configured_max)
        .ok()
        .filter(|max_seconds| *max_seconds > 0)
        .or(signer_max);

    if let Some(max_seconds) = max_seconds.filter(|max_seconds| seconds > *max_seconds) {
        request
            .warnings
            .add(format!("requested expiration of {seconds} seconds shortened to {max_seconds} seconds"));
        seconds = max_seconds;
        token_request.spec_mut().or_insert().expiration_seconds_mut().set(seconds);
    }
    let requested: Vec<String> = token_request.spec().audiences().iter().map(str::to_owned).collect();

    // Extend the lifetime of a pod's projected token, for legacy clients that never reload it.
    let api_audiences = audiences(&request.app.config);
    let extended = request.app.config.authentication.service_account_extend_token_expiration
        && matches!(bound_to, BoundTo::Pod(..))
        && seconds == WARN_AFTER_SECONDS
        && requested.iter().all(|a| api_audiences.contains(a));

    let spec = TokenSpec {
        namespace: request.info.namespace.to_owned(),
        service_account: Reference { name: name.to_owned(), uid },
        bound_to,
        audiences: requested,
        now,
        expiration_seconds: if extended {
            signer_max.map_or(EXTENDED_EXPIRATION_SECONDS, |max_seconds| max_seconds.min(EXTENDED_EXPIRATION_SECONDS))
        } else {
            seconds
        },
        warn_after_seconds: extended.then_some(seconds),
        id: uuid::Uuid::new_v4().to_string(),
    };

    let token = issuer.token(&spec).await;
    let token = token.map_err(|error| {
        ApiError::plain_500(format!("failed to generate token: {error}")).caused_by(Dependency::TokenSigner)
    })?;
    request
        .annotations
        .add("authentication.kubernetes.io/issued-credential-id", format!("JTI={}", spec.id));

    let expires = Timestamp { seconds: now.saturating_add(seconds), nanos: 0 }.to_rfc3339();
    token_request
        .status_mut()
        .set(object!(TokenRequestStatus { TOKEN: token, EXPIRATION_TIMESTAMP: expires }));
    let mut out = Vec::with_capacity(2048);
    codec::encode(token_request, &schema, &mut out);
    api_response::object(request, StatusCode::CREATED, Bytes::from(out))
}

fn set_defaults(object: &mut Value) {
    let token_request = TokenRequest::of_mut(object);
    token_request.status_mut().remove();

    // An explicit zero is not defaulted; validation rejects it.
    token_request
        .spec_mut()
        .or_insert()
        .expiration_seconds_mut()
        .set_default(EXPIRATION_SECONDS);
}

/// Checks the TokenRequest's UID, if it has one, against that of the service account.
fn check_uid(request: &ResourceRequest<'_>, requested: &str, name: &str, uid: &str) -> Result<(), ApiError> {
    if requested.is_empty() || requested == uid {
        return Ok(());
    }

    let mismatch =
        format!("the UID in the token request ({requested}) does not match the UID of the service account ({uid})");
    if request.app.features().enabled(Gate::TokenRequestServiceAccountUIDValidation) {
        return Err(ApiError::conflict(GROUP, KIND, name, mismatch));
    }

    request
        .annotations
        .add("authentication.k8s.io/token-request-uid-mismatch", mismatch);
    Ok(())
}

fn set_audiences_and_metadata(request: &ResourceRequest<'_>, token_request: &mut TokenRequest, uid: &str, now: i64) {
    if token_request.spec().audiences().is_empty() {
        token_request
            .spec_mut()
            .or_insert()
            .audiences_mut()
            .set(json!(audiences(&request.app.config)));
    }

    let meta = token_request.metadata_mut().or_insert();
    meta.name_mut().set(request.info.name());
    meta.namespace_mut().set(request.info.namespace);
    meta.uid_mut().set(uid);
    meta.creation_timestamp_mut()
        .set(Timestamp { seconds: now, nanos: 0 }.to_rfc3339());
}

async fn run_mutating_admission(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    token_request: &mut TokenRequest,
    options: &WriteOptions,
) -> Result<(), ApiError> {
    let review = Review::new(request, Operation::Create, options.dry_run);
    let mut review = review.with_name(request.info.name()).with_object_kind(GROUP, "v1", KIND);
    admission.admit(&mut review, Some(token_request), None).await
}

async fn run_validating_admission(
    request: &ResourceRequest<'_>,
    admission: &Chain,
    token_request: &TokenRequest,
    options: &WriteOptions,
) -> Result<(), ApiError> {
    let review = Review::new(request, Operation::Create, options.dry_run);
    let review = review.with_name(request.info.name()).with_object_kind(GROUP, "v1", KIND);
    admission.validate(&review, Some(token_request), None).await
}

/// Returns the decoded object, or 404. The caller has already fenced.
async fn get(request: &ResourceRequest<'_>, plural: &str, namespace: &str, name: &str) -> Result<Value, ApiError> {
    if name.is_empty() {
        return Err(ApiError::bad_request("Name parameter required."));
    }
    let (_, resource) = request.app.resource_named("", "v1", plural)?;
    let object = resource.read(namespace, name, request.deadline).await.map_err(store_error)?;
    Ok(object.ok_or_else(|| ApiError::not_found("", plural, name))?.value())
}

/// Resolves `boundObjectRef`, whose object must exist.
async fn resolve_bound_object(
    request: &ResourceRequest<'_>,
    token_request: &TokenRequest,
) -> Result<BoundTo, ApiError> {
    let requested = token_request.spec().bound_object_ref();
    if requested.is_null() {
        return Ok(BoundTo::Nothing);
    }

    let kind = requested.kind();
    let name = requested.name();
    let (group, version) = match requested.api_version() {
        "" => ("", ""),
        text => text.split_once('/').unwrap_or(("", text)),
    };
    let reference = |object: &Value| Reference {
        name: name.to_owned(),
        uid: object_meta(object).uid().to_owned(),
    };

    let namespace = request.info.namespace;
    let bound_to = match (group, kind) {
        _ if validate::names_webhook(requested, request.app.features()) => {
            let text = format!(
                "cannot bind token to object of type {group}/{version}, Kind={kind} (feature gate APIServerWebhookAuthenticationToken is disabled)"
            );
            return Err(ApiError::bad_request(text));
        }
        ("", "Pod") => {
            let pod = get(request, "pods", namespace, name).await?;
            if Pod::of(&pod).spec().service_account_name() != request.info.name() {
                let text = format!(
                    "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
                    request.info.name()
                );
                return Err(ApiError::bad_request(text));
            }

            let node = match Pod::of(&pod).spec().node_name() {
                "" => None,
                node => {
                    // The node's name is included even if the node does not exist.
                    let uid = get(request, "nodes", "", node).await.ok();
                    let uid = uid.map(|n| object_meta(&n).uid().to_owned()).unwrap_or_default();
                    Some(Reference { name: node.to_owned(), uid })
                }
            };
            BoundTo::Pod(reference(&pod), node)
        }
        ("", "Node") => BoundTo::Node(reference(&get(request, "nodes", "", name).await?)),
        ("", "Secret") => BoundTo::Secret(reference(&get(request, "secrets", namespace, name).await?)),
        _ => {
            let text = format!("cannot bind token to object of type {group}/{version}, Kind={kind}");
            return Err(ApiError::bad_request(text));
        }
    };
    let (BoundTo::Pod(bound, _) | BoundTo::Node(bound) | BoundTo::Secret(bound)) = &bound_to else {
        return Ok(bound_to);
    };

    match requested.uid() {
        "" => Ok(bound_to),
        uid if uid == bound.uid => Ok(bound_to),
        uid => Err(ApiError::conflict(
            "",
            kind,
            name,
            format!(
                "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have been deleted and then recreated"
            ),
        )),
    }
}
