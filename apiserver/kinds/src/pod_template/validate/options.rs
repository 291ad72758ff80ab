//! The rules of pod validation that depend on a feature gate or on the old object. Upstream: `PodValidationOptions`.
//!
//! An object that uses a feature must stay updatable after the gate is turned off. Each question reads the old object
//! only when it is asked, and only if the gate does not decide it.
//!
//! Likewise, a rule that early releases lacked does not apply if the old object breaks it. Those rules read
//! [`Options::old`] themselves.

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, PodSpec, PodTemplateSpec};
use kuorum_schema::changes::Change;
use kuorum_schema::features::{Features, Gate};

use crate::pod_template::{all_containers, gated_fields};

#[derive(Clone, Copy)]
pub struct Options<'a> {
    pub features: Features,
    /// Whether the cluster's policy rules out privileged and HostProcess containers.
    pub forbids_privileged: bool,
    /// The pod or template before the update, or null on create.
    pub old: &'a PodTemplateSpec,
}

/// Whether tolerations may use the operators `Lt` and `Gt`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Comparisons {
    Allowed,
    Forbidden,
}

impl<'a> Options<'a> {
    pub fn for_create(features: Features) -> Self {
        Options::for_update(features, PodTemplateSpec::of(&Value::Null))
    }

    /// A Pod can stand in for `old`, because it has the fields of a template.
    pub fn for_update(features: Features, old: &'a PodTemplateSpec) -> Self {
        Options { features, forbids_privileged: false, old }
    }

    fn allows(&self, gate: Gate, is_used: fn(&PodSpec) -> bool) -> bool {
        self.features.enabled(gate) || is_used(self.old.spec())
    }

    /// Whether tolerations may have the operators `Lt` and `Gt`.
    pub fn comparisons(&self) -> Comparisons {
        let is_allowed = self.allows(Gate::TaintTolerationComparisonOperators, |old| {
            old.tolerations()
                .iter()
                .any(|toleration| matches!(toleration.operator(), "Lt" | "Gt"))
        });
        if is_allowed { Comparisons::Allowed } else { Comparisons::Forbidden }
    }

    /// Whether containers other than sidecars may have a restart policy.
    pub fn allows_restart_rules(&self) -> bool {
        self.allows(Gate::ContainerRestartRules, gated_fields::has_restart_rules)
    }

    pub(super) fn allows_env_files(&self) -> bool {
        self.allows(Gate::EnvFiles, |old| {
            let mut variables = all_containers(old).flat_map(|(.., container)| container.env());
            variables.any(|variable| variable.value_from().file_key_ref().is_object())
        })
    }

    pub(super) fn allows_ml_dsa(&self) -> bool {
        self.allows(Gate::PodCertificateMLDSA, |old| {
            let mut sources = old.volumes().iter().flat_map(|volume| volume.projected().sources());
            sources.any(|source| source.pod_certificate().key_type().starts_with("MLDSA"))
        })
    }

    pub(super) fn allows_host_network_in_user_namespace(&self) -> bool {
        self.allows(Gate::UserNamespacesHostNetworkSupport, |old| old.host_network() && old.host_users() == Some(false))
    }

    /// Whether a restart rule may have the action `RestartAllContainers`, and whether sidecars may have rules.
    pub(super) fn allows_restarting_all(&self) -> bool {
        self.allows(Gate::RestartAllContainersOnContainerExits, |old| {
            let is_sidecar_with_rules = |container: &Container| {
                container.restart_policy() == Some("Always") && !container.restart_policy_rules().is_empty()
            };
            let mut rules = all_containers(old).flat_map(|(.., container)| container.restart_policy_rules());
            rules.any(|rule| rule.action() == "RestartAllContainers")
                || old.init_containers().iter().any(is_sidecar_with_rules)
        })
    }

    /// Whether `seLinuxChangePolicy` may be `MountOption`.
    pub(super) fn allows_se_linux_mount(&self) -> bool {
        self.allows(Gate::SELinuxMount, |old| old.security_context().se_linux_change_policy().is_some())
    }

    /// Whether a container may add `CAP_SYS_ADMIN` although `allowPrivilegeEscalation` is false.
    pub(super) fn allows_sys_admin_without_escalation(&self) -> bool {
        let mut contexts = all_containers(self.old.spec()).map(|(.., container)| container.security_context());
        self.features.has(Change::SYS_ADMIN_RATCHET)
            && contexts.any(|context| {
                context.allow_privilege_escalation() != Some(true)
                    && context.capabilities().add().contains("CAP_SYS_ADMIN")
            })
    }

    /// Whether the image volumes of a template need a reference, as those of a Pod always do.
    pub(super) fn requires_image_reference(&self) -> bool {
        let mut images = self.old.spec().volumes().iter().filter_map(|volume| volume.image().present());
        self.features.has(Change::IMAGE_REFERENCE_IN_TEMPLATES) && images.all(|image| !image.reference().is_empty())
    }
}
