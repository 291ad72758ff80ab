//! Kubernetes version priority: `v2`, `v1`, `v2beta1`, `v1alpha1`, then all other names. Upstream:
//! `CompareKubeAwareVersionStrings`.

use std::cmp::{Ordering, Reverse};

/// The stability level of a version.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Stage {
    Alpha,
    Beta,
    Stable,
}

/// The parts of a version, in the order of their weight.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Priority {
    stage: Stage,
    major: u64,
    minor: u64,
}

/// Compares two versions; the preferred one is less, so that sorting puts it first.
pub fn compare(a: &str, b: &str) -> Ordering {
    match (parse(a), parse(b)) {
        (Some(a), Some(b)) => Reverse(a).cmp(&Reverse(b)),
        (Some(_), None) => Ordering::Less,
        (None, Some(_)) => Ordering::Greater,
        (None, None) => a.cmp(b),
    }
}

/// Parses a name such as `v1`, `v1beta2` or `v1alpha3`.
fn parse(version: &str) -> Option<Priority> {
    let rest = version.strip_prefix('v')?;
    let (major, minor, stage) = if let Some((major, minor)) = rest.split_once("alpha") {
        (major, minor, Stage::Alpha)
    } else if let Some((major, minor)) = rest.split_once("beta") {
        (major, minor, Stage::Beta)
    } else {
        (rest, "1", Stage::Stable)
    };

    let number = |text: &str| {
        let legal = !text.starts_with('0') && text.bytes().all(|b| b.is_ascii_digit());
        if legal { text.parse().ok() } else { None }
    };
    Some(Priority { stage, major: number(major)?, minor: number(minor)? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn preferred_versions_come_first() {
        let mut versions =
            ["foo1", "v1alpha1", "v1beta1", "v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "foo10"];
        versions.sort_by(|a, b| compare(a, b));
        let sorted =
            ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v1beta1", "v12alpha1", "v1alpha1", "foo1", "foo10"];
        assert_eq!(versions, sorted);
    }
}
