//! Derives a namespace's Pod Security policy from its labels.

use super::{Level, LevelVersion, Version};

/// The prefix of Pod Security labels and audit annotations.
pub const PREFIX: &str = "pod-security.kubernetes.io/";

/// The level and version for each of the three modes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Policy {
    pub enforce: LevelVersion,
    pub audit: LevelVersion,
    pub warn: LevelVersion,
}

/// A label with an invalid value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelError {
    /// The label key, such as `pod-security.kubernetes.io/enforce`.
    pub label: String,
    pub value: String,
    pub reason: &'static str,
}

/// The effect of a label change on the enforce mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EnforceChange {
    /// All previously allowed pods are still allowed.
    None,
    /// Existing pods may violate the new policy.
    Stricter,
}

impl Policy {
    /// Everything is allowed.
    pub const PRIVILEGED: Policy = {
        let all = LevelVersion { level: Level::Privileged, version: Version::LATEST };
        Policy { enforce: all, audit: all, warn: all }
    };

    /// Overrides `self` with the labels returned by `get`. An invalid level falls back to restricted for enforce, and
    /// to privileged for audit and warn. Upstream: `PolicyToEvaluate`.
    pub fn with_labels<'a>(mut self, get: impl Fn(&str) -> Option<&'a str>) -> (Self, Vec<LabelError>) {
        let mut errors = Vec::new();
        let modes = [
            ("enforce", &mut self.enforce, Level::Restricted),
            ("audit", &mut self.audit, Level::Privileged),
            ("warn", &mut self.warn, Level::Privileged),
        ];

        for (mode, policy, fallback) in modes {
            let mut read = |suffix: &str, reason: &'static str, set: &mut dyn FnMut(&str) -> bool| {
                let label = format!("{PREFIX}{mode}{suffix}");
                if let Some(value) = get(&label)
                    && !set(value)
                {
                    errors.push(LabelError { label, value: value.to_owned(), reason });
                }
            };

            read("", "must be one of privileged, baseline, restricted", &mut |value| {
                let level = Level::parse(value);
                policy.level = level.unwrap_or(fallback);
                level.is_some()
            });
            read("-version", "must be \"latest\" or \"v1.x\"", &mut |value| {
                let version = Version::parse(value);
                policy.version = version.unwrap_or(Version::LATEST);
                version.is_some()
            });
        }
        (self, errors)
    }

    pub fn is_privileged(&self) -> bool {
        [self.enforce, self.audit, self.warn]
            .iter()
            .all(|p| p.level == Level::Privileged)
    }

    /// Whether both audit and warn are privileged, so that templates need no evaluation.
    pub fn audit_and_warn_are_privileged(&self) -> bool {
        [self.audit, self.warn].iter().all(|p| p.level == Level::Privileged)
    }

    /// Whether two policies allow the same pods. The version of the privileged level is irrelevant.
    pub fn equivalent(&self, other: &Policy) -> bool {
        let same =
            |a: LevelVersion, b: LevelVersion| a == b || (a.level, b.level) == (Level::Privileged, Level::Privileged);
        same(self.enforce, other.enforce) && same(self.audit, other.audit) && same(self.warn, other.warn)
    }

    /// Returns whether `self` may enforce more than `old`.
    pub fn enforce_change_from(&self, old: &Policy) -> EnforceChange {
        let new = self.enforce;
        let old = old.enforce;
        let relaxed = new.version == old.version && new.level <= old.level;
        if new.level == Level::Privileged || relaxed {
            EnforceChange::None
        } else {
            EnforceChange::Stricter
        }
    }
}
