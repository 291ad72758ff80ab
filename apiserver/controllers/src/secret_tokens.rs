//! The token controller populates Secrets of type `kubernetes.io/service-account-token` with a token for the annotated
//! service account, keeps their copy of the CA current, and deletes them when that account is gone.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::auth::User;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_auth::authn::service_account::Reference;
use kuorum_cache::Object;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::core_v1::Secret;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::{Value, json, object};
use serde::Deserialize;

use super::Controller;
use super::ca_file::CaFile;
use super::queue::Queue;
use crate::ControllerError;

const SECRET_TYPE: &str = "kubernetes.io/service-account-token";
const ACCOUNT_NAME: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

pub struct TokenController {
    app: Arc<App>,
    /// The namespaces to sync.
    queue: Arc<Queue>,
    ca: Option<CaFile>,
}

impl Controller for TokenController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl TokenController {
    /// Creates the controller and subscribes it to Secrets and ServiceAccounts. Returns `None` without a local signing
    /// key.
    pub fn new(app: Arc<App>) -> Result<Option<Self>, ApiError> {
        let issuer = app.authenticator.issuer.as_ref();
        if issuer.is_none_or(|issuer| issuer.external_signer().is_some()) {
            return Ok(None);
        }
        let queue = Arc::new(Queue::new("serviceaccount_tokens_secret"));
        let (_, secrets) = app.resource_named("", "v1", "secrets")?;
        let (_, accounts) = app.resource_named("", "v1", "serviceaccounts")?;
        queue.follow(&secrets, |_: Option<&Object>, after: Option<&Object>| {
            after
                .filter(|secret| secret.is_placeholder() || is_token_secret(secret))
                .map(|secret| secret.namespace().to_owned())
        });
        queue.follow(&accounts, |before: Option<&Object>, after: Option<&Object>| {
            // Only the creation or deletion of an account affects its tokens.
            before.xor(after).map(|account| account.namespace().to_owned())
        });
        Ok(Some(TokenController { ca: CaFile::new(&app), app, queue }))
    }

    async fn work(&self) {
        // Upstream's token controller has no service account: it uses kube-controller-manager's own credentials.
        let user = User { name: "system:kube-controller-manager".to_owned(), ..User::loopback() };
        let client = &Client::acting_as(self.app.clone(), user);
        let work = |namespace: String| async move { self.sync_namespace(client, &namespace).await };
        let failure = "failed to sync service account token Secrets; retrying";
        let work = super::run_namespace_queue(&self.app, &self.queue, failure, work);
        match &self.ca {
            Some(ca) => ca.follow_during(&self.app, &self.queue, work).await,
            None => work.await,
        }
    }

    /// Returns the value that `ca.crt` must have, if a CA is configured.
    fn encoded_ca(&self) -> Result<Option<String>, ControllerError> {
        Ok(self.ca.as_ref().map(CaFile::content).transpose()?.map(|ca| STANDARD.encode(ca.as_bytes())))
    }

    /// Reconciles a namespace's token Secrets with its service accounts.
    async fn sync_namespace(&self, client: &Client, namespace: &str) -> Result<(), ControllerError> {
        let secrets = self.secrets(namespace).await?;
        let mut orphaned = Vec::new();
        for secret in secrets {
            match self.account(namespace, &secret.account)? {
                Some(account) if !secret.has_token => self.populate(client, namespace, &secret.name, &account).await?,
                Some(_) => self.update_ca(client, namespace, &secret).await?,
                None => orphaned.push(secret),
            }
        }
        if orphaned.is_empty() {
            return Ok(());
        }
        // The account may exist but not be in the cache yet.
        super::catch_up(&self.app).await?;
        for secret in orphaned {
            if self.account(namespace, &secret.account)?.is_none() {
                let path = format!("{}?uid={}", path(namespace, &secret.name), secret.uid);
                super::ignore_not_found_or_conflict(client.delete(&path).await)?;
            }
        }
        Ok(())
    }

    /// Returns the token Secrets of a namespace.
    async fn secrets(&self, namespace: &str) -> Result<Vec<TokenSecret>, ControllerError> {
        let (_, secrets) = self.app.resource_named("", "v1", "secrets")?;
        let found = secrets.find((namespace, ""), usize::MAX, is_token_secret).await?;
        Ok(found.iter().map(|secret| TokenSecret::from_object(secret)).collect())
    }

    async fn populate(
        &self,
        client: &Client,
        namespace: &str,
        secret: &str,
        account: &Reference,
    ) -> Result<(), ControllerError> {
        let issuer = self.app.authenticator.issuer.as_ref();
        let token = issuer.and_then(|issuer| issuer.secret_token(namespace, account, secret));
        let token = token.ok_or(ControllerError::TokenSigning)?;
        let mut data = json!({"namespace": STANDARD.encode(namespace), "token": STANDARD.encode(token)});
        if let Some(ca) = self.encoded_ca()? {
            data["ca.crt"] = Value::from(ca);
        }
        let change = object!(Secret { METADATA: ObjectMeta { ANNOTATIONS: {ACCOUNT_UID: account.uid} }, DATA: data });
        super::ignore_not_found_or_conflict(client.patch(&path(namespace, secret), &change).await)
    }

    async fn update_ca(&self, client: &Client, namespace: &str, secret: &TokenSecret) -> Result<(), ControllerError> {
        let Some(ca) = self.encoded_ca()?.filter(|ca| *ca != secret.ca && !secret.is_immutable) else { return Ok(()) };
        let change = object!(Secret { DATA: {"ca.crt": ca} });
        super::ignore_not_found_or_conflict(client.patch(&path(namespace, &secret.name), &change).await)
    }

    /// Returns the referenced account, or `None` if it is absent or was recreated with another UID.
    fn account(&self, namespace: &str, reference: &Reference) -> Result<Option<Reference>, ControllerError> {
        let (_, accounts) = self.app.resource_named("", "v1", "serviceaccounts")?;
        accounts.check_readable(namespace, &reference.name)?;
        let Some(account) = accounts.get(namespace, &reference.name) else { return Ok(None) };
        let account = account.value();
        let uid = object_meta(&account).uid().to_owned();
        let same = reference.uid.is_empty() || reference.uid == uid;
        Ok(same.then(|| Reference { name: reference.name.clone(), uid }))
    }
}

fn path(namespace: &str, secret: &str) -> String {
    format!("/api/v1/namespaces/{}/secrets/{}", escape_segment(namespace), escape_segment(secret))
}

/// A Secret of type `kubernetes.io/service-account-token`.
struct TokenSecret {
    name: String,
    uid: String,
    account: Reference,
    has_token: bool,
    /// The value of `ca.crt`, in base64.
    ca: String,
    is_immutable: bool,
}

impl TokenSecret {
    fn from_object(secret: &Object) -> Self {
        let value = secret.value();
        let annotation = |name: &str| object_meta(&value).annotations().get(name).unwrap_or_default().to_owned();
        // Validation guarantees that the account name annotation is set.
        TokenSecret {
            name: secret.name().to_owned(),
            uid: object_meta(&value).uid().to_owned(),
            account: Reference { name: annotation(ACCOUNT_NAME), uid: annotation(ACCOUNT_UID) },
            has_token: !Secret::of(&value).data().raw()["token"].is_null(),
            ca: Secret::of(&value).data().raw()["ca.crt"].as_str().unwrap_or_default().to_owned(),
            is_immutable: Secret::of(&value).immutable() == Some(true),
        }
    }
}

fn is_token_secret(secret: &Object) -> bool {
    // Decode only the type, because most Secrets have another type and can be large.
    #[derive(Deserialize)]
    struct Typed<'a> {
        #[serde(rename = "type", borrow, default)]
        name: std::borrow::Cow<'a, str>,
    }
    serde_json::from_slice::<Typed<'_>>(&secret.json()).is_ok_and(|typed| typed.name == SECRET_TYPE)
}
