//! Refuses the writes for which there is no room. Every front-end has to cache what one of them accepts.

use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use crate::cache::Cache;
use crate::error::StoreError;
use crate::memory::OBJECT_OVERHEAD_BYTES;
use crate::memory::level::{Class, Level, Treatment};
use crate::memory::reserve::{Occupant, Purpose, Refusal};
use crate::resource::Resource;

/// A put of this size, such as a Lease's, is left to the store, because a prefix's quota has further room for updates.
const SMALL_PUT_BYTES: usize = 4 << 10;

/// What a write adds to the data.
#[derive(Clone, Copy, Debug)]
pub struct Growth<'a> {
    /// Empty for a cluster-scoped object.
    pub namespace: &'a str,
    pub stored_bytes: usize,
    /// See [`Resource::added_bytes`].
    pub cached_bytes: usize,
    pub purpose: Purpose,
}

/// A put's place among those in flight.
pub struct Turn {
    /// Only a put that is large for the quota has one. It must be kept until the cache has the write.
    pub permit: Option<OwnedSemaphorePermit>,
    /// Whether the put needs no [`Cache::check_growth`].
    pub has_ample_room: bool,
}

impl Cache {
    /// Waits until a put of `bytes` fits into the store's quota beside those in flight.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if it does not fit alone. It would raise `NOSPACE`, even if it replaces as much.
    pub async fn wait_for_turn(&self, resource: &Resource, namespace: &str, bytes: usize) -> Result<Turn, StoreError> {
        let context = &self.inner.context;
        let ledgers = &context.memory.ledgers;
        let mut permit: Option<OwnedSemaphorePermit> = None;
        // The writes ahead leave less room, of which this one is then a larger part.
        let (memory, quota) = loop {
            let (memory, quota) = ledgers.lock().rooms();
            let turns = quota.turns_for(bytes);
            if turns as usize <= permit.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) {
                break (memory, quota);
            }
            drop(permit);
            permit = context.turns.0.clone().acquire_many_owned(turns).await.ok();
        };

        if bytes > SMALL_PUT_BYTES && (1..bytes + SMALL_PUT_BYTES).contains(&quota.free) {
            let occupant = Occupant::name(&resource.spec().prefix, namespace);
            return Err(StoreError::Refused(ledgers.lock().quota.refuse(occupant, 0, Instant::now())));
        }

        let is_ample = memory.is_ample(resource.weight() * (bytes + OBJECT_OVERHEAD_BYTES)) && quota.is_ample(bytes);
        // Events can leave memory entirely, and the members keep them from filling the store.
        let has_ample_room = (is_ample && self.memory_level() <= Level::Tight) || resource.may_be_uncached();
        Ok(Turn { permit, has_ample_room })
    }

    /// Checks that memory and the store's quota have room for a write to `resource`.
    ///
    /// # Errors
    /// [`StoreError::Refused`] if what is left is for others, [`StoreError::NoMemory`] if nothing is left, and
    /// [`StoreError::HeapFull`] or [`StoreError::NotLoaded`] if the obstacle will pass.
    pub fn check_growth(&self, resource: &Resource, growth: Growth<'_>) -> Result<(), StoreError> {
        let Growth { namespace, stored_bytes, cached_bytes, purpose } = growth;
        let prefix = &resource.spec().prefix;
        let class = if purpose == Purpose::Growth {
            Class::Lasting
        } else {
            Class::Ordinary
        };
        let treatment = self.memory_level().treatment(class);
        match treatment {
            Treatment::SendAway if stored_bytes > 0 && purpose == Purpose::Growth => {
                return Err(StoreError::NoMemory(prefix.clone()));
            }
            Treatment::SendAway => return Ok(()),
            _ if stored_bytes == 0 && cached_bytes == 0 => return Ok(()),
            // No account would learn of this write.
            _ if purpose == Purpose::Growth && !resource.is_loaded() => return Err(resource.not_loaded().into()),
            _ => {}
        }

        let memory = &self.inner.context.memory;
        let can_evict = memory.published.read().can_evict;
        let occupant = Occupant::name(prefix, namespace);
        let mut ledgers = memory.ledgers.lock();
        if !ledgers.memory.admits(occupant, cached_bytes, purpose) {
            // Writes can outrun an eviction. Clients retry a 429, but would give up after a 507.
            if can_evict {
                return Err(StoreError::HeapFull("this front-end's memory is full until it has evicted objects"));
            }
            let refusal = ledgers.memory.refuse(occupant, cached_bytes, Instant::now());
            let is_anyones_fault = refusal.grown_bytes > 0 || ledgers.memory.room().free > 0;
            return Err(if is_anyones_fault {
                StoreError::Refused(refusal)
            } else {
                StoreError::NoMemory(prefix.clone())
            });
        }

        // A full store rejects the write itself, with the error that clients know from etcd.
        if ledgers.quota.room().free > 0 && !ledgers.quota.admits(occupant, stored_bytes, purpose) {
            return Err(StoreError::Refused(ledgers.quota.refuse(occupant, stored_bytes, Instant::now())));
        }
        // This comes last, so that a runaway learns that it is refused for good.
        match treatment {
            Treatment::Reject => Err(StoreError::HeapFull("this front-end's memory is full")),
            _ => Ok(()),
        }
    }

    /// Returns the namespaces and cluster-scoped resources that are refused, because they have grown the most.
    pub fn refusals(&self) -> Vec<Refusal> {
        let ledgers = self.inner.context.memory.ledgers.lock();
        [&ledgers.memory, &ledgers.quota]
            .map(|ledger| ledger.refusals(Instant::now()))
            .concat()
    }
}
