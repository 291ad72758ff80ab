//! What a front-end tells the members about itself, and how a reader gets it back.

use kuorum_platform::problems::{Kind, Problem, Severity};
use kuorum_proto::v1::{self, AccountWindow, FrontEndReport, finding};
use kuorum_schema::request::Cause;
use prost::Message;

use crate::accounts::Windows;

/// Fills in the problems and the costs of a report.
pub fn fill(report: &mut FrontEndReport, assessment: Assessment, windows: &Windows) {
    let is_public = |problem: &&Problem| problem.severity > Severity::Note && !problem.names_clients;
    report.problems = assessment.problems.iter().filter(is_public).map(Problem::to_string).collect();

    let assessment = v1::Assessment {
        host: assessment.host,
        findings: assessment.problems.into_iter().map(to_wire).collect(),
        trust: assessment.trust,
    };
    let minute = AccountWindow { assessment: Some(assessment), ..windows.minute.to_wire() };
    report.last_minute = minute.encode_to_vec().into();
    report.last_five_minutes = windows.five_minutes.to_wire().encode_to_vec().into();
}

/// What all front-ends must have in common to accept the same clients.
#[derive(Clone, Copy)]
pub enum Trusted {
    ClientCa,
    ServiceAccountKeys,
}

impl Trusted {
    pub(crate) const ALL: [Trusted; 2] = [Trusted::ClientCa, Trusted::ServiceAccountKeys];

    /// The name in reports and in problems.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Trusted::ClientCa => "client CA",
            Trusted::ServiceAccountKeys => "service account keys",
        }
    }

    /// The cause for which a front-end with the wrong one rejects clients.
    pub(crate) fn cause(self) -> Cause {
        match self {
            Trusted::ClientCa => Cause::ClientCa,
            Trusted::ServiceAccountKeys => Cause::ServiceAccountKey,
        }
    }
}

/// What a front-end has found out about itself.
#[derive(Default)]
pub struct Assessment {
    pub host: String,
    pub problems: Vec<Problem>,
    /// A fingerprint of each [`Trusted`].
    pub trust: Vec<v1::Trust>,
}

impl Assessment {
    /// A front-end of 0.6.0 sends only the `texts`.
    pub(crate) fn from_wire(assessment: Option<v1::Assessment>, texts: &[String]) -> Self {
        match assessment {
            Some(v1::Assessment { host, findings, trust }) => Assessment {
                host,
                problems: findings.into_iter().map(from_wire).collect(),
                trust,
            },
            None => {
                let problems = texts.iter().map(|text| Problem::from_text(Kind::Unforeseen, text));
                Assessment { problems: problems.collect(), ..Assessment::default() }
            }
        }
    }

    /// Adds something that the front-end trusts. The order of its `parts` does not matter.
    pub fn trusts<'a>(&mut self, trusted: Trusted, parts: impl Iterator<Item = &'a [u8]>) {
        let fingerprint = crate::tally::fingerprint(std::collections::BTreeSet::from_iter(parts));
        self.trust.push(v1::Trust { name: trusted.name().to_owned(), fingerprint });
    }
}

fn to_wire(Problem { kind, severity, subject, details, names_clients }: Problem) -> v1::Finding {
    let severity = match severity {
        Severity::Problem => finding::Severity::Problem,
        Severity::Symptom => finding::Severity::Symptom,
        Severity::Note => finding::Severity::Note,
        Severity::Suspicion => finding::Severity::Suspicion,
    };
    v1::Finding {
        kind: kind.name().to_owned(),
        severity: severity.into(),
        subject,
        details,
        names_clients,
    }
}

fn from_wire(finding: v1::Finding) -> Problem {
    let severity = match finding.severity() {
        finding::Severity::Problem => Severity::Problem,
        finding::Severity::Symptom => Severity::Symptom,
        finding::Severity::Note => Severity::Note,
        finding::Severity::Suspicion => Severity::Suspicion,
    };
    let v1::Finding { kind, subject, details, names_clients, .. } = finding;
    let kind = Kind::ALL
        .into_iter()
        .find(|known| known.name() == kind)
        .unwrap_or(Kind::Unforeseen);
    Problem { kind, severity, subject, details, names_clients }
}
