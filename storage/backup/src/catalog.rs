//! What the names of a backup's files say: its chains, and the ranges that can be restored from them.

use std::cmp::Reverse;
use std::sync::Arc;

use crate::error::{Error, Result};
use crate::identity::Identity;
use crate::location::Location;
use crate::moment::Moment;
use crate::name::{Claim, Content, Name, Segment};

/// Moments that can all be restored.
#[derive(Debug, Clone)]
pub struct Range {
    pub first: Moment,
    pub last: Moment,
    /// Why the range does not continue the one before it, which may have expired.
    pub gap: Option<String>,
    /// In order. The first is at `first`.
    pub bases: Vec<Moment>,
    /// The end of the later changes that the backup has, if files are missing between the range and them.
    pub unreachable: Option<Moment>,
    pub chain: u32,
    pub identity: Identity,
    pub(crate) segments: Arc<[Segment]>,
}

/// A restorable moment, with the range that it is in.
#[derive(Debug, Clone)]
pub struct Point {
    pub moment: Moment,
    pub range: Range,
}

impl Range {
    pub fn start(&self) -> Point {
        self.point(self.first)
    }

    pub fn end(&self) -> Point {
        self.point(self.last)
    }

    /// Checks that the range ends where the backup's changes do.
    ///
    /// # Errors
    /// [`Error::CutShort`] names the later changes.
    pub fn check_complete(&self) -> Result<()> {
        self.unreachable
            .map_or(Ok(()), |unreachable| Err(Error::CutShort { last: self.last, unreachable }))
    }

    pub(crate) fn point(&self, moment: Moment) -> Point {
        Point { moment, range: self.clone() }
    }

    pub(crate) fn name(&self, content: Content) -> Name {
        Name { chain: self.chain, content }
    }

    /// Returns the moments that file names give, in order.
    pub(crate) fn moments(&self) -> Vec<Moment> {
        let ends = self
            .segments
            .iter()
            .map(|segment| segment.end)
            .filter(|end| (self.first..=self.last).contains(end));
        let mut moments: Vec<Moment> = ends.chain(self.bases.iter().copied()).collect();
        moments.sort();
        moments
    }

    /// Returns the spans between consecutive moments.
    pub(crate) fn spans(&self) -> Vec<Segment> {
        self.moments()
            .array_windows()
            .map(|&[start, end]| Segment { start, end })
            .collect()
    }

    /// Returns a moment from which `revision` is quickly reached: the first at that revision, or else the last before.
    pub(crate) fn moment_before(&self, revision: u64) -> Moment {
        let moments = self.moments();
        let at = moments.iter().find(|moment| moment.revision == revision);
        let before = moments.iter().rfind(|moment| moment.revision < revision);
        *at.or(before).unwrap_or(&self.first)
    }

    /// Returns whether the chain goes on after the range, which means that segments were lost.
    pub(crate) fn is_cut_short(&self) -> bool {
        self.segments
            .last()
            .is_some_and(|segment| segment.end.revision > self.last.revision)
    }
}

#[derive(Debug, Clone)]
pub struct Chain {
    pub number: u32,
    /// In order.
    pub files: Vec<Content>,
    pub size_bytes: u64,
    /// The complete bases, in order.
    pub bases: Vec<Moment>,
    /// In order of both starts and ends, without those that another one covers. They may overlap after a crash.
    pub segments: Arc<[Segment]>,
}

/// The files of a location.
#[derive(Debug)]
pub struct Listing {
    /// Oldest first.
    pub chains: Vec<Chain>,
    /// In order.
    pub claims: Vec<Claim>,
}

impl Listing {
    pub async fn load(location: &Location) -> Result<Self> {
        let files = location.0.list().await?;
        let mut claims: Vec<Claim> = files.iter().filter_map(|(name, _)| Claim::parse(name)).collect();
        claims.sort_unstable();
        let names = files.iter().filter_map(|(name, size)| Some((Name::parse(name)?, *size)));
        Ok(Self { chains: chains(names.collect()), claims })
    }

    pub fn chain(&self, number: u32) -> Option<&Chain> {
        self.chains.iter().find(|chain| chain.number == number)
    }

    /// Returns whether a file was added since `earlier`.
    pub fn has_more_than(&self, earlier: &Self) -> bool {
        let has_more = |chain: &Chain| {
            earlier
                .chain(chain.number)
                .is_none_or(|known| chain.files.iter().any(|file| !known.has(*file)))
        };
        self.claims.last() > earlier.claims.last() || self.chains.iter().any(has_more)
    }
}

/// Returns the chains, oldest first.
pub async fn load(location: &Location) -> Result<Vec<Chain>> {
    Ok(Listing::load(location).await?.chains)
}

pub fn chains(mut files: Vec<(Name, u64)>) -> Vec<Chain> {
    files.sort_unstable();
    files.chunk_by(|(a, _), (b, _)| a.chain == b.chain).map(Chain::new).collect()
}

impl Chain {
    fn new(files: &[(Name, u64)]) -> Self {
        let mut bases = Vec::new();
        let mut segments = Vec::new();
        for (name, _) in files {
            match name.content {
                Content::Base(base) => bases.push(base),
                Content::Segment(segment) => segments.push(segment),
                Content::Part(..) | Content::Chain => {}
            }
        }

        segments.sort_unstable_by_key(|segment| (segment.start, Reverse(segment.end)));
        segments.dedup_by(|later, kept| later.end <= kept.end);

        let (first, _) = files[0];
        Self {
            number: first.chain,
            files: files.iter().map(|(name, _)| name.content).collect(),
            size_bytes: files.iter().map(|(_, size)| size).sum(),
            bases,
            segments: segments.into(),
        }
    }

    pub fn name(&self, content: Content) -> Name {
        Name { chain: self.number, content }
    }

    pub fn has(&self, content: Content) -> bool {
        self.files.binary_search(&content).is_ok()
    }

    /// Returns one range once the chain has a base, and more if segments were lost.
    pub fn ranges(&self) -> Vec<Range> {
        let mut ranges: Vec<Range> = Vec::new();
        for &base in &self.bases {
            if let Some(range) = ranges.last_mut().filter(|range| base.revision <= range.last.revision) {
                range.bases.push(base);
                range.last = range.last.max(base);
                continue;
            }

            let extend = |last: Moment, next: &Segment| {
                if next.start.revision <= last.revision {
                    last.max(next.end)
                } else {
                    last
                }
            };

            ranges.push(Range {
                first: base,
                last: self.segments.iter().fold(base, extend),
                gap: (!ranges.is_empty()).then(|| "segments are missing".into()),
                bases: vec![base],
                unreachable: None,
                chain: self.number,
                identity: Identity::default(),
                segments: self.segments.clone(),
            });
        }
        ranges
    }
}

#[cfg(test)]
pub mod fixtures {
    use super::*;

    /// A moment of a store that makes one change every millisecond.
    pub fn at(revision: u64) -> Moment {
        Moment { revision, time_ms: revision }
    }

    pub fn segment(start: u64, end: u64) -> Content {
        Content::Segment(Segment { start: at(start), end: at(end) })
    }

    pub fn catalog(contents: &[&[Content]]) -> Vec<Chain> {
        let names = (1..)
            .zip(contents)
            .flat_map(|(chain, all)| all.iter().map(move |&content| Name { chain, content }));
        chains(names.map(|name| (name, 1)).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::fixtures::*;
    use super::*;

    fn ranges(files: &[Content]) -> Vec<(u64, u64, bool)> {
        let ranges = catalog(&[files])[0].ranges();
        ranges
            .iter()
            .map(|range| (range.first.revision, range.last.revision, range.is_cut_short()))
            .collect()
    }

    #[test]
    fn a_range_reaches_from_a_base_to_the_first_missing_segment() {
        let base = |revision| Content::Base(at(revision));
        assert_eq!(ranges(&[segment(1, 5), Content::Part(at(3), 0)]), []);
        assert_eq!(ranges(&[base(3), segment(1, 5), segment(5, 9), base(7)]), [(3, 9, false)]);
        assert_eq!(ranges(&[base(3), segment(1, 5), segment(1, 2), segment(4, 9)]), [(3, 9, false)]);
        assert_eq!(ranges(&[base(3), segment(1, 5), segment(6, 9), base(7)]), [(3, 5, true), (7, 9, false)]);
        assert_eq!(ranges(&[base(3), segment(5, 9)]), [(3, 3, true)]);
    }
}
