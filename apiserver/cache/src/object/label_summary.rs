//! A Bloom filter of an object's labels. A list by label rejects most objects with it, without loading their labels.

use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

/// Two of 64 bits for each key and value.
#[derive(Clone, Copy, Default)]
pub struct LabelSummary(u64);

impl LabelSummary {
    /// Returns false if a label of `required` is certainly missing.
    #[inline]
    pub fn may_contain(self, required: LabelSummary) -> bool {
        self.0 & required.0 == required.0
    }
}

impl<'a> FromIterator<(&'a str, &'a str)> for LabelSummary {
    fn from_iter<I: IntoIterator<Item = (&'a str, &'a str)>>(labels: I) -> Self {
        let hashes = labels
            .into_iter()
            .map(|label| BuildHasherDefault::<DefaultHasher>::default().hash_one(label));
        LabelSummary(hashes.fold(0, |bits, hash| bits | 1 << (hash % 64) | 1 << (hash / 64 % 64)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn present_labels_pass_and_most_others_do_not() {
        let labels = [("app", "web"), ("tier", "front"), ("empty", "")];
        let passes = |label| LabelSummary::from_iter(labels).may_contain(LabelSummary::from_iter([label]));
        assert!(labels.into_iter().all(passes) && LabelSummary::default().may_contain(LabelSummary::default()));
        let others: Vec<String> = (0..1000).map(|n| n.to_string()).collect();
        assert!(others.iter().filter(|value| passes(("app", value))).count() < 50);
    }
}
