//! Builds the authenticators from the configuration and keeps them up to date.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use futures_util::future::{join_all, try_join_all};
use kuorum_apiserver_options::Config;
use kuorum_auth::authn::bootstrap::BootstrapAuthenticator;
use kuorum_auth::authn::objects::Objects;
use kuorum_auth::authn::oidc::{self, Oidc};
use kuorum_auth::authn::service_account::external::{ExternalSigner, SignerError};
use kuorum_auth::authn::service_account::keys::Keys;
use kuorum_auth::authn::service_account::{Issuer, LegacyTokenUse, Verifier};
use kuorum_auth::authn::static_tokens::{StaticTokens, TokenFileError};
use kuorum_auth::authn::tokens::TokenChain;
use kuorum_auth::authn::webhook_tokens::{self, WebhookTokens};
use kuorum_auth::jwt::{KeyError, PublicKey, SigningKey, keys_in_pem, public_keys_in_pem};
use kuorum_cache::Cache;
use kuorum_platform::reloading::{Contents, ReloadError};
use kuorum_schema::features::{Features, Gate, Release};
use kuorum_schema::text::to_utf8_bytes;
use kuorum_tls::{LoadError, RevocationFile};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::auth_metrics::record_reload;
use super::configuration::AuthenticationFile;
use super::revocation::Revocations;
use super::{Anonymous, Authenticator, FrontProxy, RequestHeaderNames, client_cas};
use crate::tls::{ClientCa, TlsError};

/// A failure to build the authenticators.
#[derive(Debug, thiserror::Error)]
pub enum SetupError {
    #[error(transparent)]
    Tokens(#[from] TokenFileError),
    #[error("--{flag}: cannot read {path}: {source}")]
    Unreadable { flag: &'static str, path: String, source: std::io::Error },
    #[error("--{flag}: {path}: {source}")]
    Key { flag: &'static str, path: String, source: KeyError },
    #[error("--requestheader-client-ca-file: {0}")]
    FrontProxy(TlsError),
    #[error("--client-ca-crl-file: {0}")]
    Revocations(LoadError),
    #[error(transparent)]
    SharedCa(TlsError),
    #[error("--authentication-config: {0}")]
    Configuration(oidc::ConfigError),
    #[error("--oidc-issuer-url: {0}")]
    Oidc(oidc::ConfigError),
    #[error("--service-account-signing-endpoint: {0}")]
    Signer(#[from] SignerError),
    #[error(
        "service-account-max-token-expiration cannot be set longer than the token expiration supported by service-account-signing-endpoint: {requested}s > {max}s"
    )]
    Expiration { requested: u64, max: i64 },
    #[error("--authentication-token-webhook-config-file: {0}")]
    Webhook(#[from] webhook_tokens::SetupError),
}

/// The capacity of the channel of legacy token uses waiting to be recorded.
const LEGACY_USES_MAX: usize = 64;

/// The authenticators, and the channel on which they report legacy token uses to a controller.
pub struct AuthenticationSetup {
    pub authenticator: Authenticator,
    pub legacy_uses: mpsc::Receiver<LegacyTokenUse>,
}

/// Returns the API audiences: `--api-audiences`, or else the service account issuers.
pub fn audiences(config: &Config) -> &[String] {
    if config.api_audiences.is_empty() {
        &config.service_account_issuer
    } else {
        &config.api_audiences
    }
}

/// Builds the authenticators, reading all files that the configuration names.
pub fn authenticators(
    config: &Config,
    cache: &Cache,
    client_ca: Arc<ClientCa>,
) -> Result<AuthenticationSetup, SetupError> {
    let flags = &config.authentication;
    let objects = Arc::new(Objects::new(cache.clone()));
    let signing = match &config.service_account_signing_key_file {
        Some(path) => Some(signing_key(path)?),
        None => None,
    };

    let keys = verifying_keys(config, signing.as_ref())?;
    let has_tokens = !keys.is_empty() || flags.service_account_signing_endpoint.is_some();
    let keys = Arc::new(Keys::fixed(keys));
    let (uses, legacy_uses) = mpsc::channel(LEGACY_USES_MAX);
    let service_accounts = has_tokens.then(|| Verifier {
        issuers: config.service_account_issuer.clone(),
        keys: keys.clone(),
        signer: None,
        audiences: audiences(config).to_vec(),
        lookup: flags.service_account_lookup,
        objects: objects.clone(),
        legacy_uses: Some(uses),
    });

    let webhook = match &flags.authentication_token_webhook_config_file {
        Some(path) => Some(WebhookTokens::load(
            path,
            &flags.authentication_token_webhook_version,
            flags.authentication_token_webhook_cache_ttl,
        )?),
        None => None,
    };

    let (file, issuers) = match &flags.authentication_config {
        Some(path) => {
            let (file, issuers) = AuthenticationFile::load(config, path).map_err(SetupError::Configuration)?;
            (Some(file), issuers)
        }
        None => (None, issuer_of_flags(config)?.into_iter().collect()),
    };
    let anonymous = match file.as_ref().and_then(|file| file.anonymous.clone()) {
        Some(spec) => Anonymous::new(spec.enabled, spec.paths),
        None => Anonymous::new(config.serves_anonymous(), Vec::new()),
    };

    let features = config.features(config.emulated_version.unwrap_or(Release::LATEST));
    let list = RevocationFile::select(flags.client_ca_crl_file.as_deref(), config.client_ca_file.as_deref());
    let revocations = list.map(Revocations::load).transpose();
    let authenticator = Authenticator {
        client_ca: Some(client_ca),
        reads_certificate_uids: features.enabled(Gate::AllowParsingUserUIDFromCertAuth),
        front_proxy: front_proxy(config, features)?,
        revocations: revocations.map_err(SetupError::Revocations)?,
        tokens: TokenChain {
            audiences: audiences(config).to_vec(),
            static_tokens: config
                .token_auth_file
                .as_deref()
                .map(StaticTokens::load)
                .transpose()?
                .unwrap_or_default(),
            service_accounts,
            bootstrap: flags
                .enable_bootstrap_token_auth
                .then(|| BootstrapAuthenticator { objects: objects.clone() }),
            oidc: ArcSwap::from_pointee(issuers),
            webhook,
            objects,
            cache: Default::default(),
        },
        anonymous,
        file,
        issuer: signing.and_then(|key| Some(Issuer::new(config.service_account_issuer.first()?.clone(), key))),
        service_account_keys: keys,
        metrics: Default::default(),
        rejections: Default::default(),
    };
    client_cas::validate(&authenticator).map_err(SetupError::SharedCa)?;
    Ok(AuthenticationSetup { authenticator, legacy_uses })
}

/// Configures the external signer of `--service-account-signing-endpoint`, if set. The signer need not be running yet.
pub fn use_signer(config: &Config, authenticator: &mut Authenticator) {
    let socket = &config.authentication.service_account_signing_endpoint;
    let (Some(socket), Some(name)) = (socket, config.service_account_issuer.first()) else {
        return;
    };

    let channel = kuorum_outbound::unix::channel(socket);
    let signer = Arc::new(ExternalSigner::new(channel, authenticator.service_account_keys.clone()));
    if let Some(verifier) = &mut authenticator.tokens.service_accounts {
        verifier.signer = Some(signer.clone());
    }
    authenticator.issuer = Some(Issuer::external(name.clone(), signer));
}

/// Waits for the external signer, if there is one. Fails if its responses are invalid or contradict the flags.
pub async fn connect_signer(config: &Config, authenticator: &Authenticator) -> Result<(), SetupError> {
    let Some(signer) = authenticator.issuer.as_ref().and_then(Issuer::external_signer) else {
        return Ok(());
    };

    let requested = config.authentication.service_account_max_token_expiration.as_secs();
    let max = signer.connect().await?;
    if i64::try_from(requested).is_ok_and(|requested| requested > max) {
        return Err(SetupError::Expiration { requested, max });
    }
    Ok(())
}

fn read(flag: &'static str, path: &Path) -> Result<Vec<u8>, SetupError> {
    let read = std::fs::read(path);
    let read = read.map_err(|source| SetupError::Unreadable { flag, path: path.display().to_string(), source })?;
    Ok(to_utf8_bytes(&read).into_owned())
}

fn signing_key(path: &Path) -> Result<SigningKey, SetupError> {
    let flag = "service-account-signing-key-file";
    let pem = read(flag, path)?;
    SigningKey::from_pem(&pem).map_err(|source| SetupError::Key { flag, path: path.display().to_string(), source })
}

/// Returns the deduplicated keys of `--service-account-key-file`, or else the signing key and the public keys in its
/// file, which `kuorum pki replace` puts there.
fn verifying_keys(config: &Config, signing: Option<&SigningKey>) -> Result<Vec<PublicKey>, SetupError> {
    let flag = "service-account-key-file";
    let files = &config.service_account_key_file;
    let mut keys: Vec<PublicKey> = Vec::new();
    for path in files {
        let pem = read(flag, path)?;
        let parsed = keys_in_pem(&pem);
        let path = path.display().to_string();
        for key in parsed.map_err(|source| SetupError::Key { flag, path, source })? {
            if keys.iter().all(|k| k.id() != key.id()) {
                keys.push(key);
            }
        }
    }

    if let ([], Some(signing), Some(path)) = (&files[..], signing, &config.service_account_signing_key_file) {
        let others = public_keys_in_pem(&read("service-account-signing-key-file", path)?);
        keys.push(signing.public().clone());
        keys.extend(others.into_iter().filter(|key| key.id() != signing.public().id()));
    }
    Ok(keys)
}

fn front_proxy(config: &Config, features: Features) -> Result<Option<FrontProxy>, SetupError> {
    let flags = &config.authentication;
    let Some(ca) = &flags.requestheader_client_ca_file else {
        return Ok(None);
    };

    let names = RequestHeaderNames {
        user: flags.requestheader_username_headers.clone(),
        uid: flags.uid_headers(features).to_vec(),
        group: flags.requestheader_group_headers.clone(),
        extra_prefix: flags.requestheader_extra_headers_prefix.clone(),
    };
    Ok(Some(FrontProxy {
        ca: Arc::new(ClientCa::load(Some(ca)).map_err(SetupError::FrontProxy)?),
        allowed_names: flags.requestheader_allowed_names.clone(),
        names: names.lowercased(),
    }))
}

/// Returns the issuer of the `--oidc-*` flags, if they name one.
fn issuer_of_flags(config: &Config) -> Result<Option<Arc<Oidc>>, SetupError> {
    let flags = &config.authentication;
    if flags.oidc_issuer_url.is_empty() {
        return Ok(None);
    }

    let ca = match &flags.oidc_ca_file {
        Some(path) => Some(String::from_utf8_lossy(&read("oidc-ca-file", path)?).into_owned()),
        None => None,
    };

    let spec = oidc::Flags {
        issuer_url: flags.oidc_issuer_url.clone(),
        client_id: flags.oidc_client_id.clone(),
        certificate_authority: ca,
        username_claim: flags.oidc_username_claim.clone(),
        username_prefix: flags.oidc_username_prefix.clone(),
        groups_claim: flags.oidc_groups_claim.clone(),
        groups_prefix: flags.oidc_groups_prefix.clone(),
        required_claims: flags.required_claims().map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
        signing_algorithms: flags.oidc_signing_algs.clone(),
    };
    let issuer = spec.spec().and_then(Oidc::new).map_err(SetupError::Oidc)?;
    Ok(Some(Arc::new(issuer)))
}

/// Fetches the issuers' keys and reloads the configuration file whenever it changes. As in kube-apiserver, the previous
/// configuration stays in effect until all issuers of the new one have their keys.
pub async fn run_reload_loop(config: &Config, authenticator: &Authenticator) {
    let first = authenticator.tokens.oidc.load_full();
    let replaced = &CancellationToken::new();
    let initialize = replaced.run_until_cancelled(join_all(first.iter().map(|issuer| issuer.initialize())));

    let reload = async {
        let Some(file) = &authenticator.file else { return };
        let apply = |contents: Contents| async move {
            let issuers = file.reload(config, contents.single()?).map_err(ReloadError::invalid)?;
            try_join_all(issuers.iter().map(|issuer| issuer.discover()))
                .await
                .map_err(ReloadError::Transient)?;
            authenticator.tokens.oidc.store(Arc::new(issuers));
            authenticator.tokens.cache.clear();
            replaced.cancel();
            Ok(())
        };

        file.watched
            .watch(|contents| apply(contents).map(|result| record_reload("authentication", result)))
            .await;
    };
    tokio::join!(initialize, reload);
}
