//! What each cause means to an operator: how soon it is a problem, what it is called, and what to do.

use std::fmt::Display;
use std::time::Duration;

use kuorum_platform::problems::{self, Kind, Problem, Severity};
use kuorum_schema::messages::abbreviate_value;
use kuorum_schema::request::{Cause, Dependency, Limit};

/// How much evidence a cause needs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    /// It does not pass by itself.
    Certain,
    Failure,
    /// Every cluster has some, such as a person's typo, or a Pod that outlives its token.
    Denial,
}

impl Class {
    pub fn of(cause: &Cause) -> Self {
        match cause {
            Cause::ExpiredCertificate(_) => Class::Certain,
            Cause::ClientCa
            | Cause::Credentials
            | Cause::ServingCertificate
            | Cause::UnknownApi
            | Cause::Denied(_)
            | Cause::Ordinary(_) => Class::Denial,
            _ => Class::Failure,
        }
    }

    /// A tick counts if one request in this many has failed.
    pub fn one_in(self) -> u64 {
        match self {
            Class::Certain | Class::Failure => 10,
            Class::Denial => 2,
        }
    }

    /// Returns how many ticks must count, and for how long the failures must have gone on.
    pub fn lasting(self) -> (u32, Duration) {
        match self {
            Class::Certain => (1, Duration::ZERO),
            Class::Failure => (3, Duration::from_secs(20)),
            Class::Denial => (3, Duration::from_secs(35)),
        }
    }
}

/// Returns the problem for a cause that a check has found, and no request. It has the subject that failed requests give
/// it, so that it is reported once.
pub fn problem_of(cause: &Cause, error: impl Display) -> Problem {
    let (mut problem, advice) = explain(cause, "", "");
    problem
        .details
        .push(format!("last error: {}", one_line(&abbreviate_value(&error.to_string()))));
    problem.details.extend(advice.map(str::to_owned));
    problem
}

pub(crate) fn dependency_problem(dependency: &Dependency) -> Problem {
    Problem::new(Kind::Dependency, format!("the {dependency} fails"))
}

/// Records a call that has failed without failing a request. It is reported if that keeps happening.
pub fn record_background_failure(dependency: Dependency, severity: Severity, error: impl Display) {
    problems::record(problem_of(&dependency.into(), error).severity(severity));
}

/// Returns a problem without details, and the advice for it. `user` is the first that is affected.
pub(super) fn explain(cause: &Cause, user: &str, message: &str) -> (Problem, Option<&'static str>) {
    match cause {
        Cause::Dependency(dependency) => (dependency_problem(dependency), Some(dependency_advice(dependency))),
        Cause::Limit(limit) => explain_limit(*limit),
        Cause::Store => (
            Problem::new(Kind::Store, "it cannot use the store"),
            Some("check the members with `kuorum ctl status --cluster`, and the way to them"),
        ),
        Cause::Unreadable(resource) => (
            Problem::new(Kind::Configuration, format!("it cannot read stored {resource}")),
            Some("restore the encryption key or the KMS plugin with which they were written"),
        ),
        Cause::Loading => (Problem::new(Kind::Limit, "it has not loaded all data").severity(Severity::Symptom), None),
        Cause::Timeout => (
            Problem::new(Kind::Slowness, "its requests time out").severity(Severity::Symptom),
            Some("the log's slow requests show where the time goes"),
        ),
        Cause::FutureVersion => (
            Problem::new(Kind::Client, "clients ask for resource versions that the store has not reached"),
            Some("restart them, since they remember another cluster, or data that this one has lost"),
        ),
        Cause::Plugin(name) => (Problem::new(Kind::Dependency, format!("the admission plugin {name} fails")), None),
        Cause::ServiceAccountKey => (
            Problem::new(Kind::Access, "no service account key verifies clients' tokens"),
            Some("add the key that has signed them to --service-account-key-file on every front-end"),
        ),
        Cause::ExpiredCertificate(user) => (
            Problem::new(Kind::Client, format!("the client certificate of {user:?} has expired")),
            Some("renew it, and restart the client"),
        ),
        Cause::ClientCa => (
            Problem::new(Kind::Access, "the client CA does not verify clients' certificates"),
            Some("add their CA to --client-ca-file on every front-end, or give them new ones"),
        ),
        Cause::UnknownApi => (
            Problem::new(Kind::Client, format!("user {user:?} needs an API that is not served")),
            Some("upgrade the client, or install or enable the API"),
        ),
        Cause::Credentials => (
            Problem::new(Kind::Access, "clients' credentials are rejected"),
            Some("renew them, or repair what has made them invalid"),
        ),
        Cause::ServingCertificate => (
            Problem::new(Kind::Configuration, "clients reject its serving certificate"),
            Some("check that they trust its CA, that it has the name they use, and that it is valid by their clocks"),
        ),
        Cause::Denied(guard) => (
            Problem::new(Kind::Client, format!("{guard} denies user {user:?}")),
            Some("permit the request if it is right, and otherwise repair the client"),
        ),
        Cause::Ordinary(refusal) => (Problem::new(Kind::Client, *refusal).severity(Severity::Note), None),
        Cause::Unforeseen => (Problem::new(Kind::Unforeseen, format!("requests fail with \"{message}\"")), None),
    }
}

fn dependency_advice(dependency: &Dependency) -> &'static str {
    match dependency {
        Dependency::AdmissionWebhook(_) => "repair it, or take it out of its webhook configuration",
        Dependency::ConversionWebhook(_) => "repair it; objects in their storage version can be read without it",
        Dependency::ApiService(_) => "repair its server, or delete it; no namespace can be deleted meanwhile",
        Dependency::Kubelet(_) => {
            "check the node, the way to it, and that the kubelet and the front-ends trust each other"
        }
        Dependency::EgressProxy => "check the proxy, its agents, and the target in the last error",
        Dependency::Tunneled(_) => "check that server, and the egress proxy with its agents",
        Dependency::AuditLog => "check the space and the permissions of its directory",
        Dependency::AuthorizationWebhook(_)
        | Dependency::TokenWebhook
        | Dependency::ImagePolicyWebhook
        | Dependency::AuditWebhook
        | Dependency::OidcIssuer(_)
        | Dependency::TokenSigner
        | Dependency::KmsPlugin
        | Dependency::TraceCollector => "repair it, or the front-end's way to it; the front-end needs no restart",
    }
}

/// A shortage that has a check of its own is a symptom here, because that check names who causes it.
fn explain_limit(limit: Limit) -> (Problem, Option<&'static str>) {
    use Severity::{Problem as Own, Symptom};

    const SHED_LOAD: &str = "stop the heaviest client, or add cores or front-ends";
    let (subject, severity, advice) = match limit {
        Limit::Seats => {
            ("it rejects requests for lack of seats", Own, "stop the client, or enlarge its priority level")
        }
        Limit::Cpu => ("it rejects requests for lack of CPU time", Symptom, SHED_LOAD),
        Limit::LargeResponses => ("it rejects requests for too many large responses", Symptom, SHED_LOAD),
        Limit::Memory => ("it rejects requests for lack of memory", Own, "raise its memory limit"),
        Limit::Growth => ("it has no room for more objects", Symptom, "`kuorum ctl usage` shows what fills the store"),
        Limit::StoreLoad => ("its requests are too many for the store", Own, "stop the heaviest writer"),
        Limit::Contention => ("too many writes compete for one object", Own, "slow the writers down"),
        Limit::Calls => ("it has no room for more calls of a backend", Symptom, "repair the backend that is slow"),
        Limit::ObjectSize => ("an object exceeds the size limit", Own, "make the object smaller, or split it"),
        Limit::ClusterIps => ("no cluster IP is left", Own, "delete Services, or add a ServiceCIDR"),
        Limit::NodePorts => ("no node port is left", Own, "delete Services, or widen --service-node-port-range"),
    };
    (Problem::new(Kind::Limit, subject).severity(severity), Some(advice))
}

/// A message can hold a client's or a webhook's text, which must not pass for a log line of its own.
pub(super) fn one_line(text: &str) -> String {
    text.replace(char::is_control, " ")
}
