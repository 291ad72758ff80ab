//! Parses `--feature-gates`. Upstream: `featuregate` in component-base.
//!
//! What kube-apiserver would reject, apart from bad syntax, is a warning here: installers pass one list of gates to
//! every component and release, and a raise of the cluster's release must not keep its front-ends from starting.

use std::collections::BTreeMap;

use kuorum_go_syntax::parse_bool;
use kuorum_schema::features::{Features, Gate, Release, Stage, Support};

/// The names that stand for all gates of a stage.
const STAGES: [(&str, Stage); 2] = [("AllAlpha", Stage::Alpha), ("AllBeta", Stage::Beta)];

/// The value of `--feature-gates`: the requested position of each name.
#[derive(Debug, Default)]
pub struct FeatureGates(BTreeMap<String, bool>);

impl FeatureGates {
    /// Parses `Name=true` and `Name=false` pairs, with an optional `kube:` before the name. The last value wins.
    pub fn parse(settings: &[String]) -> Result<Self, String> {
        let parse = |setting: &str| {
            let (name, value) = setting
                .split_once('=')
                .ok_or_else(|| format!("missing bool value for {setting}"))?;
            let name = name.trim().trim_start_matches("kube:");
            let enabled = parse_bool(value.trim())
                .ok_or_else(|| format!("invalid value of {name}={value}: neither true nor false"))?;
            Ok((name.to_owned(), enabled))
        };

        let settings = settings
            .iter()
            .map(|setting| setting.trim())
            .filter(|setting| !setting.is_empty());
        settings.map(parse).collect::<Result<_, String>>().map(FeatureGates)
    }

    /// Returns `defaults` with these settings. A gate whose requirement is off is turned off too.
    pub fn apply(&self, defaults: Features) -> Features {
        let requested = Gate::all().filter_map(|gate| Some((gate, self.requested(gate, defaults.release())?)));
        let mut features = requested.fold(defaults, |features, (gate, on)| features.with(gate, on));
        loop {
            let unmet = Gate::all().filter(|gate| missing_requirement(*gate, features).is_some());
            let reduced = unmet.fold(features, |features, gate| features.with(gate, false));
            if reduced == features {
                return features;
            }
            features = reduced;
        }
    }

    /// Explains each setting that does not do what it says, and each gate that is off because of another.
    pub fn warnings(&self, release: Release) -> Vec<String> {
        let features = self.apply(Features::defaults(release));
        let is_known = |name: &str| name.parse::<Gate>().is_ok() || STAGES.iter().any(|(all, _)| *all == name);
        let unknown = self
            .0
            .keys()
            .filter(|name| !is_known(name))
            .map(|name| (name.as_str(), "is unknown".to_owned()));

        let known = Gate::all().filter_map(|gate| Some((gate.name(), self.problem(gate, features)?)));
        unknown
            .chain(known)
            .map(|(name, problem)| format!("feature gate {name} {problem}"))
            .collect()
    }

    /// Returns the gates that are turned on by name, but are not built.
    pub fn unbuilt(&self, release: Release) -> Vec<Gate> {
        let can_be_on = |gate: &Gate| gate.spec(release).is_some_and(|spec| !spec.locked);
        let unbuilt = Gate::all()
            .filter(|gate| gate.support() == Support::Always(false))
            .filter(can_be_on);
        unbuilt.filter(|gate| self.0.get(gate.name()) == Some(&true)).collect()
    }

    /// A gate's own setting takes precedence over that of its stage.
    fn requested(&self, gate: Gate, release: Release) -> Option<bool> {
        let of_stage = || {
            let spec = gate.spec(release).filter(|spec| !spec.locked)?;
            self.0.get(STAGES.iter().find(|(_, stage)| *stage == spec.stage)?.0)
        };
        self.0.get(gate.name()).or_else(of_stage).copied()
    }

    fn problem(&self, gate: Gate, features: Features) -> Option<String> {
        let release = features.release();
        let is_named = self.0.contains_key(gate.name());
        let Some(spec) = gate.spec(release) else {
            return is_named.then(|| format!("does not exist in Kubernetes {release}"));
        };
        if gate.support() == Support::Elsewhere {
            return is_named.then(|| "has no effect: it concerns other components or Go's internals".to_owned());
        }

        let enabled = features.enabled(gate);
        if self
            .requested(gate, release)
            .unwrap_or_else(|| Features::defaults(release).enabled(gate))
            == enabled
        {
            return None;
        }

        Some(match missing_requirement(gate, features) {
            _ if spec.locked => format!("is locked to {enabled} in Kubernetes {release}"),
            Some(required) if gate.support() == Support::Works => format!("is false, because it requires {required}"),
            _ => format!("is always {enabled} in kuorum"),
        })
    }
}

fn missing_requirement(gate: Gate, features: Features) -> Option<Gate> {
    gate.requires().iter().copied().find(|required| !features.enabled(*required))
}

#[cfg(test)]
mod tests {
    use super::*;

    const V1_36: Release = Release::new(36);

    fn parse(text: &str) -> Result<FeatureGates, String> {
        FeatureGates::parse(&text.split(',').map(str::to_owned).collect::<Vec<_>>())
    }

    #[test]
    fn the_last_and_most_specific_setting_wins() {
        for (settings, expected) in [
            ("", false),
            ("WatchList=true, kube:CBORServingAndStorage=True", true),
            ("CBORServingAndStorage=true,CBORServingAndStorage=false", false),
            ("AllAlpha=true", true),
            ("AllBeta=true", false),
            ("CBORServingAndStorage=false,AllAlpha=true", false),
        ] {
            let features = parse(settings).unwrap().apply(Features::defaults(V1_36));
            assert_eq!(features.enabled(Gate::CBORServingAndStorage), expected, "{settings}");
        }
        let error = parse("CBORServingAndStorage").map(drop).unwrap_err().to_string();
        assert!(error.contains("missing bool value"), "{error}");
        let error = parse("WatchList=perhaps").map(drop).unwrap_err().to_string();
        assert!(error.contains("neither true nor false"), "{error}");
    }

    #[test]
    fn settings_without_effect_are_named() {
        for (settings, warning) in [
            ("Teleport=true", "Teleport is unknown"),
            ("HPAGeneration=true", "HPAGeneration does not exist in Kubernetes 1.36"),
            ("CRDValidationRatcheting=false", "CRDValidationRatcheting is locked to true in Kubernetes 1.36"),
            ("NativeHistograms=true", "NativeHistograms is always false in kuorum"),
            ("AllAlpha=true", "NativeHistograms is always false in kuorum"),
            ("AtomicFIFO=false", "AtomicFIFO has no effect"),
            ("ClusterTrustBundleProjection=true", "Projection is false, because it requires ClusterTrustBundle"),
        ] {
            let warnings = parse(settings).unwrap().warnings(V1_36);
            assert!(warnings.iter().any(|text| text.contains(warning)), "{settings}: {warnings:?}");
        }

        for release in Release::all() {
            let honoured = parse("CBORServingAndStorage=true,NodeInclusionPolicyInPodTopologySpread=true").unwrap();
            assert_eq!(honoured.warnings(release), [""; 0]);
        }
    }

    #[test]
    fn a_gate_goes_off_with_its_requirement() {
        let features = parse("ClusterTrustBundle=false")
            .unwrap()
            .apply(Features::defaults(Release::LATEST));
        assert!(!features.enabled(Gate::ClusterTrustBundleProjection));
    }
}
