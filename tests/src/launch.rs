//! The base command lines of a member and a front-end, for tests that start one outside a
//! [`Cluster`](crate::cluster::Cluster). A test adds only the flags that it is about.

use std::path::Path;

/// The identity and addresses of a member. It advertises the URLs on which it listens.
pub struct Member<'a> {
    /// Its name in `--initial-cluster`.
    pub name: &'a str,
    /// A relative path starts at the working directory of the process.
    pub data_dir: &'a Path,
    /// Where it listens for front-ends.
    pub client_url: &'a str,
    /// Where it listens for other members.
    pub peer_url: &'a str,
}

impl Member<'_> {
    /// Returns the subcommand and its flags, without those for TLS.
    pub fn arguments(&self) -> Vec<String> {
        vec![
            "storage".to_owned(),
            format!("--name={}", self.name),
            format!("--data-dir={}", self.data_dir.display()),
            format!("--listen-client-urls={}", self.client_url),
            format!("--listen-peer-urls={}", self.peer_url),
        ]
    }
}

/// Returns the TLS flags of both ports of the member `name`. `pki` is the directory of `kuorum pki init`.
pub fn member_tls_flags(pki: &Path, name: &str) -> Vec<String> {
    let store = pki.join("store").display().to_string();
    let flags = [
        format!("cert-file={store}/{name}.crt"),
        format!("key-file={store}/{name}.key"),
        format!("trusted-ca-file={store}/ca.crt"),
    ];
    flags
        .iter()
        .flat_map(|flag| [format!("--{flag}"), format!("--peer-{flag}")])
        .collect()
}

/// The addresses of a front-end and its store.
pub struct FrontEnd<'a> {
    /// The IP address on which it listens.
    pub address: &'a str,
    /// Its HTTPS port.
    pub port: u16,
    /// The client URLs of the members, separated by commas.
    pub members: &'a str,
}

impl FrontEnd<'_> {
    /// Returns the subcommand and its flags, without those for keys and certificates.
    pub fn arguments(&self) -> Vec<String> {
        vec![
            "apiserver".to_owned(),
            format!("--bind-address={}", self.address),
            format!("--secure-port={}", self.port),
            format!("--storage-servers={}", self.members),
        ]
    }
}
