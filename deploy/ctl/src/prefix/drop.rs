//! `ctl prefix drop`: decides which keys go with a cluster, asks the operator, and has the leader delete them.

use anyhow::{Result, bail, ensure};
use clap::Args;
use clap::builder::{NonEmptyStringValueParser, TypedValueParser};
use kuorum_proto::Prefix;
use kuorum_proto::v1::{PrefixProgress, PrefixRequest};
use serde_json::json;
use tonic::Status;

use super::{
    Confirmation, Overview, PrefixService, check_no_front_ends, check_no_nested_front_ends, describe, describe_nested,
    member_statuses, name_some, progress_bar, unfinished,
};
use crate::Output;
use crate::client::Client;
use crate::cluster::print_json;

#[derive(Debug, Args)]
pub struct DropArgs {
    /// The --etcd-prefix of the cluster's front-ends
    // An unset variable would otherwise stand for the prefix `/`, which contains all others.
    #[arg(value_parser = NonEmptyStringValueParser::new().try_map(|text| text.parse::<Prefix>()))]
    prefix: Prefix,
    /// Delete every key under the prefix: also nested clusters, and keys that are no cluster. Without it, nested
    /// clusters are deleted only if a certificate that is confined to the prefix has created one
    #[arg(long)]
    recursive: bool,
    #[command(flatten)]
    confirmation: Confirmation,
}

pub async fn run(args: DropArgs, client: &Client, out: Output) -> Result<()> {
    let mut overview = Overview::fetch(client).await?;
    let prefix = &args.prefix;
    let cluster = overview.find(prefix);
    if cluster.is_none() {
        check_other_keys(&overview, &args)?;
    }

    let recursive = args.recursive || overview.owns_nested(prefix);
    let nested = overview.nested(prefix);
    let (dropped, kept) = if recursive { (nested, Vec::new()) } else { (Vec::new(), nested) };

    let statuses = member_statuses(client).await?;
    check_no_front_ends(&statuses, prefix)?;
    if recursive {
        check_no_nested_front_ends(&statuses, prefix)?;
    }

    let own = cluster.map_or_else(|| format!("all keys under {prefix}"), describe);
    let with = describe_nested(&dropped);
    args.confirmation.ask(&format!("deletes {own}{with}")).await?;

    let expected_keys = cluster.iter().chain(&dropped).map(|cluster| cluster.keys).sum();
    let [dropped, kept] = [dropped, kept].map(|all| Vec::from_iter(all.iter().map(|cluster| cluster.prefix.clone())));
    let PrefixProgress { keys, revision } = remove(&mut overview.leader, prefix, recursive, expected_keys).await?;
    match out {
        Output::Table => println!("Dropped the cluster {prefix} ({keys} keys) at revision {revision}{with}"),
        Output::Json => print_json(&json!({
            "prefix": prefix.to_string(),
            "keys": keys,
            "revision": revision,
            "droppedNested": dropped,
            "keptNested": kept,
        })),
    }

    if !kept.is_empty() {
        let names = name_some(&kept, kept.len() as u64);
        eprintln!("Warning: the nested clusters {names} remain. `--recursive` drops them too.");
    }
    Ok(())
}

/// Checks that the keys under a prefix that is no cluster may be deleted.
fn check_other_keys(overview: &Overview, DropArgs { prefix, recursive, .. }: &DropArgs) -> Result<()> {
    if let Some(outer) = Prefix::owner(&overview.prefixes(), prefix.as_bytes()) {
        bail!("no cluster has the prefix {prefix}, which is a part of the cluster {outer}");
    }
    ensure!(prefix.as_str() != "/", "no cluster has the prefix /");
    ensure!(*recursive, "no cluster has the prefix {prefix}; --recursive deletes whatever keys it has");
    Ok(())
}

async fn remove(leader: &mut PrefixService, prefix: &Prefix, recursive: bool, keys: u64) -> Result<PrefixProgress> {
    let bar = progress_bar(keys)?;
    let request = PrefixRequest { prefix: prefix.to_string() };
    let PrefixService { client, timeout, .. } = &mut *leader;
    let dropping = async {
        let started = async {
            if recursive {
                client.remove_all(request).await
            } else {
                client.remove(request).await
            }
        };
        let mut reports = timeout.limit(started).await??.into_inner();

        loop {
            match timeout
                .next(&mut reports)
                .await?
                .ok_or_else(|| Status::unavailable("the member has stopped"))?
            {
                PrefixProgress { keys, revision: 0 } => bar.set_position(keys),
                done => return Ok::<_, Status>(done),
            }
        }
    };

    let dropped = dropping.await;
    dropped.map_err(|status| unfinished("drop", leader, status))
}
