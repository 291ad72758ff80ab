//! Evaluates a pod against a level and version of the Pod Security Standards. The module does no I/O.
//!
//! The checks are listed in a table. Each belongs to a level and has one or more revisions, each valid from a
//! Kubernetes minor version. A restricted check can override a weaker baseline check. IDs, versions and messages match
//! `k8s.io/pod-security-admission/policy`.

mod baseline;
mod containers;
mod labels;
mod restricted;
#[cfg(test)]
mod tests;

use std::fmt;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{PodSpec, PodTemplateSpec};
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::features::Release;

pub use labels::{EnforceChange, LabelError, PREFIX, Policy};

/// A Pod Security level, ordered from least to most strict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Privileged,
    Baseline,
    Restricted,
}

impl Level {
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "privileged" => Some(Level::Privileged),
            "baseline" => Some(Level::Baseline),
            "restricted" => Some(Level::Restricted),
            _ => None,
        }
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Level::Privileged => "privileged",
            Level::Baseline => "baseline",
            Level::Restricted => "restricted",
        })
    }
}

/// The minor number of a Kubernetes 1.x version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Version(u32);

impl Version {
    pub const LATEST: Version = Version(u32::MAX);

    /// A namespace may name any version, so those after the latest release share one series.
    pub fn metric_label(self) -> String {
        let is_future = self != Version::LATEST && self.0 > u32::from(Release::LATEST.minor());
        if is_future { "future".to_owned() } else { self.to_string() }
    }

    /// Parses `latest` or `v1.<minor>`, without leading zeros.
    pub fn parse(text: &str) -> Option<Self> {
        if text == "latest" {
            return Some(Version::LATEST);
        }

        let minor = text.strip_prefix("v1.")?;
        let canonical =
            !minor.is_empty() && minor.bytes().all(|b| b.is_ascii_digit()) && (minor == "0" || !minor.starts_with('0'));
        canonical
            .then(|| minor.parse().ok().filter(|m| *m < u32::MAX).map(Version))
            .flatten()
    }
}

impl fmt::Display for Version {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if *self == Version::LATEST {
            f.write_str("latest")
        } else {
            write!(f, "v1.{}", self.0)
        }
    }
}

/// A level pinned to a version, such as `baseline:v1.30`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LevelVersion {
    pub level: Level,
    pub version: Version,
}

impl fmt::Display for LevelVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.level, self.version)
    }
}

/// The input of a check: a pod or a pod template.
#[derive(Clone, Copy, Debug)]
pub struct Pod<'a> {
    pub metadata: &'a ObjectMeta,
    pub spec: &'a PodSpec,
}

impl<'a> Pod<'a> {
    pub fn of(object: &'a Value) -> Self {
        let template = PodTemplateSpec::of(object);
        Pod { metadata: template.metadata(), spec: template.spec() }
    }
}

/// A failed check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// A short summary, such as `host namespaces`.
    pub reason: &'static str,
    /// The offending containers and fields.
    pub detail: String,
}

/// One revision of a check. Returns `None` if the pod passes.
type CheckPod = fn(&Pod<'_>) -> Option<Violation>;

struct Check {
    id: &'static str,
    level: Level,
    /// Each revision with the minor version that introduced it, in ascending order.
    revisions: &'static [(u32, CheckPod)],
    /// The baseline checks that this check overrides while it is in effect.
    overrides: &'static [&'static str],
}

impl Check {
    fn revision(&self, version: Version) -> Option<CheckPod> {
        self.revisions
            .iter()
            .rev()
            .find(|(since, _)| *since <= version.0)
            .map(|(_, check)| *check)
    }
}

const fn baseline(id: &'static str, revisions: &'static [(u32, CheckPod)]) -> Check {
    Check { id, level: Level::Baseline, revisions, overrides: &[] }
}

const fn restricted(
    id: &'static str,
    revisions: &'static [(u32, CheckPod)],
    overrides: &'static [&'static str],
) -> Check {
    Check { id, level: Level::Restricted, revisions, overrides }
}

/// All checks, in the order in which violations are reported: by level, then by ID.
const CHECKS: &[Check] = &[
    baseline("appArmorProfile", &[(0, baseline::app_armor)]),
    baseline("capabilities_baseline", &[(0, baseline::capabilities)]),
    baseline("hostNamespaces", &[(0, baseline::host_namespaces)]),
    baseline("hostPathVolumes", &[(0, baseline::host_path_volumes)]),
    baseline("hostPorts", &[(0, baseline::host_ports)]),
    baseline("hostProbesAndHostLifecycle", &[(34, baseline::probe_hosts)]),
    baseline("privileged", &[(0, baseline::privileged)]),
    baseline("procMount", &[(0, baseline::proc_mount), (35, baseline::proc_mount_1_35)]),
    baseline("seLinuxOptions", &[(0, baseline::se_linux), (31, baseline::se_linux_1_31)]),
    baseline("seccompProfile_baseline", &[(0, baseline::seccomp), (19, baseline::seccomp_1_19)]),
    baseline(
        "sysctls",
        &[
            (0, baseline::sysctls::<0>),
            (27, baseline::sysctls::<27>),
            (29, baseline::sysctls::<29>),
            (32, baseline::sysctls::<32>),
            (37, baseline::sysctls::<37>),
        ],
    ),
    baseline("windowsHostProcess", &[(0, baseline::windows_host_process)]),
    restricted(
        "allowPrivilegeEscalation",
        &[(8, restricted::privilege_escalation), (25, restricted::privilege_escalation_1_25)],
        &[],
    ),
    restricted(
        "capabilities_restricted",
        &[(22, restricted::capabilities), (25, restricted::capabilities_1_25)],
        &["capabilities_baseline"],
    ),
    restricted("procMount_restricted", &[(35, baseline::proc_mount)], &["procMount"]),
    restricted("restrictedVolumes", &[(0, restricted::volumes)], &["hostPathVolumes"]),
    restricted("runAsNonRoot", &[(0, restricted::run_as_non_root), (35, restricted::run_as_non_root_1_35)], &[]),
    restricted("runAsUser", &[(23, restricted::run_as_user), (35, restricted::run_as_user_1_35)], &[]),
    restricted(
        "seccompProfile_restricted",
        &[(19, restricted::seccomp), (25, restricted::seccomp_1_25)],
        &["seccompProfile_baseline"],
    ),
];

/// The violations found by evaluating a pod. Upstream: `AggregateCheckResult`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EvaluationResult(Vec<Violation>);

impl EvaluationResult {
    pub fn is_allowed(&self) -> bool {
        self.0.is_empty()
    }

    /// Formats the reasons, as in `host namespaces, privileged`.
    pub fn reasons(&self) -> String {
        self.0.iter().map(|v| v.reason).collect::<Vec<_>>().join(", ")
    }

    /// Formats the reasons with details, as in `host namespaces (hostPID=true), privileged (container "a" must not set
    /// …)`.
    pub fn details(&self) -> String {
        let each = |v: &Violation| match v.detail.as_str() {
            "" => v.reason.to_owned(),
            detail => format!("{} ({detail})", v.reason),
        };
        self.0.iter().map(each).collect::<Vec<_>>().join(", ")
    }
}

/// Evaluates a pod against a level and version. `latest` and any version after `release` mean that of `release`.
pub fn evaluate(policy: LevelVersion, release: Release, pod: &Pod<'_>) -> EvaluationResult {
    let level = policy.level;
    let version = policy.version.min(Version(release.minor().into()));
    if level == Level::Privileged {
        return EvaluationResult::default();
    }

    let in_effect = || CHECKS.iter().filter(|c| c.level <= level && c.revision(version).is_some());
    let violations = in_effect()
        .filter(|check| !in_effect().any(|other| other.overrides.contains(&check.id)))
        .filter_map(|check| check.revision(version)?(pod));
    EvaluationResult(violations.collect())
}
