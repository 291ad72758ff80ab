//! What a session does besides writing segments: it checks that its files are still there, applies the retention, and
//! writes a base when one is due.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::Event;
use super::session::{FILES_DELETED, Session};
use crate::catalog::{Chain, Listing, Range};
use crate::error::{Error, Result};
use crate::manifest::{self, BaseManifest};
use crate::moment::Moment;
use crate::name::{Claim, Content};
use crate::retention::{self, Window};

/// Bounds of the pause between two listings of the files.
const PAUSE_MIN: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);
/// A bucket charges for each page of a listing as for a write, so the pause grows with the files.
const PAUSE_PER_PAGE: Duration = Duration::from_secs(10);
const FILES_PER_PAGE: usize = 1000;

impl Session<'_> {
    /// Ends only if the location is no longer this writer's, or denies it. No other failure stops the segments.
    pub(super) async fn maintain(&self) -> Result<()> {
        loop {
            let pause = match self.maintain_once().await {
                Ok(pause) => pause,
                Err(error @ (Error::Contested(_) | Error::Denied { .. })) => return Err(error),
                Err(error) => {
                    self.writer.note_failure(&error);
                    Duration::ZERO
                }
            };
            sleep(pause.min(self.writer.options.retention).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    /// Returns the time until the next round.
    async fn maintain_once(&self) -> Result<Duration> {
        let durable = self.durable();
        // A backup that cannot be checked does not count as restorable.
        let (listing, base) = self.inspect(durable).await.inspect_err(|_| self.is_restorable.set(false))?;
        if self.is_restorable.replace(base.is_some()) && base.is_none() {
            (self.writer.report)(Event::Unrestorable);
        }

        self.report_holes(&listing, durable);
        if !listing.chain(self.chain).is_some_and(|chain| chain.has(Content::Chain)) {
            self.write_chain_manifest(Some(FILES_DELETED.into())).await?;
        }

        let pause = self.listing_pause(&listing);
        self.clean(&listing, base.map(|_| durable.time_ms)).await;
        let remaining = self.next_base(base, durable.time_ms).saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            self.write_base().await?;
        }
        Ok(remaining.min(pause))
    }

    async fn inspect(&self, durable: Moment) -> Result<(Listing, Option<Moment>)> {
        let listing = Listing::load(&self.writer.location).await?;
        if !self.writer.holds_claim(&listing, self.chain) {
            return Err(self.writer.contested("this writer's claim was replaced or deleted"));
        }
        let base = self.usable_base(&listing, durable).await?;
        Ok((listing, base))
    }

    /// Returns the newest base if it is whole and leads to `durable`, which was written before the listing began.
    pub(super) async fn usable_base(&self, listing: &Listing, durable: Moment) -> Result<Option<Moment>> {
        let Some(chain) = listing.chain(self.chain) else { return Ok(None) };
        let range = chain.ranges().pop().filter(|range| range.last.revision >= durable.revision);
        let Some(base) = range.map(|range| range.end().base()) else {
            return Ok(None);
        };

        match manifest::read(&self.writer.location, self.name(Content::Base(base))).await {
            Ok(BaseManifest { parts, .. }) => {
                Ok((0..parts).all(|part| chain.has(Content::Part(base, part))).then_some(base))
            }
            Err(Error::Damaged { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Reports each place where the chain has lost segments, once.
    fn report_holes(&self, listing: &Listing, durable: Moment) {
        let ranges = listing.chain(self.chain).map(Chain::ranges).unwrap_or_default();
        let ends = ranges.iter().map(|Range { last, .. }| last.revision);
        let holes: BTreeSet<u64> = ends.filter(|revision| *revision < durable.revision).collect();
        for &after_revision in holes.difference(&self.writer.holes.replace(holes.clone())) {
            (self.writer.report)(Event::SegmentMissing { after_revision });
        }
    }

    fn listing_pause(&self, listing: &Listing) -> Duration {
        let files: usize = listing.chains.iter().map(|chain| chain.files.len()).sum();
        PAUSE_PER_PAGE
            .max(2 * self.writer.options.segment_interval)
            .saturating_mul(u32::try_from(files / FILES_PER_PAGE + 1).unwrap_or(u32::MAX))
    }

    /// Returns when a base is due. Only the first is scheduled by the wall clock, so that its leaps add no bases, which
    /// the retention counts.
    fn next_base(&self, usable: Option<Moment>, time_ms: u64) -> Instant {
        let writer = self.writer;
        let base = match usable {
            Some(base) if !writer.is_base_requested.get() => base,
            _ => return writer.base_not_before.get(),
        };

        // After the clock was set back, the next base must not wait until it has caught up.
        let age = Duration::from_millis(base.time_ms.abs_diff(time_ms));
        let due = writer
            .base_due
            .get()
            .unwrap_or(Instant::now() + writer.options.base_interval.saturating_sub(age));
        writer.base_due.set(Some(due));
        due.max(writer.base_not_before.get())
    }

    /// Deletes the files that are no longer needed when the leader's clock shows `time_ms`. Without a time nothing
    /// expires, because the newest base may be of no use. A failure is only reported: many credentials cannot delete.
    pub(super) async fn clean(&self, listing: &Listing, time_ms: Option<u64>) {
        let mut chains: Vec<Chain> = listing
            .chains
            .iter()
            .filter(|chain| self.own_chains.contains(&chain.number))
            .cloned()
            .collect();
        chains.sort_by_key(|chain| chain.number == self.chain);

        // A manifest that an earlier session has left in flight may have arrived after its parts were deleted.
        for Chain { bases, files, .. } in &mut chains {
            bases.retain(|base| files.binary_search(&Content::Part(*base, 0)).is_ok());
        }

        let writer = self.writer;
        let claims = &listing.claims;
        let bases_min = retention::bases_min(writer.options.retention, writer.options.base_interval);
        let window = time_ms.map_or(Window::UNLIMITED, |time_ms| self.window(time_ms));
        if let Some(base) = retention::future_base(&chains, crate::now_ms()) {
            writer.report_rarely(Event::BaseFromTheFuture { base });
        }

        let expired = retention::expired(&chains, window, bases_min);
        let (bases, rest): (Vec<_>, Vec<_>) =
            expired.into_iter().partition(|name| matches!(name.content, Content::Base(_)));
        let is_outdated = |claim: &Claim| claims.last().is_some_and(|last| claim.number < last.number);
        let delete = async {
            // Manifests go first, so that an interruption leaves no range without its files.
            writer.location.delete(&bases).await?;
            writer.location.delete(&rest).await?;
            writer.location.delete(&claims[..claims.partition_point(is_outdated)]).await
        };

        match delete.await {
            Ok(()) if bases.is_empty() => {}
            Ok(()) => (writer.report)(Event::Expired { bases: bases.len() }),
            Err(error) => writer.report_rarely(Event::NotDeleted { error: error.to_string() }),
        }
    }

    fn window(&self, leader_ms: u64) -> Window {
        let writer = self.writer;
        let wall_ms = leader_ms.min(crate::now_ms());
        let (cutoff_ms, leap) = writer
            .clock
            .borrow_mut()
            .cutoff_ms(wall_ms, Instant::now(), writer.options.retention);
        if let Some(leap) = leap {
            (writer.report)(Event::ClockLeap { seconds: leap.as_secs() });
        }
        Window::new(cutoff_ms, writer.options.retention)
    }
}
