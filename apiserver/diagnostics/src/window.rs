//! The costs of the last minutes.

use std::time::Duration;

use kuorum_proto::v1::AccountWindow;
use prost::{DecodeError, Message};

use crate::TICKS_PER_MINUTE;
use crate::table::Table;

/// The period that costs are shown for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Window {
    Minute,
    FiveMinutes,
}

impl Window {
    pub(crate) fn ticks(self) -> usize {
        match self {
            Window::Minute => TICKS_PER_MINUTE,
            Window::FiveMinutes => 5 * TICKS_PER_MINUTE,
        }
    }
}

/// The costs of one or all front-ends in a [`Window`].
#[derive(Default)]
pub struct Costs {
    pub duration: Duration,
    pub table: Table,
}

impl Costs {
    pub(crate) fn to_wire(&self) -> AccountWindow {
        AccountWindow {
            duration_ms: self.duration.as_millis() as u64,
            accounts: self.table.to_wire(),
            assessment: None,
        }
    }

    pub(crate) fn add(&mut self, encoded: &[u8]) -> Result<AccountWindow, DecodeError> {
        let window = AccountWindow::decode(encoded)?;
        self.duration = self.duration.max(Duration::from_millis(window.duration_ms));
        self.table.merge_wire(&window.accounts);
        Ok(window)
    }
}
