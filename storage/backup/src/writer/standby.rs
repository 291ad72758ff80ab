//! Tells a standby from a backup that only has the name of another. The leader admits one process of a name, and knows
//! no locations. So a writer that it refuses may wait only as long as its own location keeps getting files.

use std::time::Duration;

use tokio::time::Instant;

use super::Writer;
use crate::catalog::Listing;
use crate::error::{Error, Result};

/// How long the admitted process may be late with a file. By then, the leader has dropped one that is dead.
const LATENESS_MAX: Duration = Duration::from_secs(45);

/// The files that a location had while the leader refused the name, and when it must have more.
pub(super) struct Standby {
    listing: Listing,
    deadline: Instant,
}

impl Writer<'_> {
    /// Follows up on a refusal of the name. `standby` is the result for the previous session, if that was refused too.
    ///
    /// # Errors
    /// [`Error::NameTaken`] if nobody writes to the location.
    pub(super) async fn stand_by(&self, mut standby: Option<Standby>) -> Result<Standby> {
        if let Some(standby) = standby.take_if(|standby| Instant::now() < standby.deadline) {
            return Ok(standby);
        }

        let listing = Listing::load(&self.location).await?;
        if standby.is_some_and(|earlier| !listing.has_more_than(&earlier.listing)) {
            return Err(Error::NameTaken {
                location: self.location.to_string(),
                name: self.options.name.clone(),
            });
        }

        let interval = self.previous_claim(&listing).await?.map_or(0, |claim| claim.segment_interval);
        let deadline = Instant::now() + LATENESS_MAX + Duration::from_secs(interval.into());
        Ok(Standby { listing, deadline })
    }
}
