//! `ctl top`: shows the cluster's problems, its latest elections, and the clients that cost most.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use kuorum_diagnostics::{Costs, Dimension, Overview, TICK, Window, format_bytes};
use kuorum_platform::problems::{Kind, Problem, Severity};
use kuorum_proto::Prefix;
use kuorum_proto::v1::{Cost, StatusRequest};
use tokio::time::{Instant, sleep};

use super::Output;
use super::client::Client;
use crate::cli::table::Table;
use crate::cli::terminal::{printable, printable_json};

/// A little longer than the interval between reports.
const REPORT_WAIT: Duration = TICK.saturating_add(POLL_INTERVAL);
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The columns of a terminal that the output fits.
const WIDTH: usize = 120;
/// What the figures leave of that for a client's name. The JSON has all of it.
const NAME_WIDTH: usize = 54;
/// The verbs and resources that are shown for a client. The JSON has all.
const ROWS_PER_CLIENT: usize = 3;
/// Older elections are only in the JSON.
const ELECTION_AGE_MAX: Duration = Duration::from_secs(3600);

#[derive(Debug, Args)]
pub(super) struct TopArgs {
    /// Column by which clients are sorted
    #[arg(long, value_enum, value_name = "COLUMN", default_value_t = Column::Cpu)]
    sort_by: Column,
    /// Period for which costs are shown
    #[arg(long, value_enum, value_name = "PERIOD", default_value_t = Period::Minute)]
    window: Period,
    /// Number of clients
    #[arg(long, value_name = "N", default_value_t = 10)]
    top: usize,
    /// The --etcd-prefix of the cluster's front-ends
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    etcd_prefix: Prefix,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Column {
    Cpu,
    Requests,
    Failed,
    Sent,
    Written,
    Watches,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Period {
    #[value(name = "1m")]
    Minute,
    #[value(name = "5m")]
    FiveMinutes,
}

impl TopArgs {
    fn dimension(&self) -> Dimension {
        match self.sort_by {
            Column::Cpu => Dimension::Cpu,
            Column::Requests => Dimension::Requests,
            Column::Failed => Dimension::Failures,
            Column::Sent => Dimension::Sent,
            Column::Written => Dimension::Written,
            Column::Watches => Dimension::Watches,
        }
    }

    fn window(&self) -> Window {
        match self.window {
            Period::Minute => Window::Minute,
            Period::FiveMinutes => Window::FiveMinutes,
        }
    }
}

/// Runs `ctl top`. It succeeds whatever it finds; `ctl health` is for scripts that need a verdict.
pub(super) async fn run(args: &TopArgs, client: &Client, out: Output) -> Result<()> {
    let overview = fetch(args, client).await?;
    match out {
        Output::Table => {
            print!("{}", verdict(&overview));
            print_elections(&overview);
            print_clients(&overview, args);
        }
        Output::Json => {
            let json = overview.to_json(args.window(), args.dimension(), args.top);
            println!("{}", printable_json(&json.to_string()));
        }
    }
    Ok(())
}

/// The members keep the front-ends' reports in memory, so those of a member that stops are lost until the next ones come.
async fn fetch(args: &TopArgs, client: &Client) -> Result<Overview> {
    let prefix = &args.etcd_prefix;
    let deadline = Instant::now() + REPORT_WAIT;
    loop {
        let members = client.member_states(StatusRequest { reports_of: prefix.to_string() }).await?;
        let mut overview = Overview::new(&members, None);
        let is_member_down = members.iter().any(|member| member.status.is_err());
        if !overview.has_reports() && !is_member_down && Instant::now() < deadline {
            sleep(POLL_INTERVAL).await;
            continue;
        }

        if overview.front_ends.is_empty() {
            let missing =
                Problem::new(Kind::Component, format!("no front-end with the --etcd-prefix {prefix} reports"));
            overview.add(missing.severity(Severity::Symptom));
        }
        return Ok(overview);
    }
}

fn verdict(overview: &Overview) -> String {
    let problems = String::from_iter(overview.problems().map(entry));
    let notes = String::from_iter(overview.notes().map(entry));
    let heading = if problems.is_empty() { "No problems." } else { "Problems:" };
    let notes_heading = if notes.is_empty() { "" } else { "\nNotes:\n" };
    format!("{heading}\n{problems}{notes_heading}{notes}")
}

/// Returns one line, and the details below that.
fn entry(finding: &Problem) -> String {
    let details = finding.details.iter().map(|detail| wrap("    ", "      ", detail));
    wrap("- ", "  ", &finding.subject) + &String::from_iter(details)
}

fn wrap(first_indent: &str, later_indent: &str, text: &str) -> String {
    let options = textwrap::Options::new(WIDTH)
        .initial_indent(first_indent)
        .subsequent_indent(later_indent)
        .word_splitter(textwrap::WordSplitter::NoHyphenation);
    textwrap::fill(&printable(text), options) + "\n"
}

fn print_elections(overview: &Overview) {
    let is_recent = |age_ms| Duration::from_millis(age_ms) < ELECTION_AGE_MAX;
    let recent: Vec<_> = overview
        .elections
        .iter()
        .filter(|election| is_recent(election.age_ms))
        .collect();
    if recent.is_empty() {
        return;
    }

    let mut table = Table::new(["ELECTED", "TERM", "AGE", "CAUSE"]);
    for election in recent {
        let seconds = election.age_ms / 1000;
        let age = if seconds < 120 {
            format!("{seconds}s")
        } else {
            format!("{}m", seconds / 60)
        };
        table.row([election.leader.clone(), election.term.to_string(), age, election.cause.clone()]);
    }
    print!("\n{}", table.plain());
}

fn print_clients(overview: &Overview, args: &TopArgs) {
    if overview.front_ends.is_empty() {
        return;
    }

    let Costs { duration, table: costs } = overview.costs(args.window());
    let mut table = Table::new(["CLIENT", "CPU", "REQUESTS", "FAILED", "SENT", "WRITTEN", "WATCHES"]);
    for client in costs.clients(args.dimension()).iter().take(args.top) {
        table.row(row(client.user, &client.total, *duration));
        if !client.user_agent.is_empty() {
            let mut agent: [String; 7] = Default::default();
            agent[0] = shorten(&format!("  agent {}", client.user_agent));
            table.row(agent);
        }
        for (key, cost) in client.rows.iter().take(ROWS_PER_CLIENT) {
            table.row(row(&format!("  {}", key.action()), cost, *duration));
        }
    }

    let heading = format!("Clients in the last {} s, on {}:", duration.as_secs(), overview.front_ends.join(", "));
    print!("\n{}{}", wrap("", "", &heading), table.plain());
}

fn row(name: &str, cost: &Cost, duration: Duration) -> [String; 7] {
    let millicores = cost.cpu_micros as f64 / 1000.0 / duration.as_secs_f64().max(1.0);
    [
        shorten(name),
        format!("{millicores:.0}m"),
        cost.requests.to_string(),
        failures(cost),
        format_bytes(cost.sent_bytes),
        format_bytes(cost.written_bytes),
        cost.open_watches.to_string(),
    ]
}

/// Returns the number of failures with their commonest status code, such as `12 (403)`. `…` stands for further codes.
fn failures(cost: &Cost) -> String {
    match cost.codes.iter().max_by_key(|(_, count)| **count) {
        Some((code, _)) => format!("{} ({code}{})", cost.failures, if cost.codes.len() > 1 { ", …" } else { "" }),
        None => cost.failures.to_string(),
    }
}

fn shorten(name: &str) -> String {
    let name = printable(name);
    match name.chars().count() {
        ..=NAME_WIDTH => name,
        _ => name.chars().take(NAME_WIDTH - 1).chain(['…']).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_is_first_and_long_details_are_wrapped_below_their_problem() {
        let mut overview = Overview::default();
        overview.add(
            Problem::new(Kind::Client, "a loop")
                .detail("its figures")
                .severity(Severity::Note),
        );
        assert_eq!(verdict(&overview), "No problems.\n\nNotes:\n- a loop\n    its figures\n");

        overview
            .add(Problem::new(Kind::Dependency, "a webhook fails").detail("\x1b[2J".to_owned() + &" word".repeat(60)));
        let text = verdict(&overview);
        assert!(text.starts_with("Problems:\n- a webhook fails\n    \\u{1b}[2J word"), "{text}");
        assert_eq!(text.matches("word").count(), 60);
        assert!(text.lines().all(|line| line.chars().count() <= WIDTH), "{text}");
    }
}
