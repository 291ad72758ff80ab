//! Certificates for members and their clients.

use std::path::{Path, PathBuf};

use hyper_util::rt::TokioIo;
use kuorum_proto::channel::{self, Dialer};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity, Uri};

use super::network;

/// A test CA that writes its certificates to files.
pub struct Pki {
    issuer: Issuer<'static, KeyPair>,
    directory: PathBuf,
}

impl Pki {
    pub fn new(directory: &Path) -> Self {
        std::fs::create_dir_all(directory).unwrap();
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, "test authority");

        let key = KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap();
        std::fs::write(directory.join("ca.crt"), certificate.pem()).unwrap();
        Self {
            issuer: Issuer::new(params, key),
            directory: directory.to_path_buf(),
        }
    }

    /// Issues a certificate with the role in `organization`, and returns the certificate and key paths.
    pub fn issue(&self, name: &str, organization: &str) -> (PathBuf, PathBuf) {
        let mut params = CertificateParams::new(vec!["localhost".to_string(), "127.0.0.1".to_string()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.distinguished_name.push(DnType::OrganizationName, organization);

        let key = KeyPair::generate().unwrap();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let crt = self.directory.join(format!("{name}.crt"));
        let pem = self.directory.join(format!("{name}.key"));
        std::fs::write(&crt, certificate.pem()).unwrap();
        std::fs::write(&pem, key.serialize_pem()).unwrap();
        (crt, pem)
    }

    pub fn ca_file(&self) -> PathBuf {
        self.directory.join("ca.crt")
    }

    /// Returns a channel that authenticates with a newly issued certificate.
    pub fn channel(&self, url: &str, name: &str, organization: &str) -> Channel {
        let (crt, key) = self.issue(name, organization);
        let read = |path: &Path| std::fs::read(path).unwrap();
        let tls = ClientTlsConfig::new()
            .ca_certificate(Certificate::from_pem(read(&self.ca_file())))
            .identity(Identity::from_pem(read(&crt), read(&key)));
        let connect = |uri: Uri| std::future::ready(network::connect(uri.port_u16().unwrap()).map(TokioIo::new));
        let endpoint = Endpoint::from_shared(url.to_string()).unwrap().tls_config(tls).unwrap();
        channel::lazy(&endpoint, Dialer::new(connect))
    }
}
