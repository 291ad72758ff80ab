//! The CA bundle and client certificate of an outbound client.

use std::sync::Arc;

use kuorum_certificates::ciphers::Protocols;
use kuorum_certificates::{Identity, Roots};
use kuorum_platform::reloading::Reloading;
use kuorum_tls::{KeyPair, LoadError, Pem, load_server_ca};
use rustls::ClientConfig;

/// An error creating a client.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    #[error(transparent)]
    Load(#[from] LoadError),
    #[error("server {0}")]
    BadServer(String),
    #[error("credentials contain characters that are invalid in an HTTP header")]
    BadCredentials,
    #[error(transparent)]
    Tls(#[from] rustls::Error),
}

/// The CAs and the client certificate, which follow their files.
#[derive(Clone)]
pub struct TrustSource {
    roots: Option<Reloading<Roots>>,
    identity: Option<Reloading<Identity>>,
}

impl TrustSource {
    /// Without roots, server certificates are not verified.
    pub fn fixed(roots: Option<Arc<Roots>>) -> Self {
        TrustSource { roots: roots.map(Reloading::fixed), identity: None }
    }

    /// Trusts `ca`, or else the system's CAs.
    pub fn verifying(ca: Option<&Pem>) -> Result<Self, LoadError> {
        match ca {
            Some(ca) => Ok(TrustSource { roots: Some(load_server_ca(ca)?), identity: None }),
            None => Ok(Self::fixed(Some(Roots::system()))),
        }
    }

    pub fn presenting(self, pair: Option<&KeyPair>) -> Result<Self, LoadError> {
        Ok(TrustSource { identity: pair.map(KeyPair::load).transpose()?, ..self })
    }

    pub fn current(&self) -> Trust {
        let identity = self.identity.as_ref().map(|identity| Identity::clone(&identity.current()));
        Trust { roots: self.roots.as_ref().map(Reloading::current), identity }
    }
}

/// The CAs and the client certificate at one time.
#[derive(Debug)]
pub struct Trust {
    pub roots: Option<Arc<Roots>>,
    pub identity: Option<Identity>,
}

impl Trust {
    /// Whether nothing was reloaded between the two.
    pub fn is_same(&self, other: &Trust) -> bool {
        self.roots.as_ref().map(Arc::as_ptr) == other.roots.as_ref().map(Arc::as_ptr)
            && self.identity.as_ref().map(Arc::as_ptr) == other.identity.as_ref().map(Arc::as_ptr)
    }

    pub fn client_config(&self) -> Result<ClientConfig, rustls::Error> {
        kuorum_tls::client_config(&Protocols::default(), self.roots.clone(), self.identity.clone())
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use kuorum_test_support::wait::until_true;

    use super::*;

    #[tokio::test]
    async fn rotated_files_are_reloaded_and_a_further_client_does_not_read_them() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let write = || {
            let certified = rcgen::generate_simple_self_signed(vec!["a".to_owned()]).unwrap();
            fs::write(&file, certified.cert.pem() + &certified.signing_key.serialize_pem()).unwrap();
            certified.cert.der().clone()
        };
        let pair = KeyPair::from_files(file.path(), file.path());
        let load = || TrustSource::verifying(Some(&pair.certificate))?.presenting(Some(&pair));
        assert!(matches!(load(), Err(LoadError::Ca { .. })));

        write();
        let source = load().unwrap();
        let new = write();
        until_true("the new certificate and CA", async || {
            let trust = source.current();
            trust.identity.unwrap().cert[0] == new && trust.roots.unwrap().certificates().eq([&new[..]])
        })
        .await;

        fs::remove_file(&file).unwrap();
        assert!(load().unwrap().current().is_same(&source.current()));
    }
}
