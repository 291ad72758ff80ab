//! The revisions that a history has left out (`docs/decisions/histories.md`). A client that has one of them got it from
//! writes that the store has lost.

use crate::v1::Skips;
use crate::v1::skips::Skip;

impl Skips {
    /// Maximum number of skips. Each start of the whole store adds one.
    pub const COUNT_MAX: usize = 256;

    /// Adds a skip after all others. Beyond the limit, the two oldest become one, so no skipped revision is forgotten.
    pub fn record(&mut self, from: u64, to: u64) {
        self.skips.push(Skip { from, to });
        if self.skips.len() > Self::COUNT_MAX {
            self.skips[0].to = self.skips.remove(1).to;
        }
    }

    /// Returns the revision at which the store went on, if it has skipped `revision`.
    pub fn end_of(&self, revision: u64) -> Option<u64> {
        let first_beyond = self.skips.partition_point(|skip| skip.to <= revision);
        let skip = self.skips.get(first_beyond)?;
        (skip.from < revision).then_some(skip.to)
    }

    /// Returns the revision that lies `changes` changes before `revision`.
    pub fn count_back(&self, mut revision: u64, mut changes: u64) -> u64 {
        for skip in self.skips.iter().rev() {
            let Some(changes_since) = revision.checked_sub(skip.to) else {
                continue;
            };
            if changes < changes_since {
                break;
            }
            changes -= changes_since;
            revision = skip.from;
        }
        revision.saturating_sub(changes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn skips(all: impl IntoIterator<Item = (u64, u64)>) -> Skips {
        let mut skips = Skips::default();
        all.into_iter().for_each(|(from, to)| skips.record(from, to));
        skips
    }

    #[test]
    fn only_the_revisions_between_the_ends_of_a_skip_are_left_out() {
        let skips = skips([(10, 100), (100, 200), (205, 300)]);
        for used in [0, 10, 100, 200, 203, 205, 300, u64::MAX] {
            assert_eq!(skips.end_of(used), None, "{used}");
        }
        assert_eq!([11, 99, 101, 206].map(|lost| skips.end_of(lost)), [100, 100, 200, 300].map(Some));
    }

    #[test]
    fn skipped_revisions_do_not_count_as_changes() {
        let skips = skips([(10, 100), (100, 200), (205, 300)]);
        assert_eq!(
            [0, 1, 2, 6, 7, 8, 99].map(|changes| skips.count_back(302, changes)),
            [302, 301, 205, 201, 10, 9, 0]
        );
        assert_eq!(skips.count_back(203, 4), 9, "a member that has not applied the last skip");
    }

    #[test]
    fn the_record_is_bounded_and_forgets_no_skipped_revision() {
        let starts = 0..3 * Skips::COUNT_MAX as u64;
        let skips = skips(starts.clone().map(|start| (10 * start, 10 * start + 5)));
        assert_eq!(skips.skips.len(), Skips::COUNT_MAX);
        assert!(starts.clone().all(|start| skips.end_of(10 * start + 1).is_some()));
        assert!(
            starts
                .rev()
                .take(Skips::COUNT_MAX)
                .all(|start| skips.end_of(10 * start + 7).is_none())
        );
    }
}
