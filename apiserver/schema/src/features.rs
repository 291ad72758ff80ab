//! The releases of Kubernetes that kuorum serves, and their feature gates, as `catalog/gates.tsv` lists them.
//!
//! Only tables name a [`Release`]. Code asks [`Features`] whether a [`Gate`] is on.

use std::fmt;
use std::str::FromStr;
use std::sync::LazyLock;

include!(concat!(env!("OUT_DIR"), "/gates.rs"));

const RELEASE_COUNT: usize = (LATEST_MINOR - OLDEST_MINOR + 1) as usize;

/// A minor release of Kubernetes, such as 1.37.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Release(u8);

/// The text names no release that kuorum serves.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not among the supported Kubernetes releases, {oldest} to {latest}", oldest = Release::OLDEST, latest = Release::LATEST)]
pub struct UnsupportedRelease(String);

impl Release {
    pub const OLDEST: Release = Release(OLDEST_MINOR);
    pub const LATEST: Release = Release(LATEST_MINOR);
    /// The release that is assumed where none is known, as for a cluster whose store records none.
    pub const BASELINE: Release = Release(36);

    /// Returns the release `1.<minor>`, for tables. Parse what comes from outside, which checks that it is supported.
    pub const fn new(minor: u8) -> Release {
        Release(minor)
    }

    /// The supported releases, oldest first.
    pub fn all() -> impl DoubleEndedIterator<Item = Release> + Clone {
        (OLDEST_MINOR..=LATEST_MINOR).map(Release)
    }

    /// Returns the release that follows, or the latest one.
    pub fn next(self) -> Release {
        Release(self.0.saturating_add(1).min(LATEST_MINOR))
    }

    /// Returns the release before this one, which need not be supported.
    pub const fn previous(self) -> Release {
        Release(self.0.saturating_sub(1))
    }

    /// Returns the supported release that is nearest to `1.<minor>`.
    pub fn nearest(minor: u32) -> Release {
        Release::all()
            .find(|release| u32::from(release.0) >= minor)
            .unwrap_or(Release::LATEST)
    }

    pub const fn minor(self) -> u8 {
        self.0
    }

    /// The patch release whose types and gates the catalog has, such as `v1.36.2`.
    pub fn tag(self) -> &'static str {
        TAGS[self.index()]
    }

    /// The position in [`Release::all`] of the nearest supported release.
    fn index(self) -> usize {
        usize::from(self.0.clamp(OLDEST_MINOR, LATEST_MINOR) - OLDEST_MINOR)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "1.{}", self.0)
    }
}

impl FromStr for Release {
    type Err = UnsupportedRelease;

    fn from_str(text: &str) -> Result<Release, UnsupportedRelease> {
        Release::all()
            .find(|release| release.to_string() == text)
            .ok_or_else(|| UnsupportedRelease(text.to_owned()))
    }
}

/// The consecutive releases that have a field, a kind or an enum value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Releases {
    first: Release,
    last: Release,
}

impl Releases {
    pub const ALL: Releases = Releases { first: Release::OLDEST, last: Release::LATEST };

    /// Parses the catalog's notation: `1.37-`, `-1.36` or `1.37-1.38`. The empty string is [`Releases::ALL`].
    pub fn parse(text: &str) -> Releases {
        let (first, last) = text.split_once('-').unwrap_or_default();
        Releases {
            first: first.parse().unwrap_or(Release::OLDEST),
            last: last.parse().unwrap_or(Release::LATEST),
        }
    }

    pub fn contains(self, release: Release) -> bool {
        (self.first..=self.last).contains(&release)
    }
}

/// How mature upstream considers a feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    Alpha,
    Beta,
    /// Generally available.
    Stable,
    Deprecated,
}

impl fmt::Display for Stage {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(match self {
            Stage::Alpha => "alpha",
            Stage::Beta => "beta",
            Stage::Stable => "stable",
            Stage::Deprecated => "deprecated",
        })
    }
}

/// What a release says about a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Spec {
    pub stage: Stage,
    pub default: bool,
    /// The gate is on by default if `--min-compatibility-version` rules out a return to the release before.
    pub on_if_irreversible: bool,
    /// The default cannot be changed.
    pub locked: bool,
}

/// What kuorum does about a gate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Support {
    /// Both positions work.
    Works,
    /// The gate concerns other components, or internals of kube-apiserver that no client can observe.
    Elsewhere,
    /// Only this position is built, so the gate keeps it.
    Always(bool),
}

struct Row {
    gate: Gate,
    name: &'static str,
    support: Support,
    requires: &'static [Gate],
    specs: [Option<Spec>; RELEASE_COUNT],
}

/// The text names no gate of any supported release.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unrecognized feature gate: {0}")]
pub struct UnknownGate(String);

impl Gate {
    /// The gates of all supported releases, sorted by name.
    pub fn all() -> impl Iterator<Item = Gate> + Clone {
        GATES.iter().map(|row| row.gate)
    }

    pub fn name(self) -> &'static str {
        self.row().name
    }

    /// Returns `None` if the gate was added after `release`, or removed before it.
    pub fn spec(self, release: Release) -> Option<Spec> {
        self.row().specs[release.index()]
    }

    pub fn support(self) -> Support {
        self.row().support
    }

    /// The gates that upstream requires to be on while this one is.
    pub fn requires(self) -> &'static [Gate] {
        self.row().requires
    }

    fn row(self) -> &'static Row {
        &GATES[self as usize]
    }

    /// A gate is off until it is added, and keeps its last default after it is removed.
    fn default_in(self, release: Release) -> bool {
        let last = self.row().specs[..=release.index()].iter().flatten().next_back();
        last.is_some_and(|spec| match self.support() {
            Support::Always(position) => position,
            Support::Works | Support::Elsewhere => spec.default,
        })
    }

    fn can_change_in(self, release: Release) -> bool {
        !matches!(self.support(), Support::Always(_)) && self.spec(release).is_some_and(|spec| !spec.locked)
    }
}

impl fmt::Display for Gate {
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Gate {
    type Err = UnknownGate;

    fn from_str(name: &str) -> Result<Gate, UnknownGate> {
        let found = GATES.binary_search_by_key(&name, |row| row.name);
        found.map(|at| GATES[at].gate).map_err(|_| UnknownGate(name.to_owned()))
    }
}

/// The release that a front-end serves, and the position of every gate.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Features {
    release: Release,
    min_compatibility: Option<Release>,
    enabled: [u8; GATE_COUNT.div_ceil(8)],
}

impl Features {
    /// Returns the release's defaults, except that a gate which is not built has the position that kuorum behaves as.
    pub fn defaults(release: Release) -> Features {
        let none = Features {
            release,
            min_compatibility: None,
            enabled: [0; GATE_COUNT.div_ceil(8)],
        };
        Gate::all().fold(none, |features, gate| features.set(gate, gate.default_in(release)))
    }

    pub fn release(&self) -> Release {
        self.release
    }

    /// The oldest release that must understand what is stored, if `--min-compatibility-version` names one.
    pub fn min_compatibility(&self) -> Option<Release> {
        self.min_compatibility
    }

    /// Also turns on the gates whose default depends on it, so call this before [`Features::with`].
    #[must_use]
    pub fn with_min_compatibility(self, min_compatibility: Option<Release>) -> Features {
        let is_irreversible = min_compatibility == Some(self.release);
        let follows =
            |gate: &Gate| is_irreversible && gate.spec(self.release).is_some_and(|spec| spec.on_if_irreversible);
        let features = Features { min_compatibility, ..self };
        Gate::all()
            .filter(follows)
            .fold(features, |features, gate| features.with(gate, true))
    }

    #[inline]
    pub fn enabled(&self, gate: Gate) -> bool {
        self.enabled[gate as usize / 8] & (1 << (gate as usize % 8)) != 0
    }

    /// Turns a gate on or off. Nothing changes if the release lacks the gate or locks it, or if it is not built.
    #[must_use]
    pub fn with(self, gate: Gate, enabled: bool) -> Features {
        if gate.can_change_in(self.release) {
            self.set(gate, enabled)
        } else {
            self
        }
    }

    fn set(mut self, gate: Gate, enabled: bool) -> Features {
        let byte = &mut self.enabled[gate as usize / 8];
        let bit = gate as usize % 8;
        *byte = (*byte & !(1 << bit)) | (u8::from(enabled) << bit);
        self
    }
}

impl Default for Features {
    /// The defaults of [`Release::BASELINE`].
    fn default() -> Features {
        static BASELINE: LazyLock<Features> = LazyLock::new(|| Features::defaults(Release::BASELINE));
        *BASELINE
    }
}

impl fmt::Debug for Features {
    /// Prints the release, and the gates that differ from its defaults.
    fn fmt(&self, formatter: &mut fmt::Formatter) -> fmt::Result {
        write!(formatter, "{}", self.release)?;
        let mut changed = Gate::all().filter(|gate| self.enabled(*gate) != gate.default_in(self.release));
        changed.try_for_each(|gate| write!(formatter, " {gate}={}", self.enabled(gate)))
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const V1_36: Release = Release::new(36);
    const V1_37: Release = Release::new(37);

    #[test]
    fn names_parse_back() {
        for gate in Gate::all() {
            assert_eq!(gate.name().parse(), Ok(gate));
        }
        for release in Release::all() {
            assert_eq!(release.to_string().parse(), Ok(release));
            assert!(release.tag().starts_with(&format!("v{release}.")));
        }
        assert_matches!("hpaScaleToZero".parse::<Gate>(), Err(UnknownGate(_)));

        for text in ["1.33", "1.999", "2.36", "1.036", "1.+36", "36", ""] {
            assert_matches!(text.parse::<Release>(), Err(UnsupportedRelease(_)), "{text}");
        }
    }

    #[test]
    fn defaults_follow_the_release() {
        for (gate, why, old, new) in [
            (Gate::HPAScaleToZero, "graduated", false, true),
            (Gate::HPAGeneration, "added", false, true),
            (Gate::SidecarContainers, "removed when stable", true, true),
            (Gate::GangScheduling, "withdrawn", false, false),
        ] {
            let enabled = |release| Features::defaults(release).enabled(gate);
            assert_eq!((enabled(V1_36), enabled(V1_37)), (old, new), "{gate} was {why}");
        }
    }

    #[test]
    fn only_gates_that_exist_and_are_built_and_unlocked_change() {
        let defaults = Features::defaults(V1_36);
        let changed = defaults.with(Gate::HPAScaleToZero, true);
        assert_eq!(format!("{changed:?}"), "1.36 HPAScaleToZero=true");
        assert_eq!(changed.with(Gate::HPAScaleToZero, false), defaults);
        for gate in [Gate::HPAGeneration, Gate::NativeHistograms, Gate::NodeSwap] {
            assert_eq!(defaults.with(gate, !defaults.enabled(gate)), defaults, "{gate}");
        }
    }

    #[test]
    fn defaults_meet_every_requirement() {
        for features in Release::all().map(Features::defaults) {
            for gate in Gate::all().filter(|gate| features.enabled(*gate)) {
                assert!(gate.requires().iter().all(|required| features.enabled(*required)), "{gate} in {features:?}");
            }
        }
    }
}
