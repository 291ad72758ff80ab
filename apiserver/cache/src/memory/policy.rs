//! Decides from readings of the memory how short it is, and what to do about that.

use std::time::Duration;

use super::MemoryShares;
use super::level::Level;
use super::reserve::Room;

/// With their indexes, new objects take at most this many times their estimate.
pub(super) const HEAP_PER_ESTIMATE_MAX: usize = 8;
/// A resource is repacked once one part in this many has been freed. That bounds the copies for each write.
const FREED_PART: usize = 8;
/// The same while requests pause, so that little is written.
const URGENT_FREED_PART: usize = 64;
/// How long the data may seem too large, if little has been added. Aborted responses take two seconds to end.
const EXCESS_TIME_MAX: Duration = Duration::from_secs(3);
/// The same while a repacking can still free some of it, which takes long on a busy machine.
const REPACKING_TIME_MAX: Duration = Duration::from_secs(15);
const RESTORE_INTERVAL: Duration = Duration::from_secs(10);
/// Between two releases of schemas, unless the heap grows.
const RELEASE_INTERVAL: Duration = Duration::from_secs(30);
/// The heap is measured often enough to notice this much growth in a second before memory gets tight.
const GROWTH_PER_SECOND_MAX: f64 = 1e9;
const PAUSE_MIN: Duration = Duration::from_millis(25);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The parts of the heap that are charged to users.
#[derive(Clone, Copy, Debug, Default)]
pub struct Held {
    /// What requests have reserved and responses hold, which is usually more than they take.
    pub requests: usize,
    /// What watches and connections take.
    pub clients: usize,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Readings {
    pub shares: MemoryShares,
    pub heap: usize,
    /// What loads have read so far. They give up by themselves if it does not fit.
    pub loading: usize,
    pub held: Held,
    /// An estimate of the objects and their indexes.
    pub objects: usize,
    /// Only those that take enough memory to be worth freeing it. An [`Action`] names one by its position.
    pub resources: Vec<ResourceReadings>,
    /// Whether a resource has lost its objects, and does not have them again.
    pub has_absent: bool,
    pub is_closed: bool,
    pub running: Option<Job>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ResourceReadings {
    pub bytes: usize,
    /// The bytes with what is built from the objects, or `None` if the resource is never unloaded.
    pub weighted_bytes: Option<usize>,
    /// The versions that have been replaced or deleted since the last repacking.
    pub freed_bytes: usize,
    pub is_evictable: bool,
    /// Whether it is evictable, or is being evicted.
    pub can_free_bodies: bool,
    /// Whether a list is sending its objects.
    pub has_readers: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    /// Drops the validators of idle CRDs.
    ReleaseSchemas,
    ReleaseEventIndexes,
    /// Makes all resources due for the repacking that drops their cached protobuf and conversions.
    DropEncodings,
    /// Closes the connections of the users that have more than their share.
    Disconnect,
    /// Aborts the responses that hold old versions.
    AbortResponses,
    /// Closes the front-end.
    Unload(usize),
    /// Starts a job in the place of the running one.
    Start(Job),
}

/// An action that takes a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Job {
    Evict(usize),
    Repack(usize),
    /// Reads evicted bodies back, as far as they fit.
    Restore,
    Open,
}

#[derive(Debug)]
pub(crate) struct Decision {
    /// It applies while the front-end is open.
    pub level: Level,
    pub room: Room,
    pub actions: Vec<Action>,
    /// Until the next readings.
    pub pause: Duration,
}

#[derive(Default)]
pub(crate) struct Policy {
    data: Data,
    room: Room,
    /// Whether objects must not cache their protobuf and conversions.
    pub are_encodings_suspended: bool,
    /// When schemas were last released, and the smallest heap since.
    last_release: Option<(Duration, usize)>,
    last_restore: Duration,
    /// The smallest estimate of the objects since they have had room.
    least_objects: usize,
    /// Since when the data has not fit.
    excess_since: Option<Duration>,
}

impl Policy {
    /// `now` counts from any fixed moment.
    pub fn step(&mut self, readings: &Readings, now: Duration) -> Decision {
        let Readings { shares, heap, .. } = *readings;
        self.data.update(readings);

        // The room that an absent resource has left is not free, because that resource must return.
        let free = shares.heap_when_full().saturating_sub(self.data.bytes);
        let free = if readings.has_absent { free.min(self.room.free) } else { free };
        self.room = Room { free, reserve: shares.reserve() };

        let mut actions = self.relief(readings, now);
        actions.extend(self.next_job(readings, now).map(Action::Start));
        actions.extend(self.next_to_unload(readings, now).map(Action::Unload));

        let headroom = shares.heap_for_eviction().saturating_sub(heap);
        let pause = Duration::from_secs_f64(headroom as f64 / GROWTH_PER_SECOND_MAX).clamp(PAUSE_MIN, PAUSE_MAX);
        Decision { level: readings.level(), room: self.room, actions, pause }
    }

    /// Returns the actions that free memory at once.
    fn relief(&mut self, readings: &Readings, now: Duration) -> Vec<Action> {
        let Readings { shares, heap, .. } = *readings;
        let mut actions = Vec::new();
        if readings.is_tight() && self.is_release_due(readings, now) {
            self.last_release = Some((now, heap));
            actions.push(Action::ReleaseSchemas);
            actions.extend((!self.room.is_ample(0)).then_some(Action::ReleaseEventIndexes));
        }

        // Encodings go after the evictions, because lists of all resources are slower without them.
        let is_evicting = readings.next_to_evict().is_some() || matches!(readings.running, Some(Job::Evict(_)));
        if !self.are_encodings_suspended && readings.is_tight() && !is_evicting {
            self.are_encodings_suspended = true;
            actions.push(Action::DropEncodings);
        } else if heap < shares.heap_for_return() && !readings.has_absent {
            self.are_encodings_suspended = false;
        }

        actions.extend((readings.settled() > shares.heap_when_overfull()).then_some(Action::Disconnect));
        actions.extend((readings.settled() > shares.heap_max()).then_some(Action::AbortResponses));
        actions
    }

    /// If other data fills the heap, the schemas in use must not be compiled over and over.
    fn is_release_due(&mut self, readings: &Readings, now: Duration) -> bool {
        self.last_release.as_mut().is_none_or(|(at, least)| {
            *least = readings.heap.min(*least);
            readings.heap - *least > readings.shares.transient() / 4 || now >= *at + RELEASE_INTERVAL
        })
    }

    /// Only an eviction interrupts another job, because a repacking can wait for a list.
    fn next_job(&mut self, readings: &Readings, now: Duration) -> Option<Job> {
        match (readings.running, readings.next_to_evict()) {
            (Some(Job::Evict(_)), _) | (Some(_), None) => None,
            (_, Some(index)) => Some(Job::Evict(index)),
            _ if readings.is_tight()
                && let Some(index) = readings.next_to_repack() =>
            {
                Some(Job::Repack(index))
            }
            _ if readings.is_closed => (!readings.has_absent).then_some(Job::Open),
            _ if now >= self.last_restore + RESTORE_INTERVAL => {
                self.last_restore = now;
                Some(Job::Restore)
            }
            _ => None,
        }
    }

    /// Returns the resource to give up, if the data stays too large, or keeps growing.
    fn next_to_unload(&mut self, readings: &Readings, now: Duration) -> Option<usize> {
        let Readings { shares, objects, .. } = *readings;
        let has_room = self.data.bytes <= shares.heap_when_full();
        self.least_objects = if has_room { objects } else { objects.min(self.least_objects) };
        // The schemas of unloaded CRDs stay for a moment. To give up small resources meanwhile would only hinder the repair.
        let unloadable: usize = readings.resources.iter().filter_map(|resource| resource.weighted_bytes).sum();
        if self.data.bytes <= shares.heap_max() || unloadable < shares.transient() / 2 {
            self.excess_since = None;
            return None;
        }

        // This front-end has long refused growth. A deletion adds little, so more than is left must have come through
        // another one, and will not stop.
        let has_grown = objects - self.least_objects > shares.unused(self.data.bytes).max(shares.reserve() / 2);
        let time_max = if readings.next_to_repack().is_some() {
            REPACKING_TIME_MAX
        } else {
            EXCESS_TIME_MAX
        };
        if !has_grown && now <= *self.excess_since.get_or_insert(now) + time_max {
            return None;
        }

        let index = readings.first_to_unload()?;
        self.excess_since = None;
        Some(index)
    }
}

/// The part of the heap that the data takes. No measurement tells it from what requests hold, so it rises only as far
/// as new objects explain.
#[derive(Default)]
struct Data {
    bytes: usize,
    /// The most that the objects can take.
    ceiling: usize,
    /// Their estimate at the last readings.
    objects: usize,
    /// The largest estimate since the heap was last below the ceiling. To replace objects explains nothing.
    peak_objects: usize,
}

impl Data {
    fn update(&mut self, readings: &Readings) {
        let Readings { shares, held, objects, .. } = *readings;
        let most = readings.settled().saturating_sub(held.clients);
        let least = most.saturating_sub(held.requests);

        let explained = self.ceiling + HEAP_PER_ESTIMATE_MAX * objects.saturating_sub(self.peak_objects);
        self.ceiling = most.min(explained.max(shares.heap_for_eviction()));
        self.peak_objects = if self.ceiling == most {
            objects
        } else {
            objects.max(self.peak_objects)
        };

        let estimated = (self.bytes + objects).saturating_sub(self.objects);
        self.bytes = estimated.max(least).min(self.ceiling);
        self.objects = objects;
    }
}

impl Readings {
    fn settled(&self) -> usize {
        self.heap.saturating_sub(self.loading)
    }

    pub fn is_tight(&self) -> bool {
        self.heap > self.shares.heap_for_eviction()
    }

    fn level(&self) -> Level {
        match self.settled() {
            heap if heap.saturating_sub(self.held.requests + self.held.clients) > self.shares.heap_max() => {
                Level::Exhausted
            }
            heap if heap > self.shares.heap_when_overfull() => Level::Overfull,
            _ if self.is_tight() => Level::Tight,
            _ => Level::Free,
        }
    }

    /// Returns the position of the resource that has the largest `size`, among those that have one.
    pub fn largest(&self, size: impl Fn(&ResourceReadings) -> Option<usize>) -> Option<usize> {
        let sizes = self.resources.iter().enumerate();
        let sizes = sizes.filter_map(|(index, resource)| Some((size(resource)?, index)));
        sizes.max().map(|(_, index)| index)
    }

    /// The bodies that a list is sending are freed only if it is aborted. An eviction therefore waits for the list, then
    /// takes a smaller resource instead, and only at last goes ahead.
    pub fn next_to_evict(&self) -> Option<usize> {
        let full = self.shares.heap_when_full();
        let skips_readers = (full - self.shares.reserve()..=full).contains(&self.heap);
        let is_candidate =
            |resource: &ResourceReadings| resource.is_evictable && !(skips_readers && resource.has_readers);
        let index = self.largest(|resource| is_candidate(resource).then_some(resource.bytes))?;
        (self.is_tight() && (self.heap > full || !self.resources[index].has_readers)).then_some(index)
    }

    fn next_to_repack(&self) -> Option<usize> {
        let part = if self.level() == Level::Exhausted {
            URGENT_FREED_PART
        } else {
            FREED_PART
        };
        self.largest(|resource| (resource.freed_bytes > resource.bytes / part).then_some(resource.freed_bytes))
    }

    /// An eviction, which keeps the resource in service, gets its chance first.
    pub fn first_to_unload(&self) -> Option<usize> {
        let index = self.largest(|resource| resource.weighted_bytes)?;
        (!self.resources[index].can_free_bodies).then_some(index)
    }

    /// Returns the size below which an evicted resource can return without soon being evicted again.
    pub fn room_for_return(&self) -> usize {
        // The room that an unloaded resource has left is not free, because that resource must return first.
        if self.is_tight() || self.is_closed {
            return 0;
        }

        // Objects take more than their JSON: the allocator rounds sizes up, and each has an index of its JSON.
        let room = self.shares.heap_for_return().saturating_sub(self.heap) / 4 * 3;
        // A small resource may return even without that room, because it is not worth evicting.
        room.max(self.shares.significant_resource() / 2)
    }
}
