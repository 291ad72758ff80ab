//! The checks of the baseline level, which prevents known privilege escalations.

use std::collections::BTreeSet;

use kuorum_kinds::pod_template::all_containers;
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::{Container, ContainerPort, LifecycleHandler, PodSpec, SecurityContext};

use super::containers::{self, plural, quoted};
use super::{Pod, Violation};

const APP_ARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
const SECCOMP_POD_ANNOTATION: &str = "seccomp.security.alpha.kubernetes.io/pod";
const SECCOMP_CONTAINER_ANNOTATION: &str = "container.seccomp.security.alpha.kubernetes.io/";

pub fn app_armor(pod: &Pod<'_>) -> Option<Violation> {
    let allowed = |kind: &str| matches!(kind, "RuntimeDefault" | "Localhost");
    let forbidden = containers::find_forbidden_values(pod, SecurityContext::APP_ARMOR_PROFILE, |kind| !allowed(kind));
    let annotations: BTreeSet<String> = pod
        .metadata
        .annotations()
        .iter()
        .filter(|(key, _)| key.starts_with(APP_ARMOR_ANNOTATION))
        .filter(|(_, v)| !(v.is_empty() || *v == "runtime/default" || v.starts_with("localhost/")))
        .map(|(key, value)| format!("{key}={value:?}"))
        .collect();

    let mut setters = forbidden.setters();
    if !annotations.is_empty() {
        setters.push(plural("annotation", "annotations", annotations.len()).to_owned());
    }

    let values: Vec<&str> = forbidden
        .values
        .into_iter()
        .chain(annotations.iter().map(String::as_str))
        .collect();
    (!setters.is_empty()).then(|| Violation {
        reason: plural("forbidden AppArmor profile", "forbidden AppArmor profiles", values.len()),
        detail: format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values)),
    })
}

/// The capabilities that container runtimes grant by default.
const DEFAULT_CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

pub fn capabilities(pod: &Pod<'_>) -> Option<Violation> {
    let mut added = BTreeSet::new();
    let bad = containers::names(pod, |c| collect_forbidden_capabilities(c, &DEFAULT_CAPABILITIES, &mut added));
    (!bad.is_empty()).then(|| Violation {
        reason: "non-default capabilities",
        detail: forbidden_capabilities_detail(&bad, &added),
    })
}

/// Collects the capabilities that a container adds beyond `allowed`. Returns whether there are any.
pub fn collect_forbidden_capabilities<'a>(
    container: &'a Container,
    allowed: &[&str],
    added: &mut BTreeSet<&'a str>,
) -> bool {
    let extra = container.security_context().capabilities().add().iter();
    let mut any = false;
    for capability in extra.filter(|c| !allowed.contains(c)) {
        added.insert(capability);
        any = true;
    }
    any
}

pub fn forbidden_capabilities_detail(bad: &[&str], added: &BTreeSet<&str>) -> String {
    format!("{} must not include {} in securityContext.capabilities.add", containers::describe(bad), quoted(added))
}

pub fn host_namespaces(pod: &Pod<'_>) -> Option<Violation> {
    let shared: Vec<String> = [PodSpec::HOST_NETWORK, PodSpec::HOST_PID, PodSpec::HOST_IPC]
        .iter()
        .filter(|field| pod.spec[field] == true)
        .map(|field| format!("{field}=true"))
        .collect();
    (!shared.is_empty()).then(|| Violation { reason: "host namespaces", detail: shared.join(", ") })
}

pub fn host_path_volumes(pod: &Pod<'_>) -> Option<Violation> {
    let volumes: Vec<&str> = pod
        .spec
        .volumes()
        .iter()
        .filter(|volume| volume.host_path().is_object())
        .map(|volume| volume.name())
        .collect();
    (!volumes.is_empty()).then(|| Violation {
        reason: "hostPath volumes",
        detail: format!("{} {}", plural("volume", "volumes", volumes.len()), quoted(&volumes)),
    })
}

pub fn host_ports(pod: &Pod<'_>) -> Option<Violation> {
    // Sorted as strings, to match upstream's message.
    let mut ports: BTreeSet<String> = BTreeSet::new();
    let bad = containers::names(pod, |container| {
        let container_ports = container.ports().iter().map(ContainerPort::host_port).filter(|p| *p != 0);
        let container_ports: Vec<String> = container_ports.map(|port| port.to_string()).collect();
        let any = !container_ports.is_empty();
        ports.extend(container_ports);
        any
    });

    (!bad.is_empty()).then(|| Violation {
        reason: "hostPort",
        detail: format!(
            "{} {} {} {}",
            containers::describe(&bad),
            plural("uses", "use", bad.len()),
            plural("hostPort", "hostPorts", ports.len()),
            ports.into_iter().collect::<Vec<_>>().join(", ")
        ),
    })
}

/// Returns the probes and lifecycle handlers that can direct the kubelet to another host.
fn handlers(container: &Container) -> [&LifecycleHandler; 5] {
    let lifecycle = container.lifecycle();
    let [liveness, readiness, startup] =
        [container.liveness_probe(), container.readiness_probe(), container.startup_probe()]
            .map(|probe| LifecycleHandler::of(probe));
    [liveness, readiness, startup, lifecycle.post_start(), lifecycle.pre_stop()]
}

pub fn probe_hosts(pod: &Pod<'_>) -> Option<Violation> {
    let mut hosts: BTreeSet<&str> = BTreeSet::new();
    let bad: BTreeSet<&str> = containers::names(pod, |container| {
        let container_hosts: Vec<&str> = handlers(container)
            .into_iter()
            .flat_map(|handler| [handler.http_get().host(), handler.tcp_socket().host()])
            .filter(|host| !host.is_empty())
            .collect();
        hosts.extend(&container_hosts);
        !container_hosts.is_empty()
    })
    .into_iter()
    .collect();

    let bad: Vec<&str> = bad.into_iter().collect();
    (!bad.is_empty()).then(|| Violation {
        reason: "probe or lifecycle host",
        detail: format!(
            "{} {} {} {}",
            containers::describe(&bad),
            plural("uses", "use", bad.len()),
            plural("probe or lifecycle host", "probe or lifecycle hosts", hosts.len()),
            quoted(&hosts)
        ),
    })
}

pub fn privileged(pod: &Pod<'_>) -> Option<Violation> {
    let bad = containers::names(pod, |c| c.security_context().privileged() == Some(true));
    (!bad.is_empty()).then(|| Violation {
        reason: "privileged",
        detail: format!("{} must not set securityContext.privileged=true", containers::describe(&bad)),
    })
}

pub fn proc_mount(pod: &Pod<'_>) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let bad = containers::names(pod, |container| {
        let other = container.security_context().proc_mount().filter(|t| *t != "Default");
        types.extend(other);
        other.is_some()
    });
    (!bad.is_empty()).then(|| Violation {
        reason: "procMount",
        detail: format!("{} must not set securityContext.procMount to {}", containers::describe(&bad), quoted(&types)),
    })
}

pub fn proc_mount_1_35(pod: &Pod<'_>) -> Option<Violation> {
    if in_user_namespace(pod) { None } else { proc_mount(pod) }
}

/// Whether the pod has its own user namespace, in which root is unprivileged on the host.
pub fn in_user_namespace(pod: &Pod<'_>) -> bool {
    pod.spec.host_users() == Some(false)
}

pub fn se_linux(pod: &Pod<'_>) -> Option<Violation> {
    se_linux_types(pod, &["", "container_t", "container_init_t", "container_kvm_t"])
}

pub fn se_linux_1_31(pod: &Pod<'_>) -> Option<Violation> {
    se_linux_types(pod, &["", "container_t", "container_init_t", "container_kvm_t", "container_engine_t"])
}

fn se_linux_types(pod: &Pod<'_>, allowed: &[&str]) -> Option<Violation> {
    let mut types = BTreeSet::new();
    let mut user = false;
    let mut role = false;
    let mut is_bad = |owner| {
        let options = containers::security_context(owner).se_linux_options();
        let kind = options.r#type();
        let bad_type = !allowed.contains(&kind);
        if bad_type {
            types.insert(kind);
        }

        let has_user = !options.user().is_empty();
        let has_role = !options.role().is_empty();
        user |= has_user;
        role |= has_role;
        bad_type || has_user || has_role
    };

    let pod_is_bad = is_bad(pod.spec);
    let setters = containers::setters(pod_is_bad, &containers::names(pod, |c| is_bad(c)));
    if setters.is_empty() {
        return None;
    }

    let mut details = Vec::new();
    if !types.is_empty() {
        details.push(format!("{} {}", plural("type", "types", types.len()), quoted(&types)));
    }
    if user {
        details.push("user may not be set".to_owned());
    }
    if role {
        details.push("role may not be set".to_owned());
    }

    Some(Violation {
        reason: "seLinuxOptions",
        detail: format!(
            "{} set forbidden securityContext.seLinuxOptions: {}",
            setters.join(" and "),
            details.join("; ")
        ),
    })
}

/// Checks the seccomp annotations, which specified profiles before 1.19.
pub fn seccomp(pod: &Pod<'_>) -> Option<Violation> {
    let annotations = pod.metadata.annotations();
    let allowed = |v: &str| matches!(v, "runtime/default" | "docker/default") || v.starts_with("localhost/");
    let keys = std::iter::once(SECCOMP_POD_ANNOTATION.to_owned())
        .chain(all_containers(pod.spec).map(|(_, _, c)| format!("{SECCOMP_CONTAINER_ANNOTATION}{}", c.name())));
    let bad: BTreeSet<String> = keys
        .filter_map(|key| annotations.get(&key).map(|value| (key, value)))
        .filter(|(_, value)| !allowed(value))
        .map(|(key, value)| format!("{key}={value:?}"))
        .collect();

    (!bad.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!(
            "forbidden {} {}",
            plural("annotation", "annotations", bad.len()),
            bad.into_iter().collect::<Vec<_>>().join(", ")
        ),
    })
}

pub fn is_seccomp_allowed(kind: &str) -> bool {
    matches!(kind, "RuntimeDefault" | "Localhost")
}

pub fn seccomp_1_19(pod: &Pod<'_>) -> Option<Violation> {
    let forbidden =
        containers::find_forbidden_values(pod, SecurityContext::SECCOMP_PROFILE, |kind| !is_seccomp_allowed(kind));
    let setters = forbidden.setters();
    (!setters.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!(
            "{} must not set securityContext.seccompProfile.type to {}",
            setters.join(" and "),
            quoted(&forbidden.values)
        ),
    })
}

/// The safe sysctls, each with the minor version that first allowed it.
const SAFE_SYSCTLS: [(u32, &str); 14] = [
    (0, "kernel.shm_rmid_forced"),
    (0, "net.ipv4.ip_local_port_range"),
    (0, "net.ipv4.tcp_syncookies"),
    (0, "net.ipv4.ping_group_range"),
    (0, "net.ipv4.ip_unprivileged_port_start"),
    (27, "net.ipv4.ip_local_reserved_ports"),
    (29, "net.ipv4.tcp_keepalive_time"),
    (29, "net.ipv4.tcp_fin_timeout"),
    (29, "net.ipv4.tcp_keepalive_intvl"),
    (29, "net.ipv4.tcp_keepalive_probes"),
    (32, "net.ipv4.tcp_rmem"),
    (32, "net.ipv4.tcp_wmem"),
    (37, "net.ipv4.tcp_slow_start_after_idle"),
    (37, "net.ipv4.tcp_notsent_lowat"),
];

/// Allows the sysctls that are safe as of the minor version `MINOR`.
pub fn sysctls<const MINOR: u32>(pod: &Pod<'_>) -> Option<Violation> {
    sysctls_as_of(pod, MINOR)
}

fn sysctls_as_of(pod: &Pod<'_>, minor: u32) -> Option<Violation> {
    let allowed = |name: &str| SAFE_SYSCTLS.iter().any(|(since, known)| *since <= minor && *known == name);
    let bad: Vec<&str> = pod
        .spec
        .security_context()
        .sysctls()
        .iter()
        .map(|sysctl| sysctl.name())
        .filter(|name| !allowed(name))
        .collect();
    (!bad.is_empty()).then(|| Violation { reason: "forbidden sysctls", detail: bad.join(", ") })
}

pub fn windows_host_process(pod: &Pod<'_>) -> Option<Violation> {
    let is_set = |owner: &Value| containers::security_context(owner).windows_options().host_process() == Some(true);
    let setters = containers::setters(is_set(pod.spec), &containers::names(pod, |c| is_set(c)));
    (!setters.is_empty()).then(|| Violation {
        reason: "hostProcess",
        detail: format!("{} must not set securityContext.windowsOptions.hostProcess=true", setters.join(" and ")),
    })
}
