//! Limits how often each statement logs, so that no client or broken dependency can flood the log.

use std::collections::HashMap;

use kuorum_platform::token_bucket::TokenBucket;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::callsite::Identifier;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// Enough for a statement that lists things, such as the flags that have no effect.
const BURST: u32 = 50;
const LINES_PER_SECOND: f64 = 0.2;
/// A statement with this field has a limit of its own.
const SUPPRESSED: &str = "suppressed";

#[derive(Default)]
pub struct LimitRepetition(Mutex<HashMap<Identifier, Statement>>);

struct Statement {
    lines: TokenBucket,
    suppressed: u64,
}

impl LimitRepetition {
    /// If a line is due, returns how many were suppressed before it.
    fn admit(&self, metadata: &Metadata<'_>, now: Instant) -> Option<u64> {
        let mut statements = self.0.lock();
        let new = || Statement {
            lines: TokenBucket::new(LINES_PER_SECOND, BURST, now),
            suppressed: 0,
        };
        let statement = statements.entry(metadata.callsite()).or_insert_with(new);
        if statement.lines.try_take(now) {
            return Some(std::mem::take(&mut statement.suppressed));
        }
        statement.suppressed += 1;
        None
    }
}

impl<S: Subscriber> Layer<S> for LimitRepetition {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        // Whoever asks for the level debug wants every line.
        let wants_all = tracing::level_filters::LevelFilter::current() >= Level::DEBUG;
        if wants_all || metadata.fields().field(SUPPRESSED).is_some() {
            return true;
        }

        let admitted = self.admit(metadata, Instant::now());
        if let Some(suppressed @ 1..) = admitted {
            tracing::warn!(suppressed, "lines like the next one have been left out");
        }
        admitted.is_some()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tracing::Callsite;
    use tracing::metadata::Kind;

    use super::*;

    #[test]
    fn a_statement_gets_a_burst_and_then_a_trickle_and_hides_no_other() {
        let flood = tracing::callsite!(name: "flood", kind: Kind::EVENT, fields:).metadata();
        let other = tracing::callsite!(name: "other", kind: Kind::EVENT, fields:).metadata();
        let (limit, now) = (LimitRepetition::default(), Instant::now());

        assert_eq!((0..1000).filter_map(|_| limit.admit(flood, now)).count(), 50);
        assert_eq!(limit.admit(other, now), Some(0));
        assert_eq!(limit.admit(flood, now + Duration::from_secs(5)), Some(950));
        assert_eq!(limit.admit(flood, now + Duration::from_secs(5)), None);
    }
}
