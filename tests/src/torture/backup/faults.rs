//! Faults of the backup's process and location. Those with an outcome to wait for run between two workloads, while the
//! cluster is healthy.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use anyhow::{Result, ensure};
use rand::RngExt;
use serde_json::Value;

use super::{Backup, FLAGS};
use crate::{backup, wait};

/// The clock of the backup's process.
pub const CLOCK: &str = "backup";
pub const ERRORS: &str = "backup errors";
pub const MISSING_FILES: &str = "backup without files";
/// More than the retention.
const LEAP_SECONDS: i64 = 30 * 86_400;

/// A symbolic link, which takes all files from a running backup in one step.
pub struct Location {
    link: PathBuf,
    directory: PathBuf,
    generation: u32,
}

impl Location {
    pub fn create(link: &Path) -> Result<Self> {
        let mut location = Self { link: link.into(), directory: PathBuf::new(), generation: 0 };
        location.empty()?;
        Ok(location)
    }

    fn point_to(&self, target: &Path) -> Result<()> {
        let new = self.link.with_extension("new");
        symlink(target, &new)?;
        Ok(fs::rename(new, &self.link)?)
    }

    /// Returns the directory with the former files.
    fn empty(&mut self) -> Result<PathBuf> {
        self.generation += 1;
        let directory = self.link.with_extension(self.generation.to_string());
        fs::create_dir(&directory)?;
        self.point_to(&directory)?;
        Ok(std::mem::replace(&mut self.directory, directory))
    }

    /// Makes every operation fail. Permissions would not stop root.
    fn make_unusable(&self) -> Result<()> {
        let file = self.link.with_extension("file");
        fs::write(&file, "")?;
        self.point_to(&file)
    }
}

impl Backup<'_> {
    /// After a step, kills and restarts the backup, makes its location fail during the next step, or does neither.
    ///
    /// # Errors
    /// If it has exited by itself.
    pub fn disturb(&mut self) -> Result<()> {
        self.repair_location()?;
        match self.rng.random_range(0..4) {
            0 | 1 => self.restart(),
            // A process that has not printed anything may still be starting, and would exit.
            2 if self.process.output().len() > self.log_bytes => {
                self.recorder.record_fault(ERRORS);
                self.location.make_unusable()
            }
            _ => Ok(()),
        }
    }

    fn restart(&mut self) -> Result<()> {
        self.process.crash()?;
        self.log_bytes = self.process.output().len();
        self.process = self.backup.start(FLAGS)?;
        Ok(())
    }

    pub(super) fn repair_location(&mut self) -> Result<()> {
        self.location.point_to(&self.location.directory)?;
        self.process.check_alive()
    }

    /// Injects the next of the faults that need a healthy cluster, and checks its outcome.
    ///
    /// # Errors
    /// If the backup loses files that it should keep, accepts a foreign writer, or does not recover.
    pub fn disturb_while_idle(&mut self) -> Result<()> {
        type Inject<'a> = fn(&mut Backup<'a>) -> Result<()>;
        let faults: [(&str, Inject<'_>); 4] = [
            (MISSING_FILES, Self::lose_files),
            ("second backup", Self::start_second_writer),
            ("backup of another cluster", Self::start_other_cluster),
            ("clock of the backup", Self::leap_ahead),
        ];
        let (kind, inject) = faults[self.turn % faults.len()];
        self.turn = self.turn.wrapping_add(1);
        self.recorder.record_fault(kind);
        self.recorder.log(kind);
        inject(self)
    }

    /// The running backup must become restorable again. A restore from its former files, less a segment, must fail.
    fn lose_files(&mut self) -> Result<()> {
        self.verify()?;
        let mut former = backup::Backup::new(self.cluster.dir(), &["unused".into()]);
        let directory = self.location.empty()?;
        former.location = directory.display().to_string();

        if let Some(range) = former.ranges()?.last()
            && backup::lose_first_change(&directory, range)?
        {
            let restored = former.restore(&directory.join("restored"), &[&format!("--chain={}", range["chain"])]);
            let is_refused = restored
                .as_ref()
                .is_err_and(|error| error.to_string().contains("cannot be restored"));
            ensure!(is_refused, "a restore has ignored a missing segment: {restored:?}");
        }
        wait::until("a restorable backup", || Ok(self.backup.verify().ok())).map(drop)
    }

    /// One of the two must exit. That is the first if it was stalled when the second looked.
    fn start_second_writer(&mut self) -> Result<()> {
        let log = std::mem::replace(&mut self.backup.log, "second-backup.log");
        let second = self.backup.start(&[FLAGS, &["--backup-name=second"]].concat());
        self.backup.log = log;

        let mut second = second?;
        let exit = wait::until("one of two backups to exit", || {
            Ok(second.check_alive().and(self.process.check_alive()).err())
        })?;
        ensure!(exit.to_string().contains("is writing to"), "{exit}");
        drop(second);
        self.restart()
    }

    fn start_other_cluster(&mut self) -> Result<()> {
        backup::expect_other_cluster_is_refused(&self.backup.location)
    }

    /// The backup is also restarted under the wrong clocks, and writes a base after it has applied the retention.
    fn leap_ahead(&mut self) -> Result<()> {
        let Ok(clocks) = &self.cluster.clocks else { return Ok(()) };
        let names = [self.cluster.voters(), vec![CLOCK.into()]].concat();
        let bases = |ranges: Vec<Value>| {
            Vec::from_iter(ranges.iter().filter_map(|range| range["bases"].as_array()).flatten().cloned())
        };
        let before = bases(self.backup.ranges()?);
        names.iter().try_for_each(|name| clocks.set(name, LEAP_SECONDS))?;

        let mut known = before.clone();
        for _ in 0..2 {
            let is_new = |listed: &Vec<Value>| listed.iter().any(|base| !known.contains(base));
            known = wait::until("a base", || Ok(Some(bases(self.backup.ranges()?)).filter(is_new)))?;
            self.restart()?;
        }

        names.iter().try_for_each(|name| clocks.set(name, 0))?;
        ensure!(before.iter().all(|base| known.contains(base)), "a leap of the clocks has expired bases");
        Ok(())
    }
}
