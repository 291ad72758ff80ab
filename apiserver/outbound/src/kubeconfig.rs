//! Parses the parts of a kubeconfig that a server needs: the cluster and user of the current context.

mod shape;
mod validation;

use std::path::{Path, PathBuf};

use anyhow::{Context, bail};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_certificates::Identity;
use kuorum_platform::reloading::Reloading;
use kuorum_schema::configuration;
use kuorum_schema::messages::with_causes;
use kuorum_schema::text::{decode_base64, to_utf8_bytes};
use kuorum_schema::{Value, json};
use kuorum_tls::{KeyPair, Pem};

use super::exec::ExecConfig;
use super::token_file::TokenFile;

/// The name of the cluster extension that is passed to exec plugins.
const EXEC_EXTENSION: &str = "client.authentication.k8s.io/exec";

/// An error loading a kubeconfig.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    #[error("cannot read {}: {source}", path.display())]
    Unreadable { path: PathBuf, source: std::io::Error },
    #[error("kubeconfig {}: {}", path.display(), with_causes(source))]
    Invalid { path: PathBuf, source: anyhow::Error },
}

/// The address, TLS settings and credentials for one server.
#[derive(Clone, Debug, Default)]
pub struct Kubeconfig {
    /// `https://host:port/path`
    pub server: String,
    /// Overrides the name that the server's certificate is verified against.
    pub tls_server_name: Option<String>,
    /// If unset, the system's CAs are trusted.
    pub certificate_authority: Option<Pem>,
    pub insecure_skip_tls_verify: bool,
    /// `http://`, `https://` or `socks5://`. If unset, the proxies from the environment apply.
    pub proxy_url: Option<String>,
    pub client_certificate: Option<KeyPair>,
    pub token: Option<Token>,
    /// User and password.
    pub basic: Option<(String, String)>,
    /// An exec plugin, used only if there are no other credentials.
    pub exec: Option<ExecConfig>,
    /// Impersonation headers.
    pub impersonation: Vec<(String, String)>,
}

/// A bearer token.
#[derive(Clone)]
pub enum Token {
    Text(String),
    File(TokenFile),
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Token::Text(_) => f.write_str("Text(…)"),
            Token::File(_) => f.write_str("File(…)"),
        }
    }
}

impl Kubeconfig {
    pub fn load(path: &Path) -> Result<Self, KubeconfigError> {
        let text = read(path)?;
        let directory = path.parent().unwrap_or(Path::new(""));
        Self::parse(&text, directory).map_err(|source| KubeconfigError::Invalid { path: path.to_owned(), source })
    }

    /// Parses YAML. Relative paths are resolved against `directory`.
    pub fn parse(yaml: &[u8], directory: &Path) -> anyhow::Result<Self> {
        let document = configuration::File::parse(yaml)?.value;
        let current = string_field(&document, "current-context").context("current-context is not set")?;
        let context = named_entry(&document, "contexts", "context", current)?;
        let cluster =
            named_entry(&document, "clusters", "cluster", string_field(context, "cluster").unwrap_or_default())?;
        let server = string_field(cluster, "server").context("cluster has no server")?;
        let user = match string_field(context, "user") {
            Some(name) => named_entry(&document, "users", "user", name).unwrap_or_else(|_| {
                tracing::warn!(
                    user = name,
                    server,
                    "user of the current context not found in kubeconfig; sending no credentials"
                );
                &Value::Null
            }),
            None => &Value::Null,
        };

        let kubeconfig = Self::from_entries(server, cluster, user, directory)?;
        validation::check_document(&document)?;
        if let Some(conflict) = validation::conflict(cluster, user, directory) {
            bail!(conflict);
        }
        Ok(kubeconfig)
    }

    fn from_entries(server: &str, cluster: &Value, user: &Value, directory: &Path) -> anyhow::Result<Self> {
        let impersonation = impersonation_headers(user);
        // As in client-go, credentials are never sent over plain HTTP.
        let user = if server.starts_with("http://") { &Value::Null } else { user };
        if !user["auth-provider"].is_null() {
            bail!("user auth-provider is not supported; use exec");
        }

        let certificate = pem_field(user, "client-certificate", directory)?;
        let key = pem_field(user, "client-key", directory)?;
        let client_certificate = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(KeyPair { certificate, key }),
            (None, None) => None,
            _ => bail!("client-certificate and client-key must be given together"),
        };

        // The token file takes precedence, because it may be rotated.
        let token = match (string_field(user, "token"), string_field(user, "tokenFile")) {
            (_, Some(file)) => Some(Token::File(TokenFile::load(&directory.join(file))?)),
            (Some(token), None) => Some(Token::Text(token.to_owned())),
            (None, None) => None,
        };

        let certificate_authority = pem_field(cluster, "certificate-authority", directory)?;
        let exec = match &user["exec"] {
            Value::Null => None,
            exec => Some(ExecConfig::from_kubeconfig(exec, directory, || {
                exec_cluster_info(cluster, certificate_authority.as_ref())
            })?),
        };

        Ok(Kubeconfig {
            server: server.to_owned(),
            tls_server_name: string_field(cluster, "tls-server-name").map(str::to_owned),
            certificate_authority,
            insecure_skip_tls_verify: cluster["insecure-skip-tls-verify"].as_bool().unwrap_or(false),
            proxy_url: string_field(cluster, "proxy-url").map(str::to_owned),
            client_certificate,
            token,
            exec,
            impersonation,
            basic: string_field(user, "username")
                .map(|name| (name.to_owned(), string_field(user, "password").unwrap_or_default().to_owned())),
        })
    }

    /// Returns the server's URL. A missing scheme defaults to HTTPS if any TLS setting is present, and to HTTP
    /// otherwise.
    pub fn url(&self) -> String {
        let has_tls =
            self.certificate_authority.is_some() || self.client_certificate.is_some() || self.insecure_skip_tls_verify;
        match self.server.contains("://") {
            true => self.server.clone(),
            false => format!("{}://{}", if has_tls { "https" } else { "http" }, self.server),
        }
    }
}

fn read(path: &Path) -> Result<Vec<u8>, KubeconfigError> {
    std::fs::read(path).map_err(|source| KubeconfigError::Unreadable { path: path.to_owned(), source })
}

fn string_field<'a>(value: &'a Value, key: &str) -> Option<&'a str> {
    value[key].as_str().filter(|t| !t.is_empty())
}

/// Returns `field` of the entry called `name` in `list`.
fn named_entry<'a>(document: &'a Value, list: &str, field: &str, name: &str) -> anyhow::Result<&'a Value> {
    let entries = document[list].as_array().map(Vec::as_slice).unwrap_or_default();
    let entry = entries.iter().find(|e| e["name"].as_str() == Some(name));
    entry
        .map(|e| &e[field])
        .with_context(|| format!("{field} {name:?} does not exist"))
}

/// Builds the cluster information that is passed to an exec plugin.
fn exec_cluster_info(cluster: &Value, ca: Option<&Pem>) -> Value {
    let mut info = json!({ "server": cluster["server"] });
    for key in ["tls-server-name", "insecure-skip-tls-verify", "proxy-url", "disable-compression"] {
        if !cluster[key].is_null() {
            info[key] = cluster[key].clone();
        }
    }

    // An unreadable CA file fails startup later, when the client is created.
    if let Some(ca) = ca.and_then(read_pem) {
        info["certificate-authority-data"] = STANDARD.encode(ca).into();
    }

    let extensions = cluster["extensions"].as_array().into_iter().flatten();
    if let Some(exec_extension) = extensions.into_iter().find(|extension| extension["name"] == EXEC_EXTENSION) {
        info["config"] = exec_extension["extension"].clone();
    }
    info
}

/// Converts `as`, `as-uid`, `as-groups` and `as-user-extra` to impersonation headers.
fn impersonation_headers(user: &Value) -> Vec<(String, String)> {
    let mut headers = Vec::new();
    for (key, header) in [("as", "impersonate-user"), ("as-uid", "impersonate-uid")] {
        headers.extend(string_field(user, key).map(|value| (header.to_owned(), value.to_owned())));
    }

    let mut add_each = |header: &str, list: &Value| {
        let values = list.as_array().into_iter().flatten().filter_map(Value::as_str);
        headers.extend(values.map(|value| (header.to_owned(), value.to_owned())));
    };
    add_each("impersonate-group", &user["as-groups"]);
    for (key, values) in user["as-user-extra"].as_object().into_iter().flatten() {
        add_each(&format!("impersonate-extra-{}", escape_extra_key(key)), values);
    }
    headers
}

/// Percent-encodes `%` and the bytes that a header name cannot contain. Upstream: `headerKeyEscape`.
fn escape_extra_key(key: &str) -> String {
    kuorum_go_syntax::percent_encode(key, b"!#$&'*+-.^_`|~")
}

fn read_pem(pem: &Pem) -> Option<Vec<u8>> {
    match pem {
        Pem::Text(text) => Some(text.clone()),
        Pem::File(path) => Some(to_utf8_bytes(&read(path).ok()?).into_owned()),
    }
}

/// Returns the PEM from `<key>-data` (Base64), or else the file named by `<key>`.
fn pem_field(value: &Value, key: &str, directory: &Path) -> anyhow::Result<Option<Pem>> {
    let inline = format!("{key}-data");
    if let Some(data) = string_field(value, &inline) {
        return decode_base64(data)
            .map(|pem| Some(Pem::Text(to_utf8_bytes(&pem).into_owned())))
            .context(inline);
    }
    Ok(string_field(value, key).map(|file| Pem::File(directory.join(file))))
}

/// A kubeconfig for admission webhooks, in which each user is named after the host that receives its credentials.
/// Upstream: `defaultAuthenticationInfoResolver`.
#[derive(Debug, Default)]
pub struct HostCredentials {
    by_host: std::collections::HashMap<String, Kubeconfig>,
    /// The user of the current context, used for all other hosts.
    fallback: Option<String>,
    /// Keeps the users' certificates loaded, because their clients are built on worker threads, which must not block.
    identities: Vec<Reloading<Identity>>,
}

impl HostCredentials {
    pub fn load(path: &Path) -> Result<Self, KubeconfigError> {
        Self::parse(&read(path)?, path.parent().unwrap_or(Path::new("")))
            .map_err(|source| KubeconfigError::Invalid { path: path.to_owned(), source })
    }

    pub fn parse(yaml: &[u8], directory: &Path) -> anyhow::Result<Self> {
        let document = configuration::File::parse(yaml)?.value;
        let context = string_field(&document, "current-context")
            .and_then(|name| named_entry(&document, "contexts", "context", name).ok());
        let mut users = HostCredentials {
            fallback: context.and_then(|context| string_field(context, "user")).map(str::to_owned),
            ..HostCredentials::default()
        };

        for entry in document["users"].as_array().into_iter().flatten() {
            let name = string_field(entry, "name").unwrap_or_default();
            let user = Kubeconfig::from_entries(name, &Value::Null, &entry["user"], directory)?;
            // As upstream, a missing file fails only the calls that need it.
            users
                .identities
                .extend(user.client_certificate.as_ref().and_then(|pair| pair.load().ok()));
            users.by_host.insert(name.to_owned(), user);

            // Upstream does not validate these users at its start.
            if let Some(conflict) = validation::conflict(&Value::Null, &entry["user"], directory) {
                tracing::warn!(user = name, "in a kubeconfig, {conflict}");
            }
        }

        validation::check_document(&document)?;
        Ok(users)
    }

    /// Returns the credentials for a server: by exact name, then by increasingly broad wildcards. Port 443 may be
    /// omitted.
    pub fn for_host(&self, host: &str, port: u16) -> Kubeconfig {
        let spellings = [Some(format!("{host}:{port}")), (port == 443).then(|| host.to_owned())];
        let mut names = Vec::new();
        for exact in spellings.iter().flatten() {
            names.push(exact.clone());
            names.extend(exact.match_indices('.').map(|(dot, _)| format!("*{}", &exact[dot..])));
        }

        names.push("*".to_owned());
        names
            .iter()
            .chain(&self.fallback)
            .find_map(|name| self.by_host.get(name))
            .cloned()
            .unwrap_or_default()
    }
}
