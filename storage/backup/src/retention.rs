//! Decides which files a backup no longer needs.

use crate::catalog::Chain;
use crate::name::{Content, Name};

/// Returns the files without which every moment since `cutoff_ms`, and the end of the last range, stay restorable. No
/// base may be in progress.
pub fn expired(chains: &[Chain], cutoff_ms: u64) -> Vec<Name> {
    let last_restorable = chains.iter().rposition(|chain| !chain.bases.is_empty());
    let mut names = Vec::new();
    for (index, chain) in chains.iter().enumerate() {
        let moments = chain.segments.iter().map(|segment| &segment.end).chain(&chain.bases);
        let is_recent = moments.map(|moment| moment.time_ms).any(|time_ms| time_ms >= cutoff_ms);
        let is_kept = is_recent || Some(index) == last_restorable || index + 1 == chains.len();
        let files = chain.files.iter().filter(|content| !is_kept || !is_needed(chain, content, cutoff_ms));
        names.extend(files.map(|content| chain.name(*content)));
    }
    names
}

fn is_needed(chain: &Chain, content: &Content, cutoff_ms: u64) -> bool {
    // A base from a time when the clock was behind must not pass for the oldest one that is needed.
    let old_bases = chain.bases.iter().take_while(|base| base.time_ms <= cutoff_ms);
    let oldest = old_bases.last().or(chain.bases.first());
    match content {
        Content::Chain => true,
        Content::Base(base) | Content::Part(base, _) => Some(base) >= oldest && chain.bases.contains(base),
        // The writer resumes from the last segment.
        Content::Segment(segment) if chain.segments.last() == Some(segment) => true,
        Content::Segment(segment) => {
            let is_wanted = oldest.map_or(segment.end.time_ms >= cutoff_ms, |oldest| segment.end > *oldest);
            is_wanted && chain.segments.binary_search(segment).is_ok()
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::catalog::fixtures::*;
    use crate::moment::Moment;
    use crate::name::Content::{Base, Part};

    fn expired_at(cutoff_ms: u64, contents: &[&[Content]]) -> Vec<Content> {
        expired(&catalog(contents), cutoff_ms).iter().map(|name| name.content).collect()
    }

    #[test]
    fn the_base_before_the_cutoff_and_everything_after_it_stay() {
        let chain = [Base(at(2)), Part(at(2), 0), Base(at(6)), segment(1, 4), segment(4, 8), segment(8, 9)];
        assert_eq!(expired_at(5, &[&chain]), []);
        for cutoff_ms in [6, u64::MAX] {
            assert_eq!(expired_at(cutoff_ms, &[&chain]), [Base(at(2)), Part(at(2), 0), segment(1, 4)]);
        }
        let from_a_slow_clock = Base(Moment { revision: 7, time_ms: 0 });
        assert_eq!(expired_at(1, &[&[Base(at(2)), from_a_slow_clock, segment(1, 4), segment(4, 8)]]), []);
    }

    #[test]
    fn an_old_chain_stays_until_a_later_one_is_restorable() {
        let old = [Base(at(2)), segment(1, 4), Content::Chain];
        assert_eq!(expired_at(50, &[&old, &[segment(60, 70)]]), []);
        assert_eq!(expired_at(4, &[&old, &[Base(at(60)), segment(60, 70)]]), []);
        assert_eq!(expired_at(50, &[&old, &[Base(at(60)), segment(60, 70)]]), old);
    }

    #[test]
    fn merged_segments_and_unfinished_bases_go_at_once() {
        let chain = [Base(at(1)), Part(at(3), 0), segment(1, 2), segment(2, 4), segment(1, 4)];
        assert_eq!(expired_at(0, &[&chain]), [Part(at(3), 0), segment(1, 2), segment(2, 4)]);
    }
}
