//! The figures of one phase of a simulated cluster, and their output.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Serialize, Serializer};
use serde_json::json;

use crate::load::counters::Counters;

/// What is timed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    RenewLease,
    PatchPodStatus,
    PatchNodeStatus,
    CreateEvent,
    RequestToken,
    CreatePod,
    PatchService,
    LeaderElection,
    GetOwnPod,
    GetAfterFailure,
    GetPod,
    ListNamespace,
    ListCluster,
    Administer,
    AdministerByName,
    AgentList,
    AgentPagedList,
    AgentStreamingList,
    CatchUpAfterPause,
    CatchUpFromVersion,
    /// From the start of a write until its event reaches the kubelet.
    WatchLag,
    /// From the early end of a watch until its informer watches again.
    WatchOutage,
    LeaseGap,
}

#[derive(PartialEq)]
enum Kind {
    Write,
    Get,
    List,
    Other,
}

/// How an operation appears in the report.
struct Description {
    title: &'static str,
    kind: Kind,
}

impl Operation {
    fn describe(self) -> Description {
        let (title, kind) = match self {
            Operation::RenewLease => ("Lease renewal", Kind::Write),
            Operation::PatchPodStatus => ("Pod status patch", Kind::Write),
            Operation::PatchNodeStatus => ("Node status patch", Kind::Write),
            Operation::CreateEvent => ("create Event", Kind::Write),
            Operation::RequestToken => ("TokenRequest", Kind::Write),
            Operation::CreatePod => ("create Pod", Kind::Write),
            Operation::PatchService => ("Service patch", Kind::Write),
            Operation::LeaderElection => ("leader election", Kind::Write),
            Operation::GetOwnPod => ("GET Pod before its status patch", Kind::Get),
            Operation::GetAfterFailure => ("GET Lease or Node after a failure", Kind::Get),
            Operation::GetPod => ("GET Pod", Kind::Get),
            Operation::ListNamespace => ("LIST the Pods of a namespace", Kind::List),
            Operation::ListCluster => ("LIST all Pods", Kind::List),
            Operation::Administer => ("administrator: connect, GET and DELETE", Kind::Other),
            Operation::AdministerByName => ("administrator with `--tls-server-name`", Kind::Other),
            Operation::AgentList => ("agent: LIST at once", Kind::Other),
            Operation::AgentPagedList => ("agent: LIST in pages", Kind::Other),
            Operation::AgentStreamingList => ("agent: streaming list", Kind::Other),
            Operation::CatchUpAfterPause => ("catching up after a pause", Kind::Other),
            Operation::CatchUpFromVersion => ("catching up from an old version", Kind::Other),
            Operation::WatchLag => ("watch lag", Kind::Other),
            Operation::WatchOutage => ("watch outage, and attempts that failed", Kind::Other),
            Operation::LeaseGap => ("time between Lease renewals", Kind::Other),
        };
        Description { title, kind }
    }

    /// Kubernetes' service level objective for the 99th percentile of the latency.
    fn objective(self) -> Option<Duration> {
        match self.describe().kind {
            Kind::Write | Kind::Get => Some(Duration::from_secs(1)),
            Kind::List => Some(Duration::from_secs(30)),
            Kind::Other => None,
        }
    }

    /// The timeouts of leader election and of the kubelet's heartbeats, and otherwise the server's default.
    pub fn timeout(self) -> Duration {
        Duration::from_secs(match self {
            Operation::LeaderElection => 5,
            Operation::RenewLease | Operation::PatchNodeStatus | Operation::GetAfterFailure => 10,
            _ => 60,
        })
    }
}

/// The kinds of clients.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Role {
    Kubelet,
    KubeProxy,
    Controller,
    User,
    Administrator,
    Agent,
    LateWatcher,
}

/// What is counted for each [`Role`].
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Count {
    Dials,
    /// Those that the client has completed.
    Handshakes,
    /// Each retry is one more.
    Requests,
    Gone,
    TooManyRequests,
    ServerErrors,
    Relists,
    LostElections,
    ListBytes,
    CompletedLists,
    CompletedListBytes,
}

/// A request belongs to the phase in which it ends. Moments are in seconds since the start of the phase.
#[derive(Default, Serialize)]
pub struct Phase {
    #[serde(serialize_with = "serialize_rows")]
    pub rows: BTreeMap<Operation, Counters>,
    pub counts: BTreeMap<Role, BTreeMap<Count, u64>>,
    /// The end of the first Lease renewal that began in this phase.
    pub first_renewal: Option<f64>,
    /// The latest of the nodes' first renewals.
    pub last_node_back: Option<f64>,
    pub last_watch_back: Option<f64>,
    /// The start of each attempt of the administrator that failed.
    pub lockouts: Vec<f64>,
}

impl Phase {
    pub fn row(&mut self, operation: Operation) -> &mut Counters {
        self.rows.entry(operation).or_default()
    }

    pub fn lines(&self) -> impl Iterator<Item = String> {
        self.rows.iter().map(|(operation, counters)| {
            let title = operation.describe().title;
            let p50 = seconds(counters, 50.0) * 1e3;
            let p99 = seconds(counters, 99.0) * 1e3;
            format!("{title}: {}, {} failed, p50 {p50:.1} ms, p99 {p99:.1} ms", counters.done, counters.failed)
        })
    }

    pub fn into_writes(self) -> Counters {
        let mut writes = Counters::default();
        for (operation, counters) in self.rows {
            if operation.describe().kind == Kind::Write {
                writes.merge(counters);
            }
        }
        writes
    }
}

fn serialize_rows<S: Serializer>(rows: &BTreeMap<Operation, Counters>, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_seq(rows.iter().map(|(operation, counters)| {
        json!({
            "name": operation, "title": operation.describe().title,
            "done": counters.done, "failed": counters.failed, "example_failure": counters.first_failure,
            "p50": seconds(counters, 50.0), "p99": seconds(counters, 99.0), "max": seconds(counters, 100.0),
            "objective": operation.objective().map(|objective| objective.as_secs_f64()),
            "met": operation.objective().map(|objective| meets(counters, objective)),
        })
    }))
}

fn seconds(counters: &Counters, percentile: f64) -> f64 {
    counters.latency_us.value_at_percentile(percentile) as f64 / 1e6
}

/// Whether 99 % of the requests have succeeded within `objective`.
fn meets(counters: &Counters, objective: Duration) -> bool {
    100 * counters.latency_us.count_between(0, objective.as_micros() as u64) >= 99 * (counters.done + counters.failed)
}
