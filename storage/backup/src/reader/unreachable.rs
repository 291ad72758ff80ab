//! Finds the changes that a backup has and cannot restore, so that no restore stops before them in silence.

use super::Backup;
use crate::catalog::{self, Chain, Range};
use crate::error::Result;
use crate::moment::Moment;
use crate::name::Segment;

impl Backup {
    /// Sets [`Range::unreachable`].
    pub(super) async fn find_unreachable(&mut self, chains: &[Chain]) -> Result<()> {
        // A listing may miss a segment that is written meanwhile, and yet have the next one, so this lists again.
        let listed_again = match self.ranges.iter().any(Range::is_cut_short) {
            true => catalog::load(&self.location).await?,
            false => Vec::new(),
        };

        for index in 0..self.ranges.len() {
            let range = &self.ranges[index];
            let next = self.ranges.get(index + 1);
            self.ranges[index].unreachable = match next {
                Some(next) if next.chain == range.chain => Some(next.first),
                _ if range.is_cut_short() && !is_continued(range, &listed_again) => {
                    range.segments.last().map(|segment| segment.end)
                }
                Some(_) => None,
                None => self.end_of_later_chains(range, chains),
            };
        }
        Ok(())
    }

    /// Returns the end of the chains that have followed the last range, and have no base.
    fn end_of_later_chains(&self, range: &Range, chains: &[Chain]) -> Option<Moment> {
        let is_successor = |chain: &&Chain| {
            let identity = self.identities.get(&chain.number).copied().unwrap_or_default();
            chain.number > range.chain && (identity.cluster == range.identity.cluster || identity.restored)
        };
        let ends = chains
            .iter()
            .filter(is_successor)
            .filter_map(|chain| Some(chain.segments.last()?.end));
        ends.max().filter(|end| end.revision > range.last.revision)
    }
}

fn is_continued(range: &Range, chains: &[Chain]) -> bool {
    let continues = |segment: &Segment| (segment.start.revision..segment.end.revision).contains(&range.last.revision);
    chains
        .iter()
        .any(|chain| chain.number == range.chain && chain.segments.iter().any(continues))
}
