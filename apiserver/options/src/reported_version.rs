//! The value of `--reported-version`: the Kubernetes release that `/version` names.
//!
//! kubeadm takes `/version` for the release of the whole control plane, and refuses an upgrade to one that is more than
//! a minor release away. Its patch for kuorum therefore passes on the image that kubeadm chose for kube-apiserver.

use std::str::FromStr;

use kuorum_schema::features::Release;

/// A release of Kubernetes 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReportedVersion {
    pub minor: u32,
    patch: u32,
}

impl ReportedVersion {
    /// Whether the release is newer than any that kuorum implements. `/version` never names such a release.
    pub fn is_too_new(self) -> bool {
        self.minor > Release::LATEST.minor().into()
    }

    /// Returns the release, with kuorum's version as build metadata.
    pub fn git_version(self) -> String {
        format!("v1.{}.{}+kuorum.{}", self.minor, self.patch, env!("CARGO_PKG_VERSION"))
    }

    fn parse(text: &str) -> Option<Self> {
        let without_digest = text.split('@').next()?;
        let tag = without_digest.rsplit(':').next()?;
        let release = tag.split(['-', '+', '_']).next()?;
        let (minor, patch) = release.strip_prefix("v1.")?.split_once('.')?;
        Some(Self { minor: minor.parse().ok()?, patch: patch.parse().ok()? })
    }
}

impl FromStr for ReportedVersion {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::parse(text).ok_or("expected a release such as v1.34.3, or an image with such a tag")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn release_is_taken_from_a_version_or_an_image() {
        for text in ["v1.34.3", "host:5000/kube-apiserver:v1.34.3", "kube-apiserver:v1.34.3-rc.1@sha256:00"] {
            assert_eq!(text.parse(), Ok(ReportedVersion { minor: 34, patch: 3 }), "{text}");
        }
        for text in ["", "v1.34", "v2.0.0", "v1.34.3.1", "kube-apiserver:latest", "host:5000/kube-apiserver"] {
            let error = text.parse::<ReportedVersion>().map(drop).unwrap_err().to_string();
            assert!(error.contains("expected a release"), "{text}: {error}");
        }
    }
}
