//! Old versions of PriorityLevelConfiguration, which differ in how they state a level's shares.

use crate::untyped::{get_mut, remove, set_default};
use kuorum_schema::Value;

use super::rename;

/// Marks that zero shares in v1beta3 mean zero, and not the default.
const ZERO_SHARES: &str = "flowcontrol.k8s.io/v1beta3-preserve-zero-concurrency-shares";

pub fn priority_level_v1beta1(level: &mut Value) {
    if let Some(limited) = get_mut(level, "spec.limited") {
        rename(limited, "assuredConcurrencyShares", "nominalConcurrencyShares");
    }
}

pub fn priority_level_v1beta3(level: &mut Value) {
    if get_mut(level, "metadata.annotations")
        .and_then(|annotations| remove(annotations, ZERO_SHARES))
        .is_some()
        && let Some(limited) = get_mut(level, "spec.limited")
    {
        set_default(limited, "nominalConcurrencyShares", 0);
    }
}
