//! The table printer for Pod. The STATUS column shows the most significant container state. Upstream: `printPod`.

use std::collections::{HashMap, HashSet};

use kuorum_schema::api::core_v1::{Container, ContainerStateTerminated, ContainerStatus, Pod, PodCondition, PodIP};
use kuorum_schema::api::meta_v1::TableRowCondition;
use kuorum_schema::changes::Change;
use kuorum_schema::features::Features;
use kuorum_schema::{Value, json, object};

use crate::descriptor::ResourceDescriptor;
use crate::table::{self, AGE, NAME, TablePrinter, or_none, unix_seconds};

const SPEC: &str = "io.k8s.api.core.v1.PodSpec";
const STATUS: &str = "io.k8s.api.core.v1.PodStatus";

pub const TABLE: TablePrinter<Pod> = TablePrinter {
    columns: &[
        NAME,
        table::column("Ready", "string", "The aggregate readiness state of this pod for accepting traffic."),
        table::column("Status", "string", "The aggregate status of the containers in this pod."),
        table::column(
            "Restarts",
            "string",
            "The number of times the containers in this pod have been restarted and when the last container in this pod has restarted.",
        ),
        AGE,
        table::field("IP", "string", STATUS, "podIP").wide(),
        table::field("Node", "string", SPEC, "nodeName").wide(),
        table::field("Nominated Node", "string", STATUS, "nominatedNodeName").wide(),
        table::field("Readiness Gates", "string", SPEC, "readinessGates").wide(),
    ],
    cells,
    conditions: Some(conditions),
    sort_key: None,
    repeats_columns: false,
};

/// In older releases, a completed container hides the failure of a later one.
pub fn adapt(descriptor: &mut ResourceDescriptor, features: Features) {
    if !features.has(Change::FAILED_CONTAINER_IN_POD_STATUS)
        && let Some(printer) = &mut descriptor.hooks.table
    {
        printer.cells = |pod, now| row(Pod::of(pod), Failures::Ordinary, now);
    }
}

fn cells(pod: &Pod, now: i64) -> Vec<Value> {
    row(pod, Failures::Preferred, now)
}

/// Whether the status column gives precedence to a container that has failed.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Failures {
    Preferred,
    Ordinary,
}

fn row(pod: &Pod, failures: Failures, now: i64) -> Vec<Value> {
    let summary = PodSummary::new(pod, failures);
    let restarts = match (summary.restarts, summary.last_restart) {
        (0, _) | (_, None) => summary.restarts.to_string(),
        (count, Some(restarted_at)) => {
            format!("{count} ({} ago)", kuorum_schema::time::human_duration(now - restarted_at))
        }
    };

    let ip = pod.status().pod_ips().first().map_or(pod.status().pod_ip(), PodIP::ip);
    vec![
        table::name(pod),
        format!("{}/{}", summary.ready, summary.containers).into(),
        summary.reason.into(),
        restarts.into(),
        table::age(pod, now),
        or_none(ip),
        or_none(pod.spec().node_name()),
        or_none(pod.status().nominated_node_name()),
        format_readiness_gates(pod),
    ]
}

/// Marks finished pods so that kubectl can hide them.
fn conditions(pod: &Pod) -> Option<Value> {
    match pod.status().phase() {
        "Succeeded" => Some(json!([object!(TableRowCondition {
            TYPE: "Completed",
            STATUS: "True",
            REASON: "Succeeded",
            MESSAGE: "The pod has completed successfully.",
        })])),
        "Failed" => Some(json!([object!(TableRowCondition {
            TYPE: "Completed",
            STATUS: "True",
            REASON: "Failed",
            MESSAGE: "The pod failed.",
        })])),
        _ => None,
    }
}

fn format_readiness_gates(pod: &Pod) -> Value {
    let gates = pod.spec().readiness_gates();
    if gates.is_empty() {
        return "<none>".into();
    }

    // The first condition of each type counts.
    let statuses: HashMap<&str, &str> = pod
        .status()
        .conditions()
        .iter()
        .rev()
        .map(|c| (c.r#type(), c.status()))
        .collect();
    let met = gates
        .iter()
        .filter(|gate| statuses.get(gate.condition_type()) == Some(&"True"))
        .count();
    format!("{met}/{}", gates.len()).into()
}

fn sidecars(pod: &Pod) -> HashSet<&str> {
    pod.spec()
        .init_containers()
        .iter()
        .filter(|c| c.restart_policy() == Some("Always"))
        .map(Container::name)
        .collect()
}

fn is_ready(pod: &Pod) -> bool {
    pod.status()
        .conditions()
        .iter()
        .any(|c| c.r#type() == "Ready" && c.status() == "True")
}

fn is_initialized(pod: &Pod) -> bool {
    pod.status()
        .conditions()
        .iter()
        .find(|c| c.r#type() == "Initialized")
        .is_some_and(|c| c.status() == "True")
}

struct PodSummary {
    ready: usize,
    containers: usize,
    reason: String,
    restarts: i64,
    /// Unix seconds.
    last_restart: Option<i64>,
}

impl PodSummary {
    fn new(pod: &Pod, failures: Failures) -> PodSummary {
        let phase = pod.status().phase();
        let mut summary = PodSummary {
            ready: 0,
            containers: pod.spec().containers().len(),
            reason: match pod.status().reason() {
                "" => phase,
                reason => reason,
            }
            .to_owned(),
            restarts: 0,
            last_restart: None,
        };

        let gated = |c: &PodCondition| c.r#type() == "PodScheduled" && c.reason() == "SchedulingGated";
        if pod.status().conditions().iter().any(gated) {
            summary.reason = "SchedulingGated".to_owned();
        }

        let unfinished = summary.scan_init_containers(pod);
        if unfinished.is_none() || is_initialized(pod) {
            summary.scan_containers(pod, unfinished, failures);
        }

        if pod.metadata().deletion_timestamp().is_some() {
            if pod.status().reason() == "NodeLost" {
                summary.reason = "Unknown".to_owned();
            } else if !matches!(phase, "Succeeded" | "Failed") {
                summary.reason = "Terminating".to_owned();
            }
        }
        summary
    }

    /// Returns the position of the first init container that is still running or has failed. `restarts` covers the init
    /// containers up to that one.
    fn scan_init_containers(&mut self, pod: &Pod) -> Option<usize> {
        let declared = pod.spec().init_containers();
        let sidecars = sidecars(pod);
        self.containers += declared.iter().filter(|c| c.restart_policy() == Some("Always")).count();

        for (i, status) in pod.status().init_container_statuses().iter().enumerate() {
            self.count_restarts(status);
            let terminated = status.state().terminated();
            let waiting = status.state().waiting().reason();
            if terminated.is_object() && terminated.exit_code() == 0 {
                continue;
            }
            if sidecars.contains(status.name()) && status.started() == Some(true) {
                self.ready += usize::from(status.ready());
                continue;
            }

            self.reason = if terminated.is_object() {
                format!("Init:{}", exit_reason(terminated))
            } else if !waiting.is_empty() && waiting != "PodInitializing" {
                format!("Init:{waiting}")
            } else {
                format!("Init:{i}/{}", declared.len())
            };
            return Some(i);
        }
        None
    }

    fn scan_containers(&mut self, pod: &Pod, unfinished_init: Option<usize>, failures: Failures) {
        // From here on only the restarts of sidecars and main containers count.
        self.restarts = 0;
        self.last_restart = None;

        let sidecars = sidecars(pod);
        for status in pod
            .status()
            .init_container_statuses()
            .iter()
            .take(unfinished_init.map_or(usize::MAX, |i| i + 1))
        {
            if sidecars.contains(status.name()) {
                self.count_restarts(status);
            }
        }

        let mut any_running = false;
        let mut first_failure = None;
        for status in pod.status().container_statuses().iter().rev() {
            self.count_restarts(status);
            let terminated = status.state().terminated();
            let waiting = status.state().waiting().reason();

            if !waiting.is_empty() {
                self.reason = waiting.to_owned();
            } else if terminated.is_object() {
                self.reason = exit_reason(terminated);
                if failures == Failures::Preferred && terminated.exit_code() != 0 {
                    first_failure = Some(terminated);
                }
            } else if status.ready() && status.state().running().is_object() {
                any_running = true;
                self.ready += 1;
            }
        }

        // The pod is not completed while any container is still running, or if one has failed.
        if self.reason == "Completed" {
            match first_failure {
                _ if any_running && is_ready(pod) => self.reason = "Running".to_owned(),
                Some(failure) => self.reason = exit_reason(failure),
                None if any_running => self.reason = "NotReady".to_owned(),
                None => {}
            }
        }
    }

    fn count_restarts(&mut self, status: &ContainerStatus) {
        self.restarts += status.restart_count();
        let finished = unix_seconds(status.last_state().terminated().finished_at());
        self.last_restart = self.last_restart.max(finished);
    }
}

/// Returns a terminated container's reason, falling back to its signal and then to its exit code.
fn exit_reason(terminated: &ContainerStateTerminated) -> String {
    match (terminated.reason(), terminated.signal()) {
        ("", 0) => format!("ExitCode:{}", terminated.exit_code()),
        ("", signal) => format!("Signal:{signal}"),
        (reason, _) => reason.to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn summary_cells(pod: Value) -> (String, String, String) {
        let cells = cells(Pod::of(&pod), 1000);
        let text = |i: usize| cells[i].as_str().unwrap_or("").to_owned();
        (text(1), text(2), text(3))
    }

    fn spec() -> Value {
        json!({"initContainers": [{"name": "i"}, {"name": "s", "restartPolicy": "Always"}],
               "containers": [{"name": "a"}, {"name": "b"}]})
    }

    #[test]
    fn init_containers_show_their_progress() {
        let pod = json!({"spec": spec(), "status": {"phase": "Pending", "initContainerStatuses": [
            {"name": "i", "state": {"running": {}}}]}});
        assert_eq!(summary_cells(pod), ("0/3".into(), "Init:0/2".into(), "0".into()));
        let pod = json!({"spec": spec(), "status": {"phase": "Pending", "initContainerStatuses": [
            {"name": "i", "restartCount": 2, "state": {"terminated": {"exitCode": 3}},
             "lastState": {"terminated": {"finishedAt": "1970-01-01T00:15:40Z"}}}]}});
        assert_eq!(summary_cells(pod), ("0/3".into(), "Init:ExitCode:3".into(), "2 (60s ago)".into()));
    }

    #[test]
    fn worst_container_wins() {
        let pod = json!({"spec": spec(), "status": {"phase": "Running", "initContainerStatuses": [
            {"name": "i", "state": {"terminated": {"exitCode": 0}}},
            {"name": "s", "started": true, "ready": true, "state": {"running": {}}}],
            "containerStatuses": [{"name": "a", "restartCount": 4, "state": {"waiting": {"reason": "CrashLoopBackOff"}}},
                                  {"name": "b", "ready": true, "state": {"running": {}}}]}});
        assert_eq!(summary_cells(pod), ("2/3".into(), "CrashLoopBackOff".into(), "4".into()));
    }

    #[test]
    fn a_completed_container_does_not_hide_a_failed_one() {
        let exited = |code: i32, reason: &str| json!({"state": {"terminated": {"exitCode": code, "reason": reason}}});
        let running = json!({"ready": true, "state": {"running": {}}});
        for (second, third, ready, want) in [
            (exited(137, "OOMKilled"), exited(1, "Error"), "False", "OOMKilled"),
            (exited(3, ""), running.clone(), "False", "ExitCode:3"),
            (exited(1, "Error"), running, "True", "Running"),
        ] {
            let pod = json!({"spec": spec(), "status": {"conditions": [{"type": "Ready", "status": ready}],
                "containerStatuses": [exited(0, "Completed"), second, third]}});
            assert_eq!(summary_cells(pod).1, want);
        }
    }

    #[test]
    fn deletion_and_partial_completion() {
        let pod = json!({"metadata": {"deletionTimestamp": "1970-01-01T00:00:00Z"}, "spec": spec(),
                         "status": {"phase": "Running"}});
        assert_eq!(summary_cells(pod).1, "Terminating");
        let pod = json!({"spec": spec(), "status": {"phase": "Running", "containerStatuses": [
            {"name": "a", "state": {"terminated": {"reason": "Completed", "exitCode": 0}}},
            {"name": "b", "ready": true, "state": {"running": {}}}]}});
        assert_eq!(summary_cells(pod).1, "NotReady");
    }
}
