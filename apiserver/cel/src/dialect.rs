//! The versions of cel-go that Kubernetes has used. They differ in a few rules of syntax, results and costs.

use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;

/// The version of cel-go that expressions follow. Unlike a new function, it applies to stored expressions too.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Dialect {
    V0_26,
    V0_29,
    V0_33,
}

impl Dialect {
    pub const LATEST: Dialect = Dialect::V0_33;

    /// Returns the dialect of the release that is served.
    pub fn of(features: Features) -> Dialect {
        if features.has(Change::CEL_GO_0_33) {
            Dialect::V0_33
        } else if features.has(Change::CEL_GO_0_29) {
            Dialect::V0_29
        } else {
            Dialect::V0_26
        }
    }
}
