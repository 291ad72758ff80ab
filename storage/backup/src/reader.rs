//! Opens a backup, and finds the moment that an operator asks for. A writer may be running meanwhile.

mod base;
mod changes;
mod choice;
pub(crate) mod origin;
mod state;
mod time;
mod unreachable;

use std::path::PathBuf;

pub(crate) use self::base::BaseReader;
pub use self::changes::Changes;
pub(crate) use self::changes::Frames;
use self::choice::require_one_history;
pub use self::state::State;
use crate::catalog::{self, Chain, Point, Range};
use crate::error::{Error, Result};
use crate::identity::Identities;
use crate::location::Location;
use crate::manifest::{self, ChainManifest};
use crate::moment::{Moment, When};
use crate::name::{Content, Segment};

/// A backup as it was when it was opened.
pub struct Backup {
    pub(crate) location: Location,
    pub(crate) identities: Identities,
    /// The chains whose manifests have no identity.
    pub(crate) derived: Vec<u32>,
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
        let chains = catalog::load(&location).await?;
        let mut backup = Self::of(location, &chains).await?;
        backup.find_unreachable(&chains).await?;
        if backup.ranges.is_empty() {
            Err(Error::Empty(backup.location.to_string()))
        } else {
            Ok(backup)
        }
    }

    /// Reads the manifests of `chains`. The result may have no range.
    pub(crate) async fn of(location: Location, chains: &[Chain]) -> Result<Self> {
        let size_bytes = chains.iter().map(|chain| chain.size_bytes).sum();
        let mut backup = Self {
            location,
            identities: Identities::new(),
            derived: Vec::new(),
            ranges: Vec::new(),
            size_bytes,
        };

        for chain in chains {
            let read = manifest::read(&backup.location, chain.name(Content::Chain)).await;
            let ChainManifest { gap, identity } = match read {
                // No restore needs this file.
                Err(error @ Error::Damaged { .. }) => ChainManifest { gap: Some(error.to_string()), identity: None },
                read => read?,
            };

            let mut ranges = chain.ranges();
            if let Some(first) = ranges.first_mut() {
                first.gap = gap;
            }

            backup.ranges.append(&mut ranges);
            backup.identities.extend(identity.map(|identity| (chain.number, identity)));
        }

        for chain in chains {
            if !backup.identities.contains_key(&chain.number) {
                backup.derived.push(chain.number);
                let derived = backup.derive_identity(chain).await?;
                backup.identities.extend(derived.map(|identity| (chain.number, identity)));
            }
        }

        for range in &mut backup.ranges {
            range.identity = backup.identities.get(&range.chain).copied().unwrap_or_default();
        }
        Ok(backup)
    }

    /// Returns the ranges, oldest first. There is at least one.
    pub fn ranges(&self) -> &[Range] {
        &self.ranges
    }

    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// Finds a restorable moment. For a time, it is the one before the first later change. For a revision inside a
    /// transaction, it is the one before that transaction.
    ///
    /// # Errors
    /// [`Error::Outside`] and [`Error::Damaged`] name the nearest good moment, [`Error::Ambiguous`] the chains, and
    /// [`Error::AmbiguousTime`] the revisions.
    pub async fn resolve(&self, when: When) -> Result<Point> {
        match when {
            When::Time(time_ms) => self.resolve_time(time_ms).await,
            When::Revision(revision) => self.resolve_revision(revision).await,
            When::Latest => self.latest().map(Range::end),
        }
    }

    async fn resolve_revision(&self, revision: u64) -> Result<Point> {
        let has_revision = |range: &&Range| (range.first.revision..=range.last.revision).contains(&revision);
        let found: Vec<&Range> = self.ranges.iter().filter(has_revision).collect();
        require_one_history(When::Revision(revision), &found)?;

        let outside = || self.outside(When::Revision(revision), |end| end.revision.abs_diff(revision));
        let range = *found.last().ok_or_else(outside)?;
        let span = Segment {
            start: range.moment_before(revision),
            end: Moment { revision, time_ms: 0 },
        };
        Ok(range.point(self.restorable_end(range, span).await?))
    }

    /// Returns the revision at which `span` ends, with the time of the last transaction. If that revision is inside a
    /// transaction, it returns the moment of the one before.
    async fn restorable_end(&self, range: &Range, span: Segment) -> Result<Moment> {
        let mut frames = Frames::new(self, range, span);
        let mut last = span.start;
        let mut is_cut = false;
        while let Some(changes) = frames.next().await? {
            for change in changes {
                is_cut = change.is_partial;
                if !is_cut {
                    last = Moment { revision: change.revision, time_ms: change.time_ms };
                }
            }
        }

        if !is_cut {
            last.revision = span.end.revision;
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
