//! Proves a range: reads all of its files, and replays the changes from each base to the next. Every change must follow
//! from its key's previous version, and the result must equal the next base.

use std::collections::HashMap;

use kuorum_proto::v1::Change;
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128};

use crate::catalog::Range;
use crate::error::{Error, Result};
use crate::manifest::{self, ChainManifest};
use crate::moment::Moment;
use crate::name::{Content, Segment};
use crate::reader::{Backup, BaseReader, Frames, Progress};

#[derive(Debug, Default)]
pub struct Verified {
    /// The keys of all bases.
    pub keys: u64,
    pub changes: u64,
    /// Empty if the range is proved.
    pub problems: Vec<Error>,
}

/// The keys by their hashes, which take a fraction of their memory.
type Model = HashMap<[u8; 16], Version>;

#[derive(Debug, PartialEq, Eq)]
struct Version {
    create_revision: u64,
    number: u64,
    /// Of the value and the revision.
    hash: u64,
}

fn entry(change: &Change) -> ([u8; 16], Version) {
    let hash = xxh3_64_with_seed(&change.value, change.revision);
    let version = Version {
        create_revision: change.create_revision,
        number: change.version,
        hash,
    };
    (xxh3_128(&change.key).to_le_bytes(), version)
}

/// Applies the change, and returns whether it follows from the key's previous version.
fn apply(model: &mut Model, change: &Change) -> bool {
    let (key, version) = entry(change);
    let previous = if change.is_delete() {
        model.remove(&key)
    } else {
        model.insert(key, version)
    };

    match previous {
        None => change.version == 1 && change.create_revision == change.revision,
        Some(previous) => {
            change.create_revision == previous.create_revision
                && (change.is_delete() || change.version - 1 == previous.number)
        }
    }
}

impl Backup {
    /// Verifies a range. After a problem it continues with the next base. `report` gets the progress within each base,
    /// and within the segments after it.
    pub async fn verify(&self, range: &Range, report: impl Fn(Progress)) -> Verified {
        let mut verifier = Verifier {
            backup: self,
            range,
            report: &report,
            result: Verified::default(),
        };
        let manifest = manifest::read::<ChainManifest>(&self.location, range.name(Content::Chain)).await;
        verifier.note(manifest);

        let mut replayed = None;
        let ends = range.bases.iter().skip(1).chain([&range.last]);
        for (&start, &end) in range.bases.iter().zip(ends) {
            let base = verifier.read_base(start, replayed.as_ref()).await;
            let mut model = verifier.note(base).or(replayed);
            let outcome = verifier.replay(Segment { start, end }, model.as_mut()).await;
            replayed = verifier.note(outcome).and(model);
        }

        if range.is_cut_short() && range.unreachable.is_some() {
            let file = format!("the segment after revision {}", range.last.revision);
            verifier
                .result
                .problems
                .push(Error::damaged(file, "is missing", Some(range.last)));
        }
        verifier.result
    }
}

struct Verifier<'a> {
    backup: &'a Backup,
    range: &'a Range,
    report: &'a dyn Fn(Progress),
    result: Verified,
}

impl Verifier<'_> {
    fn note<T>(&mut self, outcome: Result<T>) -> Option<T> {
        outcome.map_err(|problem| self.result.problems.push(problem)).ok()
    }

    async fn read_base(&mut self, base: Moment, replayed: Option<&Model>) -> Result<Model> {
        let mut reader = BaseReader::open(self.backup, self.range, base).await?;
        let mut model = Model::new();
        while let Some(keys) = reader.next().await? {
            self.result.keys += keys.len() as u64;
            model.extend(keys.iter().map(entry));
            (self.report)(reader.progress());
        }

        if replayed.is_some_and(|replayed| *replayed != model) {
            let problem = "differs from the previous base with the changes since";
            self.result
                .problems
                .push(Error::damaged(self.range.name(Content::Base(base)), problem, None));
        }
        Ok(model)
    }

    /// Without a model, only the files are checked.
    async fn replay(&mut self, span: Segment, mut model: Option<&mut Model>) -> Result<()> {
        let mut frames = Frames::new(self.backup, self.range, span);
        let mut good = span.start;
        while let Some(changes) = frames.next().await? {
            self.result.changes += changes.len() as u64;
            let wrong = model
                .as_mut()
                .and_then(|model| changes.iter().find(|change| !apply(model, change)));
            if let Some(Change { key, revision, .. }) = wrong {
                let change = format!("the change of {} at revision {revision}", key.escape_ascii());
                return Err(Error::damaged(change, "does not follow from the key's previous version", Some(good)));
            }

            good = frames.reached();
            (self.report)(frames.progress());
        }
        Ok(())
    }
}
