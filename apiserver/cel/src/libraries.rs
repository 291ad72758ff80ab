//! Limits new expressions to the functions of an earlier release, so that whatever is stored can still be evaluated
//! after a downgrade. Evaluation always has all functions.

use kuorum_schema::features::{Features, Release};

use crate::declarations::Extensions;
use crate::dialect::Dialect;

/// The CEL libraries that an expression is checked against.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Libraries {
    /// The latest release whose functions it may use.
    functions: Release,
    pub(crate) dialect: Dialect,
}

impl Libraries {
    /// Those of the latest release.
    pub const ALL: Libraries = Libraries { functions: Release::LATEST, dialect: Dialect::LATEST };

    pub fn for_stored_expressions(features: Features) -> Libraries {
        Libraries { dialect: Dialect::of(features), ..Libraries::ALL }
    }

    /// Returns the libraries that `--min-compatibility-version` allows. Its default is the release before the served
    /// one, but not below the baseline: upstream's rule protects a downgrade, and only a restore lowers a version.
    pub fn for_new_expressions(features: Features) -> Libraries {
        let functions = features
            .min_compatibility()
            .unwrap_or(features.release().previous().max(Release::BASELINE));
        Libraries { functions, dialect: Dialect::of(features) }
    }

    pub(crate) fn allows(self, function: &str, extensions: Extensions) -> bool {
        introduced_in(function, extensions).is_none_or(|release| release <= self.functions)
    }
}

impl Default for Libraries {
    /// Upstream's default for the latest release.
    fn default() -> Libraries {
        Libraries { functions: Release::LATEST.previous(), ..Libraries::ALL }
    }
}

/// Returns the release that introduced a recent function. Device selectors had some before the base environment did.
/// Upstream: `IntroducedVersion` in `baseOpts`.
fn introduced_in(function: &str, extensions: Extensions) -> Option<Release> {
    let minor = match function {
        "semver" | "isSemver" if !extensions.is_for_devices() => 33,
        "distinct" | "flatten" | "lists.range" | "reverse" | "slice" | "sort" | "@sortByAssociatedKeys" => 34,
        "includes" if !matches!(extensions, Extensions::ListAttributes(_)) => 37,
        "isMask" => 38,
        _ => return None,
    };
    Some(Release::new(minor))
}
