//! Models a Kubernetes object as a register: the valid responses to each request in each state.

use std::fmt::{self, Display, Formatter};

use super::linearizability::{Model, Span};

/// A register's value. No value is written twice, so a value identifies a revision.
pub type Value = u32;

/// A request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    /// POST
    Create(Value),
    /// PUT with the resourceVersion at which the object held `from`
    Replace { from: Value, to: Value },
    /// PATCH without a resourceVersion
    Patch(Value),
    /// DELETE, optionally with the precondition that the object holds this value
    Delete(Option<Value>),
    /// GET
    Get,
}

impl Call {
    /// Returns the value that the request writes.
    pub fn value(self) -> Option<Value> {
        match self {
            Self::Create(value) | Self::Replace { to: value, .. } | Self::Patch(value) => Some(value),
            Self::Delete(_) | Self::Get => None,
        }
    }
}

/// The outcome of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Success
    Done,
    /// The value that was read
    Read(Value),
    /// 409, AlreadyExists
    Exists,
    /// 409, Conflict
    Conflict,
    /// 404
    Missing,
    /// No response, or a response that reports an unknown outcome
    Unknown,
}

/// A request with its outcome.
#[derive(Clone, Copy, Debug)]
pub struct Op {
    /// The request.
    pub call: Call,
    /// The request's outcome.
    pub outcome: Outcome,
}

/// The sequential model of a register.
pub struct Register;

impl Model for Register {
    type Op = Op;
    type State = Option<Value>;

    fn step(state: &Option<Value>, op: &Op) -> Option<Option<Value>> {
        let unchanged = |holds: bool| holds.then_some(*state);
        match (op.outcome, op.call) {
            (Outcome::Done | Outcome::Unknown, call) => match call {
                Call::Create(value) => state.is_none().then_some(Some(value)),
                Call::Replace { from, to } => (*state == Some(from)).then_some(Some(to)),
                Call::Patch(value) => state.is_some().then_some(Some(value)),
                Call::Delete(None) => state.is_some().then_some(None),
                Call::Delete(expected) => (*state == expected).then_some(None),
                Call::Get => None,
            },
            (Outcome::Read(value), _) => unchanged(*state == Some(value)),
            (Outcome::Exists, _) => unchanged(state.is_some()),
            (Outcome::Missing, _) => unchanged(state.is_none()),
            (Outcome::Conflict, Call::Replace { from, .. }) => unchanged(*state != Some(from)),
            (Outcome::Conflict, Call::Delete(expected)) => unchanged(*state != expected),
            // The server gave up after losing repeated races, which reveals nothing about the state.
            (Outcome::Conflict, _) => unchanged(true),
        }
    }

    fn writes(op: &Op) -> bool {
        matches!(op.outcome, Outcome::Done | Outcome::Unknown) && op.call != Call::Get
    }
}

impl Display for Op {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        match self.call {
            Call::Create(value) => write!(f, "create {value}")?,
            Call::Replace { from, to } => write!(f, "replace {from} by {to}")?,
            Call::Patch(value) => write!(f, "patch to {value}")?,
            Call::Delete(None) => f.write_str("delete")?,
            Call::Delete(Some(value)) => write!(f, "delete {value}")?,
            Call::Get => f.write_str("get")?,
        }

        match self.outcome {
            Outcome::Done => f.write_str(": done"),
            Outcome::Read(value) => write!(f, ": {value}"),
            Outcome::Exists => f.write_str(": already exists"),
            Outcome::Conflict => f.write_str(": conflict"),
            Outcome::Missing => f.write_str(": not found"),
            Outcome::Unknown => f.write_str(": no response"),
        }
    }
}

/// The number of trailing operations printed for a counterexample. The impossible response is at the end.
const PRINTED_OPS_MAX: usize = 12;

/// Formats one line per operation, with its times in milliseconds.
pub fn format_excerpt(counterexample: &[Span<Op>]) -> String {
    let mut text = String::new();
    let hidden = counterexample.len().saturating_sub(PRINTED_OPS_MAX);
    if hidden > 0 {
        text.push_str(&format!("\n    … {hidden} before"));
    }

    for span in &counterexample[hidden..] {
        let ms = |nanoseconds: u64| nanoseconds as f64 / 1e6;
        let returned = span
            .returned
            .map_or("        …".to_owned(), |returned| format!("{:9.1}", ms(returned)));
        text.push_str(&format!("\n    {:9.1} – {returned} ms  {}", ms(span.called), span.op));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn model_accepts_only_valid_outcomes() {
        use Outcome::{Conflict, Done, Exists, Missing, Read};
        let cases = [
            // (state, call, outcome, next state)
            (None, Call::Create(1), Done, Some(Some(1))),
            (Some(7), Call::Create(1), Done, None),
            (Some(7), Call::Create(1), Exists, Some(Some(7))),
            (None, Call::Create(1), Exists, None),
            (Some(1), Call::Replace { from: 1, to: 2 }, Done, Some(Some(2))),
            (Some(3), Call::Replace { from: 1, to: 2 }, Done, None),
            (Some(3), Call::Replace { from: 1, to: 2 }, Conflict, Some(Some(3))),
            (Some(1), Call::Replace { from: 1, to: 2 }, Conflict, None),
            (None, Call::Replace { from: 1, to: 2 }, Missing, Some(None)),
            (Some(1), Call::Patch(2), Done, Some(Some(2))),
            (None, Call::Patch(2), Done, None),
            (None, Call::Patch(2), Missing, Some(None)),
            (Some(1), Call::Delete(None), Done, Some(None)),
            (None, Call::Delete(None), Done, None),
            (Some(1), Call::Delete(Some(2)), Done, None),
            (Some(1), Call::Delete(Some(2)), Conflict, Some(Some(1))),
            (Some(2), Call::Delete(Some(2)), Conflict, None),
            (Some(1), Call::Get, Read(1), Some(Some(1))),
            (Some(1), Call::Get, Read(2), None),
            (Some(1), Call::Get, Missing, None),
        ];

        for (state, call, outcome, next_state) in cases {
            assert_eq!(Register::step(&state, &Op { call, outcome }), next_state, "{state:?}, {call:?}: {outcome:?}");
        }
    }
}
