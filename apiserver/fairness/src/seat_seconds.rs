//! Seat-seconds: the unit of work, and of the progress meter R of fair queuing.

use std::fmt;
use std::ops::{Add, AddAssign, Sub, SubAssign};

use crate::Nanos;

/// An amount of work: seats multiplied by time. It is exact and cannot overflow in practice, since 10,000 seats for a
/// million years are 2^98 seat-nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SeatSeconds(i128);

const NANOS_PER_SECOND: i128 = 1_000_000_000;

impl SeatSeconds {
    pub const ZERO: Self = SeatSeconds(0);

    /// Returns `seats` multiplied by `time`. Upstream: `SeatsTimesDuration`.
    pub fn new(seats: u64, time: Nanos) -> Self {
        SeatSeconds(i128::from(seats).saturating_mul(i128::from(time)))
    }

    /// Returns each queue's share of `seats` over `time`, or zero if there are no queues.
    pub fn per_queue(seats: u64, queues: usize, time: Nanos) -> Self {
        SeatSeconds(Self::new(seats, time).0.checked_div(queues as i128).unwrap_or(0))
    }

    /// Returns how long this work takes on `seats`, or zero if there are no seats. Upstream: `DurationPerSeat`.
    pub fn duration_per_seat(self, seats: u64) -> Nanos {
        let nanos = self.0.checked_div(i128::from(seats)).unwrap_or(0);
        Nanos::try_from(nanos).unwrap_or(if nanos < 0 { 0 } else { Nanos::MAX })
    }

    pub fn as_f64(self) -> f64 {
        self.0 as f64 / NANOS_PER_SECOND as f64
    }
}

impl Add for SeatSeconds {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        SeatSeconds(self.0.saturating_add(other.0))
    }
}

impl Sub for SeatSeconds {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        SeatSeconds(self.0.saturating_sub(other.0))
    }
}

impl AddAssign for SeatSeconds {
    fn add_assign(&mut self, other: Self) {
        *self = *self + other;
    }
}

impl SubAssign for SeatSeconds {
    fn sub_assign(&mut self, other: Self) {
        *self = *self - other;
    }
}

/// Formats as in kube-apiserver's debug dumps: `1.50000000ss`.
impl fmt::Display for SeatSeconds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (sign, nanos) = if self.0 < 0 {
            ("-", self.0.unsigned_abs())
        } else {
            ("", self.0.unsigned_abs())
        };
        let whole = nanos / NANOS_PER_SECOND.unsigned_abs();
        let rest = nanos % NANOS_PER_SECOND.unsigned_abs();
        write!(f, "{sign}{whole}.{:08}ss", rest / 10)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{MILLISECOND, SECOND};

    #[test]
    fn arithmetic_and_formatting() {
        assert_eq!(SeatSeconds::new(3, SECOND / 2).to_string(), "1.50000000ss");
        assert_eq!((SeatSeconds::ZERO - SeatSeconds::new(1, 3 * MILLISECOND)).to_string(), "-0.00300000ss");
        assert_eq!(SeatSeconds::per_queue(600, 4, SECOND), SeatSeconds::new(150, SECOND));
        assert_eq!(SeatSeconds::per_queue(600, 0, SECOND), SeatSeconds::ZERO);
        assert_eq!(SeatSeconds::new(100, 5 * MILLISECOND).duration_per_seat(10), 50 * MILLISECOND);
        assert_eq!(SeatSeconds::new(1, 1).duration_per_seat(0), 0);
        assert!(SeatSeconds::new(u64::MAX, Nanos::MAX) > SeatSeconds::new(10_000, Nanos::MAX));
    }
}
