//! Keeps a location to one writer. Not every bucket has locks or conditional writes, so a writer leaves a numbered
//! file, its *claim*, and stops when it finds a higher one. It claims a location only after the previous writer has
//! gone quiet.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use super::{Event, HeldClaim, Writer};
use crate::catalog::Listing;
use crate::error::{Error, Result};
use crate::manifest;
use crate::name::Claim;

/// A writer adds a file every second or every segment interval, so one that is this late has stopped.
const LATENESS_MAX: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A writer that is stopping may add a file or two.
const SIGHTINGS_MAX: usize = 3;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct ClaimManifest {
    /// The writer's --backup-name.
    pub name: String,
    pub chain: u32,
    /// In whole seconds.
    #[serde(default)]
    pub segment_interval: u16,
}

impl Writer<'_> {
    /// Reads the highest claim. Release 0.2.0 wrote none.
    pub(super) async fn previous_claim(&self, listing: &Listing) -> Result<Option<ClaimManifest>> {
        let Some(&claim) = listing.claims.last() else { return Ok(None) };
        match manifest::read(&self.location, claim).await {
            Err(Error::Damaged { .. }) => Ok(None),
            read => read.map(Some),
        }
    }

    /// Returns whether this process has claimed the location, and nobody has since.
    pub(super) fn is_last_claimant(&self, listing: &Listing) -> bool {
        self.held
            .get()
            .is_some_and(|held| listing.claims.iter().all(|claim| claim.number <= held.claim.number))
    }

    pub(super) fn holds_claim(&self, listing: &Listing, chain: u32) -> bool {
        let is_listed = |held: HeldClaim| held.chain == chain && listing.claims.contains(&held.claim);
        self.is_last_claimant(listing) && self.held.get().is_some_and(is_listed)
    }

    /// Returns once no other writer is active. The leader must have admitted this one, to write `chain`.
    pub(super) async fn exclude_others(
        &self,
        listing: &Listing,
        previous: Option<&ClaimManifest>,
        chain: u32,
    ) -> Result<()> {
        let is_unused = listing.chains.is_empty() && listing.claims.is_empty();
        // The leader admits one process of a name, and has accepted the end of that chain as its own past.
        let is_excluded = previous.is_some_and(|claim| claim.name == self.options.name && claim.chain == chain);
        if is_unused || is_excluded || self.is_last_claimant(listing) || self.may_take_over.get() {
            return Ok(());
        }

        let quiet = LATENESS_MAX + Duration::from_secs(previous.map_or(0, |claim| claim.segment_interval.into()));
        (self.report)(Event::Waiting { seconds: quiet.as_secs() });
        match self.count_sightings(listing, quiet).await? {
            0 => Ok(()),
            SIGHTINGS_MAX => Err(Error::OtherWriter {
                location: self.location.to_string(),
                name: previous.map(|claim| claim.name.clone()),
            }),
            _ => Err(self.contested("another writer has only just stopped")),
        }
    }

    /// Counts the listings that have new files, until none has had any for `quiet`. It counts polls instead of reading
    /// a clock, so that a pause of the whole machine does not pass for silence.
    async fn count_sightings(&self, listing: &Listing, quiet: Duration) -> Result<usize> {
        let mut sightings = 0;
        let mut seen = None;
        let mut waited = Duration::ZERO;

        while waited < quiet && sightings < SIGHTINGS_MAX {
            sleep(POLL_INTERVAL).await;
            waited += POLL_INTERVAL;
            let current = Listing::load(&self.location).await?;
            if current.has_more_than(seen.as_ref().unwrap_or(listing)) {
                sightings += 1;
                seen = Some(current);
                waited = Duration::ZERO;
            }
        }
        Ok(sightings)
    }

    /// Of two writers that claim at once, at least one lists the other's claim, and starts over.
    pub(super) async fn claim(&self, listing: &Listing, chain: u32) -> Result<()> {
        if self.holds_claim(listing, chain) {
            return Ok(());
        }

        let highest = listing.claims.last().copied().max(self.held.get().map(|held| held.claim));
        let own = Claim {
            number: highest.map_or(1, |claim| claim.number.saturating_add(1)),
            nonce: rand::random(),
        };
        let segment_interval = self.options.segment_interval.as_secs().try_into().unwrap_or(u16::MAX);
        let manifest = ClaimManifest { name: self.options.name.clone(), chain, segment_interval };
        manifest::write(&self.location, own, &manifest).await?;

        let claims = Listing::load(&self.location).await?.claims;
        if claims.iter().any(|claim| *claim != own && claim.number >= own.number) {
            return Err(self.contested("another writer is starting"));
        }

        self.held.set(Some(HeldClaim { claim: own, chain }));
        self.may_take_over.set(false);
        Ok(())
    }

    /// Returns an error after which the next session decides who writes.
    pub(super) fn contested(&self, reason: &str) -> Error {
        Error::Contested(format!("{}: {reason}", self.location))
    }
}
