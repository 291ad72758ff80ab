//! `ctl snapshot save`: chooses the source of a snapshot, and writes the file.

use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, anyhow, bail, ensure};
use aws_lc_rs::digest::{self, SHA256};
use clap::Args;
use kuorum_diagnostics::format_bytes;
use kuorum_platform::files::{AtomicFile, MODE_SECRET, parent_of, resolve};
use kuorum_proto::Prefix;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::{LocalLog, LogId, PrefixRequest, SnapshotChunk, SnapshotRequest};
use kuorum_storage::engine;
use kuorum_storage::snapshot::{Builder, LocalSnapshot, LogUse, Loss};
use serde_json::{Value, json};
use tonic::{Code, Status, Streaming};

use super::loss;
use crate::client::{Client, Targets, rpc_error};
use crate::cluster::{fetch_statuses, print_json};
use crate::failure::StreamTimeout;
use crate::prefix_service::PrefixService;
use crate::{ConnectionArgs, Output, history};

#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Snapshot file to write
    file: PathBuf,
    /// Fail if there is no quorum, instead of saving one member's own data. For backup jobs
    #[arg(long)]
    require_quorum: bool,
    /// Read the data directory of a stopped member instead of connecting. It is not changed
    #[arg(long, value_name = "DIR", conflicts_with = "require_quorum")]
    data_dir: Option<PathBuf>,
    /// Ignore a damaged Raft log in --data-dir, and lose the writes that only the log has
    #[arg(long, requires = "data_dir")]
    skip_log: bool,
    /// Save what is readable of a damaged database in --data-dir. If anything is lost, the command writes the snapshot,
    /// lists the lost keys, and fails
    #[arg(long, requires = "data_dir")]
    skip_damaged: bool,
    /// Save only the cluster with this prefix, which needs a quorum
    #[arg(long, value_name = "PREFIX", conflicts_with = "data_dir")]
    etcd_prefix: Option<Prefix>,
}

/// Where a snapshot was taken.
enum Origin {
    Endpoint(String),
    DataDir(String),
}

/// The result of a save.
struct Saved {
    source: Origin,
    size: u64,
    revision: u64,
    /// Without a quorum: how far the member's log reached.
    local_log: Option<LocalLog>,
    /// What a damaged data directory did not give back.
    loss: Option<Loss>,
}

pub async fn run(args: &SaveArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let saved = match &args.data_dir {
        Some(data_dir) => write_file(args, async |file| read_directory(data_dir, args, file)).await?,
        None => {
            let client = &Client::new(connection)?;
            client.retrying(async || download(client, args).await).await?
        }
    };
    print_result(&args.file, &saved, out);
    saved.loss.map_or(Ok(()), |lost| Err(anyhow!(loss::summary(&lost))))
}

async fn download(client: &Client, args: &SaveArgs) -> Result<Saved> {
    match &args.etcd_prefix {
        Some(prefix) => save_cluster(client, prefix, &args.file).await,
        None => {
            write_file(args, async |file| choose_member(client, args.require_quorum).await?.write_to(file).await).await
        }
    }
}

/// Gives the snapshot file its name if `fill` succeeds.
async fn write_file(args: &SaveArgs, fill: impl AsyncFnOnce(&mut AtomicFile) -> Result<Saved>) -> Result<Saved> {
    let mut file = create_file(&args.file, args.data_dir.as_deref())?;
    let saved = fill(&mut file).await?;
    ensure!(
        saved.loss.is_none() || args.file.symlink_metadata().is_err(),
        "the snapshot is incomplete, and does not replace {}: choose another name",
        args.file.display()
    );
    file.commit().with_context(|| format!("write {}", args.file.display()))?;
    Ok(saved)
}

/// Starts the snapshot file, which holds the cluster's Secrets.
fn create_file(path: &Path, outside: Option<&Path>) -> Result<AtomicFile> {
    let parent = resolve(path).and_then(|target| parent_of(&target).canonicalize());
    if let (Some(Ok(data_dir)), Ok(parent)) = (outside.map(Path::canonicalize), parent) {
        ensure!(!parent.starts_with(data_dir), "{} must be outside the data directory", path.display());
    }
    kuorum_platform::files::remove_abandoned(path);
    AtomicFile::create(path, MODE_SECRET).with_context(|| format!("write {}", path.display()))
}

fn print_result(file: &Path, saved: &Saved, out: Output) {
    let (key, source) = match &saved.source {
        Origin::Endpoint(url) => ("endpoint", url),
        Origin::DataDir(path) => ("data_dir", path),
    };
    let revision = format!(" at revision {}", saved.revision);

    let last_entry = saved.local_log.and_then(|log| log.last);
    if let Some(LogId { term, index, .. }) = last_entry {
        eprintln!(
            "Warning: no quorum confirmed this snapshot. It holds one member's own state and log{revision}, from \
             {source}, and lacks any writes that did not reach that member. The log ends at term {term}, index {index}."
        );
    }

    match out {
        Output::Table => {
            println!("Snapshot saved at {} ({}, from {source}){revision}", file.display(), format_bytes(saved.size));
            saved.loss.iter().for_each(loss::print);
        }
        Output::Json => {
            let mut result = json!({
                "file": file, "size": saved.size, "revision": saved.revision,
                "quorum": saved.local_log.is_none(),
                "replayed_entries": saved.local_log.map_or(0, |log| log.replayed_entries),
                "last_entry": last_entry.map(|id| json!({"term": id.term, "leader": id.node_id, "index": id.index})),
            });
            result[key] = Value::from(source.as_str());
            if let Some(lost) = &saved.loss {
                result["lost"] = loss::to_json(lost);
            }
            print_json(&result);
        }
    }
}

/// Saves one cluster. The member sends no keys of the others.
async fn save_cluster(client: &Client, prefix: &Prefix, file: &Path) -> Result<Saved> {
    history::check_same(&fetch_statuses(client, Targets::Endpoints).await?.0)?;
    let mut member = PrefixService::connect(client, client.connect_any().await?.endpoint).await?;
    let response = member
        .timeout
        .limit(member.client.save(PrefixRequest { prefix: prefix.to_string() }))
        .await
        .flatten();

    let mut chunks = response.map_err(|status| member.error(status))?.into_inner();
    let mut builder = Builder::beside(file)?;
    let mut revision = 0;
    while let Some(chunk) = member.timeout.next(&mut chunks).await.map_err(|status| member.error(status))? {
        revision = chunk.revision;
        chunk.records.iter().try_for_each(|record| builder.put(record))?;
    }

    builder.save(revision, file)?;
    let size = file.metadata().with_context(|| format!("read {}", file.display()))?.len();
    Ok(Saved {
        source: Origin::Endpoint(member.endpoint),
        size,
        revision,
        local_log: None,
        loss: None,
    })
}

/// Returns what to try after a data directory could not be read, as the continuation of the error's message.
fn advice(error: &engine::Error, args: &SaveArgs) -> String {
    match error {
        engine::Error::InUse(_) => return ": stop the member, or omit --data-dir to save from it".into(),
        engine::Error::Corrupt(_) | engine::Error::Database { .. } | engine::Error::Io { .. } => {}
        _ => return String::new(),
    }

    let mut remedies = Vec::new();
    if !args.skip_damaged {
        remedies.push("--skip-damaged saves what is readable of a damaged database");
    }
    if !args.skip_log {
        remedies.push("--skip-log saves the state without a damaged Raft log");
    }

    if remedies.is_empty() {
        return String::new();
    }
    format!(". If no other copy of the data is left, {}", remedies.join(", and "))
}

fn read_directory(data_dir: &Path, args: &SaveArgs, file: &mut AtomicFile) -> Result<Saved> {
    let temporary = parent_of(file.path());
    let log_use = if args.skip_log { LogUse::Skip } else { LogUse::Replay };
    let read = match args.skip_damaged {
        true => LocalSnapshot::salvage(data_dir, &temporary, log_use),
        false => LocalSnapshot::of_directory(data_dir, &temporary, log_use).map(|snapshot| (snapshot, None)),
    };

    let (mut snapshot, loss) = read.map_err(|error| anyhow!("{error}{}", advice(&error, args)))?;

    if snapshot.is_corrupt {
        eprintln!("Warning: this member has the alarm CORRUPT. Prefer the directory of another member.");
    }

    let size = io::copy(&mut snapshot, file).with_context(|| format!("write {}", file.path().display()))?;
    Ok(Saved {
        source: Origin::DataDir(data_dir.display().to_string()),
        size,
        revision: snapshot.revision(),
        local_log: Some(LocalLog {
            last: Some(snapshot.last_entry.into()),
            replayed_entries: snapshot.replayed_entries,
        }),
        loss,
    })
}

/// Starts a download from a member that has a quorum, or else from the member whose log is the most advanced.
async fn choose_member(client: &Client, require_quorum: bool) -> Result<Download> {
    let (mut members, unreachable) = fetch_statuses(client, Targets::Endpoints).await?;
    let mut failures: Vec<String> = unreachable.into_iter().map(|(_, error)| error).collect();
    ensure!(
        !members.is_empty(),
        "no member responded: {}. If none can be started, save from a stopped member with --data-dir",
        failures.join("; ")
    );

    // Otherwise the quorum of a new, empty cluster would be preferred to the survivor of the old one.
    history::check_same(&members)?;

    // Members without a leader are asked too, because they wait for an election that is in progress.
    members.sort_by_key(|(endpoint, status)| (client.has_failed(endpoint), status.leader_id == 0));
    let mut without_quorum: Vec<&String> = Vec::new();

    for (endpoint, _) in &members {
        match Download::start(client, endpoint, SnapshotRequest { local: false }).await {
            Ok(download) => return Ok(download),
            Err(status) if status.code() == Code::Unavailable && !require_quorum => without_quorum.push(endpoint),
            Err(status) => {
                without_quorum.extend((status.code() == Code::Unavailable).then_some(endpoint));
                failures.push(rpc_error(endpoint, status).to_string());
            }
        }
    }

    if require_quorum && !without_quorum.is_empty() {
        bail!("no quorum, and --require-quorum forbids saving one member's own data: {}", failures.join("; "));
    }

    let mut downloads = Vec::new();
    for endpoint in without_quorum {
        match Download::start(client, endpoint, SnapshotRequest { local: true }).await {
            Ok(download) => downloads.push(download),
            Err(status) => failures.push(rpc_error(endpoint, status).to_string()),
        }
    }

    let best = downloads
        .into_iter()
        .max_by_key(Download::rank)
        .with_context(|| failures.join("; "))?;
    for failure in failures {
        eprintln!("Warning: a member that may have more data was not compared: {failure}");
    }
    Ok(best)
}

/// A snapshot that a member has started to send.
struct Download {
    endpoint: String,
    first: SnapshotChunk,
    rest: Streaming<SnapshotChunk>,
    timeout: StreamTimeout,
}

impl Download {
    async fn start(client: &Client, endpoint: &str, request: SnapshotRequest) -> Result<Self, Status> {
        let connection = client.stream_channel(endpoint).await.map(ClusterClient::new);
        let timeout = client.stream_timeout;
        let mut connection = connection.map_err(|error| Status::unavailable(format!("{error:#}")))?;
        let mut rest = connection.snapshot(request).await?.into_inner();
        let first = timeout
            .next(&mut rest)
            .await?
            .ok_or_else(|| Status::internal("the snapshot is empty"))?;
        Ok(Self { endpoint: endpoint.to_owned(), first, rest, timeout })
    }

    /// Orders logs as an election does. A snapshot without a log position was confirmed by a quorum, and ranks highest.
    fn rank(&self) -> (u64, u64, u64) {
        let last = self.first.local_log.and_then(|log| log.last);
        last.map_or((u64::MAX, 0, 0), |id| (id.term, id.node_id, id.index))
    }

    /// Writes the chunks and verifies their checksums.
    async fn write_to(self, file: &mut AtomicFile) -> Result<Saved> {
        let Self { endpoint, first: mut chunk, mut rest, timeout } = self;
        let revision = chunk.revision;
        let local_log = chunk.local_log;
        let mut digest = digest::Context::new(&SHA256);
        let mut size = 0_u64;

        loop {
            ensure!(chunk.offset == size, "{endpoint}: a snapshot chunk is missing at byte {size}");
            ensure!(
                crc32fast::hash(&chunk.data) == chunk.crc32,
                "{endpoint}: snapshot checksum mismatch at byte {size}"
            );
            digest.update(&chunk.data);
            size += chunk.data.len() as u64;
            file.write_all(&chunk.data)
                .with_context(|| format!("write {}", file.path().display()))?;

            if !chunk.sha256.is_empty() {
                break;
            }

            let next = timeout.next(&mut rest).await.map_err(|status| rpc_error(&endpoint, status))?;
            chunk = next.with_context(|| format!("{endpoint}: the snapshot ended early, after {size} bytes"))?;
        }

        ensure!(*digest.finish().as_ref() == chunk.sha256[..], "{endpoint}: snapshot digest mismatch");
        Ok(Saved {
            source: Origin::Endpoint(endpoint),
            size,
            revision,
            local_log,
            loss: None,
        })
    }
}
