//! The token controller populates Secrets of type `kubernetes.io/service-account-token` with a token for the annotated
//! service account, keeps their copy of the CA current, and deletes them when that account is gone.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::app::caching::{ACCOUNT_NAME, ACCOUNT_UID};
use kuorum_apiserver_state::index::Index;
use kuorum_apiserver_state::loopback::Client;
use kuorum_auth::authn::service_account::Reference;
use kuorum_cache::{Object, Resource};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Secret, ServiceAccount};
use kuorum_schema::names::validate_path_segment_name;
use kuorum_schema::value::ToValue;

use crate::ca_file::CaFile;
use crate::context::{Built, Context};
use crate::runtime::{Action, Change, Controller, Outcome, Queue, Runner};
use crate::{ControllerError, caches, requests};

/// The requests that upstream's controller sends at a time.
const UPSTREAM_WORKERS: usize = 5;
const SECRET_TYPE: &str = "kubernetes.io/service-account-token";

struct TokenController {
    app: Arc<App>,
    client: Client,
    secrets: Resource,
    accounts: Resource,
    ca: Option<CaFile>,
}

/// The controller needs a local signing key.
pub fn build(context: &Context) -> Built {
    let app = context.app.clone();
    if app
        .authenticator
        .issuer
        .as_ref()
        .is_none_or(|issuer| issuer.external_signer().is_some())
    {
        return Ok(Vec::new());
    }

    let secrets = context.resource("", "secrets")?;
    let accounts = context.resource("", "serviceaccounts")?;

    let indexed = secrets.clone();
    let by_account = Index::new(secrets.clone(), move |secret| {
        (field(&indexed, secret, "type") == SECRET_TYPE).then(|| field(&indexed, secret, ACCOUNT_NAME).to_owned())
    });

    let queue = Queue::new("serviceaccount_tokens_secret");
    let watched = secrets.clone();
    queue.watch(&secrets, move |change| secret_key(&watched, change));
    queue.watch_related(&accounts, move |change| abandoned_secrets(&by_account, change).unwrap_or_default());

    // Upstream's token controller has no service account: it uses kube-controller-manager's own credentials.
    let client = context.client_as(User {
        name: "system:kube-controller-manager".to_owned(),
        ..User::loopback()
    });
    let client = client.with_workers(UPSTREAM_WORKERS);
    let ca = CaFile::load(&app)?;
    Ok(vec![Runner::new(queue, TokenController { app, client, secrets, accounts, ca })])
}

fn abandoned_secrets(by_account: &Index, change: Change<'_>) -> Option<Vec<String>> {
    let account = change.deleted()?;
    let secrets = by_account.get(account.namespace(), account.name()).ok()?;
    Some(secrets.iter().map(|secret| secret.key().to_owned()).collect())
}

/// The key of a deleted Secret includes its account, because the Secret can no longer be read.
fn secret_key(secrets: &Resource, change: Change<'_>) -> Option<String> {
    let secret = change.object().filter(|secret| field(secrets, secret, "type") == SECRET_TYPE)?;
    if change.after.is_some() {
        return change.key();
    }
    Some([secret.key(), field(secrets, secret, ACCOUNT_NAME), field(secrets, secret, ACCOUNT_UID)].join("/"))
}

fn field<'a>(secrets: &Resource, secret: &'a Object, name: &str) -> &'a str {
    secrets.field_index(name).map_or("", |index| secret.field(index))
}

impl Controller for TokenController {
    /// The key is `<namespace>/<secret>`, or `<namespace>/<deleted secret>/<account>/<account's UID>`.
    async fn reconcile(&self, key: &str) -> Outcome {
        let parts: Vec<&str> = key.splitn(4, '/').collect();
        match parts[..] {
            [namespace, secret] => self.sync_secret(namespace, secret).await?,
            [namespace, secret, account, uid] => {
                let account = Reference { name: account.to_owned(), uid: uid.to_owned() };
                self.remove_reference(namespace, secret, &account).await?;
            }
            _ => return Err(ControllerError::Internal(format!("malformed key {key:?}"))),
        }
        Ok(Action::Done)
    }

    async fn follow(&self, queue: &Queue) {
        if let Some(ca) = &self.ca {
            ca.follow(queue).await;
        }
    }
}

impl TokenController {
    /// Upstream: `syncSecret`.
    async fn sync_secret(&self, namespace: &str, name: &str) -> Result<(), ControllerError> {
        let secret = self.secrets.read(namespace, name, caches::deadline()).await?;
        let Some(secret) = secret.map(|secret| secret.value()).filter(is_token_secret) else {
            return Ok(());
        };
        let path = path_of("secrets", &secret);

        let reference = account_of(&secret);
        // kube-controller-manager cannot request such a name, and keeps the Secret.
        if !validate_path_segment_name(&reference.name).is_empty() {
            return Ok(());
        }

        if self.account(namespace, &reference)?.is_none() {
            // The account may exist but not be in the cache yet.
            caches::catch_up(&self.app).await?;
        }

        match self.account(namespace, &reference)? {
            Some(account) => self.populate(&path, secret, &account).await,
            None if object_meta(&secret).deletion_timestamp().is_some() => Ok(()),
            None => Ok(requests::delete(&self.client, &path, &secret).await?),
        }
    }

    /// Upstream: `generateTokenIfNeeded`.
    async fn populate(&self, path: &str, mut secret: Value, account: &Value) -> Result<(), ControllerError> {
        let account = object_meta(account);
        let account = Reference {
            name: account.name().to_owned(),
            uid: account.uid().to_owned(),
        };

        let entries = self.missing_entries(Secret::of(&secret), &account)?;
        if entries.is_empty() {
            return Ok(());
        }

        for (key, content) in entries {
            Secret::of_mut(&mut secret).data_mut().insert(key, STANDARD.encode(content));
        }
        object_meta_mut(&mut secret).annotations_mut().insert(ACCOUNT_UID, account.uid);
        self.client.put(path, &secret).await?;
        Ok(())
    }

    fn missing_entries(
        &self,
        secret: &Secret,
        account: &Reference,
    ) -> Result<Vec<(&'static str, String)>, ControllerError> {
        let meta = secret.metadata();
        let stored = |key: &str| secret.data().raw()[key].as_str().unwrap_or_default();
        let mut entries = Vec::new();

        if stored("token").is_empty() {
            let issuer = self.app.authenticator.issuer.as_ref();
            let token = issuer.and_then(|issuer| issuer.secret_token(meta.namespace(), account, meta.name()));
            entries.push(("token", token.ok_or(ControllerError::TokenSigning)?));
        } else if secret.immutable() == Some(true) {
            return Ok(entries);
        }

        if stored("namespace").is_empty() {
            entries.push(("namespace", meta.namespace().to_owned()));
        }

        if let Some(ca) = self.ca.as_ref().map(CaFile::content).transpose()?
            && stored("ca.crt") != STANDARD.encode(&*ca)
        {
            entries.push(("ca.crt", ca.to_string()));
        }
        Ok(entries)
    }

    /// Removes a deleted Secret from the list in its account. Upstream: `removeSecretReference`.
    async fn remove_reference(&self, namespace: &str, secret: &str, of: &Reference) -> Result<(), ControllerError> {
        let Some(mut account) = self.account(namespace, of)? else {
            return Ok(());
        };

        let listed = ServiceAccount::of(&account).secrets();
        let others: Vec<Value> = listed
            .iter()
            .filter(|other| other.name() != secret)
            .map(ToValue::to_value)
            .collect();

        if others.len() < listed.len() {
            ServiceAccount::of_mut(&mut account).secrets_mut().set(others);
            self.client.put(&path_of("serviceaccounts", &account), &account).await?;
        }
        Ok(())
    }

    /// Returns the referenced account, or `None` if it is absent or was recreated with another UID.
    fn account(&self, namespace: &str, reference: &Reference) -> Result<Option<Value>, ControllerError> {
        let account = caches::get(&self.accounts, namespace, &reference.name)?.map(|account| account.value());
        Ok(account.filter(|account| reference.uid.is_empty() || reference.uid == object_meta(account).uid()))
    }
}

fn path_of(plural: &str, object: &Value) -> String {
    let meta = object_meta(object);
    format!("/api/v1/namespaces/{}/{plural}/{}", escape_segment(meta.namespace()), escape_segment(meta.name()))
}

fn account_of(secret: &Value) -> Reference {
    let annotation = |name: &str| object_meta(secret).annotations().get(name).unwrap_or_default().to_owned();
    Reference { name: annotation(ACCOUNT_NAME), uid: annotation(ACCOUNT_UID) }
}

fn is_token_secret(secret: &Value) -> bool {
    Secret::of(secret).r#type() == SECRET_TYPE
}
