//! What watchers with selectors have received, and the check of it against what the members have applied.

use std::collections::BTreeMap;

use kuorum_checker::register::Value;
use kuorum_checker::timeline::Change;

/// The key of each register's one label.
pub const COLOR: &str = "color";

/// Returns the value of that label, which thus changes with about every other write.
pub fn color(value: Value) -> &'static str {
    if value.is_multiple_of(2) { "red" } else { "blue" }
}

#[derive(Clone, Copy, Debug)]
pub struct Selector {
    pub name: Option<&'static str>,
    pub color: Option<&'static str>,
}

impl Selector {
    fn matches(self, name: &str, value: Value) -> bool {
        self.name.is_none_or(|wanted| wanted == name) && self.color.is_none_or(|wanted| wanted == color(value))
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    pub change: Change,
    pub revision: u64,
    pub name: String,
    /// The new value, or the last one of a deletion.
    pub value: Value,
}

/// One watch, from its start to the revision up to which it has claimed to be complete.
pub struct Stream {
    pub source: String,
    pub selector: Selector,
    pub has_initial_events: bool,
    /// The revision of the initial events, or the one after which the watch has begun.
    pub start: u64,
    pub covered: u64,
    pub events: Vec<Event>,
}

impl Stream {
    /// Describes the first difference from what the `applied` changes demand.
    pub fn check(&self, applied: &BTreeMap<u64, Event>) -> Option<String> {
        let expected = self.expected(applied);
        let positions = 0..expected.len().max(self.events.len());
        let mut pairs = positions.map(|position| (self.events.get(position), expected.get(position)));
        let (received, expected) = pairs.find(|(received, expected)| received != expected)?;

        let Stream { source, selector, start, covered, .. } = self;
        Some(format!("{source} of {selector:?}, from {start} to {covered}, got {received:?} instead of {expected:?}"))
    }

    fn expected(&self, applied: &BTreeMap<u64, Event>) -> Vec<Event> {
        let mut selected = BTreeMap::new();
        for (_, change) in applied.range(..=self.start) {
            self.apply(change, &mut selected);
        }

        let mut events = Vec::new();
        if self.has_initial_events {
            events.extend(
                selected
                    .values()
                    .map(|current| Event { change: Change::Added, ..current.clone() }),
            );
        }

        let later = applied
            .range(self.start + 1..)
            .take_while(|(revision, _)| **revision <= self.covered);
        events.extend(later.filter_map(|(_, change)| self.apply(change, &mut selected)));
        events
    }

    /// Updates the last changes of the `selected` objects, and returns the event that the watcher is due.
    fn apply(&self, change: &Event, selected: &mut BTreeMap<String, Event>) -> Option<Event> {
        if change.change == Change::Deleted || !self.selector.matches(&change.name, change.value) {
            let last = selected.remove(&change.name)?;
            return Some(Event { change: Change::Deleted, revision: change.revision, ..last });
        }

        let kind = match selected.insert(change.name.clone(), change.clone()) {
            Some(_) => Change::Modified,
            None => Change::Added,
        };
        Some(Event { change: kind, ..change.clone() })
    }
}
