//! The measures of a cost, and their sums.

use kuorum_proto::v1::Cost;
use kuorum_schema::{Value, json};

use crate::tally;

/// A measure by which clients are ranked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dimension {
    Cpu,
    Requests,
    Failures,
    Sent,
    Written,
    Watches,
    /// The count of the most repeated request.
    Repeats,
}

impl Dimension {
    pub const ALL: [Dimension; 7] = [
        Dimension::Cpu,
        Dimension::Requests,
        Dimension::Failures,
        Dimension::Sent,
        Dimension::Written,
        Dimension::Watches,
        Dimension::Repeats,
    ];

    pub fn of(self, cost: &Cost) -> u64 {
        match self {
            Dimension::Cpu => cost.cpu_micros,
            Dimension::Requests => cost.requests,
            Dimension::Failures => cost.failures,
            Dimension::Sent => cost.sent_bytes,
            Dimension::Written => cost.written_bytes,
            Dimension::Watches => cost.open_watches,
            Dimension::Repeats => tally::heaviest(&cost.repeats).map_or(0, |tally| tally.weight),
        }
    }
}

/// Adds the counts, and not the tallies. The sums saturate, because a report comes from the network.
pub fn add_counts(total: &mut Cost, part: &Cost) {
    total.requests = total.requests.saturating_add(part.requests);
    total.failures = total.failures.saturating_add(part.failures);
    total.cpu_micros = total.cpu_micros.saturating_add(part.cpu_micros);
    total.sent_bytes = total.sent_bytes.saturating_add(part.sent_bytes);
    total.written_bytes = total.written_bytes.saturating_add(part.written_bytes);
    total.open_watches = total.open_watches.saturating_add(part.open_watches);
    for (code, count) in &part.codes {
        let sum = total.codes.entry(*code).or_default();
        *sum = sum.saturating_add(*count);
    }
}

pub fn add(total: &mut Cost, part: &Cost) {
    add_counts(total, part);
    tally::merge(&mut total.repeats, &part.repeats);
    tally::merge(&mut total.namespaces, &part.namespaces);
}

pub fn to_json(cost: &Cost) -> Value {
    let codes = cost.codes.iter().map(|(code, count)| (code.to_string(), Value::from(*count)));
    json!({
        "requests": cost.requests,
        "failures": cost.failures,
        "codes": Value::Object(codes.collect()),
        "cpuSeconds": cost.cpu_micros as f64 / 1e6,
        "sentBytes": cost.sent_bytes,
        "writtenBytes": cost.written_bytes,
        "openWatches": cost.open_watches,
    })
}
