//! The value of `--reported-version`: the release that kubeadm has chosen for the control plane.
//!
//! kubeadm's patch for kuorum passes on the image that kubeadm chose for kube-apiserver. The scheduler and the controller
//! manager are of that release, and do not work with an older API. kubeadm also checks upgrades against `/version`.

use std::str::FromStr;

use kuorum_schema::features::Release;

use crate::{Config, ConfigError};

/// A release of Kubernetes 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ReportedVersion {
    pub minor: u32,
    patch: u32,
}

impl ReportedVersion {
    /// Returns the nearest release that kuorum implements.
    pub fn release(self) -> Release {
        Release::nearest(self.minor)
    }

    fn is_too_new(self) -> bool {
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

impl Config {
    /// Returns what `/version` names in place of the catalog's tag for `served`. That is of another release only beside
    /// `--emulated-version`, with which kube-apiserver reports two releases too.
    pub fn version_to_report(&self, served: Release) -> Option<ReportedVersion> {
        let reported = self.reported_version?;
        let is_served = reported.minor == u32::from(served.minor());
        let is_emulating = self.emulated_version.is_some() && !reported.is_too_new();
        (is_served || is_emulating).then_some(reported)
    }

    /// Refuses a release that cannot be served, so that kubeadm does not go on to upgrade the other components.
    pub(crate) fn check_reported_version(&self) -> Result<(), ConfigError> {
        match self.reported_version {
            Some(reported) if reported.is_too_new() && self.emulated_version.is_none() => {
                let reason = format!(
                    "this kuorum implements Kubernetes up to {}, not 1.{}; upgrade kuorum first, or set \
                     --emulated-version to the cluster's version",
                    Release::LATEST,
                    reported.minor
                );
                Err(ConfigError::Invalid { flag: "reported-version", reason })
            }
            _ => Ok(()),
        }
    }

    /// Returns a warning if kubeadm's components are outside of the skew that Kubernetes allows with `served`.
    pub(crate) fn skew_warning(&self, served: Release) -> Option<String> {
        let minor = self.reported_version?.minor;
        let difference = format!("this front-end serves Kubernetes {served}, but --reported-version is of 1.{minor}");
        if minor > served.minor().into() {
            return Some(format!(
                "{difference}: a scheduler and a controller manager of 1.{minor} work only with \
                 --emulated-version={served}"
            ));
        }

        (minor < served.previous().minor().into()).then(|| {
            format!(
                "{difference}: upgrade the other components. kubeadm does that only while the front-ends have \
                 --emulated-version={served}, with which /version reports kubeadm's release"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(reported_minor: u8, emulated_version: Option<Release>) -> Config {
        let reported_version = Some(ReportedVersion { minor: reported_minor.into(), patch: 3 });
        Config { reported_version, emulated_version, ..Config::default() }
    }

    #[test]
    fn a_release_that_is_not_implemented_is_refused_unless_another_is_emulated() {
        let error = config(45, None).validate().unwrap_err().to_string();
        assert!(error.contains("not 1.45; upgrade kuorum first"), "{error}");

        config(Release::LATEST.minor(), None).validate().unwrap();
        let emulating = config(45, Some(Release::LATEST));
        emulating.validate().unwrap();
        assert_eq!(emulating.version_to_report(Release::LATEST), None);
    }

    #[test]
    fn only_an_unsupported_skew_gets_a_warning() {
        let warning = |minor| config(minor, None).skew_warning(Release::new(36));
        assert!(warning(34).unwrap().contains("upgrade the other components"));
        assert_eq!((warning(35), warning(36)), (None, None));
        assert!(warning(37).unwrap().contains("work only with --emulated-version=1.36"));
    }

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
