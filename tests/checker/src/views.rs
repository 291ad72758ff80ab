//! Checks lists and watches with selectors against each other.
//!
//! A list says what its selector selected at one revision. A watch says the same for every revision from one event up
//! to the next, and a write's response for its one object. Each such claim is a [`View`], and two views that share a
//! revision must agree on the objects that both select. A view without a selector is thus the state against which the
//! others are checked. No client needs to have seen the whole history, so watches may fail or end at any time.

use std::sync::Arc;

use crate::selector::{Object, Selector};
use crate::timeline::Change;

/// The maximum number of violations that [`check`] reports.
const VIOLATIONS_MAX: usize = 5;

/// The objects that a selector selected during a range of revisions.
#[derive(Clone, Debug)]
pub struct View {
    /// A description of the request, for violation messages.
    pub source: Arc<str>,
    selector: Arc<Selector>,
    first: u64,
    last: u64,
    /// In ascending order.
    objects: Vec<Arc<Object>>,
}

impl View {
    /// Returns the view of a list, or of a watch's initial events.
    pub fn new(source: &str, selector: Selector, revision: u64, mut objects: Vec<Object>) -> Self {
        objects.sort();
        Self {
            source: source.into(),
            selector: Arc::new(selector),
            first: revision,
            last: revision,
            objects: objects.into_iter().map(Arc::new).collect(),
        }
    }

    /// Returns the selector.
    pub fn selector(&self) -> &Selector {
        &self.selector
    }

    /// Returns the revision from which a watch continues the view.
    pub fn last(&self) -> u64 {
        self.last
    }

    /// Returns the selected objects.
    pub fn objects(&self) -> &[Arc<Object>] {
        &self.objects
    }

    /// Applies a bookmark: nothing has changed up to `revision`.
    ///
    /// # Errors
    /// If the view is further already.
    pub fn extend_to(&mut self, revision: u64) -> Result<(), String> {
        if revision < self.last {
            return Err(format!("{} went back from {} to {revision}", self.source, self.last));
        }
        self.last = revision;
        Ok(())
    }

    /// Applies an event, and returns the view that has ended before it.
    ///
    /// # Errors
    /// If the event is out of order, adds an object that the view has, or changes one that it lacks.
    pub fn apply(&mut self, change: Change, object: Object) -> Result<View, String> {
        let revision = object.revision;
        let is_same = |other: &Arc<Object>| other.namespace == object.namespace && other.name == object.name;
        let is_known = self.objects.iter().any(is_same);
        if revision <= self.last || is_known == (change == Change::Added) {
            return Err(format!("{} got {change:?} {object:?} after {}: {:?}", self.source, self.last, self.objects));
        }

        let ended = View { last: revision - 1, ..self.clone() };
        self.objects.retain(|other| !is_same(other));
        if change != Change::Deleted {
            self.objects.push(Arc::new(object));
            self.objects.sort();
        }
        self.first = revision;
        self.last = revision;
        Ok(ended)
    }

    fn find_unselected(&self) -> Option<String> {
        let object = self.objects.iter().find(|object| !self.selector.matches(object))?;
        Some(format!("{} has {object:?}, which it does not select", self.source))
    }

    fn find_repeated(&self) -> Option<String> {
        let pair = self.objects.windows(2).find(|pair| pair[0] == pair[1])?;
        Some(format!("{} has {:?} twice", self.source, pair[0]))
    }

    /// Describes an object of `other` that this view selects, but lacks in that version.
    fn find_missing(&self, other: &View) -> Option<String> {
        let is_missing = |object: &&Arc<Object>| self.selector.matches(object) && !self.objects.contains(object);
        let object = other.objects.iter().find(is_missing)?;
        let revision = self.first.max(other.first);
        Some(format!("at revision {revision}, {} has {object:?}, which {} lacks", other.source, self.source))
    }
}

/// Returns the violations among the views of one collection.
pub fn check(mut views: Vec<View>) -> Vec<String> {
    views.sort_by_key(|view| view.first);
    let mut violations = Vec::new();
    let mut overlapping: Vec<&View> = Vec::new();

    for view in &views {
        overlapping.retain(|other| other.last >= view.first);
        let disagreement = |other: &&View| view.find_missing(other).or_else(|| other.find_missing(view));
        let violation = view.find_unselected().or_else(|| view.find_repeated());
        violations.extend(violation.or_else(|| overlapping.iter().find_map(disagreement)));
        if violations.len() >= VIOLATIONS_MAX {
            break;
        }
        overlapping.push(view);
    }
    violations
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::selector::Attribute::{Name, Namespace};
    use crate::selector::Term::{self, Equal};
    use crate::timeline::Change::{Added, Deleted, Modified};

    fn object(name: &str, revision: u64) -> Object {
        Object {
            namespace: "n".to_owned(),
            name: name.to_owned(),
            revision,
            ..Object::default()
        }
    }

    fn list(terms: &[Term], revision: u64, objects: &[(&str, u64)]) -> View {
        let objects = objects.iter().map(|(name, revision)| object(name, *revision)).collect();
        View::new("the list", Selector { namespace: None, terms: terms.to_vec() }, revision, objects)
    }

    /// Returns the views of a watch that starts at revision 10 with the object a, and gets a bookmark of 20.
    fn watch(events: &[(Change, &str, u64)]) -> Result<Vec<View>, String> {
        let mut view = View::new("the watch", Selector::default(), 10, vec![object("a", 1)]);
        let mut views = Vec::new();
        for (change, name, revision) in events {
            views.push(view.apply(*change, object(name, *revision))?);
        }
        view.extend_to(20)?;
        views.push(view);
        Ok(views)
    }

    const HISTORY: [(Change, &str, u64); 3] = [(Added, "b", 12), (Modified, "b", 13), (Deleted, "a", 15)];

    fn check_beside_history(views: Vec<View>) -> String {
        check([watch(&HISTORY).unwrap(), views].concat()).concat()
    }

    #[test]
    fn views_of_one_history_agree() {
        let lists = vec![
            list(&[], 12, &[("b", 12), ("a", 1)]),
            list(&[Equal(Name, "a")], 14, &[("a", 1)]),
            list(&[Equal(Namespace, "")], 14, &[]),
            list(&[], 21, &[]),
        ];
        assert_eq!(check_beside_history([lists, watch(&HISTORY).unwrap()].concat()), "");
    }

    #[test]
    fn detects_wrong_selections() {
        for (list, expected) in [
            (list(&[Equal(Namespace, "")], 10, &[("a", 1)]), "which it does not select"),
            (list(&[Equal(Name, "b")], 14, &[]), "which the list lacks"),
            (list(&[Equal(Name, "a")], 15, &[("a", 1)]), "which the watch lacks"),
            (list(&[], 10, &[("a", 1), ("a", 1)]), "twice"),
        ] {
            let violations = check_beside_history(vec![list]);
            assert!(violations.contains(expected), "{expected}: {violations}");
        }
    }

    #[test]
    fn detects_a_watch_that_goes_past_a_missing_event() {
        for (missing, expected) in [(1, "at revision 13"), (2, "at revision 15")] {
            let mut events = HISTORY.to_vec();
            events.remove(missing);
            let violations = check_beside_history(watch(&events).unwrap());
            assert!(violations.starts_with(expected), "{expected}: {violations}");
        }
    }

    #[test]
    fn detects_impossible_events() {
        for (event, expected) in [
            ((Added, "a", 11), "got Added"),
            ((Deleted, "b", 11), "got Deleted"),
            ((Modified, "a", 10), "got Modified"),
            ((Modified, "a", 21), "went back from 21 to 20"),
        ] {
            let error = watch(&[event]).unwrap_err();
            assert!(error.contains(expected), "{expected}: {error}");
        }
    }
}
