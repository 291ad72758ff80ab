//! Decides whether a new snapshot supersedes an earlier one (`docs/decisions/histories.md`).
//!
//! It does if the earlier state lies in its past. A higher revision alone does not show that, because a store that was
//! rolled back or restored goes on far above the revisions that it has lost.

use std::path::Path;

use kuorum_proto::v1::{Member, Skips};
use kuorum_proto::{Prefix, Record};
use kuorum_raft::ports::LogId;

use super::restore::restored_directory_id;
use super::{Contents, SnapshotInfo};
use crate::engine::Result;
use crate::machine::load_applied;
use crate::mvcc::HistoryRow;

/// The revisions through which a new snapshot's state has gone.
#[derive(Debug, Clone, Default)]
pub struct Lineage {
    pub revision: u64,
    pub history: HistoryRow,
    pub skips: Skips,
}

/// What a new snapshot is taken of.
#[derive(Debug, Clone, Copy)]
pub enum Subject<'a> {
    /// The whole store, from a member that has a quorum.
    Store { cluster_id: u64, members: &'a [Member] },
    /// A stopped member, whose log ends at this entry.
    Directory { last_entry: LogId },
    /// One cluster, with those of its records for which [`Prefix::identified_by`] holds.
    Cluster { prefix: &'a Prefix, marks: &'a [Record] },
}

/// Why an earlier snapshot may have data that the new one has never had. It continues a sentence about the earlier one.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error("it is a snapshot of a whole store, and the new one is of one cluster")]
    WholeStore,
    #[error("it was imported, salvaged or saved with --etcd-prefix, and the new one is of a whole store")]
    NotOfStore,
    #[error("it is of another store, or from before a restore or a rollback")]
    OtherHistory,
    #[error("it is of another cluster, or from before a drop or a restore of this one")]
    OtherCluster,
    #[error("it has revision {earlier}, and the new one only {new}")]
    Ahead { earlier: u64, new: u64 },
    #[error("it has revision {0}, which the store has lost in a rollback")]
    RolledBack(u64),
    #[error("its Raft log is ahead of that of the data directory")]
    LogAhead,
}

/// What is needed of a snapshot file to compare a new snapshot with it.
#[derive(Debug, Clone)]
pub struct Earlier {
    info: SnapshotInfo,
    /// 0 if the file does not name its history.
    history_id: u64,
    content: Content,
}

#[derive(Debug, Clone)]
enum Content {
    /// A member's state.
    Store { last_entry: LogId },
    /// A state that was built from records, with those that identify its clusters.
    Clusters { marks: Vec<Record> },
}

impl Earlier {
    /// Reads a snapshot file, which is unpacked beside it for that.
    ///
    /// # Errors
    /// As [`Contents::open`].
    pub fn read(file: &Path) -> Result<Self> {
        let contents = Contents::open(file, file)?;
        let content = match load_applied(contents.view())?.log_id {
            Some(last_entry) => Content::Store { last_entry },
            None => Content::Clusters { marks: marks(&contents)? },
        };
        Ok(Self {
            info: contents.info().clone(),
            history_id: HistoryRow::load(contents.view())?.id,
            content,
        })
    }

    /// Checks that this snapshot's state lies in the past of a new one.
    ///
    /// # Errors
    /// If that cannot be shown.
    pub fn check_superseded(&self, new: &Lineage, subject: Subject<'_>) -> Result<(), Doubt> {
        let was_restored = |cluster_id, member: &Member| {
            member.directory_id == restored_directory_id(cluster_id, &member.name, &self.info, "")
        };
        if let Subject::Store { cluster_id, members } = subject
            && members.iter().any(|member| was_restored(cluster_id, member))
        {
            // The store began with this very snapshot.
            return Ok(());
        }

        self.check_same_subject(new, subject)?;
        let earlier = self.info.revision;
        if earlier < new.history.first_revision {
            return Err(Doubt::OtherHistory);
        }
        if earlier > new.revision {
            return Err(Doubt::Ahead { earlier, new: new.revision });
        }
        if new.skips.end_of(earlier).is_some() {
            return Err(Doubt::RolledBack(earlier));
        }

        // The log of a deposed leader can have more revisions than a later one, and still lack acknowledged writes.
        match (&self.content, subject) {
            (Content::Store { last_entry: earlier }, Subject::Directory { last_entry }) if *earlier > last_entry => {
                Err(Doubt::LogAhead)
            }
            _ => Ok(()),
        }
    }

    fn check_same_subject(&self, new: &Lineage, subject: Subject<'_>) -> Result<(), Doubt> {
        let is_named = self.history_id != 0;
        if is_named && self.history_id != new.history.id {
            return Err(Doubt::OtherHistory);
        }

        match (&self.content, subject) {
            (Content::Store { .. }, Subject::Cluster { .. }) => Err(Doubt::WholeStore),
            (Content::Store { .. }, _) if is_named => Ok(()),
            (Content::Store { .. }, _) => Err(Doubt::OtherHistory),
            (Content::Clusters { marks: earlier }, Subject::Cluster { prefix, marks }) => {
                // A drop or a restore creates every key anew. Where no history names the store, the object's UID does.
                let has_survived = |old: &Record| {
                    marks.iter().any(|mark| {
                        let is_same_store = is_named || mark.value == old.value;
                        is_same_store && mark.key == old.key && mark.create_revision == old.create_revision
                    })
                };
                let is_own = |old: &Record| Prefix::identified_by(&old.key).as_ref() == Some(prefix);
                let is_same = earlier.iter().all(is_own) && earlier.iter().any(has_survived);
                if is_same { Ok(()) } else { Err(Doubt::OtherCluster) }
            }
            (Content::Clusters { .. }, _) => Err(Doubt::NotOfStore),
        }
    }
}

fn marks(contents: &Contents) -> Result<Vec<Record>> {
    let mut marks = Vec::new();
    for record in contents.records(b"") {
        let record = record?;
        if Prefix::identified_by(&record.key).is_some() {
            marks.push(record);
        }
    }
    Ok(marks)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HISTORY: u64 = 7;

    fn entry(term: u64, index: u64) -> LogId {
        LogId { term, node_id: 1, index }
    }

    /// Returns a snapshot at revision 100.
    fn earlier(history_id: u64, content: Content) -> Earlier {
        let info = SnapshotInfo {
            revision: 100,
            compact_revision: 0,
            keys: 1,
            size_bytes: 1,
            hash: 42,
            applied_index: 50,
            version: String::new(),
        };
        Earlier { info, history_id, content }
    }

    fn of_store(history_id: u64) -> Earlier {
        earlier(history_id, Content::Store { last_entry: entry(5, 50) })
    }

    fn lineage(revision: u64, skips: &[(u64, u64)]) -> Lineage {
        let history = HistoryRow { id: HISTORY, first_revision: 0 };
        let mut lineage = Lineage { revision, history, skips: Skips::default() };
        for (from, to) in skips {
            lineage.skips.record(*from, *to);
        }
        lineage
    }

    fn restored() -> Lineage {
        Lineage {
            history: HistoryRow { id: 8, first_revision: 9000 },
            ..lineage(9001, &[])
        }
    }

    fn mark(prefix: &str, create_revision: u64, value: &'static str) -> Record {
        Record {
            key: format!("{prefix}/core/namespaces/kube-system").into(),
            value: value.into(),
            create_revision,
            ..Record::default()
        }
    }

    #[test]
    fn a_store_supersedes_only_a_state_through_which_it_has_gone() {
        let store = Subject::Store { cluster_id: 1, members: &[] };
        for (new, expected) in [
            (lineage(100, &[]), Ok(())),
            (lineage(101, &[]), Ok(())),
            (lineage(9001, &[(100, 9000)]), Ok(())),
            (lineage(9001, &[(3, 100), (120, 9000)]), Ok(())),
            (lineage(99, &[]), Err(Doubt::Ahead { earlier: 100, new: 99 })),
            (lineage(9001, &[(99, 8000), (8005, 9000)]), Err(Doubt::RolledBack(100))),
            (restored(), Err(Doubt::OtherHistory)),
        ] {
            assert_eq!(of_store(HISTORY).check_superseded(&new, store), expected, "{new:?}");
        }

        let new = lineage(101, &[]);
        assert_eq!(of_store(0).check_superseded(&new, store), Err(Doubt::OtherHistory));
        assert_eq!(of_store(6).check_superseded(&new, store), Err(Doubt::OtherHistory));
        let partial = earlier(HISTORY, Content::Clusters { marks: vec![mark("/a", 2, "uid")] });
        assert_eq!(partial.check_superseded(&new, store), Err(Doubt::NotOfStore));
    }

    #[test]
    fn a_restored_store_supersedes_only_the_snapshot_that_it_began_with() {
        let source = of_store(HISTORY);
        let directory_id = restored_directory_id(1, "a", &source.info, "");
        let member = Member { name: "a".into(), directory_id, ..Member::default() };
        let members = [Member { name: "replaced".into(), ..Member::default() }, member];
        let store = Subject::Store { cluster_id: 1, members: &members };
        assert_eq!(source.check_superseded(&restored(), store), Ok(()));

        let mut later = source;
        later.info.hash += 1;
        assert_eq!(later.check_superseded(&restored(), store), Err(Doubt::OtherHistory));
    }

    #[test]
    fn a_deposed_leader_does_not_supersede_a_later_term() {
        let check =
            |last_entry| of_store(HISTORY).check_superseded(&lineage(103, &[]), Subject::Directory { last_entry });
        assert_eq!(check(entry(5, 53)), Ok(()));
        assert_eq!(check(entry(4, 53)), Err(Doubt::LogAhead));
    }

    #[test]
    fn a_cluster_supersedes_only_its_own_past() {
        let prefix = "/a".parse().unwrap();
        let cluster = Subject::Cluster { prefix: &prefix, marks: &[mark("/a", 2, "uid")] };
        let new = lineage(101, &[]);
        for (history_id, marks, expected) in [
            (HISTORY, vec![mark("/a", 2, "uid, before an update")], Ok(())),
            (0, vec![mark("/a", 2, "uid")], Ok(())),
            (0, vec![mark("/a", 2, "another uid")], Err(Doubt::OtherCluster)),
            (HISTORY, vec![mark("/a", 1, "uid")], Err(Doubt::OtherCluster)),
            (HISTORY, vec![mark("/b", 2, "uid")], Err(Doubt::OtherCluster)),
            (0, vec![mark("/a", 2, "uid"), mark("/b", 3, "uid")], Err(Doubt::OtherCluster)),
            (6, vec![mark("/a", 2, "uid")], Err(Doubt::OtherHistory)),
        ] {
            let earlier = earlier(history_id, Content::Clusters { marks });
            assert_eq!(earlier.check_superseded(&new, cluster), expected, "{earlier:?}");
        }

        let unnamed = earlier(0, Content::Clusters { marks: vec![mark("/a", 2, "uid")] });
        assert_eq!(unnamed.check_superseded(&restored(), cluster), Err(Doubt::OtherHistory));
        assert_eq!(unnamed.check_superseded(&lineage(9001, &[(99, 9000)]), cluster), Err(Doubt::RolledBack(100)));
        assert_eq!(of_store(HISTORY).check_superseded(&new, cluster), Err(Doubt::WholeStore));
    }
}
