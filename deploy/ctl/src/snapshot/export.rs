//! `ctl snapshot export`: converts a snapshot file to one of etcd's, or to several.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use clap::Args;
use indicatif::ProgressBar;
use kuorum_etcd::snapshot::Writer;
use kuorum_migration::{Records, ResourceName, Sink, Source};
use kuorum_proto::Record;
use kuorum_proto::prefix::Prefix;
use kuorum_storage::snapshot::Contents;
use tokio_util::sync::CancellationToken;

use super::conversion::{ConversionArgs, progress_bar, records, run_blocking, with_advice};
use super::etcd::{is_etcd_file, is_url};
use super::moment::MomentArgs;
use super::report;
use crate::Output;

#[derive(Debug, Args)]
pub struct ExportArgs {
    /// Snapshot file written by `snapshot save`, or directory or s3:// URL of a continuous backup
    file: PathBuf,
    /// Snapshot of etcd to write. It must not exist
    #[arg(required_unless_present = "dry_run")]
    out: Option<PathBuf>,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    conversion: ConversionArgs,
}

pub async fn run(args: ExportArgs, out: Output) -> Result<()> {
    let saved = args.moment.snapshot_of(&args.file).await?;
    run_blocking(move |interrupted| export(&args, saved.as_deref().unwrap_or(&args.file), interrupted, out)).await
}

fn export(args: &ExportArgs, file: &Path, interrupted: CancellationToken, out: Output) -> Result<()> {
    let options = args.conversion.options()?;
    let name = args.file.display().to_string();
    ensure!(!is_etcd_file(file).with_context(|| name.clone())?, "{name} is a file of etcd's already");

    let files = output_files(args)?;
    let scratch_beside = args.out.clone().unwrap_or_else(|| std::env::temp_dir().join("export"));
    let contents = Contents::open(file, &scratch_beside).with_context(|| name.clone())?;
    let mut sink = EtcdSink {
        prefix: options.prefix.clone(),
        files,
        progress: progress_bar(contents.info().keys)?,
    };

    let report = with_advice(kuorum_migration::export(&Snapshot { contents, name, interrupted }, options, &mut sink))?;
    let names: Vec<String> = sink.files.iter().rev().map(|file| file.path.display().to_string()).collect();
    for file in sink.files {
        file.writer
            .finish(report.revision)
            .with_context(|| file.path.display().to_string())?;
    }

    drop(sink.progress);
    let summary = (!names.is_empty()).then(|| format!("Snapshot of etcd saved at {}", names.join(", ")));
    report::print(&report, summary.as_deref(), None, &args.conversion, out)
}

/// Returns the files of the overrides and then the main one. A dry run has none.
fn output_files(args: &ExportArgs) -> Result<Vec<OutputFile>> {
    let mut targets: Vec<(&Path, Option<Vec<ResourceName>>)> = Vec::new();
    for (location, resources) in args.conversion.overrides()? {
        ensure!(!is_url(location), "--etcd-servers-overrides of an export must name files, not URLs");
        ensure!(Some(Path::new(location)) != args.out.as_deref(), "{location} is named twice");
        targets.push((Path::new(location), Some(resources)));
    }

    if args.conversion.dry_run {
        return Ok(Vec::new());
    }

    targets.extend(args.out.as_deref().map(|path| (path, None)));
    let create = |(path, resources): (&Path, _)| {
        let writer = Writer::create(path).with_context(|| path.display().to_string())?;
        Ok(OutputFile { path: path.to_owned(), resources, writer })
    };
    targets.into_iter().map(create).collect()
}

struct Snapshot {
    contents: Contents,
    name: String,
    interrupted: CancellationToken,
}

impl Source for Snapshot {
    fn revision(&self) -> u64 {
        self.contents.info().revision
    }

    fn records(&self, prefix: &[u8]) -> Records<'_> {
        records(self.contents.records(prefix), &self.name, &self.interrupted)
    }
}

struct OutputFile {
    path: PathBuf,
    /// `None` takes all remaining keys.
    resources: Option<Vec<ResourceName>>,
    writer: Writer,
}

/// Writes each record to the first file that takes it.
struct EtcdSink {
    prefix: Prefix,
    files: Vec<OutputFile>,
    progress: ProgressBar,
}

impl Sink for EtcdSink {
    fn put(&mut self, record: &Record) -> io::Result<()> {
        let has_key =
            |resources: &Vec<ResourceName>| resources.iter().any(|name| name.contains(&self.prefix, &record.key));
        match self.files.iter_mut().find(|file| file.resources.as_ref().is_none_or(has_key)) {
            Some(file) => file.writer.put(record).map_err(io::Error::other),
            None => Ok(()),
        }
    }

    fn advance(&mut self) {
        self.progress.inc(1);
    }
}
