//! The additional checks of the restricted level, which follows pod hardening best practices.

use std::collections::BTreeSet;

use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, Volume};
use kuorum_schema::value::Name;

use super::baseline::{
    collect_forbidden_capabilities, forbidden_capabilities_detail, in_user_namespace, is_seccomp_allowed,
};
use super::containers::{self, plural, quoted};
use super::{Pod, Violation};

/// Whether this is a Windows pod, to which Linux-only checks do not apply.
fn is_windows(pod: &Pod<'_>) -> bool {
    pod.spec.os().name() == "windows"
}

pub fn privilege_escalation(pod: &Pod<'_>) -> Option<Violation> {
    let disallows = |c: &Container| c.security_context().allow_privilege_escalation() == Some(false);
    let bad = containers::names(pod, |c| !disallows(c));
    (!bad.is_empty()).then(|| Violation {
        reason: "allowPrivilegeEscalation != false",
        detail: format!("{} must set securityContext.allowPrivilegeEscalation=false", containers::describe(&bad)),
    })
}

pub fn privilege_escalation_1_25(pod: &Pod<'_>) -> Option<Violation> {
    if is_windows(pod) { None } else { privilege_escalation(pod) }
}

pub fn capabilities(pod: &Pod<'_>) -> Option<Violation> {
    let lacks_drop_all = |c: &Container| !c.security_context().capabilities().drop().contains("ALL");
    let without_drop_all = containers::names(pod, lacks_drop_all);
    let mut added = BTreeSet::new();
    let adding = containers::names(pod, |c| collect_forbidden_capabilities(c, &["NET_BIND_SERVICE"], &mut added));
    let mut details = Vec::new();
    if !without_drop_all.is_empty() {
        let offenders = containers::describe(&without_drop_all);
        details.push(format!("{offenders} must set securityContext.capabilities.drop=[\"ALL\"]"));
    }

    if !adding.is_empty() {
        details.push(forbidden_capabilities_detail(&adding, &added));
    }

    (!details.is_empty()).then(|| Violation {
        reason: "unrestricted capabilities",
        detail: details.join("; "),
    })
}

pub fn capabilities_1_25(pod: &Pod<'_>) -> Option<Violation> {
    if is_windows(pod) { None } else { capabilities(pod) }
}

/// The allowed volume types, which expose nothing from the host.
const ALLOWED_VOLUMES: [Name; 9] = [
    Volume::CONFIG_MAP,
    Volume::CSI,
    Volume::DOWNWARD_API,
    Volume::EMPTY_DIR,
    Volume::EPHEMERAL,
    Volume::IMAGE,
    Volume::PERSISTENT_VOLUME_CLAIM,
    Volume::PROJECTED,
    Volume::SECRET,
];
/// The forbidden volume types that are reported by name.
const FORBIDDEN_VOLUMES: [Name; 21] = [
    Volume::HOST_PATH,
    Volume::GCE_PERSISTENT_DISK,
    Volume::AWS_ELASTIC_BLOCK_STORE,
    Volume::GIT_REPO,
    Volume::NFS,
    Volume::ISCSI,
    Volume::GLUSTERFS,
    Volume::RBD,
    Volume::FLEX_VOLUME,
    Volume::CINDER,
    Volume::CEPHFS,
    Volume::FLOCKER,
    Volume::FC,
    Volume::AZURE_FILE,
    Volume::VSPHERE_VOLUME,
    Volume::QUOBYTE,
    Volume::AZURE_DISK,
    Volume::PHOTON_PERSISTENT_DISK,
    Volume::PORTWORX_VOLUME,
    Volume::SCALE_IO,
    Volume::STORAGEOS,
];

pub fn volumes(pod: &Pod<'_>) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let mut names = Vec::new();
    for volume in pod.spec.volumes() {
        let has = |kind: &Name| volume[kind].is_object();
        if ALLOWED_VOLUMES.iter().any(has) {
            continue;
        }
        types.insert(FORBIDDEN_VOLUMES.into_iter().find(has).map_or("unknown", Name::as_str));
        names.push(volume.name());
    }

    (!names.is_empty()).then(|| Violation {
        reason: "restricted volume types",
        detail: format!(
            "{} {} {} {} {}",
            plural("volume", "volumes", names.len()),
            quoted(&names),
            plural("uses", "use", names.len()),
            plural("restricted volume type", "restricted volume types", types.len()),
            quoted(&types)
        ),
    })
}

pub fn run_as_non_root(pod: &Pod<'_>) -> Option<Violation> {
    const REASON: &str = "runAsNonRoot != true";
    let setting = |owner: &Value| containers::security_context(owner).run_as_non_root();
    let pod_level = setting(pod.spec);
    let explicitly_false = containers::names(pod, |c| setting(c) == Some(false));
    let setters = containers::setters(pod_level == Some(false), &explicitly_false);
    if !setters.is_empty() {
        let detail = format!("{} must not set securityContext.runAsNonRoot=false", setters.join(" and "));
        return Some(Violation { reason: REASON, detail });
    }

    let unset = containers::names(pod, |c| pod_level != Some(true) && setting(c).is_none());
    (!unset.is_empty()).then(|| Violation {
        reason: REASON,
        detail: format!("pod or {} must set securityContext.runAsNonRoot=true", containers::describe(&unset)),
    })
}

pub fn run_as_non_root_1_35(pod: &Pod<'_>) -> Option<Violation> {
    if in_user_namespace(pod) { None } else { run_as_non_root(pod) }
}

pub fn run_as_user(pod: &Pod<'_>) -> Option<Violation> {
    let is_root = |owner: &Value| containers::security_context(owner).run_as_user() == Some(0);
    let setters = containers::setters(is_root(pod.spec), &containers::names(pod, |c| is_root(c)));
    (!setters.is_empty()).then(|| Violation {
        reason: "runAsUser=0",
        detail: format!("{} must not set runAsUser=0", setters.join(" and ")),
    })
}

pub fn run_as_user_1_35(pod: &Pod<'_>) -> Option<Violation> {
    if in_user_namespace(pod) { None } else { run_as_user(pod) }
}

pub fn seccomp(pod: &Pod<'_>) -> Option<Violation> {
    if let Some(set) = super::baseline::seccomp_1_19(pod) {
        return Some(set);
    }

    let pod_level = is_seccomp_allowed(pod.spec.security_context().seccomp_profile().r#type());
    let unset = containers::names(pod, |c| !pod_level && !c.security_context().seccomp_profile().is_object());
    (!unset.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!(
            "pod or {} must set securityContext.seccompProfile.type to \"RuntimeDefault\" or \"Localhost\"",
            containers::describe(&unset)
        ),
    })
}

pub fn seccomp_1_25(pod: &Pod<'_>) -> Option<Violation> {
    if is_windows(pod) { None } else { seccomp(pod) }
}
