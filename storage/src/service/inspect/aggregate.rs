//! Adds up the footprints of keys by resource and by namespace, and ranks single keys, in bounded memory.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use kuorum_proto::v1::{UsageReport, UsageRow};

use crate::mvcc::Footprint;

/// Maximum resources, and maximum namespaces. Further ones count only towards the total.
const GROUPS_MAX: usize = 200_000;
/// Longer segments are no names of Kubernetes, and are not grouped.
const GROUP_BYTES_MAX: usize = 320;

pub struct UsageAggregator {
    limit: usize,
    total: UsageRow,
    resources: Groups,
    namespaces: Groups,
    largest: Ranking,
    most_written: Ranking,
}

impl UsageAggregator {
    /// `limit` is the number of rows of each ranking.
    pub fn new(limit: usize) -> Self {
        Self {
            limit,
            total: UsageRow::default(),
            resources: Groups::default(),
            namespaces: Groups::default(),
            largest: Ranking::new(limit, |row| row.bytes),
            most_written: Ranking::new(limit, |row| row.writes),
        }
    }

    /// Counts a key, given without the cluster's prefix.
    pub fn add(&mut self, key: &str, footprint: Footprint) {
        let (directory, rest) = match key.match_indices('/').nth(1) {
            Some((slash, _)) => (&key[..slash], &key[slash + 1..]),
            None => key.split_once('/').unwrap_or((key, "")),
        };
        // The front-ends' own keys are in no namespace.
        let (namespace, name) = match rest.split_once('/') {
            Some(parts) if !key.starts_with("kuorum/") => parts,
            _ => ("", rest),
        };

        let mut row = UsageRow::default();
        accumulate(&mut row, footprint);
        accumulate(&mut self.total, footprint);
        self.resources.add(directory, footprint);
        self.namespaces.add(namespace, footprint);

        for ranking in [&mut self.largest, &mut self.most_written] {
            if ranking.admits(&row) {
                ranking.insert(UsageRow {
                    resource: resource_name(directory),
                    namespace: namespace.to_owned(),
                    name: name.to_owned(),
                    ..row.clone()
                });
            }
        }
    }

    /// Returns the total and the rankings.
    pub fn finish(self) -> UsageReport {
        let resource = |(directory, row): (String, _)| UsageRow { resource: resource_name(&directory), ..row };
        let namespace = |(namespace, row)| UsageRow { namespace, ..row };
        UsageReport {
            total: Some(self.total),
            resources: self.resources.largest(self.limit).map(resource).collect(),
            namespaces: self.namespaces.largest(self.limit).map(namespace).collect(),
            largest: self.largest.rows,
            most_written: self.most_written.rows,
            ..UsageReport::default()
        }
    }
}

fn accumulate(row: &mut UsageRow, footprint: Footprint) {
    row.objects += u64::from(footprint.exists);
    row.bytes += footprint.bytes;
    row.history_bytes += footprint.change_log_bytes;
    row.writes += footprint.writes;
}

/// Turns `apps/deployments` into `deployments.apps`, and `core/pods` into `pods`.
fn resource_name(directory: &str) -> String {
    match directory.split_once('/') {
        Some(("core", resource)) => resource.to_owned(),
        Some((group, resource)) => format!("{resource}.{group}"),
        None => directory.to_owned(),
    }
}

#[derive(Default)]
struct Groups(BTreeMap<String, UsageRow>);

impl Groups {
    fn add(&mut self, name: &str, footprint: Footprint) {
        if let Some(row) = self.0.get_mut(name) {
            accumulate(row, footprint);
        } else if (1..=GROUP_BYTES_MAX).contains(&name.len()) && self.0.len() < GROUPS_MAX {
            accumulate(self.0.entry(name.to_owned()).or_default(), footprint);
        }
    }

    fn largest(self, limit: usize) -> impl Iterator<Item = (String, UsageRow)> {
        let mut rows = Vec::from_iter(self.0);
        rows.sort_by_key(|(_, row)| Reverse(row.bytes + row.history_bytes));
        rows.into_iter().take(limit)
    }
}

/// The rows with the highest scores above 0, highest first.
struct Ranking {
    limit: usize,
    score: fn(&UsageRow) -> u64,
    rows: Vec<UsageRow>,
}

impl Ranking {
    fn new(limit: usize, score: fn(&UsageRow) -> u64) -> Self {
        Self { limit, score, rows: Vec::new() }
    }

    fn admits(&self, row: &UsageRow) -> bool {
        let lowest = match self.rows.last() {
            Some(last) if self.rows.len() == self.limit => (self.score)(last),
            _ => 0,
        };
        (self.score)(row) > lowest
    }

    fn insert(&mut self, row: UsageRow) {
        let place = self.rows.partition_point(|other| (self.score)(other) >= (self.score)(&row));
        self.rows.insert(place, row);
        self.rows.truncate(self.limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_grouped_and_ranked() {
        let mut usage = UsageAggregator::new(2);
        for (key, bytes, change_log_bytes, writes) in [
            ("apps/deployments/shop/web", 30, 0, 1),
            ("core/nodes/a", 50, 0, 0),
            ("core/pods/ci/deleted", 0, 500, 9),
            ("core/pods/shop/web", 40, 0, 2),
            ("kuorum/prefix/state/restored", 1, 0, 0),
            ("stray", 1, 0, 0),
        ] {
            usage.add(key, Footprint { exists: bytes != 0, bytes, change_log_bytes, writes });
        }

        let report = usage.finish();
        let lines = |rows: &[UsageRow]| {
            Vec::from_iter(
                rows.iter()
                    .map(|r| format!("{}/{}/{} {} {}", r.resource, r.namespace, r.name, r.objects, r.bytes)),
            )
        };
        assert_eq!(lines(report.total.as_slice()), ["// 5 122"]);
        assert_eq!(lines(&report.resources), ["pods// 1 40", "nodes// 1 50"]);
        assert_eq!(lines(&report.namespaces), ["/ci/ 0 0", "/shop/ 2 70"]);
        assert_eq!(lines(&report.largest), ["nodes//a 1 50", "pods/shop/web 1 40"]);
        assert_eq!(lines(&report.most_written), ["pods/ci/deleted 0 0", "pods/shop/web 1 40"]);
    }
}
