//! Work estimation: the seats that a request occupies while it executes, and afterwards while watchers are notified.
//! The rules and constants are those of kube-apiserver's work estimator. Upstream:
//! `k8s.io/apiserver/pkg/util/flowcontrol/request`.

use crate::seat_seconds::SeatSeconds;
use crate::{MILLISECOND, Nanos};

/// The assumed duration of a request, which its queue is charged at dispatch.
pub const SERVICE_ESTIMATE: Nanos = 3 * MILLISECOND;

/// The maximum seats of a list that reads from the store.
const LIST_SEATS_MAX: u32 = 100;
/// The maximum seats of a write.
const WRITE_SEATS_MAX: u32 = 10;
/// A list occupies one seat for this many bytes that it holds in memory.
const BYTES_PER_SEAT: u64 = 100_000;
/// A list from the cache is streamed and holds at most this many bytes at a time.
const STREAMED_BYTES_MAX: u64 = 1_000_000;
/// The assumed size of an object when the size is unknown: the largest that can be stored.
const OBJECT_BYTES_MAX: u64 = 1_500_000;
/// The number of watchers that one seat notifies of an event.
const WATCHERS_PER_SEAT: u64 = 10;
/// The time that one seat needs to notify its watchers.
const EVENT_TIME: Nanos = 5 * MILLISECOND;

/// The estimated work of a request. Upstream: `WorkEstimate`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Work {
    /// Seats occupied while the request executes.
    pub initial_seats: u32,
    /// Seats occupied after the request, while watchers receive the event.
    pub final_seats: u32,
    /// How long `final_seats` stay occupied. The client does not wait for this.
    pub additional_latency: Nanos,
}

impl Work {
    /// One seat: the estimate for everything except lists, watches with initial events, and writes with many watchers.
    pub const ONE: Work = Work { initial_seats: 1, final_seats: 0, additional_latency: 0 };

    /// Returns an estimate of `seats` initial seats and no final seats.
    pub fn seats(seats: u32) -> Self {
        Work { initial_seats: seats.max(1), ..Work::ONE }
    }

    /// Returns the seats that the request holds from dispatch until its additional latency ends.
    pub fn seats_max(&self) -> u32 {
        self.initial_seats.max(self.final_seats)
    }

    pub(crate) fn final_work(&self) -> SeatSeconds {
        SeatSeconds::new(u64::from(self.final_seats), self.additional_latency)
    }

    pub(crate) fn total(&self) -> SeatSeconds {
        SeatSeconds::new(u64::from(self.initial_seats), SERVICE_ESTIMATE) + self.final_work()
    }
}

/// The inputs for estimating a list, or a watch that sends initial events.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ListStats {
    /// The number of objects of the resource.
    pub objects: u64,
    /// Their total size in bytes.
    pub bytes: u64,
    /// `limit`, 0 for none.
    pub limit: u64,
    /// Whether the request selects a single object by name.
    pub single: bool,
    /// Whether the request has label or field selectors.
    pub has_selector: bool,
    /// Whether the list reads from the store rather than the cache.
    pub from_store: bool,
}

impl ListStats {
    /// Estimates the work. `level_seats_max` is the level's maximum seats per request, or 0 for no limit.
    pub fn work(&self, level_seats_max: u32) -> Work {
        let object_bytes = match self.bytes.checked_div(self.objects) {
            None => 0,
            Some(0) => OBJECT_BYTES_MAX,
            Some(bytes) => bytes,
        };

        let limited = if self.limit > 0 {
            self.limit.min(self.objects)
        } else {
            self.objects
        };

        let objects = match (self.single, self.from_store, self.has_selector) {
            (true, ..) => 1,
            (false, true, true) => limited.max(self.objects / 2),
            _ => limited,
        };
        let mut bytes = objects.saturating_mul(object_bytes);
        if !self.from_store {
            bytes = bytes.min(STREAMED_BYTES_MAX);
        }

        let seats = u32::try_from(bytes.div_ceil(BYTES_PER_SEAT)).unwrap_or(u32::MAX);
        Work::seats(seats.min(effective_limit(level_seats_max, LIST_SEATS_MAX)))
    }
}

/// Estimates the work of a write whose event goes to `watchers`. A few watchers cost nothing. Many occupy up to the
/// maximum seats per request, and for longer if those seats are not enough.
pub fn write_work(watchers: u64, level_seats_max: u32) -> Work {
    if watchers < WATCHERS_PER_SEAT {
        return Work::ONE;
    }

    let seats_needed = watchers.div_ceil(WATCHERS_PER_SEAT);
    let work = SeatSeconds::new(seats_needed, EVENT_TIME);
    let seats_max = effective_limit(level_seats_max, WRITE_SEATS_MAX);
    let final_seats = u32::try_from(seats_needed).unwrap_or(u32::MAX).min(seats_max);
    Work {
        initial_seats: 1,
        final_seats,
        additional_latency: work.duration_per_seat(u64::from(final_seats)),
    }
}

fn effective_limit(level_seats_max: u32, default_max: u32) -> u32 {
    if level_seats_max == 0 {
        default_max
    } else {
        default_max.min(level_seats_max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn estimates_list_work() {
        let stats = |objects, bytes| ListStats { objects, bytes, ..Default::default() };
        let from_store = |list: ListStats| ListStats { from_store: true, ..list };
        let limit = |limit, list: ListStats| ListStats { limit, ..list };

        for (case, list, level_max, seats) in [
            ("nothing stored", stats(0, 0), 0, 1),
            ("100 KB", stats(10, 100_000), 0, 1),
            ("100 KB plus one byte", stats(1, 100_001), 0, 2),
            ("a streamed list holds a megabyte at most", stats(5_000, 14_000_000), 0, 10),
            ("a list from the store holds all its objects", from_store(stats(5_000, 9_000_000)), 0, 90),
            ("a list from the store is capped", from_store(stats(5_000, 90_000_000)), 0, 100),
            ("a page", limit(500, from_store(stats(5_000, 14_000_000))), 0, 14),
            ("a page that is larger than the resource", limit(500, from_store(stats(10, 1_000_000))), 0, 10),
            (
                "a page with a selector reads about half of the objects",
                ListStats {
                    has_selector: true,
                    ..limit(10, from_store(stats(1_000, 2_000_000)))
                },
                0,
                10,
            ),
            ("one object", ListStats { single: true, ..from_store(stats(5_000, 14_000_000)) }, 0, 1),
            ("the level's limit", stats(5_000, 14_000_000), 3, 3),
            ("objects of unknown size", limit(2, from_store(stats(5, 0))), 0, 30),
        ] {
            assert_eq!(list.work(level_max), Work::seats(seats), "{case}");
        }
    }

    #[test]
    fn estimates_write_work() {
        for (watchers, level_max, final_seats, millis) in [
            (0, 0, 0, 0),
            (9, 0, 0, 0),
            (10, 0, 1, 5),
            (25, 0, 3, 5),
            (100, 0, 10, 5),
            (1_000, 0, 10, 50),
            (50, 1, 1, 25),
        ] {
            let work = write_work(watchers, level_max);
            let want = Work {
                initial_seats: 1,
                final_seats,
                additional_latency: millis * MILLISECOND,
            };
            assert_eq!(work, want, "{watchers} watchers");
        }
    }
}
