//! Reads the current context's server, CA and credentials from a kubeconfig.

use std::path::Path;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, bail};
use base64::Engine as _;
use http::HeaderValue;
use kuorum_schema::Value;
use rustls::client::Resumption;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};

/// The server's address, TLS configuration and credentials.
#[derive(Clone)]
pub struct Target {
    /// `127.0.0.1:6443`
    pub authority: String,
    pub server_name: ServerName<'static>,
    pub tls: Arc<ClientConfig>,
    roots: Arc<RootCertStore>,
    /// `Bearer …`, if the user has a token.
    pub authorization: Option<HeaderValue>,
}

/// A client certificate's chain and key.
pub type Identity = (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>);

impl Target {
    /// Returns the same server for another user.
    pub fn with_identity(&self, identity: Identity) -> Result<Target> {
        let tls = Arc::new(tls_config(self.roots.clone(), Some(identity))?);
        Ok(Target { tls, authorization: None, ..self.clone() })
    }

    /// Returns the same server for the user of a bearer token.
    pub fn with_token(&self, token: &str) -> Result<Target> {
        let tls = Arc::new(tls_config(self.roots.clone(), None)?);
        Ok(Target { tls, authorization: Some(bearer(token)?), ..self.clone() })
    }
}

/// Returns the target of the file's current context.
pub fn read(path: &Path) -> Result<Target> {
    let text = std::fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let config = kuorum_schema::yaml::to_json(&text)
        .map_err(|e| anyhow!("{}: {e}", path.display()))?
        .value;
    let base = path.parent().unwrap_or(Path::new("."));
    let context = named_entry(&config, "contexts", config["current-context"].as_str().unwrap_or_default(), "context")?;
    let cluster = named_entry(&config, "clusters", context["cluster"].as_str().unwrap_or_default(), "cluster")?;
    let user = named_entry(&config, "users", context["user"].as_str().unwrap_or_default(), "user")?;

    let server = cluster["server"].as_str().ok_or_else(|| anyhow!("the cluster has no server"))?;
    let uri: http::Uri = server.parse().with_context(|| format!("server {server:?}"))?;
    if uri.scheme_str() != Some("https") {
        bail!("server {server:?}: only https is supported");
    }

    let host = uri
        .host()
        .ok_or_else(|| anyhow!("server {server:?} has no host"))?
        .trim_matches(['[', ']'])
        .to_owned();
    let authority = match uri.port_u16() {
        Some(_) => uri.authority().map(ToString::to_string).unwrap_or_default(),
        None => format!("{host}:443"),
    };

    let mut roots = RootCertStore::empty();
    if let Some(pem) = read_pem(cluster, "certificate-authority", base)? {
        for cert in CertificateDer::pem_slice_iter(&pem) {
            roots.add(cert?)?;
        }
    }

    let identity = match (read_pem(user, "client-certificate", base)?, read_pem(user, "client-key", base)?) {
        (Some(cert), Some(key)) => {
            let chain = CertificateDer::pem_slice_iter(&cert).collect::<Result<Vec<_>, _>>()?;
            Some((chain, PrivateKeyDer::from_pem_slice(&key)?))
        }
        _ => None,
    };

    let roots = Arc::new(roots);
    let tls = tls_config(roots.clone(), identity)?;
    let authorization = user["token"].as_str().map(bearer).transpose()?;
    Ok(Target {
        authority,
        server_name: ServerName::try_from(host)?,
        tls: Arc::new(tls),
        roots,
        authorization,
    })
}

fn bearer(token: &str) -> Result<HeaderValue> {
    let mut value = HeaderValue::from_bytes(format!("Bearer {token}").as_bytes())?;
    value.set_sensitive(true);
    Ok(value)
}

fn tls_config(roots: Arc<RootCertStore>, identity: Option<Identity>) -> Result<ClientConfig> {
    let builder = ClientConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_root_certificates(roots);
    let mut tls = match identity {
        Some((chain, key)) => builder.with_client_auth_cert(chain, key)?,
        None => builder.with_no_client_auth(),
    };
    tls.alpn_protocols = vec![b"h2".to_vec()];

    // client-go has no session cache.
    tls.resumption = Resumption::disabled();
    Ok(tls)
}

fn named_entry<'a>(config: &'a Value, list: &str, name: &str, inner: &str) -> Result<&'a Value> {
    config[list]
        .as_array()
        .and_then(|entries| entries.iter().find(|e| e["name"] == name))
        .map(|e| &e[inner])
        .ok_or_else(|| anyhow!("no entry {name:?} in {list}"))
}

/// Reads `<key>-data` (Base64), or the file named by `<key>` relative to the kubeconfig.
fn read_pem(entry: &Value, key: &str, base: &Path) -> Result<Option<Vec<u8>>> {
    if let Some(data) = entry[format!("{key}-data")].as_str() {
        return Ok(Some(
            base64::engine::general_purpose::STANDARD
                .decode(data)
                .with_context(|| format!("{key}-data"))?,
        ));
    }

    match entry[key].as_str() {
        Some(file) => {
            let path = base.join(file);
            Ok(Some(std::fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?))
        }
        None => Ok(None),
    }
}
