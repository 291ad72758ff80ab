//! `ctl snapshot save` of a running store: chooses a member, and receives all its data or that of one cluster.

use std::io::Write;

use anyhow::{Context, Result, bail, ensure};
use aws_lc_rs::digest::{self, SHA256};
use kuorum_platform::files::AtomicFile;
use kuorum_proto::Prefix;
use kuorum_proto::v1::cluster_client::ClusterClient;
use kuorum_proto::v1::store_client::StoreClient;
use kuorum_proto::v1::{PrefixRequest, RangeRequest, SnapshotChunk, SnapshotRequest};
use kuorum_storage::mvcc::HistoryRow;
use kuorum_storage::snapshot::{Builder, Lineage, Subject};
use tonic::{Code, Status, Streaming};

use super::{Destination, Origin, Saved};
use crate::client::{Client, Targets, list_members, rpc_error};
use crate::cluster::fetch_statuses;
use crate::failure::StreamTimeout;
use crate::history;
use crate::prefix_service::PrefixService;

pub async fn save_store(client: &Client, require_quorum: bool, destination: &Destination) -> Result<Saved> {
    let mut file = destination.create()?;
    let download = choose_member(client, require_quorum).await?;
    if download.first.local_log.is_some() {
        destination.admit_unproven("no quorum has confirmed the new snapshot")?;
    } else if destination.has_earlier() {
        let (mut connection, status) = client.status(&download.endpoint).await?;
        let cluster_id = status.history.unwrap_or_default().cluster_id;
        let members = &list_members(&download.endpoint, &mut connection).await?;
        let lineage = fetch_lineage(client, &download.endpoint, download.first.revision).await?;
        destination.admit(&lineage, Subject::Store { cluster_id, members })?;
    }

    let saved = download.write_to(&mut file).await?;
    destination.commit(file)?;
    Ok(saved)
}

/// Saves one cluster. The member sends no keys of the others.
pub async fn save_cluster(client: &Client, prefix: &Prefix, destination: &Destination) -> Result<Saved> {
    history::check_same(&fetch_statuses(client, Targets::Endpoints).await?.0)?;
    let mut member = PrefixService::connect(client, client.connect_any().await?.endpoint).await?;
    let response = member
        .timeout
        .limit(member.client.save(PrefixRequest { prefix: prefix.to_string() }))
        .await
        .flatten();

    let file = destination.path();
    let mut chunks = response.map_err(|status| member.error(status))?.into_inner();
    let mut builder = Builder::beside(file)?;
    let mut marks = Vec::new();
    let mut revision = 0;
    while let Some(chunk) = member.timeout.next(&mut chunks).await.map_err(|status| member.error(status))? {
        revision = chunk.revision;
        chunk.records.iter().try_for_each(|record| builder.put(record))?;
        marks.extend(
            chunk
                .records
                .into_iter()
                .filter(|record| Prefix::identified_by(&record.key).is_some()),
        );
    }

    let lineage = fetch_lineage(client, &member.endpoint, revision).await?;
    destination.admit(&lineage, Subject::Cluster { prefix, marks: &marks })?;
    destination.check_unchanged()?;
    builder.set_history(lineage.history);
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

/// Returns the lineage of a `revision` that the member has sent. Any linearizable read ends with the history and its
/// skips.
async fn fetch_lineage(client: &Client, endpoint: &str, revision: u64) -> Result<Lineage> {
    let request = RangeRequest {
        start: "/".into(),
        count_only: true,
        linearizable: true,
        ..RangeRequest::default()
    };
    let mut store = StoreClient::new(client.stream_channel(endpoint).await?);
    let read = async { client.stream_timeout.next(&mut store.range(request).await?.into_inner()).await };
    let response = read.await.map_err(|status| rpc_error(endpoint, status))?;

    let response = response.with_context(|| format!("{endpoint}: a read has ended without a response"))?;
    let history = response.history.unwrap_or_default();
    Ok(Lineage {
        revision,
        history: HistoryRow { id: history.id, first_revision: history.first_revision },
        skips: response.skips.unwrap_or_default(),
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
        bail!(
            "no quorum: {}. If the other members are lost, --allow-no-quorum saves the data that is left",
            failures.join("; ")
        );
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
