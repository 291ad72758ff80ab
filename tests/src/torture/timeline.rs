//! What one collection of objects held at each revision, put together from everything that anybody was told, and what
//! lists and watches must therefore have shown.
//!
//! A write's answer, a read and an event each witness that an object got a value at a revision. Two that contradict each
//! other are a finding at once. At the end, [`Timeline::judge`] goes through all revisions in order: each watcher must
//! have seen each of them once, each list must be what was there at its revision.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::ops::Bound;

/// What an event says of its object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// It was not there before.
    Added,
    /// It was.
    Modified,
    /// It is gone, and the value is its last one.
    Deleted,
}

/// What happened at a revision.
#[derive(Clone, Debug, PartialEq)]
struct Fact<V> {
    name: u32,
    /// The value that the object got, or had when it was deleted.
    value: V,
    /// As an event has told it; none when only the writer or a reader has.
    change: Option<Change>,
}

impl<V: Clone> Fact<V> {
    fn happen(&self, revision: u64, held: &mut BTreeMap<u32, (u64, V)>) {
        if self.change == Some(Change::Deleted) {
            held.remove(&self.name);
        } else {
            held.insert(self.name, (revision, self.value.clone()));
        }
    }
}

/// One watcher's memory.
#[derive(Clone, Debug)]
pub struct Watched {
    /// Who it is, for findings.
    pub who: String,
    /// Revisions of its events, in the order in which they came.
    pub revisions: Vec<u64>,
    /// What it has covered: behind the first revision, up to and including the second.
    pub spans: Vec<(u64, u64)>,
}

/// One list, all its pages together.
#[derive(Clone, Debug)]
pub struct Listed<V> {
    /// How it was asked for, for findings.
    pub who: String,
    /// The revision of all its pages.
    pub revision: u64,
    /// Names, revisions and values.
    pub items: Vec<(String, u64, V)>,
}

/// All revisions of a collection.
#[derive(Debug)]
pub struct Timeline<V> {
    names: Vec<String>,
    ids: HashMap<String, u32>,
    facts: BTreeMap<u64, Fact<V>>,
    /// Before it, the collection's past is not known: it held this.
    begin: (u64, BTreeMap<u32, (u64, V)>),
}

/// Findings of one kind beyond this number add nothing.
const FINDINGS_MAX: usize = 5;

impl<V: Clone + Debug + PartialEq> Timeline<V> {
    /// Begins with a list.
    pub fn new(begin: Listed<V>) -> Self {
        let mut timeline =
            Self { names: Vec::new(), ids: HashMap::new(), facts: BTreeMap::new(), begin: (0, BTreeMap::new()) };
        let items = begin.items.into_iter().map(|(name, revision, value)| (timeline.id(&name), (revision, value)));
        let items = items.collect();
        timeline.begin = (begin.revision, items);
        timeline
    }

    fn id(&mut self, name: &str) -> u32 {
        if let Some(id) = self.ids.get(name) {
            return *id;
        }
        let id = self.names.len() as u32;
        self.names.push(name.to_owned());
        self.ids.insert(name.to_owned(), id);
        id
    }

    /// The last revision at which something is known to have happened.
    pub fn last(&self) -> u64 {
        self.facts.last_key_value().map_or(self.begin.0, |(revision, _)| *revision)
    }

    /// Shows each revision with all values that there were then.
    pub fn each_state(&self, mut see: impl FnMut(u64, &BTreeMap<u32, (u64, V)>)) {
        let mut held = self.begin.1.clone();
        see(self.begin.0, &held);
        for (revision, fact) in &self.facts {
            fact.happen(*revision, &mut held);
            see(*revision, &held);
        }
    }

    /// Shows each value that an object is known to have got, in the order of revisions.
    pub fn each_value(&self, mut see: impl FnMut(u64, &str, &V)) {
        for (revision, fact) in &self.facts {
            see(*revision, &self.names[fact.name as usize], &fact.value);
        }
    }

    /// Somebody was told that `name` got `value` at `revision`.
    ///
    /// # Errors
    /// Somebody else was told otherwise.
    pub fn witness(&mut self, revision: u64, name: &str, value: V, change: Option<Change>) -> Result<(), String> {
        let id = self.id(name);
        if revision <= self.begin.0 {
            let known = self.begin.1.get(&id);
            // Older versions are not known, and need not be.
            let holds = known.is_none_or(|(at, held)| *at != revision || *held == value);
            return if holds { Ok(()) } else { Err(format!("{name} at {revision}: {value:?}, and once {known:?}")) };
        }
        let new = Fact { name: id, value, change };
        let Some(known) = self.facts.get_mut(&revision) else {
            self.facts.insert(revision, new);
            return Ok(());
        };
        let same_change = known.change.is_none() || new.change.is_none() || known.change == new.change;
        // Who writes or reads an object is never told of its end.
        let deleted = [known.change, new.change].contains(&Some(Change::Deleted)) && known.change != new.change;
        if known.name != new.name || known.value != new.value || !same_change || deleted {
            let (one, other) = (self.describe(revision), self.describe_fact(&new));
            return Err(format!("revision {revision} was given twice: {one}, and {other}"));
        }
        known.change = known.change.or(new.change);
        Ok(())
    }

    fn describe_fact(&self, fact: &Fact<V>) -> String {
        let change = fact.change.map_or("written".to_owned(), |change| format!("{change:?}").to_lowercase());
        format!("{} {change} with {:?}", self.names[fact.name as usize], fact.value)
    }

    /// What happened at a revision, for people.
    fn describe(&self, revision: u64) -> String {
        self.facts.get(&revision).map_or("nothing".to_owned(), |fact| self.describe_fact(fact))
    }

    /// Holds everything against everything; returns what is wrong.
    pub fn judge(&self, watchers: &[Watched], lists: &[Listed<V>]) -> Vec<String> {
        let mut findings = self.replay(lists);
        for watcher in watchers {
            findings.extend(self.judge_watcher(watcher));
        }
        findings
    }

    /// Goes through all revisions, and compares each list where its revision is reached.
    fn replay(&self, lists: &[Listed<V>]) -> Vec<String> {
        let mut findings = Vec::new();
        let mut held = self.begin.1.clone();
        let mut lists: Vec<&Listed<V>> = lists.iter().filter(|list| list.revision >= self.begin.0).collect();
        lists.sort_by_key(|list| list.revision);
        let mut lists = lists.into_iter().peekable();
        for (revision, fact) in &self.facts {
            while let Some(list) = lists.next_if(|list| list.revision < *revision) {
                findings.extend(self.judge_list(list, &held));
            }
            let was = held.get(&fact.name);
            let wrong = match fact.change {
                Some(Change::Added) => was.is_some(),
                Some(Change::Modified) => was.is_none(),
                Some(Change::Deleted) => was.is_none_or(|(_, value)| *value != fact.value),
                None => false,
            };
            if wrong {
                let was =
                    was.map_or("it was not there".to_owned(), |(since, value)| format!("was {value:?} since {since}"));
                findings.push(format!("revision {revision}: {}, but {was}", self.describe_fact(fact)));
            }
            fact.happen(*revision, &mut held);
            if findings.len() >= FINDINGS_MAX {
                return findings;
            }
        }
        findings.extend(lists.flat_map(|list| self.judge_list(list, &held)).take(FINDINGS_MAX));
        findings
    }

    fn judge_list(&self, list: &Listed<V>, held: &BTreeMap<u32, (u64, V)>) -> Option<String> {
        let listed: HashMap<&str, (u64, &V)> =
            list.items.iter().map(|(name, revision, value)| (name.as_str(), (*revision, value))).collect();
        let mut wrong = Vec::new();
        if listed.len() != list.items.len() {
            wrong.push("an object is there twice".to_owned());
        }
        for (id, (revision, value)) in held {
            let name = self.names[*id as usize].as_str();
            let found = listed.get(name);
            if found != Some(&(*revision, value)) {
                wrong.push(format!("{name} was {value:?} since {revision}, listed as {found:?}"));
            }
        }
        let holds = |name: &str| self.ids.get(name).is_some_and(|id| held.contains_key(id));
        wrong.extend(listed.keys().filter(|name| !holds(name)).map(|name| format!("{name} was not there")));
        let first = wrong.first()?;
        Some(format!("{} at {}: {} differences, {first}", list.who, list.revision, wrong.len()))
    }

    /// Each revision of what a watcher has covered, once and in order.
    fn judge_watcher(&self, watcher: &Watched) -> Vec<String> {
        let mut findings = Vec::new();
        let mut seen = watcher.revisions.iter().copied().peekable();
        for &(from, to) in &watcher.spans {
            for (revision, _) in self.facts.range((Bound::Excluded(from), Bound::Included(to.max(from)))) {
                if seen.next_if_eq(revision).is_none() {
                    let (who, missed) = (&watcher.who, self.describe(*revision));
                    findings.push(format!("{who} was not told of revision {revision}: {missed}; covered {from}–{to}"));
                    if findings.len() >= FINDINGS_MAX {
                        return findings;
                    }
                }
            }
        }
        if let Some(revision) = seen.next() {
            findings.push(format!("{}: {revision} came twice, or out of order", watcher.who));
        }
        findings
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Added, Deleted, Modified};
    use super::*;

    fn listed(revision: u64, items: &[(&str, u64, u32)]) -> Listed<u32> {
        let items = items.iter().map(|(name, revision, value)| ((*name).to_owned(), *revision, *value)).collect();
        Listed { who: "a list".to_owned(), revision, items }
    }

    fn watched(revisions: &[u64], spans: &[(u64, u64)]) -> Watched {
        Watched { who: "a watcher".to_owned(), revisions: revisions.to_vec(), spans: spans.to_vec() }
    }

    /// a and b come, a changes, b goes, c comes. Of revision 12 the writer alone tells.
    fn timeline() -> Timeline<u32> {
        let mut timeline = Timeline::new(listed(10, &[("old", 4, 1)]));
        for (revision, name, value, change) in [
            (11, "a", 1, Some(Added)),
            (12, "b", 2, None),
            (15, "a", 3, Some(Modified)),
            (16, "b", 2, Some(Deleted)),
            (20, "c", 4, Some(Added)),
        ] {
            timeline.witness(revision, name, value, change).unwrap();
        }
        timeline
    }

    #[test]
    fn what_is_right_has_no_findings() {
        let lists = [
            listed(10, &[("old", 4, 1)]),
            listed(13, &[("old", 4, 1), ("a", 11, 1), ("b", 12, 2)]),
            listed(19, &[("a", 15, 3), ("old", 4, 1)]),
            listed(99, &[("a", 15, 3), ("old", 4, 1), ("c", 20, 4)]),
        ];
        let watchers = [
            watched(&[11, 12, 15, 16, 20], &[(10, 20)]),
            watched(&[11, 12, 15, 16], &[(10, 12), (12, 18)]),
            // It was told 410, listed again at 15, and went on.
            watched(&[11, 16, 20], &[(10, 11), (15, 30)]),
        ];
        assert_eq!(timeline().judge(&watchers, &lists), [""; 0]);
    }

    #[test]
    fn wrong_lists_are_found() {
        for (list, finding) in [
            (listed(13, &[("old", 4, 1), ("a", 11, 1)]), "1 differences, b was 2 since 12, listed as None"),
            (listed(13, &[("old", 4, 1), ("a", 15, 3), ("b", 12, 2)]), "a was 1 since 11, listed as Some((15, 3))"),
            (listed(17, &[("old", 4, 1), ("a", 15, 3), ("b", 12, 2)]), "b was not there"),
            (listed(10, &[("old", 4, 1), ("old", 4, 1)]), "an object is there twice"),
        ] {
            let findings = timeline().judge(&[], &[list]);
            assert!(findings.len() == 1 && findings[0].contains(finding), "{findings:?}: {finding}");
        }
    }

    #[test]
    fn watchers_that_miss_or_repeat_are_found() {
        for (watcher, finding) in [
            (watched(&[11, 12, 16], &[(10, 16)]), "not told of revision 15: a modified with 3"),
            // The last event is missing although a bookmark said that all had come.
            (watched(&[11, 12, 15], &[(10, 16)]), "not told of revision 16"),
            (watched(&[11, 12, 12, 15], &[(10, 15)]), "not told of revision 15"),
            (watched(&[11, 12, 15, 15], &[(10, 15)]), "15 came twice"),
            (watched(&[12, 11], &[(10, 12)]), "not told of revision 11"),
        ] {
            let findings = timeline().judge(&[watcher], &[]);
            assert!(!findings.is_empty() && findings[0].contains(finding), "{findings:?}: {finding}");
        }
    }

    #[test]
    fn contradictions_are_found_when_they_are_heard() {
        for (revision, name, value, change) in [
            (11, "b", 1, None),
            (11, "a", 2, None),
            (11, "a", 1, Some(Modified)),
            (16, "b", 2, None),
            (4, "old", 2, None),
        ] {
            assert!(timeline().witness(revision, name, value, change).is_err(), "{name} {value} at {revision}");
        }
        assert!(timeline().witness(12, "b", 2, Some(Added)).is_ok());
        let mut twice = timeline();
        twice.witness(21, "a", 9, Some(Added)).unwrap();
        assert!(twice.judge(&[], &[])[0].contains("but was 3 since 15"));
    }
}
