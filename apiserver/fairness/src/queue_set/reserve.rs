//! The seats of a level that are kept for light flows while several flows use it.
//!
//! Fair queuing decides who gets the next free seat, but seats that a flood holds with slow requests come free seldom.
//! So flows with a backlog share four fifths of the level, and the rest is there for a flow that asks for little. The
//! level's limit holds for both parts together, and a flow that is alone in its level may use all of it.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use crate::{Nanos, SECOND};

/// One in so many seats is reserved.
const SHARE: u32 = 5;
/// One in so many reserved seats is open to the one-seat requests of any flow. Otherwise a light flow that has once fallen
/// behind would queue with the floods, and never catch up.
const BACKLOG_SHARE: u64 = 4;
/// A level with fewer seats has none to spare.
const LEVEL_SEATS_MIN: u32 = 20;
/// The reserve is kept for this long after requests of two different flows have arrived.
const KEPT_FOR: Nanos = 60 * SECOND;

#[derive(Debug, Default)]
pub(super) struct Reserve {
    /// The seats of the waiting and executing requests of each flow that has any.
    demand: HashMap<u64, u64>,
    last_flow: Option<u64>,
    kept_until: Nanos,
    /// Reserved seats that requests hold.
    pub in_use: u64,
}

impl Reserve {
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

    /// How many of the level's seats are reserved.
    pub fn size(&self, now: Nanos, level_seats: u32) -> u64 {
        if now < self.kept_until && level_seats >= LEVEL_SEATS_MIN { u64::from(level_seats / SHARE) } else { 0 }
    }

    /// Whether a request may take `seats` of a reserve of `size`. A flow is light if all its requests would fit.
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
