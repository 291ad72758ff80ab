//! Parses `--prefix-quota-bytes`.

use std::collections::BTreeSet;
use std::str::FromStr;

use kuorum_proto::Prefix;

use super::{Error, flag_error};

/// One element of the flag: `PREFIX=BYTES` or `PREFIX/*=BYTES`.
#[derive(Debug, Clone)]
pub struct QuotaRule {
    pub prefix: Prefix,
    /// Whether the quota is for each prefix that has one more segment.
    pub is_wildcard: bool,
    /// 0 means no quota.
    pub bytes: u64,
}

impl FromStr for QuotaRule {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (pattern, bytes) = text.rsplit_once('=').ok_or("not of the form PREFIX=BYTES")?;
        let bytes = bytes.parse().map_err(|_| format!("{bytes:?} is not a number of bytes"))?;
        let pattern: Prefix = pattern.parse()?;
        let parent = pattern.as_str().strip_suffix("/*/");
        let prefix = parent.map_or_else(|| Ok(pattern.clone()), str::parse)?;
        if prefix.as_str().contains('*') {
            return Err("only the whole last segment can be *".to_owned());
        }
        if pattern.as_str() == "/" {
            return Err("the prefix is empty: --quota-backend-bytes limits the whole store".to_owned());
        }
        Ok(Self { prefix, is_wildcard: parent.is_some(), bytes })
    }
}

pub(super) fn check_unique(rules: &[QuotaRule]) -> Result<(), Error> {
    let mut seen = BTreeSet::new();
    match rules.iter().find(|rule| !seen.insert((&rule.prefix, rule.is_wildcard))) {
        Some(rule) => Err(flag_error("prefix-quota-bytes", format!("{} appears twice", rule.prefix))),
        None => Ok(()),
    }
}
