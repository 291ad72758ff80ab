//! Validation of containers: names, images, ports, restart policies and lifecycle handlers.

use std::cell::LazyCell;
use std::collections::{HashMap, HashSet};

use kuorum_schema::api::core_v1::{
    Container, ContainerPort, ContainerResizePolicy, ContainerRestartRule, ContainerRestartRuleOnExitCodes,
    EphemeralContainer, Lifecycle, LifecycleHandler, PodSpec,
};
use kuorum_schema::changes::Change;
use kuorum_schema::names;
use kuorum_schema::value::Name;

use super::{PodSpecContext, env, mounts, probes, resource_lists, security, stop_signal, validate_required_name};
use crate::field::{Errors, FieldError, as_json};
use crate::path::Path;
use crate::pod_template::{container_list, containers_by_name};
use crate::validators::{invalid_each, one_of, optional_one_of, required, required_one_of, validate_port};

const PROTOCOLS: [&str; 3] = ["SCTP", "TCP", "UDP"];
const RESTART_RULES_MAX: usize = 20;
/// Maximum number of exit codes in a restart rule.
const EXIT_CODES_MAX: usize = 255;
const RULES_WITHOUT_POLICY: &str = "must specify restartPolicy when restart rules are used";

/// The fields forbidden in ephemeral containers, in Go struct order.
const FORBIDDEN_IN_EPHEMERAL: [Name; 9] = [
    Container::PORTS,
    Container::RESOURCES,
    Container::RESIZE_POLICY,
    Container::RESTART_POLICY,
    Container::RESTART_POLICY_RULES,
    Container::LIVENESS_PROBE,
    Container::READINESS_PROBE,
    Container::STARTUP_PROBE,
    Container::LIFECYCLE,
];

/// Validates all three container lists. Names must be unique across them. Upstream: `validateContainers`.
pub fn validate(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    let mut names: HashSet<&str> = HashSet::new();
    let field = path.child(PodSpec::CONTAINERS);
    let list = pod.spec.containers();
    if list.is_empty() {
        errors.push(FieldError::required(field, ""));
        return validate_init_and_ephemeral(pod, &mut names, path, errors);
    }

    for (i, item) in list.iter().enumerate() {
        let field = field.index(i);
        validate_container(pod, item, &field, errors);
        validate_unique_name(item, &mut names, &field, errors);
        validate_lifecycle(pod, item, &field, errors);
        probes::validate(item, &field, errors);
        validate_restart_policy(pod, item, &field, errors);
    }

    check_host_port_conflicts(list.iter(), &field, errors);
    validate_init_and_ephemeral(pod, &mut names, path, errors);
}

/// Upstream: `validateInitContainers`, `validateEphemeralContainers`.
fn validate_init_and_ephemeral<'a>(
    pod: &PodSpecContext<'a>,
    names: &mut HashSet<&'a str>,
    path: &Path,
    errors: &mut Errors,
) {
    let list = path.child(PodSpec::INIT_CONTAINERS);
    let may_restart_on_resize = LazyCell::new(|| {
        !pod.options.features.has(Change::INIT_CONTAINER_RESIZE_POLICY)
            || restarts_init_container_on_resize(pod.options.old.spec())
    });

    for (i, item) in pod.spec.init_containers().iter().enumerate() {
        let field = list.index(i);
        validate_container(pod, item, &field, errors);
        validate_init_restart_policy(pod, item, &field, errors);
        // An unnamed init container is a duplicate only if a regular container is also unnamed.
        if !item.name().is_empty() || names.contains("") {
            validate_unique_name(item, names, &field, errors);
        }

        // Init containers run sequentially, so each is checked alone and reported at index 0.
        check_host_port_conflicts(std::iter::once(item), &list, errors);
        if item.restart_policy() == Some("Always") {
            validate_lifecycle(pod, item, &field, errors);
            probes::validate(item, &field, errors);
        } else {
            for key in
                [Container::LIFECYCLE, Container::LIVENESS_PROBE, Container::READINESS_PROBE, Container::STARTUP_PROBE]
            {
                if !item[key].is_null() {
                    let detail = "may not be set for init containers without restartPolicy=Always";
                    errors.push(FieldError::forbidden(field.child(key), detail));
                }
            }

            let policies = field.child(Container::RESIZE_POLICY);
            for (j, policy) in item.resize_policy().iter().enumerate() {
                if policy.restart_policy() == "RestartContainer" && !*may_restart_on_resize {
                    let detail = "must not be set to 'RestartContainer' for non-sidecar initContainers";
                    let field_path = policies.index(j);
                    errors.push(FieldError::invalid(
                        field_path.child(ContainerResizePolicy::RESTART_POLICY),
                        &"RestartContainer".into(),
                        detail,
                    ));
                }
            }
        }
    }

    names.extend(pod.spec.init_containers().iter().map(Container::name));
    let field = path.child(PodSpec::EPHEMERAL_CONTAINERS);
    let targets = LazyCell::new(|| containers_by_name(pod.spec, &[PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS]));
    for (i, item) in pod.spec.ephemeral_containers().iter().enumerate() {
        validate_ephemeral_container(pod, Container::of(item), names, &targets, &field.index(i), errors);
    }
}

/// Upstream: `hasRestartContainerForNonSidecarInitContainer`.
fn restarts_init_container_on_resize(spec: &PodSpec) -> bool {
    let finite = spec
        .init_containers()
        .iter()
        .filter(|container| container.restart_policy() != Some("Always"));
    finite
        .flat_map(Container::resize_policy)
        .any(|policy| policy.restart_policy() == "RestartContainer")
}

fn validate_unique_name<'a>(item: &'a Container, names: &mut HashSet<&'a str>, field: &Path, errors: &mut Errors) {
    let name = item.name();
    if !names.insert(name) {
        errors.push(FieldError::duplicate(field.child(Container::NAME), &name.into()));
    }
}

fn validate_ephemeral_container<'a>(
    pod: &PodSpecContext<'a>,
    item: &'a Container,
    names: &mut HashSet<&'a str>,
    targets: &HashMap<&str, &Container>,
    field: &Path,
    errors: &mut Errors,
) {
    validate_container(pod, item, field, errors);
    validate_image_trimmed(item, field, errors);
    validate_unique_name(item, names, field, errors);
    let target = EphemeralContainer::of(item).target_container_name();
    if !target.is_empty() && !targets.contains_key(target) {
        errors.push(FieldError::not_found(field.child(EphemeralContainer::TARGET_CONTAINER_NAME), &target.into()));
    }

    for key in FORBIDDEN_IN_EPHEMERAL {
        // `resources` is not a pointer upstream, so an empty value counts as unset.
        let value = item.as_sent(key);
        let given = if key == Container::RESOURCES {
            value.is_set() || value.has_sent_empty()
        } else {
            !value.is_null()
        };
        if given {
            errors.push(FieldError::forbidden(field.child(key), "cannot be set for an Ephemeral Container"));
        }
    }

    for (i, mount) in item.volume_mounts().iter().enumerate() {
        for (key, value) in [("subPath", mount.sub_path()), ("subPathExpr", mount.sub_path_expr())] {
            if !value.is_empty() {
                let detail = "cannot be set for an Ephemeral Container";
                errors.push(FieldError::forbidden(field.child(Container::VOLUME_MOUNTS).index(i).child(key), detail));
            }
        }
    }
}

/// Upstream: `validateContainerCommon`.
fn validate_container(pod: &PodSpecContext, item: &Container, field: &Path, errors: &mut Errors) {
    validate_required_name(field.child(Container::NAME), item.name(), names::validate_dns1123_label, errors);
    required(item, Container::IMAGE, field, errors);
    let policies = ["File", "FallbackToLogsOnError"];
    required_one_of(item, Container::TERMINATION_MESSAGE_POLICY, &policies, field, errors);
    validate_ports(item, &field.child(Container::PORTS), errors);
    env::validate(item, pod.options, field, errors);
    mounts::validate_volume_mounts(pod, item, field, errors);
    mounts::validate_volume_devices(pod, item, field, errors);
    required_one_of(item, Container::IMAGE_PULL_POLICY, &["Always", "IfNotPresent", "Never"], field, errors);
    resource_lists::validate_requirements(item.resources(), pod, &field.child(Container::RESOURCES), errors);
    validate_resize_policy(pod, item, field, errors);
    security::validate_container_context(pod, item, field, errors);
}

/// Forbids whitespace around the images of a Pod's regular and init containers. Templates may have it.
pub fn validate_images_trimmed(spec: &PodSpec, path: &Path, errors: &mut Errors) {
    for list in [PodSpec::CONTAINERS, PodSpec::INIT_CONTAINERS] {
        let field = path.child(list);
        for (i, item) in container_list(spec, list).iter().enumerate() {
            validate_image_trimmed(item, &field.index(i), errors);
        }
    }
}

/// Forbids leading and trailing whitespace in the image.
pub fn validate_image_trimmed(item: &Container, field: &Path, errors: &mut Errors) {
    let image = item.image();
    if image.trim() != image {
        let detail = "must not have leading or trailing whitespace";
        errors.push(FieldError::invalid(field.child(Container::IMAGE), &image.into(), detail));
    }
}

/// With `hostNetwork`, a regular container's host port must equal its container port. A template may omit it. Upstream:
/// `validatePodHostNetworkDeps`.
pub fn validate_host_network_ports(pod: &PodSpecContext, path: &Path, errors: &mut Errors) {
    if !pod.spec.host_network() {
        return;
    }

    let field = path.child(PodSpec::CONTAINERS);
    for (i, item) in pod.spec.containers().iter().enumerate() {
        let field = field.index(i);
        let field = field.child(Container::PORTS);
        for (j, port) in item.ports().iter().enumerate() {
            let host = port.host_port();
            if (pod.is_pod || host != 0) && host != port.container_port() {
                let detail = "must match `containerPort` when `hostNetwork` is true";
                errors.push(FieldError::invalid(field.index(j).child(ContainerPort::HOST_PORT), &host.into(), detail));
            }
        }
    }
}

/// Upstream: `validateContainerPorts`.
fn validate_ports(item: &Container, field: &Path, errors: &mut Errors) {
    let mut seen: HashSet<&str> = HashSet::new();
    for (i, port) in item.ports().iter().enumerate() {
        let field = field.index(i);
        let name = port.name();
        if !name.is_empty() {
            let messages = names::validate_port_name(name);
            if !messages.is_empty() {
                invalid_each(field.child(ContainerPort::NAME), name, messages, errors);
            } else if !seen.insert(name) {
                errors.push(FieldError::duplicate(field.child(ContainerPort::NAME), &name.into()));
            }
        }

        match port.container_port() {
            0 => errors.push(FieldError::required(field.child(ContainerPort::CONTAINER_PORT), "")),
            number => validate_port(&number.into(), field.child(ContainerPort::CONTAINER_PORT), errors),
        }
        if port.host_port() != 0 {
            validate_port(&port.host_port().into(), field.child(ContainerPort::HOST_PORT), errors);
        }
        required_one_of(port, ContainerPort::PROTOCOL, &PROTOCOLS, &field, errors);
    }
}

/// A host port may be used once per address and protocol. Upstream: `checkHostPortConflicts`.
fn check_host_port_conflicts<'a>(list: impl Iterator<Item = &'a Container>, field: &Path, errors: &mut Errors) {
    let mut seen: HashSet<(&str, &str, i64)> = HashSet::new();
    for (i, item) in list.enumerate() {
        for (j, port) in item.ports().iter().enumerate() {
            let number = port.host_port();
            if number == 0 {
                continue;
            }

            let key = (port.protocol(), port.host_ip(), number);
            if !seen.insert(key) {
                let rendered = format!("{}/{}/{number}", key.0, key.1);
                let container = field.index(i);
                let ports = container.child(Container::PORTS);
                errors.push(FieldError::duplicate(ports.index(j).child(ContainerPort::HOST_PORT), &rendered.into()));
            }
        }
    }
}

/// Upstream: `validateResizePolicy`.
fn validate_resize_policy(pod: &PodSpecContext, item: &Container, field: &Path, errors: &mut Errors) {
    let field = field.child(Container::RESIZE_POLICY);
    let never = pod.spec.restart_policy() == "Never";
    let mut seen: HashSet<&str> = HashSet::new();

    for (i, policy) in item.resize_policy().iter().enumerate() {
        let resource = policy.resource_name();
        let restart = policy.restart_policy();
        if !seen.insert(resource) {
            errors.push(FieldError::duplicate_rendered(field.index(i), &as_json(&resource.into())));
        }

        match resource {
            "cpu" | "memory" => {}
            "" => errors.push(FieldError::required(field, "")),
            other => errors.push(FieldError::not_supported(field, &other.into(), &["cpu", "memory"])),
        }

        match restart {
            "NotRequired" | "RestartContainer" => {}
            "" => errors.push(FieldError::required(field, "")),
            other => {
                errors.push(FieldError::not_supported(field, &other.into(), &["NotRequired", "RestartContainer"]));
            }
        }

        if never && restart != "NotRequired" {
            let detail = "must be 'NotRequired' when pod `restartPolicy` is 'Never'";
            errors.push(FieldError::invalid_named(field, &restart.into(), detail));
        }
    }
}

/// Upstream: `validateInitContainerRestartPolicy`.
fn validate_init_restart_policy(pod: &PodSpecContext, item: &Container, field: &Path, errors: &mut Errors) {
    let has_rules = !item.restart_policy_rules().is_empty();
    match item.restart_policy() {
        None if !pod.options.features.has(Change::INIT_CONTAINER_RESTART_RULES) => {}
        None if has_rules => {
            errors.push(FieldError::required(field.child(Container::RESTART_POLICY), RULES_WITHOUT_POLICY))
        }
        Some("Always") if has_rules && !pod.options.allows_restarting_all() => {
            let detail = "restartPolicyRules are not allowed for init containers with restart policy Always";
            errors.push(FieldError::forbidden(field.child(Container::RESTART_POLICY_RULES), detail));
        }
        _ => validate_restart_policy(pod, item, field, errors),
    }
}

/// Upstream: `validateContainerRestartPolicy`.
fn validate_restart_policy(pod: &PodSpecContext, item: &Container, field: &Path, errors: &mut Errors) {
    optional_one_of(item, Container::RESTART_POLICY, &["Always", "Never", "OnFailure"], field, errors);
    let rules = item.restart_policy_rules();
    if rules.is_empty() {
        return;
    }

    if item.restart_policy().is_none() {
        errors.push(FieldError::required(field.child(Container::RESTART_POLICY), RULES_WITHOUT_POLICY));
    }
    let field = field.child(Container::RESTART_POLICY_RULES);
    if rules.len() > RESTART_RULES_MAX {
        errors.push(FieldError::too_many(field, rules.len(), RESTART_RULES_MAX));
    }

    let actions: &[&str] = if pod.options.allows_restarting_all() {
        &["Restart", "RestartAllContainers"]
    } else {
        &["Restart"]
    };

    for (i, rule) in rules.iter().enumerate() {
        let field = field.index(i);
        one_of(rule, ContainerRestartRule::ACTION, actions, &field, errors);
        if rule.exit_codes().is_object() {
            let field_path = field.child(ContainerRestartRule::EXIT_CODES);
            one_of(rule.exit_codes(), ContainerRestartRuleOnExitCodes::OPERATOR, &["In", "NotIn"], &field_path, errors);
            let codes = rule.exit_codes().values().len();
            if codes > EXIT_CODES_MAX {
                errors.push(FieldError::too_many(
                    field_path.child(ContainerRestartRuleOnExitCodes::VALUES),
                    codes,
                    EXIT_CODES_MAX,
                ));
            }
        } else {
            errors.push(FieldError::required(field.child(ContainerRestartRule::EXIT_CODES), "must be specified"));
        }
    }
}

/// Upstream: `validateLifecycle`.
fn validate_lifecycle(pod: &PodSpecContext, item: &Container, field: &Path, errors: &mut Errors) {
    let field = field.child(Container::LIFECYCLE);
    for (hook, handler) in [("postStart", item.lifecycle().post_start()), ("preStop", item.lifecycle().pre_stop())] {
        if !handler.is_object() {
            continue;
        }

        let field = field.child(hook);
        let chosen = probes::validate_handler(handler, LifecycleHandler::SLEEP, &field, errors);
        let seconds = handler.sleep().seconds();
        let grace = pod.grace_period_seconds;
        if chosen == Some(LifecycleHandler::SLEEP) && !(0..=grace).contains(&seconds) {
            let detail = format!("must be non-negative and less than terminationGracePeriodSeconds ({grace})");
            errors.push(FieldError::invalid(field.child(LifecycleHandler::SLEEP), &seconds.into(), &detail));
        }
    }

    if let Some(signal) = item.lifecycle().stop_signal() {
        stop_signal::validate(signal, pod.spec.os(), field.child(Lifecycle::STOP_SIGNAL), errors);
    }
}
