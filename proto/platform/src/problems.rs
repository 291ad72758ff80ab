//! What a server tells its operator about itself. `docs/decisions/diagnostics.md` has the reasons.

mod log;
mod recurring;

pub use log::ProblemLog;
pub use recurring::{Recurring, has_ceased, of_background, record};

/// The label under which a problem is counted. Problems are listed in this order, which has the likeliest causes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Store,
    /// Something that a front-end calls, other than the store.
    Dependency,
    Limit,
    Configuration,
    /// Credentials are rejected.
    Access,
    Unforeseen,
    /// A front-end, a controller or the scheduler has stopped working.
    Component,
    Client,
    Slowness,
}

impl Kind {
    pub const ALL: [Kind; 9] = [
        Kind::Store,
        Kind::Dependency,
        Kind::Limit,
        Kind::Configuration,
        Kind::Access,
        Kind::Unforeseen,
        Kind::Component,
        Kind::Client,
        Kind::Slowness,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Kind::Dependency => "dependency",
            Kind::Store => "store",
            Kind::Limit => "limit",
            Kind::Access => "access",
            Kind::Client => "client",
            Kind::Component => "component",
            Kind::Configuration => "configuration",
            Kind::Slowness => "slowness",
            Kind::Unforeseen => "unforeseen",
        }
    }
}

/// What a finding means for the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// It has not lasted yet, and is shown to nobody. It keeps the first front-end to report an outage from being blamed.
    Suspicion,
    /// It harms nobody, or is what the operator has asked for.
    Note,
    /// It usually follows from something else, such as a timeout. It is a problem only while no other is known.
    Symptom,
    Problem,
}

/// Something that an operator should look at.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    pub kind: Kind,
    pub severity: Severity,
    /// What is wrong, in one short line. Up to its first comma, it stays the same while the problem lasts.
    pub subject: String,
    /// The current figures, and what to do.
    pub details: Vec<String>,
    /// Whether only administrators may read it.
    pub names_clients: bool,
}

impl Problem {
    pub fn new(kind: Kind, subject: impl Into<String>) -> Self {
        Problem {
            kind,
            severity: Severity::Problem,
            subject: subject.into(),
            details: Vec::new(),
            names_clients: false,
        }
    }

    /// Reverses `to_string`, for what another server has sent as text.
    pub fn from_text(kind: Kind, text: &str) -> Self {
        match text.split_once(": ") {
            Some((subject, detail)) => Problem::new(kind, subject).detail(detail),
            None => Problem::new(kind, text),
        }
    }

    fn identity(&self) -> &str {
        self.subject.split(", ").next().unwrap_or_default()
    }

    pub fn detail(mut self, detail: impl Into<String>) -> Self {
        self.details.push(detail.into());
        self
    }

    pub fn severity(self, severity: Severity) -> Self {
        Problem { severity, ..self }
    }

    pub fn naming_clients(self) -> Self {
        Problem { names_clients: true, ..self }
    }

    /// Names the server that has the problem.
    pub fn of(self, server: &str) -> Self {
        Problem { subject: format!("{server}: {}", self.subject), ..self }
    }
}

impl std::fmt::Display for Problem {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.subject)?;
        if !self.details.is_empty() {
            write!(f, ": {}", self.details.join("; "))?;
        }
        Ok(())
    }
}

/// Returns a duration in the largest unit of which it has two, such as `90 s` or `3 h`.
pub fn format_duration(duration: std::time::Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ ..7200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3600),
    }
}
