//! A continuous backup that runs through all faults and disasters, and has faults of its own. After each workload it is
//! restored to random revisions, where it must hold exactly the registers of the model.

mod faults;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use kuorum_proto::codec::TXN_OPS_MAX;
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;
use serde_json::Value;

use self::faults::Location;
use super::cluster::Cluster;
use super::disks;
use super::kinds::{NAMESPACE, RegisterObject};
use super::observations::Observations;
use super::recorder::{Counter, Recorder};
use super::timeline::ListResult;
use crate::backup;
use crate::process::Process;

/// Faults then hit bases too.
const FLAGS: &[&str] = &["--base-interval=10s"];
/// For each range, in addition to its last revision.
const RANDOM_RESTORES: usize = 3;
/// In a row of the store, an object's JSON follows four numbers and the header of the value.
const JSON_OFFSET: usize = 4 * 8 + 5;

/// The running backup.
pub struct Backup<'a> {
    cluster: &'a Cluster,
    recorder: &'a Recorder,
    backup: backup::Backup,
    process: Process,
    location: Location,
    /// The length of the log before the process was started.
    log_bytes: usize,
    /// Selects the fault after the next workload.
    turn: usize,
    rng: StdRng,
}

impl<'a> Backup<'a> {
    /// Starts the backup, and waits for its first base.
    ///
    /// # Errors
    /// If none is written.
    pub fn start(cluster: &'a Cluster, recorder: &'a Recorder, seed: u64) -> Result<Self> {
        let endpoints: Vec<String> = cluster.voters().iter().map(|name| cluster.client_url(name)).collect();
        let mut backup = backup::Backup::new(cluster.dir(), &endpoints);
        let location = Location::create(Path::new(&backup.location))?;
        if let Ok(clocks) = &cluster.clocks {
            backup.env.extend(clocks.env(faults::CLOCK)?);
        }

        let process = backup.start(FLAGS)?;
        backup.wait_for(1)?;
        Ok(Self {
            cluster,
            recorder,
            backup,
            process,
            location,
            log_bytes: 0,
            turn: seed as usize,
            rng: StdRng::seed_from_u64(seed),
        })
    }

    /// Restores revisions of a finished workload, and compares them with its timeline.
    ///
    /// # Errors
    /// If the backup does not catch up, has a gap without a cause, or cannot be restored.
    pub fn check_restores(&mut self, registers: &Observations<RegisterObject>) -> Result<()> {
        self.repair_location()?;
        let timeline = registers.timeline();
        let mut used = Vec::new();
        timeline.each_value(|revision, _, _| used.push(revision));
        let mut lists = Vec::new();

        for range in self.backup.wait_for(timeline.last())? {
            let revision = |end: &str| range[end]["revision"].as_u64().context("a range has no revision");
            let first = revision("first")?.max(timeline.first());
            let last = revision("last")?.min(timeline.last());
            self.check_gap(&range)?;
            if first <= last {
                // Nearly all numbers of a range are skipped revisions once the whole store has restarted.
                let in_range = used.iter().copied().filter(|revision| (first..=last).contains(revision));
                let random = in_range.sample(&mut self.rng, RANDOM_RESTORES);
                for revision in random.into_iter().chain([last]) {
                    lists.push(self.restore(revision)?);
                }
            }
        }

        self.recorder.add(Counter::Restores, lists.len() as u64);
        timeline
            .check(&[], &lists)
            .into_iter()
            .for_each(|violation| self.recorder.report_violation(violation));
        Ok(())
    }

    fn check_gap(&self, range: &Value) -> Result<()> {
        let Some(gap) = range["gap"].as_str() else { return Ok(()) };
        let causes: &[&str] = match gap {
            "the backup fell behind compaction" => &["compaction", "full disk", faults::ERRORS],
            "files of the backup were deleted" => &[faults::MISSING_FILES],
            "the cluster was restored or replaced" => &[
                "restore",
                "lost quorum",
                "rolled-back directories",
                "rolled-back majority",
                "repeated election",
                "removed members return",
            ],
            "the store has gone back in time" => {
                &["rolled-back directories", "rolled-back majority", "repeated election"]
            }
            _ => &[],
        };

        let faults = self.recorder.faults();
        ensure!(causes.iter().any(|cause| faults.contains_key(cause)), "no fault explains a gap in the backup: {gap}");
        Ok(())
    }

    fn restore(&self, revision: u64) -> Result<ListResult<u32>> {
        let directory = tempfile::tempdir_in(self.cluster.dir())?;
        let restored = self.backup.restore(directory.path(), &[&format!("--revision={revision}")])?;

        // A restore stops before a transaction that continues. No transaction writes a register and another key.
        let is_near = |reached: u64| reached <= revision && revision - reached < TXN_OPS_MAX as u64;
        let reached = restored["revision"].as_u64();
        ensure!(reached.is_some_and(is_near), "a restore of revision {revision} has reached {restored}");
        Ok(ListResult {
            source: "the restored backup".into(),
            revision,
            items: read_registers(directory.path())?,
        })
    }

    /// Runs `backup verify`.
    ///
    /// # Errors
    /// Its output, if it fails.
    pub fn verify(&mut self) -> Result<()> {
        self.process.check_alive()?;
        self.backup.verify().map(drop)
    }
}

/// Returns the name, revision and value of each register in a data directory.
fn read_registers(data_dir: &Path) -> Result<Vec<(String, u64, u32)>> {
    let database = disks::open_state(data_dir)?;
    let prefix = format!("k/registry/core/configmaps/{NAMESPACE}/");
    let mut registers = Vec::new();

    for entry in database.iterator(rocksdb::IteratorMode::Start) {
        let (key, row) = entry?;
        let Some(name) = key.strip_prefix(prefix.as_bytes()) else {
            continue;
        };

        let object: Value = serde_json::from_slice(&row[JSON_OFFSET..])?;
        if let Some(value) = object["data"]["value"].as_str() {
            let mod_revision = u64::from_le_bytes(row[8..16].try_into()?);
            registers.push((String::from_utf8(name.to_vec())?, mod_revision, value.parse()?));
        }
    }
    Ok(registers)
}
