//! `ctl snapshot restore` from a continuous backup: restores the moment that --at or --revision names.

use anyhow::{Context, Result};
use clap::Args;
use kuorum_backup::{Restored, When, format_time, parse_time};
use kuorum_storage::snapshot::RestoreOptions;
use serde_json::json;

use super::print_info;
use crate::ctl::cluster::print_json;
use crate::ctl::{Output, backup};

// The IDs keep the environment from choosing a moment; see `COMMAND_LINE_ONLY`.
#[derive(Debug, Args)]
#[group(multiple = false)]
pub struct MomentArgs {
    /// Time to restore from a continuous backup, such as 2026-12-25T10:15:00Z or '10m ago'. Defaults to the latest
    #[arg(long = "at", id = "command_line_only_at", value_name = "TIME", value_parser = parse_time)]
    at: Option<u64>,
    /// Revision to restore from a continuous backup
    #[arg(long = "revision", id = "command_line_only_revision", value_name = "N")]
    revision: Option<u64>,
}

impl MomentArgs {
    pub fn when(&self) -> Option<When> {
        self.at.map(When::Time).or(self.revision.map(When::Revision))
    }
}

pub async fn restore(location: &str, when: When, options: &RestoreOptions, out: Output) -> Result<()> {
    let backup = backup::open(location).await?;
    let point = backup.resolve(when).await?;
    // An interruption drops the restore, which removes its temporary files.
    let interrupted = crate::signals::shutdown()?;
    let restored = interrupted.run_until_cancelled(backup.restore(&point, options, backup::progress_bar()?)).await;
    let Restored { info, avoided } = restored.context("interrupted")??;
    for file in avoided {
        eprintln!("Warning: {file} is damaged, so the restore started from an earlier base.");
    }
    if out == Output::Json {
        let mut json = json!(info);
        json["time"] = format_time(point.moment.time_ms).into();
        print_json(&json);
        return Ok(());
    }
    println!("Restored member {} into {}, up to {}", options.name, options.data_dir.display(), point.moment);
    print_info(&info, out);
    if options.initial_cluster.len() > 1 && !matches!(when, When::Revision(_)) {
        println!("Restore the other members with --revision {}, so that they have the same data.", info.revision);
    }
    Ok(())
}
