//! Estimates the memory and disk space that a cluster's data needs, by the rules of `docs/hardware.md`.

use kuorum_ctl::Survey;

use super::report::Requirements;

const MIB: u64 = 1 << 20;
const CACHE_BASE_BYTES: u64 = 32 * MIB;
const CACHE_BYTES_PER_OBJECT: u64 = 300;
const MEMBER_MEMORY_BYTES: u64 = 256 * MIB;
/// Room for the Raft log, the history and the reserve.
const DISK_BASE_BYTES: u64 = 4096 * MIB;

/// The resources whose objects a front-end also holds as compiled schemas or in the RBAC index.
const COMPILED_RESOURCES: [&str; 5] = [
    "customresourcedefinitions.apiextensions.k8s.io",
    "clusterrolebindings.rbac.authorization.k8s.io",
    "clusterroles.rbac.authorization.k8s.io",
    "rolebindings.rbac.authorization.k8s.io",
    "roles.rbac.authorization.k8s.io",
];
/// The size of that form, as a multiple of the cached object's.
const COMPILED_FACTOR: u64 = 4;

pub fn estimate(survey: &Survey) -> Requirements {
    let resources = &survey.report.resources;
    let converted: u64 = resources.values().map(|counts| counts.objects).sum();
    let objects = converted + survey.report.unreadable.len() as u64;

    let compiled_bytes: u64 = COMPILED_RESOURCES
        .iter()
        .filter_map(|name| resources.get(*name))
        .map(|counts| COMPILED_FACTOR * cached_bytes(counts.objects, counts.bytes))
        .sum();
    let cache_bytes = CACHE_BASE_BYTES + cached_bytes(objects, survey.bytes) + compiled_bytes;

    Requirements {
        objects,
        data_bytes: survey.bytes,
        front_end_memory_bytes: 2 * cache_bytes,
        member_memory_bytes: MEMBER_MEMORY_BYTES,
        member_disk_bytes: DISK_BASE_BYTES + 2 * survey.bytes,
    }
}

fn cached_bytes(objects: u64, data_bytes: u64) -> u64 {
    data_bytes + objects * CACHE_BYTES_PER_OBJECT
}

#[cfg(test)]
mod tests {
    use kuorum_migration::report::{Report, ResourceCounts};

    use super::*;

    /// Estimates for 1,000 objects of `resource`, of 9,700 bytes each.
    fn estimate_for(resource: &str) -> Requirements {
        let bytes = 9_700_000;
        let counts = ResourceCounts { objects: 1000, bytes, ..ResourceCounts::default() };
        let report = Report {
            resources: [(resource.to_owned(), counts)].into(),
            ..Report::default()
        };
        estimate(&Survey { report, bytes })
    }

    #[test]
    fn crds_and_rbac_objects_count_five_times_for_memory_and_once_for_the_disk() {
        let pods = estimate_for("pods");
        assert_eq!(pods.front_end_memory_bytes, 64 * MIB + 20_000_000);

        for resource in ["customresourcedefinitions.apiextensions.k8s.io", "roles.rbac.authorization.k8s.io"] {
            let compiled = estimate_for(resource);
            assert_eq!(compiled.front_end_memory_bytes, 64 * MIB + 100_000_000, "{resource}");
            assert_eq!(compiled.member_disk_bytes, pods.member_disk_bytes, "{resource}");
        }
    }
}
