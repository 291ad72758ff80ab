//! Translates kube-apiserver's `--etcd-compaction-interval` into a member's `--auto-compaction-retention`.
//!
//! All tenants of a store share one history, so the members decide its length. A process with a member of its own
//! passes the value on, and a front-end can only name the flag to set.

use clap::Command;
use kuorum_go_syntax::parse_duration;

use crate::command_line::{self, CommandLine, Flag};

const INTERVAL: &str = "etcd-compaction-interval";
const RETENTION: &str = "auto-compaction-retention";

/// Makes the interval the retention of this process's member, if it has one whose retention is not set.
pub fn pass_to_member<'a>(server: &'a Command, line: &mut CommandLine<'a>) {
    let Some(arg) = command_line::find(server, RETENTION) else { return };
    let Some(interval) = line.flags.iter().rfind(|flag| flag.name() == INTERVAL) else {
        return;
    };
    let has_retention = line.flags.iter().any(|flag| flag.name() == RETENTION);
    if has_retention || !is_retention(&interval.value) {
        return;
    }

    let retention = Flag { arg, value: interval.value.clone() };
    line.flags.retain(|flag| flag.name() != INTERVAL);
    line.flags.push(retention);
}

/// Names the members' flag that has the effect of the last of these intervals.
pub fn advice(intervals: &[&str]) -> Option<String> {
    let interval = intervals.last().filter(|interval| is_retention(interval))?;
    Some(format!("set --{RETENTION}={interval} on every member"))
}

/// An interval of zero leaves compaction to the store, whereas a retention of zero would turn it off.
fn is_retention(interval: &str) -> bool {
    parse_duration(interval).is_ok_and(|interval| !interval.is_zero())
}

#[cfg(test)]
mod tests {
    use clap::Arg;

    use super::*;

    #[test]
    fn the_last_interval_becomes_the_retention_unless_that_is_set() {
        let server = Command::new("standalone").args([INTERVAL, RETENTION].map(|name| Arg::new(name).long(name)));
        for (flags, expected) in [
            ("--etcd-compaction-interval=1m --etcd-compaction-interval=1h", Some("1h")),
            ("--auto-compaction-retention=2h --etcd-compaction-interval=1h", Some("2h")),
            ("--etcd-compaction-interval=0s", None),
            ("--etcd-compaction-interval=often", None),
        ] {
            let arguments: Vec<_> = flags.split(' ').map(std::ffi::OsString::from).collect();
            let mut line = CommandLine::parse(&server, &arguments);
            pass_to_member(&server, &mut line);

            let retention = line.flags.iter().rfind(|flag| flag.name() == RETENTION);
            assert_eq!(retention.map(|flag| flag.value.as_str()), expected, "{flags}");
        }
    }
}
