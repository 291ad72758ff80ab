//! Decides which files a backup no longer needs. A wrong clock must not delete anything, so a base expires only if it
//! is old by a [`RetentionClock`], and enough bases have followed it.

use std::time::Duration;

use tokio::time::Instant;

use crate::catalog::Chain;
use crate::moment::Moment;
use crate::name::{Content, Name};

/// How far the wall clocks may be ahead before that is reported.
const LEAP_MIN: Duration = Duration::from_secs(60);

/// The wall clock, without the leaps ahead that it has made since the writer started.
#[derive(Debug)]
pub struct RetentionClock {
    /// What the wall clock showed at `anchored_at`.
    anchor_ms: u64,
    anchored_at: Instant,
    ahead_since: Option<Instant>,
}

impl RetentionClock {
    pub fn new(time_ms: u64, now: Instant) -> Self {
        Self { anchor_ms: time_ms, anchored_at: now, ahead_since: None }
    }

    /// Returns the time up to which moments have expired, and the size of a leap that has just been noticed. A leap is
    /// believed after it has lasted for the `retention`, because all moments before it have then expired anyway.
    pub fn cutoff_ms(&mut self, wall_ms: u64, now: Instant, retention: Duration) -> (u64, Option<Duration>) {
        let steady_ms = self.anchor_ms + (now - self.anchored_at).as_millis() as u64;
        let lead = Some(Duration::from_millis(wall_ms.saturating_sub(steady_ms))).filter(|lead| *lead >= LEAP_MIN);
        let noticed = if self.ahead_since.is_none() { lead } else { None };
        self.ahead_since = lead.map(|_| self.ahead_since.unwrap_or(now));
        if self.ahead_since.is_some_and(|since| now - since >= retention) {
            *self = Self::new(wall_ms, now);
        }
        (wall_ms.min(steady_ms).saturating_sub(retention.as_millis() as u64), noticed)
    }
}

/// Returns how many bases a backup has when its oldest is about to expire.
pub fn bases_min(retention: Duration, base_interval: Duration) -> usize {
    usize::try_from(retention.as_millis() / base_interval.as_millis().max(1) + 1).unwrap_or(usize::MAX)
}

/// The time in which every moment must stay restorable.
#[derive(Clone, Copy, Debug)]
pub struct Window {
    pub cutoff_ms: u64,
    /// A later time is from a clock that was ahead, and says nothing of a file's age.
    pub now_ms: u64,
}

impl Window {
    /// The window in which nothing expires.
    pub const UNLIMITED: Self = Self { cutoff_ms: 0, now_ms: u64::MAX };

    pub fn new(cutoff_ms: u64, retention: Duration) -> Self {
        Self {
            cutoff_ms,
            now_ms: cutoff_ms.saturating_add(retention.as_millis() as u64),
        }
    }
}

/// Returns a base whose time is so far in the future that the operator should hear of it.
pub fn future_base(chains: &[Chain], now_ms: u64) -> Option<Moment> {
    let plausible_ms = now_ms.saturating_add(LEAP_MIN.as_millis() as u64);
    chains
        .iter()
        .flat_map(|chain| &chain.bases)
        .copied()
        .find(|base| base.time_ms > plausible_ms)
}

/// Returns the files without which every moment of the `window`, and since the last `bases_min` bases, stays
/// restorable. The chains are those of one cluster, with the writer's last. No base may be in progress.
pub fn expired(chains: &[Chain], window: Window, mut bases_min: usize) -> Vec<Name> {
    let Window { cutoff_ms, now_ms } = window;
    let mut names = Vec::new();
    // The walk goes back in time. A moment from the future is at least as old as the next one with a plausible time.
    let mut time_ms = now_ms;

    for (age, chain) in chains.iter().rev().enumerate() {
        let counted = &chain.bases[chain.bases.len().saturating_sub(bases_min)..];
        bases_min -= counted.len();

        let mut is_recent = false;
        for moment in moments(chain).iter().rev() {
            if moment.time_ms <= now_ms {
                time_ms = moment.time_ms;
            }
            is_recent |= time_ms >= cutoff_ms;
        }
        let is_kept = is_recent || !counted.is_empty() || age == 0;

        // The search ends at the first base within the window, because a later one from a time when the clock was
        // behind must not pass for the oldest one that is needed.
        let by_time = chain
            .bases
            .iter()
            .filter(|base| base.time_ms <= now_ms)
            .take_while(|base| base.time_ms <= cutoff_ms)
            .last()
            .or(chain.bases.first());
        let oldest = by_time.into_iter().chain(counted.first()).min();
        let files = chain
            .files
            .iter()
            .filter(|content| !is_kept || !is_needed(chain, content, oldest, cutoff_ms));
        names.extend(files.map(|content| chain.name(*content)));
    }
    names
}

/// Returns the moments that the names of a chain's files give, in order.
fn moments(chain: &Chain) -> Vec<Moment> {
    let ends = chain.segments.iter().map(|segment| segment.end);
    let mut moments: Vec<Moment> = ends.chain(chain.bases.iter().copied()).collect();
    moments.sort();
    moments
}

fn is_needed(chain: &Chain, content: &Content, oldest: Option<&Moment>, cutoff_ms: u64) -> bool {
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
    use crate::name::Content::{Base, Part};

    const RETENTION: Duration = Duration::from_secs(1);

    fn expired_at(cutoff_ms: u64, contents: &[&[Content]]) -> Vec<Content> {
        expired(&catalog(contents), Window::new(cutoff_ms, RETENTION), 1)
            .iter()
            .map(|name| name.content)
            .collect()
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

    fn base_from_the_future(revision: u64) -> Content {
        Base(Moment { revision, time_ms: 1_000_000 })
    }

    #[test]
    fn a_base_from_the_future_expires_like_those_around_it() {
        let bases = |future: usize| {
            let mut bases = [10, 20, 30, 40, 50].map(|revision| Base(at(revision)));
            bases[future] = base_from_the_future(10 * (future as u64 + 1));
            bases
        };

        // The base before the cutoff stays. If its time is unknown, so does the one before it.
        for (future, expired_count) in [(0, 3), (1, 3), (2, 3), (3, 2), (4, 3)] {
            let chain = bases(future);
            assert_eq!(expired_at(45, &[&chain]), chain[..expired_count], "{future}");
        }

        assert_eq!(future_base(&catalog(&[&bases(1)]), 45).map(|base| base.revision), Some(20));
        assert_eq!(future_base(&catalog(&[&[Base(at(2000))]]), 45), None);
    }

    #[test]
    fn an_old_chain_from_the_future_is_as_old_as_the_start_of_the_next() {
        let old = [Base(at(2)), base_from_the_future(4)];
        let new = [Base(at(60)), segment(60, 70)];
        assert_eq!(expired_at(60, &[&old, &new]), []);
        assert_eq!(expired_at(61, &[&old, &new]), old);
    }

    #[test]
    fn an_old_chain_stays_until_a_later_one_is_restorable() {
        let old = [Base(at(2)), segment(1, 4), Content::Chain];
        assert_eq!(expired_at(50, &[&old, &[segment(60, 70)]]), []);
        assert_eq!(expired_at(4, &[&old, &[Base(at(60)), segment(60, 70)]]), []);
        assert_eq!(expired_at(50, &[&old, &[Base(at(60)), segment(60, 70)]]), old);
    }

    #[test]
    fn enough_bases_stay_whatever_the_time() {
        let old = [Base(at(2)), Base(at(6)), segment(1, 4), segment(4, 8)];
        let new = [Base(at(60)), segment(60, 70)];
        let expired = |bases_min| {
            Vec::from_iter(
                expired(&catalog(&[&old, &new]), Window::new(u64::MAX, RETENTION), bases_min)
                    .iter()
                    .map(|name| name.content),
            )
        };
        assert_eq!(expired(1), old);
        assert_eq!(expired(2), [Base(at(2)), segment(1, 4)]);
        assert_eq!((expired(3), expired(usize::MAX)), (vec![], vec![]));

        let hours = |number: u64| Duration::from_secs(number * 3600);
        assert_eq!([168, 36, 1].map(|retention| bases_min(hours(retention), hours(24))), [8, 2, 1]);
    }

    #[test]
    fn a_leap_counts_only_after_it_has_lasted_for_the_retention() {
        let start = Instant::now();
        let retention = Duration::from_secs(100);
        let mut clock = RetentionClock::new(1_000_000, start);

        // Seconds since the start, the wall clock, the cutoff, and the leap that is reported.
        for (elapsed, wall, cutoff, leap) in [
            (10, 1010, 910, None),
            (20, 9020, 920, Some(8000)),
            (30, 9030, 930, None),
            (40, 540, 440, None),
            (50, 1050, 950, None),
            (60, 9060, 960, Some(8000)),
            (160, 9160, 1060, None),
            (170, 9170, 9070, None),
        ] {
            let read = clock.cutoff_ms(wall * 1000, start + Duration::from_secs(elapsed), retention);
            assert_eq!(read, (cutoff * 1000, leap.map(Duration::from_secs)), "{elapsed}");
        }
    }

    #[test]
    fn merged_segments_and_unfinished_bases_go_at_once() {
        let chain = [Base(at(1)), Part(at(3), 0), segment(1, 2), segment(2, 4), segment(1, 4)];
        assert_eq!(expired_at(0, &[&chain]), [Part(at(3), 0), segment(1, 2), segment(2, 4)]);
    }
}
