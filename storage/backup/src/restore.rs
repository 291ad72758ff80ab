//! Creates a member's data directory, or a snapshot file, from a moment of a backup.

use std::path::Path;

use kuorum_proto::Record;
use kuorum_storage::snapshot::{Builder, RestoreOptions, SnapshotInfo};
use tempfile::{NamedTempFile, TempPath};
use tokio::sync::mpsc;

use crate::catalog::Point;
use crate::error::{Error, Result, blocking};
use crate::name::{Content, Name};
use crate::reader::{Backup, Progress};

#[derive(Debug)]
pub struct Restored {
    pub info: SnapshotInfo,
    /// The damaged files that made the restore start from an earlier base.
    pub avoided: Vec<String>,
}

impl Backup {
    /// Restores one member. Nothing is left behind after an error.
    ///
    /// # Errors
    /// If a file that the point needs is damaged, and those of [`Builder::restore`].
    pub async fn restore(
        &self,
        point: &Point,
        options: &RestoreOptions,
        report: impl Fn(Progress),
    ) -> Result<Restored> {
        options.check()?;
        let (builder, avoided) = self.build_from_any_base(point, &options.data_dir, &report).await?;
        let revision = point.moment.revision;
        let options = options.clone();
        Ok(Restored {
            info: blocking(move || builder.restore(revision, &options)).await?,
            avoided,
        })
    }

    /// Saves a snapshot file in `$TMPDIR`, which lasts as long as the returned path.
    ///
    /// # Errors
    /// If a file that the point needs is damaged, and those of [`Builder::save`].
    pub async fn snapshot(&self, point: &Point, report: impl Fn(Progress)) -> Result<(TempPath, Restored)> {
        let file = NamedTempFile::new()
            .map_err(Error::io("create a file in", "$TMPDIR"))?
            .into_temp_path();
        let (builder, avoided) = self.build_from_any_base(point, &file, &report).await?;
        let revision = point.moment.revision;
        let (info, file) = blocking(move || (builder.save(revision, &file), file)).await;
        Ok((file, Restored { info: info?, avoided }))
    }

    /// Also returns the damaged files of later bases.
    async fn build_from_any_base(
        &self,
        point: &Point,
        target: &Path,
        report: &impl Fn(Progress),
    ) -> Result<(Builder, Vec<String>)> {
        let mut point = point.clone();
        let mut avoided = Vec::new();
        loop {
            match self.build(&point, target, report).await {
                Ok(builder) => return Ok((builder, avoided)),
                Err(Error::Damaged { file, .. }) if point.base() != point.range.first && is_of_base(&file) => {
                    let damaged = point.base();
                    point.range.bases.retain(|base| *base != damaged);
                    avoided.push(file);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Reads the keys on this thread, while another one writes them.
    async fn build(&self, point: &Point, target: &Path, report: &impl Fn(Progress)) -> Result<Builder> {
        let existing = target.ancestors().find(|path| path.is_dir()).unwrap_or(Path::new("."));
        let mut state = self.whole_state(point, existing.into()).await?;
        let mut builder = Builder::beside(target)?;
        builder.set_source(format!(" from the base of {}", point.base()));

        let (sender, mut receiver) = mpsc::channel::<Vec<Record>>(2);
        let write = blocking(move || {
            while let Some(records) = receiver.blocking_recv() {
                records.iter().try_for_each(|record| builder.put(record))?;
            }
            Ok(builder)
        });

        let read = async move {
            while let Some(records) = state.next().await?
                && sender.send(records).await.is_ok()
            {
                report(state.progress());
            }
            Ok::<_, Error>(())
        };
        let (written, read) = tokio::join!(write, read);
        read.and(written)
    }
}

fn is_of_base(file: &str) -> bool {
    matches!(Name::parse(file), Some(Name { content: Content::Base(_) | Content::Part(..), .. }))
}
