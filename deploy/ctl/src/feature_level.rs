//! `ctl feature-level`: shows and raises the cluster's feature level.

use anyhow::Result;
use clap::Subcommand;
use kuorum_proto::release::BASE_LEVEL;
use kuorum_proto::v1::{FrontEnd, RaiseFeatureLevelRequest, StatusResponse};
use serde_json::{Value, json};

use super::Output;
use super::client::{Client, Targets, rpc_error};
use super::cluster::{check_failures, fetch_statuses, print_json};
use crate::cli::table::Table;

#[derive(Clone, Copy, Debug, Subcommand)]
pub enum FeatureLevelCommand {
    /// Show the cluster's feature level, and the level that each member and front-end supports
    Show,
    /// Finish an upgrade. The previous release cannot be put back afterwards
    Raise,
}

/// Runs `ctl feature-level`.
pub async fn run(command: FeatureLevelCommand, client: &Client, out: Output) -> Result<()> {
    match command {
        FeatureLevelCommand::Show => show(client, out).await,
        FeatureLevelCommand::Raise => raise(client, out).await,
    }
}

/// Returns a level from a member's status. The protocol defines 0 as the base level.
pub(super) fn reported(level: u64) -> u64 {
    level.max(BASE_LEVEL)
}

async fn show(client: &Client, out: Output) -> Result<()> {
    let (responses, failures) = fetch_statuses(client, Targets::WholeCluster).await?;
    let statuses: Vec<StatusResponse> = responses.into_iter().map(|(_, status)| status).collect();
    // A member that lags may not have applied the last raise.
    if let Some(level) = statuses.iter().map(|status| reported(status.feature_level)).max() {
        match out {
            Output::Table => print_table(level, &statuses),
            Output::Json => {
                let members: Vec<Value> = statuses.iter().map(member_json).collect();
                print_json(&json!({"featureLevel": level, "members": members}));
            }
        }
    }
    check_failures(failures)
}

fn name(status: &StatusResponse) -> &str {
    status.member.as_ref().map_or("", |member| &member.name)
}

fn print_table(level: u64, statuses: &[StatusResponse]) {
    let mut table = Table::new(["ROLE", "NAME", "VERSION", "SUPPORTED LEVEL", "CONNECTED TO"]);
    for status in statuses {
        let supported = reported(status.supported_feature_level).to_string();
        table.row(["member", name(status), &status.version, &supported, ""].map(str::to_owned));
    }

    for status in statuses {
        for front_end in &status.front_ends {
            let supported = front_end.supported_feature_level.to_string();
            table.row(["front-end", &front_end.name, &front_end.version, &supported, name(status)].map(str::to_owned));
        }
    }
    print!("The cluster is at feature level {level}.\n{table}");
}

fn member_json(status: &StatusResponse) -> Value {
    json!({
        "name": name(status),
        "version": status.version,
        "supportedFeatureLevel": reported(status.supported_feature_level),
        "frontEnds": front_ends_json(status),
    })
}

pub(super) fn front_ends_json(status: &StatusResponse) -> Value {
    let to_json = |FrontEnd { name, version, supported_feature_level: level, .. }: &FrontEnd| json!({"name": name, "version": version, "supportedFeatureLevel": level});
    status.front_ends.iter().map(to_json).collect()
}

async fn raise(client: &Client, out: Output) -> Result<()> {
    let (endpoint, mut leader) = client.leader().await?;
    let response = leader.raise_feature_level(RaiseFeatureLevelRequest {}).await;
    let raised = response.map_err(|status| rpc_error(&endpoint, status))?.into_inner();

    let previous = raised.previous_level;
    let level = raised.level;
    match out {
        Output::Json => print_json(&json!({"previousFeatureLevel": previous, "featureLevel": level})),
        Output::Table if previous == level => println!("The cluster is at feature level {level} already."),
        Output::Table => println!("Raised the feature level from {previous} to {level}."),
    }
    Ok(())
}
