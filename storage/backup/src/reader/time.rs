//! Finds the moment of a backup at a given time. A backup is too large to read for that, so the times in its file names
//! stand in for the segments that are far from the time.

use kuorum_proto::clock::SKEW_MAX_MS;
use kuorum_proto::v1::TimeCandidate;
use kuorum_storage::mvcc::TimeSearch;

use super::Backup;
use super::changes::Frames;
use super::choice::require_one_history;
use crate::catalog::{Point, Range};
use crate::error::{Error, Result};
use crate::moment::{Moment, When};
use crate::name::Segment;

impl Backup {
    pub(super) async fn resolve_time(&self, time_ms: u64) -> Result<Point> {
        let mut found = Vec::new();
        let mut candidates = Vec::new();
        for range in &self.ranges {
            let in_range = self.search_range(range, time_ms).await?;
            if in_range.iter().any(|candidate| is_restorable_at(candidate, time_ms)) {
                found.push(range);
                candidates.extend(in_range);
            }
        }
        require_one_history(When::Time(time_ms), &found)?;

        let outside = || self.outside(When::Time(time_ms), |end| end.time_ms.abs_diff(time_ms));
        let range = found.first().ok_or_else(outside)?;
        match candidates[..] {
            [only] => Ok(range.point(Moment { revision: only.revision, time_ms: only.time_ms })),
            _ => Err(Error::AmbiguousTime { time_ms, candidates }),
        }
    }

    async fn search_range(&self, range: &Range, time_ms: u64) -> Result<Vec<TimeCandidate>> {
        let mut search = TimeSearch::new(time_ms);
        search.push(range.first.revision, range.first.time_ms);

        let spans = range.spans();
        for (index, span) in spans.iter().enumerate() {
            // If a wrong clock has named the border between two spans, the time may be on its other side.
            let neighbors = &spans[index.saturating_sub(1)..spans.len().min(index + 2)];
            let is_near = neighbors.iter().any(|neighbor| has_time(neighbor, time_ms));
            let is_set_back = span.start.time_ms.saturating_sub(span.end.time_ms) > SKEW_MAX_MS;
            if is_near || is_set_back {
                self.search_span(range, *span, time_ms, &mut search).await?;
            }
            search.push(span.end.revision, span.end.time_ms);
        }
        Ok(search.finish())
    }

    /// Gives `search` the moments inside `span`. Damage is an error only if it hides the wanted time.
    async fn search_span(&self, range: &Range, span: Segment, time_ms: u64, search: &mut TimeSearch) -> Result<()> {
        let mut frames = Frames::new(self, range, span);
        let mut is_needed = has_time(&span, time_ms);
        loop {
            let changes = match frames.next().await {
                Ok(Some(changes)) => changes,
                Ok(None) => return Ok(()),
                Err(Error::Damaged { .. }) if !is_needed => return Ok(()),
                Err(error) => return Err(error),
            };
            for change in changes.iter().filter(|change| !change.is_partial) {
                search.push(change.revision, change.time_ms);
            }

            let reached = frames.reached().min(span.end);
            search.push(reached.revision, reached.time_ms);
            is_needed &= reached.time_ms <= time_ms;
        }
    }
}

fn has_time(span: &Segment, time_ms: u64) -> bool {
    (span.start.time_ms..span.end.time_ms).contains(&time_ms)
}

/// A backup does not know what the store had before a range or after it.
fn is_restorable_at(candidate: &TimeCandidate, time_ms: u64) -> bool {
    match candidate.next_time_ms {
        // Revision 0 with a time is the base of an empty store.
        _ if candidate.revision == 0 && candidate.time_ms == 0 => false,
        u64::MAX => candidate.time_ms == time_ms,
        next_time_ms => (candidate.time_ms..next_time_ms).contains(&time_ms),
    }
}
