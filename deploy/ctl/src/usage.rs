//! `ctl usage`: shows which resources, namespaces and objects fill the store, and which are written most often.

use anyhow::Result;
use clap::Args;
use kuorum_diagnostics::format_bytes;
use kuorum_proto::v1::inspect_client::InspectClient;
use kuorum_proto::v1::{UsageReport, UsageRequest, UsageRow};
use kuorum_proto::{MESSAGE_BYTES_MAX, Prefix};
use serde_json::{Value, json};
use tonic::Status;

use super::Output;
use super::client::{Client, Reached, rpc_error};
use super::cluster::print_json;
use super::prefix::name_some;
use super::snapshot::progress_bar;
use crate::cli::table::Table;

#[derive(Debug, Args)]
pub(super) struct UsageArgs {
    /// Rows of each table
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u32).range(1..=1000))]
    top: u32,
    /// The --etcd-prefix of the cluster's front-ends
    #[arg(long, value_name = "PREFIX", default_value = "/registry")]
    etcd_prefix: Prefix,
    /// Count nested clusters too. Without it, they count only if a certificate that is confined to the prefix has
    /// created one
    #[arg(long)]
    recursive: bool,
}

/// Runs `ctl usage`.
pub(super) async fn run(args: &UsageArgs, client: &Client, out: Output) -> Result<()> {
    let Reached { endpoint, status, .. } = client.connect_any().await?;
    let channel = client.stream_channel(&endpoint).await?;
    let mut inspect = InspectClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    let bar = progress_bar(status.live_keys)?;
    let request = UsageRequest {
        prefix: args.etcd_prefix.to_string(),
        limit: args.top,
        recursive: args.recursive,
    };

    let scanning = async {
        let mut responses = inspect.usage(request).await?.into_inner();
        loop {
            let response = client.stream_timeout.next(&mut responses).await?;
            let response = response.ok_or_else(|| Status::unavailable("the member has stopped"))?;
            bar.set_position(response.scanned_keys);
            if let Some(report) = response.report {
                return Ok::<_, Status>(report);
            }
        }
    };

    let report = scanning.await.map_err(|status| rpc_error(&endpoint, status))?;

    drop(bar);
    match out {
        Output::Table => print_tables(&report, &args.etcd_prefix, status.quota_bytes),
        Output::Json => print_json(&to_json(&report, &args.etcd_prefix, status.quota_bytes)),
    }
    Ok(())
}

fn print_tables(report: &UsageReport, prefix: &Prefix, quota_bytes: u64) {
    let rate = |row: &UsageRow| {
        report
            .writes_per_minute(row)
            .map_or_else(|| "-".to_owned(), |rate| rate.to_string())
    };

    let total = report.total.clone().unwrap_or_default();
    let [used, quota, bytes, history] =
        [report.store_bytes, quota_bytes, total.bytes, total.history_bytes].map(format_bytes);
    println!("The store uses {used} of its quota of {quota}.");
    println!("{prefix} has {} objects in {bytes}, and {history} of history.", total.objects);

    if let Some(nested) = report.nested.as_ref().filter(|nested| nested.count != 0) {
        let names = name_some(&nested.prefixes, nested.count);
        match nested.included {
            true => println!("That includes the nested clusters {names}."),
            false => println!("The nested clusters {names} are left out: --recursive includes them."),
        }
    }

    let others = report.store_bytes.saturating_sub(total.bytes + total.history_bytes);
    if others != 0 {
        println!("Other prefixes take {}: see `kuorum ctl prefix list`, and --etcd-prefix.", format_bytes(others));
    }

    for (title, rows) in [("RESOURCE", &report.resources), ("NAMESPACE", &report.namespaces)] {
        let mut table = Table::new([title, "OBJECTS", "SIZE", "HISTORY", "WRITES/MIN"]);
        for row in rows {
            let name = if row.resource.is_empty() { &row.namespace } else { &row.resource }.clone();
            table.row([
                name,
                row.objects.to_string(),
                format_bytes(row.bytes),
                format_bytes(row.history_bytes),
                rate(row),
            ]);
        }
        print!("\n{table}");
    }

    for (title, rows) in [("LARGEST OBJECT", &report.largest), ("MOST WRITTEN OBJECT", &report.most_written)] {
        let mut table = Table::new([title, "NAMESPACE", "SIZE", "HISTORY", "WRITES/MIN"]);
        for row in rows {
            let size = if row.objects == 0 {
                "deleted".to_owned()
            } else {
                format_bytes(row.bytes)
            };
            let name = format!("{}/{}", row.resource, row.name);
            table.row([name, row.namespace.clone(), size, format_bytes(row.history_bytes), rate(row)]);
        }
        print!("\n{table}");
    }
}

fn to_json(report: &UsageReport, prefix: &Prefix, quota_bytes: u64) -> Value {
    let entry = |row: &UsageRow| {
        let mut entry = json!({
            "objects": row.objects,
            "bytes": row.bytes,
            "historyBytes": row.history_bytes,
            "writesPerMinute": report.writes_per_minute(row),
        });
        for (key, text) in [("resource", &row.resource), ("namespace", &row.namespace), ("name", &row.name)] {
            if !text.is_empty() {
                entry[key] = text.as_str().into();
            }
        }
        entry
    };

    let entries = |rows: &[UsageRow]| rows.iter().map(entry).collect::<Value>();
    json!({
        "prefix": prefix.to_string(),
        "revision": report.revision,
        "storeBytes": report.store_bytes,
        "quotaBytes": quota_bytes,
        "windowSeconds": report.window_ms as f64 / 1000.0,
        "total": report.total.as_ref().map(entry),
        "nestedClusters": report.nested.as_ref().map(|nested| {
            json!({"count": nested.count, "prefixes": nested.prefixes, "included": nested.included})
        }),
        "resources": entries(&report.resources),
        "namespaces": entries(&report.namespaces),
        "largest": entries(&report.largest),
        "mostWritten": entries(&report.most_written),
    })
}
