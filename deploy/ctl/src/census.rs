//! Has a front-end count the stored values by their keys, and compares that with an EncryptionConfiguration.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context, Result, bail};
use http::{Method, StatusCode};
use kuorum_encryption::Keyring;
use kuorum_encryption::census::{Census, Count, PATH, Page, State};
use kuorum_encryption::config::ResourcePattern;
use kuorum_recovery::Api;

use crate::api::ApiClient;
use crate::cli::terminal::printable;
use crate::kubeconfig::KubeconfigArgs;

/// What to do about values that cannot be read.
pub const RESTORE_KEY: &str = "Add their key from a saved file with `kuorum encryption adopt`, and give the result to \
    every front-end, or repair their KMS plugin";

/// A listed resource that the cluster does not have. Whatever was meant stays plaintext.
#[derive(Debug, PartialEq, Eq)]
pub struct Unmatched {
    pub pattern: ResourcePattern,
    pub nearest: Option<String>,
}

/// Counts all stored values. It starts its own runtime.
///
/// # Errors
/// If no front-end takes the count.
pub fn take(kubeconfig: &KubeconfigArgs) -> Result<Census> {
    crate::block_on(async {
        let api = ApiClient::new(kubeconfig)?;
        tokio::task::spawn_blocking(move || fetch(&api)).await?
    })
}

pub(crate) fn fetch(api: &ApiClient) -> Result<Census> {
    let mut census = Census::default();
    let mut next = Some(String::new());
    while let Some(token) = next {
        let page = fetch_page(api, &token).context("the stored values cannot be counted by their keys")?;
        census.append(page.census);
        next = page.next;
    }
    Ok(census)
}

fn fetch_page(api: &ApiClient, token: &str) -> Result<Page> {
    let response = api.call(Method::GET, &format!("{PATH}?continue={token}"), None)?;
    match response.code {
        StatusCode::OK => Ok(serde_json::from_str(&response.body.to_string())?),
        StatusCode::NOT_FOUND => bail!("{} does not serve {PATH}: upgrade all front-ends first", api.server),
        _ => bail!("GET {PATH}: {}", response.message()),
    }
}

/// Returns the `patterns` that match none of the `resources`.
pub fn unmatched(patterns: &[&ResourcePattern], resources: &BTreeSet<String>) -> Vec<Unmatched> {
    let resources = Vec::from_iter(resources.iter().map(|name| ResourcePattern::parse(name)));
    let is_matched = |pattern: &ResourcePattern| resources.iter().any(|own| pattern.matches(&own.group, &own.resource));

    let mut unmatched = Vec::new();
    for &pattern in patterns {
        if !is_matched(pattern) {
            unmatched.push(Unmatched {
                pattern: pattern.clone(),
                nearest: nearest(pattern, &resources),
            });
        }
    }
    unmatched
}

/// Returns the name with the fewest edits from `pattern`, if it is similar. For a wildcard, that is a group's wildcard.
fn nearest(pattern: &ResourcePattern, resources: &[ResourcePattern]) -> Option<String> {
    let names = resources.iter().map(|own| match pattern.resource.as_str() {
        "*" => format!("*.{}", own.group),
        _ => own.to_string(),
    });
    let text = pattern.to_string();
    let distance = |name: &String| strsim::levenshtein(name, &text);
    names.min_by_key(distance).filter(|name| distance(name) <= text.len() / 2)
}

impl fmt::Display for Unmatched {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} matches no resource, and so encrypts nothing", printable(&self.pattern.to_string()))?;
        match &self.nearest {
            Some(nearest) => write!(f, ". Did you mean {}?", printable(nearest)),
            None => Ok(()),
        }
    }
}

/// Whether these values are stored as `keyring` would write them.
pub fn is_current(count: &Count, keyring: &Keyring) -> bool {
    count.state == State::Current && count.provider == write_provider(count, keyring)
}

/// Describes a count, without its resource. Unless it is current, that includes one of the objects.
pub fn describe(count: &Count, keyring: &Keyring) -> String {
    let example = &count.example;
    let wanted = write_provider(count, keyring);
    printable(&match count.state {
        State::Unreadable => format!("{count}, and cannot be read, such as {example}"),
        _ if count.provider != wanted => format!("{count}, such as {example}, but the file says {wanted}"),
        State::Outdated => format!("{count}, but with an earlier key of that name, such as {example}"),
        State::Current => count.to_string(),
    })
}

fn write_provider(count: &Count, keyring: &Keyring) -> String {
    keyring.write_key(&ResourcePattern::parse(&count.resource)).provider
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_matches_nothing_gets_the_nearest_one() {
        let resources = ["secrets", "services", "deployments.apps", "jobs.batch", "jobsets.jobset.x-k8s.io"];
        let resources = BTreeSet::from(resources.map(str::to_owned));
        let nearest = |text| unmatched(&[&ResourcePattern::parse(text)], &resources).pop()?.nearest;

        for matching in ["secrets", "deployments.apps", "*.", "*.apps", "*.*"] {
            assert_eq!(nearest(matching), None, "{matching}");
        }
        for (misspelt, meant) in [
            ("jobset.jobset.x-k8s.io", "jobsets.jobset.x-k8s.io"),
            ("deployment.apps", "deployments.apps"),
            ("deployments.v1.apps", "deployments.apps"),
            ("secrets.v1", "secrets"),
            ("secrets.core", "secrets"),
            ("*.jobset.k8s.io", "*.jobset.x-k8s.io"),
        ] {
            assert_eq!(nearest(misspelt).as_deref(), Some(meant));
        }
        assert_eq!(nearest("widget.example.com"), None);
    }
}
