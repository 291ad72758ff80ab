//! Checks what an import of a cluster's snapshot would lose or leave unserved.

use std::collections::HashSet;

use anyhow::Result;
use kuorum_apiserver_options::Config;
use kuorum_ctl::Survey;
use kuorum_migration::report::Reason;
use kuorum_schema::features::Release;

use super::report::Report;
use super::report::Severity::{Blocker, NotChecked, Warning};
use super::sizing;

const SOURCE: &str = "snapshot";

pub fn check(survey: &Survey, config: &Config, release: Release, report: &mut Report) -> Result<()> {
    let import = &survey.report;
    let mut unreadable: Vec<_> = import.unreadable.iter().collect();
    unreadable.sort_by_key(|value| &value.cause);

    for alike in unreadable.chunk_by(|a, b| a.cause == b.cause) {
        let count = alike.len();
        let first = &alike[0];
        report.add(
            Blocker,
            SOURCE,
            format!("values that cannot be converted: {count}, such as {}: {}", first.key, first.cause),
        );
    }

    let unserved = unserved_resources(config, release)?;
    for (name, counts) in &import.resources {
        let mut warn =
            |problem: &str| report.add(Warning, SOURCE, format!("{name} (objects: {}) {problem}", counts.objects));
        if counts.crd_missing {
            warn("has no CRD, and is kept but not served");
        }

        if unserved.contains(name) {
            warn("is kept, but served only if --runtime-config and --feature-gates turn it on");
        }
        if !counts.dropped_fields.is_empty() {
            let fields: Vec<_> = counts.dropped_fields.keys().map(String::as_str).collect();
            warn(&format!("would lose fields that the current API lacks: {}", fields.join(", ")));
        }
    }

    for group in import.kept.iter() {
        let problem = match group.reason {
            Reason::Foreign => "belong to another program. They are kept, but kuorum does not serve etcd's API to it",
            _ => "are of no resource that kuorum knows. They are kept, but not served",
        };
        report.add(Warning, SOURCE, format!("the keys in {} ({}) {problem}", group.directory, group.count));
    }

    for prefix in &import.other_clusters {
        report.add(Warning, SOURCE, format!("another cluster is below {prefix}, and needs a check of its own"));
    }

    report.requirements = Some(sizing::estimate(survey));
    Ok(())
}

/// Reports an upgrade that may come with the move. `inferred` is the release that the data shows.
pub fn check_release(inferred: Option<Release>, report: &mut Report) {
    let message = match inferred {
        Some(release) if release != Release::OLDEST => return,
        Some(oldest) => format!("the cluster's version, which is {oldest} or older. kuorum would serve it as {oldest}"),
        None => format!("the cluster's version, which its data does not show. kuorum assumes {}", Release::BASELINE),
    };
    report.add(NotChecked, SOURCE, message);
}

/// Returns the built-in resources of which no version is served, by names such as `deployments.apps`.
fn unserved_resources(config: &Config, release: Release) -> Result<HashSet<String>> {
    let apis = config.apis().unwrap_or_default();
    let features = config.features(release);
    let registry = apis.registry(features)?;
    let served: HashSet<String> = registry.stored().map(|kind| kind.qualified_resource()).collect();
    Ok(registry
        .all_built_in_stored()
        .map(|kind| kind.qualified_resource())
        .filter(|name| !served.contains(name))
        .collect())
}
