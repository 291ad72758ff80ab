//! A continuous backup in place of a snapshot file: restores the moment that --at or --revision names.

use std::path::Path;

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kuorum_backup::{Backup, Point, Restored, TempPath, When, format_time, now_ms, parse_time};
use kuorum_proto::clock::SKEW_MAX_MS;
use kuorum_storage::snapshot::{RestoreOptions, SnapshotInfo};
use serde_json::json;

use super::print_info;
use crate::backup::ChainArgs;
use crate::cli::signals;
use crate::cluster::print_json;
use crate::{Output, backup};

#[derive(Debug, Args)]
pub struct MomentArgs {
    /// Time to restore from a continuous backup, such as 2026-12-25T10:15:00Z or '10m ago'. Defaults to the latest
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    #[arg(conflicts_with = "revision")]
    at: Option<u64>,
    /// Revision to restore from a continuous backup
    #[arg(long, value_name = "N")]
    revision: Option<u64>,
    #[command(flatten)]
    chain: ChainArgs,
}

impl MomentArgs {
    /// Returns whether `source` is a continuous backup, which it must be if a moment is named.
    pub fn is_for_backup(&self, source: &Path) -> Result<bool> {
        let is_named = self.when() != When::Latest || self.chain.chain.is_some();
        let name = source.display();
        ensure!(
            !is_named || !source.is_file(),
            "--chain, --at and --revision need a continuous backup, and {name} is a single file"
        );
        Ok(is_named || backup::is_backup(&name.to_string()))
    }

    /// Saves the moment as a temporary snapshot file, unless `source` is a file itself.
    pub async fn snapshot_of(&self, source: &Path) -> Result<Option<TempPath>> {
        let name = source.display().to_string();
        if !self.is_for_backup(source)? {
            let advice = "To save a data directory, use `kuorum ctl snapshot save --data-dir`";
            ensure!(!source.is_dir(), "{name} is neither a snapshot file nor a continuous backup. {advice}");
            return Ok(None);
        }

        let (backup, point) = self.open(&name).await?;
        let interrupted = signals::shutdown()?;
        let saved = interrupted
            .run_until_cancelled(backup.snapshot(&point, backup::progress_bar()?))
            .await;
        let (file, Restored { avoided, .. }) = saved.context("interrupted")??;
        warn_of_damage(&avoided);
        eprintln!("Read the backup up to {}.", point.moment);
        Ok(Some(file))
    }

    fn when(&self) -> When {
        self.at
            .map(When::Time)
            .or(self.revision.map(When::Revision))
            .unwrap_or(When::Latest)
    }

    pub(super) async fn open(&self, location: &str) -> Result<(Backup, Point)> {
        let (backup, point) = backup::open_at(location, self.chain, self.when()).await?;
        if let (When::Latest, Err(error)) = (self.when(), point.range.check_complete()) {
            bail!("{error}. To do without them, use --revision {}", point.moment.revision);
        }

        if let Some(warning) = clock_warning(point.range.last.time_ms, now_ms()) {
            eprintln!("Warning: {warning}");
        }
        Ok((backup, point))
    }
}

/// A restored history begins at the present time. If that is before the end of the backup, the original seems to have
/// outlived the restore.
fn clock_warning(end_ms: u64, now_ms: u64) -> Option<String> {
    (end_ms.saturating_sub(now_ms) > SKEW_MAX_MS).then(|| {
        format!(
            "the backup ends at {}, but this machine's clock shows {}. If this clock is wrong, correct it before you \
             start a restored member. Otherwise the old leader's clock was ahead: `backup run` may then need \
             --take-over, and later restores --chain.",
            format_time(end_ms),
            format_time(now_ms),
        )
    })
}

fn warn_of_damage(avoided: &[String]) {
    for file in avoided {
        eprintln!("Warning: {file} is damaged, so the restore started from an earlier base.");
    }
}

/// Restores the moment, and prints only warnings.
pub async fn restore_quietly((backup, point): &(Backup, Point), options: &RestoreOptions) -> Result<SnapshotInfo> {
    // An interruption drops the restore, which removes its temporary files.
    let interrupted = signals::shutdown()?;
    let restored = interrupted
        .run_until_cancelled(backup.restore(point, options, backup::progress_bar()?))
        .await;
    let Restored { info, avoided } = restored.context("interrupted")??;
    warn_of_damage(&avoided);
    Ok(info)
}

pub async fn restore(location: &str, moment: &MomentArgs, options: &RestoreOptions, out: Output) -> Result<()> {
    let opened = moment.open(location).await?;
    let info = restore_quietly(&opened, options).await?;
    let (backup, point) = &opened;
    if out == Output::Json {
        let mut json = json!(info);
        json["time"] = format_time(point.moment.time_ms).into();
        json["chain"] = point.range.chain.into();
        print_json(&json);
        return Ok(());
    }

    println!("Restored member {} into {}, up to {}", options.name, options.data_dir.display(), point.moment);
    print_info(&info, out);
    if options.initial_cluster.len() > 1 && moment.revision.is_none() {
        let is_needed = moment.chain.chain.is_some() || backup.ranges().len() > 1;
        let chain = if is_needed {
            format!(" --chain {}", point.range.chain)
        } else {
            String::new()
        };
        println!(
            "Restore the other members with --revision {}{chain}, so that they have the same data.",
            info.revision
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_ends_in_the_future_gets_a_warning() {
        assert_eq!(clock_warning(1000, 7_200_000), None);
        assert_eq!(clock_warning(1500, 1000), None);
        let warning = clock_warning(7_200_000, 1000).unwrap();
        assert!(warning.contains("02:00:00.000Z, but this machine's clock shows 1970-01-01T00:00:01"), "{warning}");
    }
}
