//! The file layout of a PKI directory. Names follow kubeadm's `/etc/kubernetes/pki` where it has an equivalent; the
//! store's CA and certificates are in `store/`, like kubeadm's `etcd/`.

use std::path::{Path, PathBuf};

use kuorum_platform::files::parent_of;

/// File name and common name of the front proxy's certificate.
pub const FRONT_PROXY_CLIENT: &str = "front-proxy-client";

/// A PKI directory.
#[derive(Clone, Debug)]
pub struct Layout {
    dir: PathBuf,
}

/// The paths of a certificate and its private key.
#[derive(Clone, Debug)]
pub struct CertKeyPaths {
    /// A world-readable PEM file.
    pub cert: PathBuf,
    /// A PEM file readable only by its owner.
    pub key: PathBuf,
}

impl CertKeyPaths {
    fn in_dir(dir: &Path, name: &str) -> Self {
        Self {
            cert: dir.join(format!("{name}.crt")),
            key: dir.join(format!("{name}.key")),
        }
    }

    /// Whether both files exist.
    pub fn exists(&self) -> bool {
        self.cert.exists() && self.key.exists()
    }

    /// Returns where the successor of this pair is during a replacement.
    pub fn next(&self) -> Self {
        let moved = |path: &Path| parent_of(path).join("next").join(path.file_name().unwrap_or_default());
        Self { cert: moved(&self.cert), key: moved(&self.key) }
    }
}

/// Returns the directory that keeps the earlier versions of a file.
pub fn replaced_dir(file: &Path) -> PathBuf {
    parent_of(file).join("replaced")
}

impl Layout {
    /// Returns the layout under `dir` without accessing the file system.
    pub fn new(dir: impl Into<PathBuf>) -> Self {
        Self { dir: dir.into() }
    }

    /// The root of the PKI directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// The directory of the store's certificates.
    pub fn store_dir(&self) -> PathBuf {
        self.dir.join("store")
    }

    /// The cluster CA, which signs the serving certificate and API client certificates.
    pub fn ca(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.dir, "ca")
    }

    /// The revoked certificates of the cluster CA and the front proxy CA.
    pub fn revocation_list(&self) -> PathBuf {
        self.dir.join("ca.crl")
    }

    /// The revoked certificates of the store CA.
    pub fn store_revocation_list(&self) -> PathBuf {
        self.store_dir().join("ca.crl")
    }

    /// The front-ends' serving certificate.
    pub fn apiserver(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.dir, "apiserver")
    }

    /// Client certificate of the cluster's administrator (`system:masters`).
    pub fn admin(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.dir, "admin")
    }

    /// The front-ends' client certificate for kubelets.
    pub fn kubelet_client(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.dir, "apiserver-kubelet-client")
    }

    /// The front proxy CA. A client with a certificate from it can assert any identity.
    pub fn front_proxy_ca(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.dir, "front-proxy-ca")
    }

    /// The front-ends' client certificate for extension API servers.
    pub fn front_proxy_client(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.dir, FRONT_PROXY_CLIENT)
    }

    /// The private key that signs service account tokens.
    pub fn service_account_key(&self) -> PathBuf {
        self.dir.join("sa.key")
    }

    /// The public key that verifies service account tokens.
    pub fn service_account_public_key(&self) -> PathBuf {
        self.dir.join("sa.pub")
    }

    /// The store CA. Its certificates are not valid for API clients.
    pub fn store_ca(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.store_dir(), "ca")
    }

    /// A store member's serving and peer certificate.
    pub fn member(&self, name: &str) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.store_dir(), name)
    }

    /// The front-ends' client certificate for the store.
    pub fn front_end(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.store_dir(), "front-end")
    }

    /// The client certificate for the store of front-ends that are confined to one prefix.
    pub fn confined_front_end(&self, name: &str) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.store_dir(), &format!("front-end-{name}"))
    }

    /// The read-only client certificate of `kuorum ctl backup run` for the store.
    pub fn backup(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.store_dir(), "backup")
    }

    /// The client certificate with which Prometheus scrapes front-ends.
    pub fn scraper(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(self.dir(), "metrics")
    }

    /// The client certificate with which Prometheus scrapes members.
    pub fn store_scraper(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.store_dir(), "metrics")
    }

    /// The client certificate of `kuorum ctl` for the store.
    pub fn operator(&self) -> CertKeyPaths {
        CertKeyPaths::in_dir(&self.store_dir(), "operator")
    }
}
