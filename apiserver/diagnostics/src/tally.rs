//! Finds the most frequent items of a stream in constant space, by the algorithm of Misra and Gries.
//!
//! An item's weight is never overstated, and is understated by at most a fifth of the stream's total. Summaries of
//! several ticks or front-ends can be added with the same bounds.

use std::hash::{DefaultHasher, Hash, Hasher};

use kuorum_proto::v1::Tally;

const TALLIES_MAX: usize = 4;

/// The hash has no random key, because the fingerprints of all front-ends are compared.
pub fn fingerprint(item: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    item.hash(&mut hasher);
    hasher.finish()
}

/// Adds `weight` to the item with this fingerprint.
pub fn add(tallies: &mut Vec<Tally>, fingerprint: u64, mut weight: u64, text: impl FnOnce() -> String) {
    if let Some(known) = tallies.iter_mut().find(|tally| tally.fingerprint == fingerprint) {
        known.weight = known.weight.saturating_add(weight);
        return;
    }

    if tallies.len() >= TALLIES_MAX {
        let lightest = tallies.iter().map(|tally| tally.weight).fold(weight, u64::min);
        weight -= lightest;
        tallies.iter_mut().for_each(|tally| tally.weight -= lightest);
        tallies.retain(|tally| tally.weight > 0);
    }
    if weight > 0 {
        tallies.push(Tally { fingerprint, text: text(), weight });
    }
}

pub fn merge(total: &mut Vec<Tally>, part: &[Tally]) {
    for tally in part {
        add(total, tally.fingerprint, tally.weight, || tally.text.clone());
    }
}

pub fn heaviest(tallies: &[Tally]) -> Option<&Tally> {
    tallies.iter().max_by_key(|tally| tally.weight)
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn merged_summaries_keep_their_bounds() {
        for seed in 0..200 {
            let mut random = StdRng::seed_from_u64(seed);
            let mut exact = [0; 30];
            let mut total = Vec::new();
            for _ in 0..random.random_range(1..6) {
                let mut part = Vec::new();
                for _ in 0..200 {
                    let item = if random.random_bool(0.3) {
                        0
                    } else {
                        random.random_range(0..exact.len())
                    };
                    let weight = random.random_range(1..50);
                    exact[item] += weight;
                    add(&mut part, item as u64, weight, String::new);
                }
                merge(&mut total, &part);
            }

            assert!(total.len() <= TALLIES_MAX);
            let error_max = exact.iter().sum::<u64>() / 5;
            for (item, exact) in exact.into_iter().enumerate() {
                let tally = total.iter().find(|tally| tally.fingerprint == item as u64);
                let weight = tally.map_or(0, |tally| tally.weight);
                assert!(weight <= exact && exact - weight <= error_max, "seed {seed}: {weight} of {exact}");
            }
        }
    }
}
