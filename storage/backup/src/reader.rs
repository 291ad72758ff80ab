//! Opens a backup, and finds the moment that an operator asks for. A writer may be running meanwhile.

mod base;
mod changes;
mod state;

use std::path::PathBuf;

pub(crate) use self::base::BaseReader;
pub use self::changes::Changes;
pub(crate) use self::changes::Frames;
pub use self::state::State;
use crate::catalog::{self, Point, Range};
use crate::error::{Error, Result};
use crate::location::Location;
use crate::manifest::{self, ChainManifest};
use crate::moment::{Moment, When};
use crate::name::{Content, Segment};

/// A backup as it was when it was opened.
pub struct Backup {
    pub(crate) location: Location,
    ranges: Vec<Range>,
    size_bytes: u64,
}

/// How many files have been read, of how many.
#[derive(Debug, Clone, Copy, Default)]
pub struct Progress {
    pub done: u64,
    pub total: u64,
}

impl Backup {
    /// Lists the files.
    ///
    /// # Errors
    /// [`Error::Empty`] if nothing is restorable.
    pub async fn open(location: Location) -> Result<Self> {
        let (mut ranges, mut size_bytes) = (Vec::new(), 0);
        for chain in catalog::load(&location).await? {
            let mut of_chain = chain.ranges();
            if let Some(first) = of_chain.first_mut() {
                first.gap = match manifest::read::<ChainManifest>(&location, chain.name(Content::Chain)).await {
                    Ok(manifest) => manifest.gap,
                    // No restore needs this file.
                    Err(error @ Error::Damaged { .. }) => Some(error.to_string()),
                    Err(error) => return Err(error),
                };
            }
            ranges.append(&mut of_chain);
            size_bytes += chain.size_bytes;
        }
        if ranges.is_empty() {
            Err(Error::Empty(location.to_string()))
        } else {
            Ok(Self { location, ranges, size_bytes })
        }
    }

    /// Returns the ranges, oldest first. There is at least one.
    pub fn ranges(&self) -> &[Range] {
        &self.ranges
    }

    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Finds a restorable moment. For a time, it is the one before the first later change.
    ///
    /// # Errors
    /// [`Error::Outside`] and [`Error::Damaged`] name the nearest good moment.
    pub async fn resolve(&self, when: When) -> Result<Point> {
        match when {
            When::Time(time_ms) => self.resolve_time(time_ms).await,
            When::Revision(revision) => self.resolve_revision(revision).await,
            When::Latest => Ok(self.ranges[self.ranges.len() - 1].end()),
        }
    }

    async fn resolve_time(&self, time_ms: u64) -> Result<Point> {
        let spans = self.ranges.iter().flat_map(|range| range.spans().into_iter().map(move |span| (range, span)));
        // A span in which the clock leapt forward claims times that shorter ones really have.
        let shortest = spans
            .filter(|(_, span)| (span.start.time_ms..span.end.time_ms).contains(&time_ms))
            .min_by_key(|(_, span)| span.end.time_ms - span.start.time_ms);
        if let Some((range, span)) = shortest {
            return Ok(range.point(self.last_where(range, span, |moment| moment.time_ms <= time_ms).await?));
        }
        let ending = self.ranges.iter().find(|range| range.last.time_ms == time_ms);
        ending.map(Range::end).ok_or_else(|| self.outside(When::Time(time_ms), |end| end.time_ms.abs_diff(time_ms)))
    }

    async fn resolve_revision(&self, revision: u64) -> Result<Point> {
        let mut found =
            self.ranges.iter().filter(|range| (range.first.revision..=range.last.revision).contains(&revision));
        let outside = || self.outside(When::Revision(revision), |end| end.revision.abs_diff(revision));
        let range = found.next().ok_or_else(outside)?;
        if found.next().is_some() {
            return Err(Error::Ambiguous(revision));
        }
        let span = Segment { start: range.moment_before(revision), end: Moment { revision, time_ms: 0 } };
        let time_ms = self.last_where(range, span, |_| true).await?.time_ms;
        Ok(range.point(Moment { revision, time_ms }))
    }

    /// Returns the moment of the last change in `span` before the first that is not `wanted`.
    async fn last_where(&self, range: &Range, span: Segment, wanted: impl Fn(Moment) -> bool) -> Result<Moment> {
        let (mut frames, mut last) = (Frames::new(self, range, span), span.start);
        while wanted(frames.reached())
            && let Some(changes) = frames.next().await?
        {
            for change in changes {
                match (Moment { revision: change.revision, time_ms: change.time_ms }) {
                    moment if wanted(moment) => last = moment,
                    _ => return Ok(last),
                }
            }
        }
        Ok(last)
    }

    fn outside(&self, when: When, distance: impl Fn(&Moment) -> u64) -> Error {
        let ends = self.ranges.iter().flat_map(|range| [range.first, range.last]);
        Error::Outside { when, nearest: ends.min_by_key(distance).unwrap_or_default() }
    }

    /// Reads the keys at `point` that pass `filter`. Those that changed since the base go through a temporary file.
    ///
    /// # Errors
    /// If the base's manifest or the temporary file fails.
    pub async fn state<F: Fn(&[u8]) -> bool>(&self, point: &Point, filter: F) -> Result<State<'_, F>> {
        State::open(self, point, filter, std::env::temp_dir()).await
    }

    /// Like [`Backup::state`] for all keys, with the temporary file in `directory`.
    pub(crate) async fn whole_state(&self, point: &Point, directory: PathBuf) -> Result<State<'_, fn(&[u8]) -> bool>> {
        State::open(self, point, (|_| true) as fn(&[u8]) -> bool, directory).await
    }

    /// Reads the changes in `(after, up_to]` whose keys pass `filter`, as far as they are in `range`.
    pub fn changes<F: Fn(&[u8]) -> bool>(&self, range: &Range, after: u64, up_to: u64, filter: F) -> Changes<'_, F> {
        let start = range.moment_before(after);
        let end = Moment { revision: up_to.min(range.last.revision), time_ms: 0 };
        Changes::new(Frames::new(self, range, Segment { start, end }), after, filter)
    }
}
