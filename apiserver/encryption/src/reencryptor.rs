//! Decrypts and encrypts the values of a cluster that is imported or exported.
//!
//! Equal input gives equal output, because members that are restored separately must have identical states. Nonces are
//! synthetic, and a KMS provider reuses a DEK source that the input already has.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::config::{Config, ConfigError};
use crate::error::TransformError;
use crate::keyring::Keyring;
use crate::kms::{DataKey, Envelope, Kms};
use crate::transformers::{ENCRYPTED_PREFIX, Provider, Transformers};

const KMS_V1_PREFIX: &[u8] = b"k8s:enc:kms:v1:";

/// Why a value was not decrypted or encrypted.
#[derive(Debug, thiserror::Error)]
pub enum ReencryptError {
    /// The fault is in this value, or its key is missing.
    #[error("{0}")]
    Value(String),
    /// The value may be intact, so it must not be skipped.
    #[error("{0}. Try again once the KMS plugin is available")]
    PluginUnavailable(#[source] TransformError),
    #[error(
        "its KMS provider has encrypted nothing in the source, so each member would encrypt with a different key. \
         Convert the source once with `kuorum ctl snapshot import`, and restore every member from that file"
    )]
    NotReproducible,
}

/// One EncryptionConfiguration, or none. The methods block while a KMS plugin is called. As in
/// [`Encryption`](crate::Encryption), `prefix` is a resource's store prefix, and `key` is the authenticated data.
pub struct Reencryptor {
    configured: Option<(Transformers, Handle)>,
    /// The DEK sources for values that have none of their own, by the provider's prefix.
    adopted: HashMap<String, DataKey>,
    /// Why DEK sources cannot be decrypted, by [`Envelope::id`].
    lost: Mutex<HashMap<[u8; 32], String>>,
    must_be_reproducible: bool,
}

impl Reencryptor {
    /// Returns a reencryptor without keys, for which every encrypted value is unreadable.
    pub fn without_keys() -> Self {
        Reencryptor {
            configured: None,
            adopted: HashMap::new(),
            lost: Mutex::default(),
            must_be_reproducible: false,
        }
    }

    /// Loads a configuration. Its KMS plugins are called on the current runtime, and only when a value needs them.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        let config = Config::parse(&crate::encryption::read(path)?)?;
        let configured = Some((Transformers::new(config, &Arc::default(), &Default::default()), Handle::current()));
        Ok(Reencryptor { configured, ..Self::without_keys() })
    }

    /// Names the provider and key that encrypt a resource, or `None` if no rule covers it.
    pub fn provider(&self, prefix: &str) -> Option<String> {
        self.configured.as_ref()?.0.provider(prefix)
    }

    pub fn keyring(&self) -> Keyring {
        self.configured
            .as_ref()
            .map(|(transformers, _)| transformers.keyring.clone())
            .unwrap_or_default()
    }

    /// Makes [`Reencryptor::encrypt`] fail instead of generating a random DEK source.
    pub fn require_reproducible(&mut self) {
        self.must_be_reproducible = true;
    }

    /// Returns whether a KMS provider encrypts the resource, and has not adopted a DEK source yet.
    pub fn needs_dek_source(&self, prefix: &str) -> bool {
        self.write_kms(prefix)
            .is_some_and(|kms| !self.adopted.contains_key(&kms.prefix()))
    }

    /// Adopts the DEK source of a value, if the resource's write provider has encrypted it.
    pub fn adopt_dek_source(&mut self, prefix: &str, stored: &Bytes) -> Result<(), ReencryptError> {
        let Some(kms) = self.write_kms(prefix) else { return Ok(()) };
        match self.data_key(&kms, stored) {
            Ok(data_key) => self.adopted.extend(data_key.map(|data_key| (kms.prefix(), data_key))),
            // The value is reported when it is converted.
            Err(ReencryptError::Value(_)) => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    /// Returns the plaintext of a stored value, which may be the value itself.
    pub fn decrypt(&self, prefix: &str, key: &[u8], stored: &Bytes) -> Result<Bytes, ReencryptError> {
        let is_encrypted = stored.starts_with(ENCRYPTED_PREFIX);
        let unreadable = |cause: &str| ReencryptError::Value(format!("it is {}{cause}", describe(stored)));
        if stored.starts_with(KMS_V1_PREFIX) {
            return Err(unreadable(", but KMS v1 is not supported: have kube-apiserver rewrite it with KMS v2"));
        }

        let (transformers, providers) = match (&self.configured, self.providers(prefix)) {
            (Some((transformers, _)), Some(providers)) => (transformers, providers),
            _ if !is_encrypted => return Ok(stored.clone()),
            (None, _) => return Err(unreadable(": give the cluster's keys with --encryption-provider-config")),
            (Some(_), None) => {
                return Err(unreadable(", but --encryption-provider-config has no rule for its resource"));
            }
        };

        let failed = |error: TransformError| unreadable(&format!(", and cannot be decrypted: {error}"));
        for provider in providers.iter() {
            if let Provider::Kms { prefix, kms } = provider
                && let Some(data_key) = self.data_key(kms, stored)?
            {
                return data_key
                    .decrypt(&stored.slice(prefix.len()..), key)
                    .map(Bytes::from)
                    .map_err(failed);
            }
        }

        match transformers.decrypt(prefix, key, stored) {
            Ok((plaintext, _)) => Ok(plaintext.map_or_else(|| stored.clone(), Bytes::from)),
            Err(error) if is_encrypted => Err(failed(error)),
            Err(_) => Err(unreadable(", but its rule in --encryption-provider-config lacks the provider identity")),
        }
    }

    /// Encrypts with the resource's write provider, if it has one. `previous` is the value as it was stored before.
    pub fn encrypt(
        &self,
        prefix: &str,
        key: &[u8],
        plaintext: Bytes,
        previous: &Bytes,
    ) -> Result<Bytes, ReencryptError> {
        let providers = self.providers(prefix).unwrap_or_default();
        let mut out = Vec::new();
        let encrypted = match providers.first() {
            None | Some(Provider::Identity) => return Ok(plaintext),
            Some(Provider::Keys { keys, .. }) => {
                let first = keys
                    .first()
                    .ok_or_else(|| ReencryptError::Value(TransformError::NoKeys.to_string()))?;
                out.extend_from_slice(first.prefix.as_bytes());

                let nonce = first.nonce_key.derive(&plaintext, key);
                first
                    .cipher
                    .encrypt_with(&nonce, &plaintext, key, &mut out)
                    .map_err(TransformError::Cipher)
            }
            Some(Provider::Kms { prefix, kms }) => {
                out.extend_from_slice(prefix.as_bytes());
                let data_key = self.data_key(kms, previous)?.or_else(|| self.adopted.get(prefix).cloned());
                data_key
                    .map_or_else(|| self.new_data_key(kms), Ok)?
                    .encrypt(&plaintext, key, &mut out)
            }
        };

        encrypted
            .map(|()| out.into())
            .map_err(|error| ReencryptError::Value(error.to_string()))
    }

    fn providers(&self, prefix: &str) -> Option<Arc<Vec<Provider>>> {
        self.configured.as_ref()?.0.providers(prefix)
    }

    fn write_kms(&self, prefix: &str) -> Option<Arc<Kms>> {
        match self.providers(prefix)?.first()? {
            Provider::Kms { kms, .. } => Some(kms.clone()),
            _ => None,
        }
    }

    /// Returns the DEK source of a value, or `None` if `kms` has not encrypted it.
    fn data_key(&self, kms: &Kms, stored: &Bytes) -> Result<Option<DataKey>, ReencryptError> {
        let (Some((_, runtime)), Some(envelope)) = (&self.configured, stored.strip_prefix(kms.prefix().as_bytes()))
        else {
            return Ok(None);
        };

        let unreadable = |error: &str| {
            ReencryptError::Value(format!("it is {}, and its DEK cannot be decrypted: {error}", describe(stored)))
        };
        let (envelope, _) =
            Envelope::decode(&stored.slice_ref(envelope)).map_err(|error| unreadable(&error.to_string()))?;
        let id = envelope.id();
        if let Some(error) = self.lost.lock().get(&id) {
            return Err(unreadable(error));
        }
        if let Ok(data_key) = runtime.block_on(kms.data_key(envelope.clone())) {
            return Ok(Some(data_key));
        }

        // The key counts as lost only if a healthy plugin refuses it again.
        runtime.block_on(kms.poll()).map_err(ReencryptError::PluginUnavailable)?;
        match runtime.block_on(kms.data_key(envelope)) {
            Ok(data_key) => Ok(Some(data_key)),
            Err(error) if error.is_transient => Err(ReencryptError::PluginUnavailable(error.into())),
            Err(error) => Err(unreadable(self.lost.lock().entry(id).or_insert(error.message).as_str())),
        }
    }

    fn new_data_key(&self, kms: &Kms) -> Result<DataKey, ReencryptError> {
        if self.must_be_reproducible {
            return Err(ReencryptError::NotReproducible);
        }

        if let (None, Some((_, runtime))) = (kms.current_data_key(), &self.configured) {
            runtime.block_on(kms.poll()).map_err(ReencryptError::PluginUnavailable)?;
        }
        kms.current_data_key()
            .ok_or(ReencryptError::PluginUnavailable(TransformError::NoSeed))
    }
}

/// Names the provider and key of a value from its prefix, such as `k8s:enc:aescbc:v1:key1:`.
pub fn describe(stored: &[u8]) -> String {
    /// Bounds what is quoted of a damaged value.
    const PREFIX_LEN_MAX: usize = 128;

    let Some(rest) = stored.strip_prefix(ENCRYPTED_PREFIX) else {
        return "not encrypted".to_owned();
    };

    match rest[..rest.len().min(PREFIX_LEN_MAX)]
        .splitn(4, |byte| *byte == b':')
        .collect::<Vec<_>>()[..]
    {
        [provider, _, name, _] => format!("encrypted ({} \"{}\")", provider.escape_ascii(), name.escape_ascii()),
        _ => "encrypted".to_owned(),
    }
}
