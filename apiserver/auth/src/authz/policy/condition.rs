//! The releases and the feature gate to which a role or rule of the bootstrap policy is limited.

use std::fmt::Display;
use std::str::FromStr;

use kuorum_schema::features::{Features, Gate, Release};
use serde::de::Error;
use serde::{Deserialize, Deserializer};

/// The `when` of a role or rule. The default always holds.
#[derive(Clone, Copy, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Condition {
    #[serde(deserialize_with = "parsed")]
    gate: Option<Gate>,
    #[serde(deserialize_with = "parsed")]
    since: Option<Release>,
    #[serde(deserialize_with = "parsed")]
    until: Option<Release>,
}

impl Condition {
    pub fn holds(self, features: Features) -> bool {
        self.gate.is_none_or(|gate| features.enabled(gate))
            && self.since.is_none_or(|since| since <= features.release())
            && self.until.is_none_or(|until| features.release() <= until)
    }
}

fn parsed<'de, D: Deserializer<'de>, T: FromStr<Err: Display>>(from: D) -> Result<Option<T>, D::Error> {
    String::deserialize(from)?.parse().map(Some).map_err(D::Error::custom)
}
