//! `ctl snapshot import`, and the restore of etcd's data: converts it to a snapshot file or a data directory.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use clap::Args;
use indicatif::ProgressBar;
use kuorum_migration::{Import, Override, Sink};
use kuorum_platform::files::parent_of;
use kuorum_proto::Record;
use kuorum_storage::engine;
use kuorum_storage::snapshot::{Builder, RestoreOptions, SnapshotInfo};
use tokio_util::sync::CancellationToken;

use super::conversion::{ConversionArgs, progress_bar, run_blocking, with_advice};
use super::etcd::{Etcd, HashPolicy, is_url};
use super::report;
use crate::{ConnectionArgs, Output};

#[derive(Debug, Args)]
pub struct ImportArgs {
    /// Snapshot of etcd, a copy of its member/snap/db, or the URL of a running etcd or kine
    source: String,
    /// Snapshot file to write. It must not exist
    #[arg(required_unless_present = "dry_run")]
    file: Option<PathBuf>,
    #[command(flatten)]
    conversion: ConversionArgs,
}

pub async fn run(args: ImportArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    if let Some(file) = &args.file {
        check_absent(file)?;
        let parent = parent_of(file);
        ensure!(parent.is_dir(), "{} is not a directory", parent.display());
    }

    let job = Job {
        source: args.source,
        target: args.file.map(Target::File),
        for_several_members: false,
        hash_policy: HashPolicy::Expected,
        conversion: args.conversion,
    };
    job.run(connection, out).await
}

fn check_absent(file: &Path) -> Result<()> {
    ensure!(!file.exists(), "{} exists already: choose another name", file.display());
    Ok(())
}

/// One import.
pub struct Job {
    pub source: String,
    /// Only a dry run may have none.
    pub target: Option<Target>,
    /// Whether other members run the same import, and must get the same state.
    pub for_several_members: bool,
    pub hash_policy: HashPolicy,
    pub conversion: ConversionArgs,
}

pub enum Target {
    File(PathBuf),
    Member(RestoreOptions),
}

impl Job {
    pub async fn run(self, connection: &ConnectionArgs, out: Output) -> Result<()> {
        let connection = connection.clone();
        run_blocking(move |interrupted| self.convert(&connection, &interrupted, out)).await
    }

    fn convert(&self, connection: &ConnectionArgs, interrupted: &CancellationToken, out: Output) -> Result<()> {
        let mut options = self.conversion.options()?;
        let overrides = self.conversion.overrides()?;
        let locations: Vec<&str> = [self.source.as_str()]
            .into_iter()
            .chain(overrides.iter().map(|other| other.0))
            .collect();

        if self.for_several_members {
            ensure!(
                !locations.iter().copied().any(is_url),
                "each member would read a running etcd at another revision. Read it once with `kuorum ctl snapshot \
                 import`, and restore every member from that file"
            );
            options.encryption.require_reproducible();
        }

        let open = |location| Etcd::open(location, connection, self.hash_policy, interrupted.clone());
        let etcds = locations.into_iter().map(open).collect::<Result<Vec<_>>>()?;
        let overrides = overrides
            .into_iter()
            .zip(&etcds[1..])
            .map(|((_, resources), source)| Override { resources, source });
        let import = Import { source: &etcds[0], overrides: overrides.collect() };

        let target = if self.conversion.dry_run { None } else { self.target.as_ref() };
        let builder = target.map(|target| Builder::beside(target.path())).transpose()?;
        let mut sink = BuilderSink::new(builder, etcds.iter().map(Etcd::key_count).sum())?;
        let report = with_advice(import.run(options, &mut sink))?;
        let info = target
            .zip(sink.builder)
            .map(|(target, builder)| target.write(builder, report.revision))
            .transpose()?;

        drop(sink.progress);
        let summary = target.map(Target::summary);
        report::print(&report, summary.as_deref(), info.as_ref(), &self.conversion, out)
    }
}

impl Target {
    fn path(&self) -> &Path {
        match self {
            Target::File(file) => file,
            Target::Member(options) => &options.data_dir,
        }
    }

    fn write(&self, builder: Builder, revision: u64) -> Result<SnapshotInfo> {
        match self {
            Target::File(file) => {
                // The conversion may have taken minutes.
                check_absent(file)?;
                Ok(builder.save(revision, file)?)
            }
            Target::Member(options) => Ok(builder.restore(revision, options)?),
        }
    }

    fn summary(&self) -> String {
        match self {
            Target::File(file) => format!("Snapshot saved at {}", file.display()),
            Target::Member(options) => format!("Restored member {} into {}", options.name, options.data_dir.display()),
        }
    }
}

pub struct BuilderSink {
    /// A dry run has none.
    pub builder: Option<Builder>,
    /// The size of the keys and values so far.
    pub bytes: u64,
    progress: ProgressBar,
}

impl BuilderSink {
    pub fn new(builder: Option<Builder>, keys: u64) -> Result<Self> {
        Ok(BuilderSink { builder, bytes: 0, progress: progress_bar(keys)? })
    }
}

impl Sink for BuilderSink {
    fn check(&self, record: &Record) -> Result<(), String> {
        Builder::check(record).map_err(|error| match error {
            engine::Error::Record { problem, .. } => problem,
            error => error.to_string(),
        })
    }

    fn put(&mut self, record: &Record) -> io::Result<()> {
        self.bytes += record.size_bytes();
        self.builder
            .as_mut()
            .map_or(Ok(()), |builder| builder.put(record).map_err(io::Error::other))
    }

    fn advance(&mut self) {
        self.progress.inc(1);
    }
}
