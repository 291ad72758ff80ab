//! `ctl top`: shows the cluster's problems, its latest elections, and the clients that cost most.

use std::time::Duration;

use anyhow::Result;
use clap::{Args, ValueEnum};
use kuorum_diagnostics::{Costs, Dimension, Overview, Window, format_bytes};
use kuorum_proto::Prefix;
use kuorum_proto::v1::{Cost, StatusRequest};

use super::Output;
use super::client::Client;
use crate::cli::table::Table;
use crate::cli::terminal::{printable, printable_json};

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
    let members = client
        .member_states(StatusRequest { reports_of: args.etcd_prefix.to_string() })
        .await?;
    let mut overview = Overview::new(&members, &args.etcd_prefix, None);
    if overview.front_ends.is_empty() {
        overview
            .server_problems
            .push(format!("no front-end with the --etcd-prefix {} reports", args.etcd_prefix));
    }

    match out {
        Output::Table => {
            print_problems(&overview);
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

fn print_problems(overview: &Overview) {
    if overview.problems().next().is_none() {
        return println!("No problems.");
    }

    println!("Problems:");
    for problem in overview.problems() {
        println!("- {}", printable(problem));
    }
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
    let mut table = Table::new(["USER", "CPU", "REQUESTS", "FAILED", "SENT", "WRITTEN", "WATCHES", "USER AGENT"]);
    for client in costs.clients(args.dimension()).iter().take(args.top) {
        table.row(row(client.user.to_owned(), &client.total, *duration, client.user_agent));
        for (key, cost) in client.rows.iter().take(ROWS_PER_CLIENT) {
            table.row(row(format!("  {}", key.action()), cost, *duration, ""));
        }
    }

    println!("\nClients in the last {} s, on {}:", duration.as_secs(), printable(&overview.front_ends.join(", ")));
    print!("{}", table.plain());
}

fn row(name: String, cost: &Cost, duration: Duration, user_agent: &str) -> [String; 8] {
    let millicores = cost.cpu_micros as f64 / 1000.0 / duration.as_secs_f64().max(1.0);
    [
        name,
        format!("{millicores:.0}m"),
        cost.requests.to_string(),
        cost.failures.to_string(),
        format_bytes(cost.sent_bytes),
        format_bytes(cost.written_bytes),
        cost.open_watches.to_string(),
        user_agent.to_owned(),
    ]
}
