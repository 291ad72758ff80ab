//! Who costs what, and what is wrong. `docs/decisions/diagnostics.md` gives the reasons for this design.
//!
//! A front-end charges each request to one of its [`Accounts`], and each [`Failure`] to its cause. Every [`TICK`], it
//! condenses the accounts into a [`Table`] of bounded size, and reports that to a member, together with its problems. The
//! status page and `kuorum ctl top` collect the reports from all members, and add them up in an [`Overview`].

mod accounts;
mod clients;
mod cost;
mod failures;
pub mod foreign_text;
mod overview;
pub mod report;
mod slow_calls;
pub mod steps;
mod table;
mod tally;
mod units;
mod window;

use std::time::Duration;

pub use accounts::{Account, Accounts, GIVEN_UP, LastReceiver, OpenWatch, RequestCost, Target, Windows};
pub use clients::{StoreSpace, client_problems, heaviest_user};
pub use cost::Dimension;
pub use failures::{Failure, problem_of, record_background_failure};
pub use overview::members::{alarms_and_errors, backup_problem, backups, certificate_problem, reload_problem};
pub use overview::{Overview, ProblemCounts};
pub use slow_calls::SlowCalls;
pub use table::{Client, Key, KeyParts, Table};
pub use units::format_bytes;
pub use window::{Costs, Window};

/// How often a front-end condenses its accounts, and reports.
pub const TICK: Duration = Duration::from_secs(5);
const TICKS_PER_MINUTE: usize = 12;
