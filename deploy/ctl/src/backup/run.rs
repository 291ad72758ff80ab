//! `ctl backup run`: connects a backup's writer to the leader, and prints what it reports.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::io::Write;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use clap::Args;
use futures_util::future::select_ok;
use kuorum_backup::{Error, Event, Options, Writer, format_time, now_ms, parse_duration};
use kuorum_proto::v1::Member;
use serde_json::json;
use tonic::transport::Channel;
use tonic::{Code, Status};

use crate::cli::signals;
use crate::client::{Client, Targets, list_members};
use crate::{ConnectionArgs, Output};

#[derive(Debug, Args)]
pub struct RunArgs {
    /// Directory, or s3://BUCKET/PREFIX
    location: String,
    /// How long a moment stays restorable, such as `36h` or `30d`
    #[arg(long, value_name = "DURATION", default_value = "7d", value_parser = parse_period)]
    retention: Duration,
    /// Time between two bases. A restore reads one base and the changes since
    #[arg(long, value_name = "DURATION", default_value = "1d", value_parser = parse_period)]
    base_interval: Duration,
    /// How long changes are collected into one file, from 100ms to 1m. A bucket then gets fewer requests, and a
    /// disaster loses up to this much more
    #[arg(long, value_name = "DURATION", default_value = "400ms", value_parser = parse_segment_interval)]
    segment_interval: Duration,
    /// Write a base at once, even if none is due
    #[arg(long)]
    new_base: bool,
    /// Name in metrics and on /ui/. A second process with the same name and location waits until the first stops
    #[arg(long, value_name = "NAME", default_value = "default", value_parser = kuorum_go_syntax::parse_name)]
    backup_name: String,
    /// Start even if the location has the backup of another cluster or of this copy's original, or an active writer,
    /// which then exits
    #[arg(long)]
    take_over: bool,
    /// Continue after the store was restored from any cluster's data, as after a restore from this backup. The earlier
    /// files expire as usual. For a location that only this store can reach
    #[arg(long)]
    follow_restores: bool,
}

fn parse_period(text: &str) -> Result<Duration, String> {
    Some(parse_duration(text)?)
        .filter(|period| period.as_secs() > 0)
        .ok_or_else(|| "the minimum is 1s".into())
}

/// A longer interval would raise the alert for a backup that is behind.
fn parse_segment_interval(text: &str) -> Result<Duration, String> {
    let is_allowed = |interval: &Duration| (100..=60_000).contains(&interval.as_millis());
    Some(parse_duration(text)?)
        .filter(is_allowed)
        .ok_or_else(|| "the range is 100ms to 1m".into())
}

pub async fn run(args: RunArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let RunArgs {
        location,
        retention,
        base_interval,
        segment_interval,
        new_base,
        backup_name,
        take_over,
        follow_restores,
    } = args;

    let location = super::locate(&location)?;
    let client = Client::new(connection)?;
    let report = |event| print_event(&event, out);
    let options = Options {
        name: backup_name,
        base_interval,
        segment_interval,
        retention,
        new_base,
        take_over,
        follow_restores,
    };

    let writer = Writer::new(location, options, &report);
    let members = RefCell::default();
    let connect = async || {
        connect_to_leader(&client, connection.command_timeout, &members)
            .await
            .map_err(|error| Status::unavailable(format!("{error:#}")))
    };

    writer.run(connect, &signals::shutdown()?).await.map_err(|error| match &error {
        Error::Store(status) if status.code() == Code::PermissionDenied => {
            anyhow!("{error}. Pass store/backup.crt and store/backup.key of `kuorum pki init` as --cert and --key")
        }
        Error::Denied { .. } => anyhow!("{error} (renew the AWS_* credentials or their permissions, and start again)"),
        _ => error.into(),
    })
}

fn print_event(event: &Event, out: Output) {
    let time = format_time(now_ms());
    let line = match out {
        Output::Table => format!("{time} {event}"),
        Output::Json => {
            let mut json = json!(event);
            json["time"] = time.into();
            json.to_string()
        }
    };
    // A log on a full disk must not stop the backup.
    let _ = writeln!(std::io::stdout(), "{line}");
}

/// Asks --endpoints and the members that were last listed, all at once, since some may hang.
async fn connect_to_leader(client: &Client, timeout: Duration, members: &RefCell<Vec<Member>>) -> Result<Channel> {
    let mut urls = BTreeSet::from_iter(client.targets(Targets::Endpoints).await?);
    urls.extend(members.borrow().iter().flat_map(|member| member.client_urls.clone()));
    let attempts = select_ok(urls.iter().map(|url| Box::pin(connect_through(client, url))));
    let found = tokio::time::timeout(timeout, attempts).await.map_err(|_| anyhow!("timed out"));
    let ((channel, listed), _) = found.flatten().context("found no leader (see --endpoints)")?;
    members.replace(listed);
    Ok(channel)
}

async fn connect_through(client: &Client, url: &str) -> Result<(Channel, Vec<Member>)> {
    let (mut connection, status) = client.status(url).await?;
    let members = list_members(url, &mut connection).await?;
    let leader = match status.member.is_some_and(|member| member.id == status.leader_id) {
        true => Some(url),
        false => members
            .iter()
            .find(|m| m.id == status.leader_id)
            .and_then(|m| m.client_urls.first())
            .map(|url| &**url),
    };

    let channel = client
        .channel(leader.with_context(|| format!("{url} has no leader"))?, None)
        .await?;
    Ok((channel, members))
}
