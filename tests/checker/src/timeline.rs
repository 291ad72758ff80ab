//! Reconstructs a collection's contents at each revision from all client observations, and checks lists and watches
//! against them.
//!
//! A write response, a read and a watch event each show that an object had a value at a revision. Contradictory
//! observations are reported immediately. At the end, [`Timeline::check`] replays all revisions in order: each watcher
//! must have received each revision exactly once, and each list must match the contents at its revision.
//!
//! A watch can resume at any event's revision, and must then get every later event. No two events of a collection may
//! therefore share a revision.

use std::collections::{BTreeMap, HashMap};
use std::fmt::Debug;
use std::ops::Bound;

/// The type of a watch event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// The object did not exist before.
    Added,
    /// The object existed before.
    Modified,
    /// The object was deleted, and the value is its last one.
    Deleted,
}

/// The change at one revision.
#[derive(Clone, Debug, PartialEq)]
struct Observation<V> {
    name: u32,
    /// The object's new value, or its last value if it was deleted.
    value: V,
    /// The event type, or `None` if only a writer or reader has observed this revision.
    change: Option<Change>,
}

impl<V: Clone> Observation<V> {
    fn apply(&self, revision: u64, contents: &mut BTreeMap<u32, (u64, V)>) {
        if self.change == Some(Change::Deleted) {
            contents.remove(&self.name);
        } else {
            contents.insert(self.name, (revision, self.value.clone()));
        }
    }
}

/// The observations of one watcher.
#[derive(Clone, Debug)]
pub struct WatchLog {
    /// The watcher's name, for violation messages.
    pub source: String,
    /// The revisions of its events, in arrival order.
    pub revisions: Vec<u64>,
    /// The revision ranges that it covered, each excluding the start and including the end.
    pub spans: Vec<(u64, u64)>,
}

/// A list response, with all its pages combined.
#[derive(Clone, Debug)]
pub struct ListResult<V> {
    /// A description of the request, for violation messages.
    pub source: String,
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
    observations: BTreeMap<u64, Observation<V>>,
    /// The initial revision and its contents. Earlier history is unknown.
    initial: (u64, BTreeMap<u32, (u64, V)>),
}

/// The maximum number of violations reported per check.
const VIOLATIONS_MAX: usize = 5;

impl<V: Clone + Debug + PartialEq> Timeline<V> {
    /// Starts the timeline from a list.
    pub fn new(begin: ListResult<V>) -> Self {
        let mut timeline = Self {
            names: Vec::new(),
            ids: HashMap::new(),
            observations: BTreeMap::new(),
            initial: (0, BTreeMap::new()),
        };
        let items = begin
            .items
            .into_iter()
            .map(|(name, revision, value)| (timeline.id(&name), (revision, value)));
        let items = items.collect();
        timeline.initial = (begin.revision, items);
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

    /// Returns the revision of the initial list.
    pub fn first(&self) -> u64 {
        self.initial.0
    }

    /// Returns the last revision with a known change.
    pub fn last(&self) -> u64 {
        self.observations
            .last_key_value()
            .map_or(self.initial.0, |(revision, _)| *revision)
    }

    /// Visits each revision with the collection's contents at that revision.
    pub fn each_state(&self, mut visit: impl FnMut(u64, &BTreeMap<u32, (u64, V)>)) {
        let mut contents = self.initial.1.clone();
        visit(self.initial.0, &contents);
        for (revision, observation) in &self.observations {
            observation.apply(*revision, &mut contents);
            visit(*revision, &contents);
        }
    }

    /// Visits each observed value in revision order.
    pub fn each_value(&self, mut visit: impl FnMut(u64, &str, &V)) {
        for (revision, observation) in &self.observations {
            visit(*revision, &self.names[observation.name as usize], &observation.value);
        }
    }

    /// Records that a client observed `name` with `value` at `revision`.
    ///
    /// # Errors
    /// If this contradicts an earlier observation.
    pub fn observe(&mut self, revision: u64, name: &str, value: V, change: Option<Change>) -> Result<(), String> {
        let id = self.id(name);
        if revision <= self.initial.0 {
            let existing = self.initial.1.get(&id);
            // Versions from before the initial list are unknown and are not checked.
            let holds = existing.is_none_or(|(since, contents)| *since != revision || *contents == value);
            return if holds {
                Ok(())
            } else {
                Err(format!("{name} at {revision}: {value:?}, but the initial list had {existing:?}"))
            };
        }

        let new = Observation { name: id, value, change };
        let Some(existing) = self.observations.get_mut(&revision) else {
            self.observations.insert(revision, new);
            return Ok(());
        };

        let same_change = existing.change.is_none() || new.change.is_none() || existing.change == new.change;
        // Write responses and reads never carry the revision of a deletion.
        let deleted = [existing.change, new.change].contains(&Some(Change::Deleted)) && existing.change != new.change;
        let is_shared = existing.name != new.name;

        if is_shared || existing.value != new.value || !same_change || deleted {
            let one = self.describe(revision);
            let other = self.describe_observation(&new);
            let effect = if is_shared {
                "; a watch that resumes after one misses the other"
            } else {
                ""
            };
            return Err(format!("revision {revision} was assigned twice: {one}, and {other}{effect}"));
        }

        existing.change = existing.change.or(new.change);
        Ok(())
    }

    fn describe_observation(&self, observation: &Observation<V>) -> String {
        let change = observation
            .change
            .map_or("written".to_owned(), |change| format!("{change:?}").to_lowercase());
        format!("{} {change} with {:?}", self.names[observation.name as usize], observation.value)
    }

    /// Describes the change at `revision`.
    fn describe(&self, revision: u64) -> String {
        self.observations
            .get(&revision)
            .map_or("nothing".to_owned(), |observation| self.describe_observation(observation))
    }

    /// Checks all lists and watchers, and returns the violations.
    pub fn check(&self, watchers: &[WatchLog], lists: &[ListResult<V>]) -> Vec<String> {
        [self.replay(lists), self.check_watchers(watchers)].concat()
    }

    /// Checks only the watchers. Unlike [`Timeline::check`], this allows for changes that no client has observed.
    pub fn check_watchers(&self, watchers: &[WatchLog]) -> Vec<String> {
        watchers.iter().flat_map(|watcher| self.check_watcher(watcher)).collect()
    }

    /// Replays all revisions and compares each list with the contents at its revision.
    fn replay(&self, lists: &[ListResult<V>]) -> Vec<String> {
        let mut violations = Vec::new();
        let mut contents = self.initial.1.clone();
        let mut lists: Vec<&ListResult<V>> = lists.iter().filter(|list| list.revision >= self.initial.0).collect();
        lists.sort_by_key(|list| list.revision);

        let mut lists = lists.into_iter().peekable();
        for (revision, observation) in &self.observations {
            while let Some(list) = lists.next_if(|list| list.revision < *revision) {
                violations.extend(self.check_list(list, &contents));
            }

            let previous = contents.get(&observation.name);
            let is_invalid = match observation.change {
                Some(Change::Added) => previous.is_some(),
                Some(Change::Modified) => previous.is_none(),
                Some(Change::Deleted) => previous.is_none_or(|(_, value)| *value != observation.value),
                None => false,
            };
            if is_invalid {
                let previous = previous
                    .map_or("it was not there".to_owned(), |(since, value)| format!("was {value:?} since {since}"));
                violations
                    .push(format!("revision {revision}: {}, but {previous}", self.describe_observation(observation)));
            }

            observation.apply(*revision, &mut contents);
            if violations.len() >= VIOLATIONS_MAX {
                return violations;
            }
        }

        violations.extend(lists.flat_map(|list| self.check_list(list, &contents)).take(VIOLATIONS_MAX));
        violations
    }

    fn check_list(&self, list: &ListResult<V>, contents: &BTreeMap<u32, (u64, V)>) -> Option<String> {
        let listed: HashMap<&str, (u64, &V)> = list
            .items
            .iter()
            .map(|(name, revision, value)| (name.as_str(), (*revision, value)))
            .collect();
        let mut differences = Vec::new();
        if listed.len() != list.items.len() {
            differences.push("an object is there twice".to_owned());
        }

        for (id, (revision, value)) in contents {
            let name = self.names[*id as usize].as_str();
            let listed_as = listed.get(name);
            if listed_as != Some(&(*revision, value)) {
                differences.push(format!("{name} was {value:?} since {revision}, listed as {listed_as:?}"));
            }
        }

        let holds = |name: &str| self.ids.get(name).is_some_and(|id| contents.contains_key(id));
        differences.extend(
            listed
                .keys()
                .filter(|name| !holds(name))
                .map(|name| format!("{name} was not there")),
        );
        let first = differences.first()?;
        Some(format!("{} at {}: {} differences, {first}", list.source, list.revision, differences.len()))
    }

    /// Checks that a watcher received each revision in its ranges once and in order.
    fn check_watcher(&self, watcher: &WatchLog) -> Vec<String> {
        let mut violations = Vec::new();
        let mut received = watcher.revisions.iter().copied().peekable();
        for &(from, to) in &watcher.spans {
            for (revision, _) in self.observations.range((Bound::Excluded(from), Bound::Included(to.max(from)))) {
                if received.next_if_eq(revision).is_none() {
                    let source = &watcher.source;
                    let missed = self.describe(*revision);
                    violations.push(format!("{source} missed revision {revision}: {missed}; covered {from}–{to}"));
                    if violations.len() >= VIOLATIONS_MAX {
                        return violations;
                    }
                }
            }
        }

        if let Some(revision) = received.next() {
            violations.push(format!("{}: {revision} came twice, or out of order", watcher.source));
        }
        violations
    }
}

#[cfg(test)]
mod tests {
    use super::Change::{Added, Deleted, Modified};
    use super::*;

    fn listed(revision: u64, items: &[(&str, u64, u32)]) -> ListResult<u32> {
        let items = items
            .iter()
            .map(|(name, revision, value)| ((*name).to_owned(), *revision, *value))
            .collect();
        ListResult { source: "a list".to_owned(), revision, items }
    }

    fn watched(revisions: &[u64], spans: &[(u64, u64)]) -> WatchLog {
        WatchLog {
            source: "a watcher".to_owned(),
            revisions: revisions.to_vec(),
            spans: spans.to_vec(),
        }
    }

    /// a and b are added, a is modified, b is deleted and c is added. Only the writer observes revision 12.
    fn timeline() -> Timeline<u32> {
        let mut timeline = Timeline::new(listed(10, &[("old", 4, 1)]));
        for (revision, name, value, change) in [
            (11, "a", 1, Some(Added)),
            (12, "b", 2, None),
            (15, "a", 3, Some(Modified)),
            (16, "b", 2, Some(Deleted)),
            (20, "c", 4, Some(Added)),
        ] {
            timeline.observe(revision, name, value, change).unwrap();
        }
        timeline
    }

    #[test]
    fn consistent_history_has_no_violations() {
        let lists = [
            listed(10, &[("old", 4, 1)]),
            listed(13, &[("old", 4, 1), ("a", 11, 1), ("b", 12, 2)]),
            listed(19, &[("a", 15, 3), ("old", 4, 1)]),
            listed(99, &[("a", 15, 3), ("old", 4, 1), ("c", 20, 4)]),
        ];

        let watchers = [
            watched(&[11, 12, 15, 16, 20], &[(10, 20)]),
            watched(&[11, 12, 15, 16], &[(10, 12), (12, 18)]),
            // This watcher got 410, relisted at 15 and resumed.
            watched(&[11, 16, 20], &[(10, 11), (15, 30)]),
        ];
        assert_eq!(timeline().check(&watchers, &lists), [""; 0]);
    }

    #[test]
    fn detects_incorrect_lists() {
        for (list, expected) in [
            (listed(13, &[("old", 4, 1), ("a", 11, 1)]), "1 differences, b was 2 since 12, listed as None"),
            (listed(13, &[("old", 4, 1), ("a", 15, 3), ("b", 12, 2)]), "a was 1 since 11, listed as Some((15, 3))"),
            (listed(17, &[("old", 4, 1), ("a", 15, 3), ("b", 12, 2)]), "b was not there"),
            (listed(10, &[("old", 4, 1), ("old", 4, 1)]), "an object is there twice"),
        ] {
            let violations = timeline().check(&[], &[list]);
            assert!(violations.len() == 1 && violations[0].contains(expected), "{violations:?}: {expected}");
        }
    }

    #[test]
    fn detects_missed_and_repeated_events() {
        for (watcher, expected) in [
            (watched(&[11, 12, 16], &[(10, 16)]), "missed revision 15: a modified with 3"),
            // The last event is missing, although a bookmark covered its revision.
            (watched(&[11, 12, 15], &[(10, 16)]), "missed revision 16"),
            (watched(&[11, 12, 12, 15], &[(10, 15)]), "missed revision 15"),
            (watched(&[11, 12, 15, 15], &[(10, 15)]), "15 came twice"),
            (watched(&[12, 11], &[(10, 12)]), "missed revision 11"),
        ] {
            let violations = timeline().check(&[watcher], &[]);
            assert!(!violations.is_empty() && violations[0].contains(expected), "{violations:?}: {expected}");
        }
    }

    #[test]
    fn detects_events_that_a_resumed_watch_would_miss() {
        let violation = timeline().observe(20, "d", 5, Some(Added)).unwrap_err();
        assert!(violation.ends_with("d added with 5; a watch that resumes after one misses the other"), "{violation}");
        let resumed = watched(&[11, 15, 16], &[(10, 11), (11, 16)]);
        assert!(timeline().check_watchers(&[resumed])[0].contains("missed revision 12"));
    }

    #[test]
    fn detects_contradictions_immediately() {
        for (revision, name, value, change) in [
            (11, "b", 1, None),
            (11, "a", 2, None),
            (11, "a", 1, Some(Modified)),
            (16, "b", 2, None),
            (4, "old", 2, None),
        ] {
            let error = timeline().observe(revision, name, value, change).unwrap_err();
            let expected = if name == "old" {
                "but the initial list had"
            } else {
                "was assigned twice"
            };
            assert!(error.contains(expected), "{error}");
        }
        assert!(timeline().observe(12, "b", 2, Some(Added)).is_ok());

        let mut twice = timeline();
        twice.observe(21, "a", 9, Some(Added)).unwrap();
        assert!(twice.check(&[], &[])[0].contains("but was 3 since 15"));
    }
}
