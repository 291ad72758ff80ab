//! An index of a long selector by key. Matching costs one lookup per label of the object, regardless of the selector's
//! length.

use std::collections::{BTreeMap, BTreeSet};

use super::{Labels, Operator, Requirement, parse_int};

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct SelectorIndex {
    by_key: BTreeMap<String, Constraint>,
    /// How many of the keys an object must have.
    required: usize,
}

/// The conjunction of all requirements on one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Constraint {
    required: bool,
    /// `None` allows every value that the other fields allow.
    allowed: Option<BTreeSet<String>>,
    denied: BTreeSet<String>,
    above: Option<i64>,
    below: Option<i64>,
}

impl SelectorIndex {
    pub fn new(requirements: &[Requirement]) -> Self {
        let mut by_key: BTreeMap<String, Constraint> = BTreeMap::new();
        for requirement in requirements {
            by_key.entry(requirement.key.clone()).or_default().add(requirement);
        }

        SelectorIndex {
            required: by_key.values().filter(|constraint| constraint.required).count(),
            by_key,
        }
    }

    pub fn matches<L: Labels + ?Sized>(&self, labels: &L) -> bool {
        let mut required = 0;
        for (key, value) in labels.pairs() {
            let Some(constraint) = self.by_key.get(key) else { continue };
            if !constraint.allows(value) {
                return false;
            }
            required += usize::from(constraint.required);
        }
        required == self.required
    }
}

impl Constraint {
    fn add(&mut self, requirement: &Requirement) {
        self.required |= !requirement.matches_value(None);
        let values = requirement.values.iter();
        let bound = requirement.bound;
        match requirement.operator {
            Operator::Exists => {}
            Operator::DoesNotExist => self.allowed = Some(BTreeSet::new()),
            Operator::In | Operator::Equals | Operator::DoubleEquals => {
                self.allowed = Some(values.filter(|value| self.is_listed(value)).cloned().collect());
            }
            Operator::NotIn | Operator::NotEquals => self.denied.extend(values.cloned()),
            Operator::GreaterThan => self.above = self.above.max(Some(bound)),
            Operator::LessThan => self.below = Some(self.below.map_or(bound, |below| below.min(bound))),
        }
    }

    fn is_listed(&self, value: &str) -> bool {
        self.allowed.as_ref().is_none_or(|allowed| allowed.contains(value))
    }

    fn allows(&self, value: &str) -> bool {
        self.is_listed(value)
            && !self.denied.contains(value)
            && self
                .above
                .is_none_or(|bound| parse_int(value).is_some_and(|number| number > bound))
            && self
                .below
                .is_none_or(|bound| parse_int(value).is_some_and(|number| number < bound))
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::super::Selector;
    use super::*;

    #[test]
    fn every_triple_of_requirements_matches_as_it_does_one_by_one() {
        let text = "a,!a,a=1,a==2,a!=1,a in (1,x),a notin (2,x),a>0,a>1,a<2,a<3,b,!b,b=1";
        let selector = Selector::parse(text).unwrap();
        let all = selector.requirements();
        let mut objects: Vec<Vec<(&str, &str)>> = vec![vec![], vec![("b", "1")], vec![("c", "1")]];
        for value in ["", "1", "2", "x"] {
            objects.extend([vec![("a", value)], vec![("a", value), ("b", "1")]]);
        }

        for n in 0..all.len().pow(3) {
            let three = [n, n / all.len(), n / all.len().pow(2)].map(|at| all[at % all.len()].clone());
            let index = SelectorIndex::new(&three);
            for labels in objects.iter().map(Vec::as_slice) {
                let expected = three.iter().all(|one| one.matches_value(Labels::get(labels, one.key())));
                assert_eq!(index.matches(labels), expected, "{three:?} on {labels:?}");
            }
        }
    }

    struct Counted(Cell<usize>);

    impl Labels for Counted {
        fn get(&self, _: &str) -> Option<&str> {
            self.0.set(self.0.get() + 1);
            None
        }

        fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
            self.0.set(self.0.get() + 1);
            std::iter::empty()
        }
    }

    #[test]
    fn a_long_selector_reads_the_labels_once() {
        let terms: Vec<String> = (0..8000).map(|n| format!("!k{n}")).collect();
        let labels = Counted(Cell::new(0));
        assert!(Selector::parse(&terms.join(",")).unwrap().matches(&labels));
        assert_eq!(labels.0.get(), 1);
    }
}
