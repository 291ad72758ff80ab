//! Spare seats for light flows while several flows use a priority level.
//!
//! Fair queuing decides which request gets the next free seat, but seats held by a flood of slow requests rarely become
//! free. Flows with a backlog therefore share four fifths of the level, and the rest is kept for flows with low demand.
//! The level's limit covers both parts, and a flow that is alone in its level may use every seat.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use crate::{Nanos, SECOND};

/// One seat in `SHARE` is spare.
const SHARE: u32 = 5;
/// One spare seat in `BACKLOG_SHARE` is open to single-seat requests of any flow. Otherwise a light flow that has
/// built up a backlog would queue with the floods and never catch up.
const BACKLOG_SHARE: u64 = 4;
/// Levels with fewer seats have no spare seats.
const LEVEL_SEATS_MIN: u32 = 20;
/// The spare seats are kept for this long after requests of two different flows have arrived.
const KEPT_FOR: Nanos = 60 * SECOND;

#[derive(Debug, Default)]
pub(super) struct SpareSeats {
    /// The total seats of each flow's waiting and executing requests.
    demand: HashMap<u64, u64>,
    last_flow: Option<u64>,
    kept_until: Nanos,
    /// Spare seats that are currently occupied.
    pub in_use: u64,
}

impl SpareSeats {
    pub fn arrive(&mut self, now: Nanos, flow: u64, seats: u32) {
        *self.demand.entry(flow).or_default() += u64::from(seats);
        if self.last_flow.replace(flow).is_some_and(|last| last != flow) {
            self.kept_until = now.saturating_add(KEPT_FOR);
        }
    }

    pub fn leave(&mut self, flow: u64, seats: u32) {
        if let Entry::Occupied(mut demand) = self.demand.entry(flow) {
            *demand.get_mut() -= u64::from(seats);
            if *demand.get() == 0 {
                demand.remove();
            }
        }
    }

    /// Returns the number of spare seats.
    pub fn size(&self, now: Nanos, level_seats: u32) -> u64 {
        if now < self.kept_until && level_seats >= LEVEL_SEATS_MIN {
            u64::from(level_seats / SHARE)
        } else {
            0
        }
    }

    /// Returns whether a request may take `seats` from `size` spare ones. A flow is light if all its requests would
    /// fit.
    pub fn admits(&self, size: u64, flow: u64, seats: u32) -> bool {
        let is_light = self.demand.get(&flow).is_none_or(|demand| *demand <= size);
        let usable = match seats {
            _ if is_light => size,
            1 => size / BACKLOG_SHARE,
            _ => 0,
        };
        self.in_use + u64::from(seats) <= usable
    }
}
