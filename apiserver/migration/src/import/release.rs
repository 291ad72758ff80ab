//! Infers the release of Kubernetes that wrote an etcd's data, and records it as the cluster's.
//!
//! kube-apiserver stores no version. But it adds its release's rules to the bootstrap roles whenever it starts, and
//! kubeadm names the version in its ConfigMap.

use kuorum_cache::kubernetes_version::inferred_value;
use kuorum_proto::Record;
use kuorum_proto::kubernetes_version::{VERSION_GUARD_KEY, VERSION_KEY};
use kuorum_schema::Value;
use kuorum_schema::api::rbac_v1::{ClusterRole, PolicyRule};
use kuorum_schema::features::Release;

use crate::conversion::{Error, Output};

/// For each release, a bootstrap role, and the group and resource that the role first names in that release. The
/// first row holds for all earlier releases too. A release that adds no rule has no row.
const NEW_RULES: [(Release, &str, &str, &str); 5] = [
    (Release::OLDEST, "system:aggregate-to-view", "", "pods"),
    (Release::new(35), "system:aggregate-to-view", "events.k8s.io", "events"),
    (Release::new(36), "system:controller:resource-claim-controller", "resource.k8s.io", "resourceclaims/binding"),
    (Release::new(37), "system:controller:node-controller", "coordination.k8s.io", "leases"),
    (Release::new(38), "system:node-proxier", "networking.k8s.io", "servicecidrs"),
];

/// What the objects that were seen say about the release.
#[derive(Default)]
pub struct Evidence {
    /// Whether each of [`NEW_RULES`] was found.
    rules: [bool; NEW_RULES.len()],
    kubeadm: Option<Release>,
}

impl Evidence {
    pub fn observe_role(&mut self, role: &Value) {
        let role = ClusterRole::of(role);
        for (found, (_, name, group, resource)) in self.rules.iter_mut().zip(NEW_RULES) {
            let names_resource = |rule: &PolicyRule| {
                rule.api_groups().iter().any(|named| named == group)
                    && rule.resources().iter().any(|named| named == resource)
            };
            *found |= role.metadata().name() == name && role.rules().iter().any(names_resource);
        }
    }

    pub fn observe_kubeadm_config(&mut self, config_map: &Value) {
        let configuration = config_map["data"]["ClusterConfiguration"].as_str().unwrap_or_default();
        let version = configuration.lines().find_map(|line| line.strip_prefix("kubernetesVersion:"));
        self.kubeadm = version
            .and_then(|version| version.split('.').nth(1)?.parse().ok())
            .map(Release::nearest);
    }

    /// Errs on the low side, since a raise is always possible: a rule counts only with those of all releases before it,
    /// and kubeadm's answer only if no rule of that release is missing.
    fn release(&self) -> Option<Release> {
        let confirmed = self.rules.iter().take_while(|found| **found).count();
        let Some((oldest, ..)) = NEW_RULES[..confirmed].last() else {
            return self.kubeadm;
        };
        let newest = NEW_RULES
            .get(confirmed)
            .map_or(Release::LATEST, |(missing, ..)| missing.previous());
        Some(self.kubeadm.map_or(*oldest, |named| named.min(newest)))
    }

    /// Writes the cluster's release. The baseline needs no key.
    pub fn write(&self, output: &mut Output<'_>) -> Result<(), Error> {
        output.report.kubernetes_version = self.release().map(|release| release.to_string());
        let Some(release) = self.release().filter(|release| *release != Release::BASELINE) else {
            return Ok(());
        };

        let revision = output.report.revision;
        for key in [VERSION_KEY, VERSION_GUARD_KEY] {
            output.sink.put(&Record {
                key: output.options.prefix.key(key),
                value: inferred_value(key, release),
                create_revision: revision,
                mod_revision: revision,
                version: 1,
                ttl_seconds: 0,
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lower_of_the_roles_and_kubeadm_counts() {
        for (confirmed, kubeadm, expected) in
            [(5, None, 38), (4, None, 37), (4, Some(38), 37), (4, Some(36), 36), (3, Some(38), 36), (0, Some(38), 38)]
        {
            let evidence = Evidence {
                rules: std::array::from_fn(|at| at < confirmed),
                kubeadm: kubeadm.map(Release::new),
            };
            assert_eq!(evidence.release(), Some(Release::new(expected)), "{confirmed} rules, {kubeadm:?}");
        }
    }
}
