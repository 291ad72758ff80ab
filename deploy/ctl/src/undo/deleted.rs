//! `ctl deleted`: lists what was deleted recently, with the command that recovers each group of objects.

use std::collections::BTreeMap;

use anyhow::{Result, bail};
use clap::Args;
use kuorum_backup::format_time;
use kuorum_platform::shell;
use kuorum_recovery::{Advice, Deleted, Group, deleted};
use serde_json::{Value, json};

use super::recover::report::objects;
use super::{MomentArgs, SourceArgs, advice, parse_past_time};
use crate::cluster::print_json;
use crate::{ConnectionArgs, KubeconfigArgs, Output};

#[derive(Debug, Args)]
pub struct DeletedArgs {
    /// List only this namespace, and the cluster-scoped objects of its Helm releases
    #[arg(long, short = 'n')]
    namespace: Option<String>,
    /// The earliest time, such as 2026-12-25T10:15:00Z or '1d ago'. Defaults to an hour before the history ends
    #[arg(long, value_name = "TIME", value_parser = parse_past_time)]
    since: Option<u64>,
    #[command(flatten)]
    kubeconfig: KubeconfigArgs,
    #[command(flatten)]
    source: SourceArgs,
}

/// Runs `ctl deleted`.
pub async fn run(args: DeletedArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let DeletedArgs { namespace, since, kubeconfig, source } = args;
    let connection = &source.connection(connection, &kubeconfig)?;
    let prefix = source.etcd_prefix.clone();
    let source = source.open(connection, MomentArgs::default()).await?;
    let earlier = if source.is_backup { "--since" } else { "--backup" };
    let Deleted { groups, unreadable } = source
        .read(move |reader, _, _| Ok(deleted(reader, namespace.as_deref(), since)?))
        .await?;

    let advice = advice::of_this_command();
    match out {
        Output::Json => print_json(&groups.iter().map(|group| to_json(group, &advice)).collect()),
        Output::Table if groups.is_empty() && unreadable.is_empty() => {
            println!("No deletion was found under the prefix {prefix}. For an earlier time, use {earlier}.")
        }
        Output::Table => {
            let paragraphs = Vec::from_iter(groups.iter().map(|group| describe(group, &advice)));
            print!("{}", paragraphs.join("\n"));
        }
    }

    if let Some(first) = unreadable.first() {
        bail!("the list lacks {}, which a recovery cannot read either: {first}", objects(unreadable.len()));
    }
    Ok(())
}

/// Returns a line that counts the objects by resource, and the command.
fn describe(group: &Group, advice: &Advice) -> String {
    let mut counts = BTreeMap::<&str, usize>::new();
    for id in &group.objects {
        *counts.entry(&id.resource).or_default() += 1;
    }
    let counts = Vec::from_iter(counts.iter().map(|(resource, count)| format!("{resource} ({count})")));

    let time = group.time_ms.map_or_else(|| "At an unknown time".to_owned(), format_time);
    let place = match group.namespace.as_str() {
        "" => "cluster-scoped".into(),
        namespace => shell::quote(namespace),
    };
    // As a comment, the first line does no harm if it is pasted too.
    format!("# {time}, {place}: {}\n{}\n", counts.join(", "), advice.recover(&group.objects, group.revision))
}

fn to_json(group: &Group, advice: &Advice) -> Value {
    let objects = group
        .objects
        .iter()
        .map(|id| json!({"resource": id.resource, "namespace": id.namespace, "name": id.name}));
    json!({
        "time": group.time_ms.map(format_time),
        "namespace": group.namespace,
        "revision": group.revision,
        "objects": objects.collect::<Value>(),
        "command": advice.recover(&group.objects, group.revision),
    })
}
