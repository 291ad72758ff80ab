//! The additional checks of the restricted level, which follows pod hardening best practices.

use std::collections::BTreeSet;

use kuorum_kinds::value as json;
use kuorum_schema::Value;

use super::baseline::{
    collect_forbidden_capabilities, forbidden_capabilities_detail, in_user_namespace, is_seccomp_allowed,
};
use super::containers::{self, plural, quoted};
use super::{Pod, Violation};

/// Whether this is a Windows pod, to which Linux-only checks do not apply.
fn is_windows(pod: &Pod<'_>) -> bool {
    json::text(pod.spec, "os.name") == "windows"
}

pub fn privilege_escalation(pod: &Pod<'_>) -> Option<Violation> {
    let disallows = |c: &Value| json::get(c, "securityContext.allowPrivilegeEscalation").as_bool() == Some(false);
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
    let lacks_drop_all = |c: &Value| !json::items(c, "securityContext.capabilities.drop").iter().any(|d| d == "ALL");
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
    (!details.is_empty()).then(|| Violation { reason: "unrestricted capabilities", detail: details.join("; ") })
}

pub fn capabilities_1_25(pod: &Pod<'_>) -> Option<Violation> {
    if is_windows(pod) { None } else { capabilities(pod) }
}

/// The allowed volume types, which expose nothing from the host.
const ALLOWED_VOLUMES: [&str; 9] = [
    "configMap",
    "csi",
    "downwardAPI",
    "emptyDir",
    "ephemeral",
    "image",
    "persistentVolumeClaim",
    "projected",
    "secret",
];
/// The forbidden volume types that are reported by name.
const FORBIDDEN_VOLUMES: [&str; 21] = [
    "hostPath",
    "gcePersistentDisk",
    "awsElasticBlockStore",
    "gitRepo",
    "nfs",
    "iscsi",
    "glusterfs",
    "rbd",
    "flexVolume",
    "cinder",
    "cephfs",
    "flocker",
    "fc",
    "azureFile",
    "vsphereVolume",
    "quobyte",
    "azureDisk",
    "photonPersistentDisk",
    "portworxVolume",
    "scaleIO",
    "storageos",
];

pub fn volumes(pod: &Pod<'_>) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let mut names = Vec::new();
    for volume in json::items(pod.spec, "volumes") {
        let has = |kind: &&&str| json::get(volume, kind).is_object();
        if ALLOWED_VOLUMES.iter().any(|kind| has(&kind)) {
            continue;
        }
        types.insert(FORBIDDEN_VOLUMES.iter().find(has).copied().unwrap_or("unknown"));
        names.push(json::text(volume, "name"));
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
    let setting = |owner| json::get(owner, "securityContext.runAsNonRoot").as_bool();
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
    let is_root = |owner| json::int(owner, "securityContext.runAsUser") == Some(0);
    let setters = containers::setters(is_root(pod.spec), &containers::names(pod, is_root));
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
    let profile = |owner| json::get(owner, "securityContext.seccompProfile");
    let pod_level = is_seccomp_allowed(json::text(profile(pod.spec), "type"));
    let unset = containers::names(pod, |c| !pod_level && !profile(c).is_object());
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
