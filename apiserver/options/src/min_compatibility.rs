//! Interprets `--min-compatibility-version`. Its range depends on the served release, which the store may decide, so it
//! cannot be checked with the other flags. Upstream: `effectiveVersion.Validate`.

use kuorum_schema::features::Release;

use crate::Config;

/// How many releases the value may lie before the served one. Upstream: `kubeEffectiveVersionFloors`.
const RELEASES_BACK_MAX: u8 = 3;

impl Config {
    /// Returns the release that `--min-compatibility-version` names, if the flag is set.
    ///
    /// # Errors
    /// A warning, if the value is out of range, as it can be after a raise of the release. The default applies then.
    pub fn min_compatibility(&self, served: Release) -> Result<Option<Release>, String> {
        let items = self.min_compatibility_version.iter().map(|item| item.trim());
        let mut releases = items.filter(|item| !item.is_empty()).map(parse_item);
        let Some(first) = releases.next() else { return Ok(None) };

        let oldest = Release::new(served.minor().saturating_sub(RELEASES_BACK_MAX));
        let is_in_range = first.is_some_and(|release| (oldest..=served).contains(&release));
        if is_in_range && releases.all(|release| release == first) {
            return Ok(first);
        }

        let value = self.min_compatibility_version.join(",");
        Err(format!("--min-compatibility-version={value} is ignored: it must be one release from {oldest} to {served}"))
    }
}

/// Parses `1.33` or `kube=v1.33.0`. The release may be older than any that kuorum serves.
fn parse_item(item: &str) -> Option<Release> {
    let version = item.trim_start_matches("kube=").trim_start_matches('v');
    let minor = version.strip_prefix("1.")?.trim_end_matches(".0");
    minor.parse().ok().map(Release::new)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SERVED: Release = Release::new(36);

    fn config(value: &str) -> Config {
        let min_compatibility_version = value.split(',').map(str::to_owned).collect();
        Config { min_compatibility_version, ..Config::default() }
    }

    #[test]
    fn the_served_release_and_three_before_it_are_accepted() {
        for (value, minor) in [("", None), ("1.36", Some(36)), ("kube=v1.33.0", Some(33))] {
            assert_eq!(config(value).min_compatibility(SERVED), Ok(minor.map(Release::new)), "{value}");
        }
    }

    #[test]
    fn other_values_get_a_warning_and_the_default() {
        for value in ["1.32", "1.37", "1.35.1", "wardle=1.35", "1.35,1.36", "true"] {
            let config = config(value);
            let features = config.features(SERVED);
            assert_eq!(features.min_compatibility(), None, "{value}");
            assert!(config.warnings(features).concat().contains("from 1.33 to 1.36"), "{value}");
        }
    }
}
