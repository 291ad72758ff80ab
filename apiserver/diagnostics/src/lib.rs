//! Who costs what, and what is wrong. `docs/decisions/diagnostics.md` gives the reasons for this design.
//!
//! A front-end charges each request to one of its [`Accounts`]. Every [`TICK`], it condenses them into a [`Table`] of
//! bounded size, and reports that to a member, together with its problems. The status page and `kuorum ctl top` collect
//! the reports from all members, and add them up in an [`Overview`].

mod accounts;
mod cost;
mod findings;
mod overview;
mod table;
mod tally;
mod units;
mod webhooks;

use std::time::Duration;

pub use accounts::{Account, Accounts, LastReceiver, OpenWatch, Outcome, RequestCost, Target, Windows};
pub use cost::Dimension;
pub use findings::{StoreSpace, client_problems};
pub use overview::members::{alarms_and_errors, backup_problem, backups, certificate_problem, reload_problem};
pub use overview::{Costs, Overview, Window};
pub use table::{Client, Key, KeyParts, Table};
pub use units::format_bytes;
pub use webhooks::WebhookLatencies;

/// How often a front-end condenses its accounts, and reports.
pub const TICK: Duration = Duration::from_secs(5);
const TICKS_PER_MINUTE: usize = 12;
