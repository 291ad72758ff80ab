//! Shuffle sharding: a flow's hash selects a hand of queues, and a request joins the least loaded of them. Upstream:
//! `k8s.io/apiserver/pkg/util/shufflesharding`.
//!
//! Two flows share all their queues only if they are dealt the same hand, so a heavy flow leaves almost every other
//! flow at least one unaffected queue.

use smallvec::SmallVec;

/// The queue indexes of a hand. The hash's entropy limits a hand to 15 queues from a deck of 16 or more.
pub type Hand = SmallVec<u32, 16>;

/// The maximum number of hash bits that a deal may consume.
const HASH_BITS_MAX: f64 = 60.0;

/// Deals hands of one size from one deck.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dealer {
    deck: u32,
    hand: u32,
}

/// Returns the hash bits that a hand needs. Validation rejects more than 60. Upstream: `RequiredEntropyBits`.
pub fn entropy_bits(deck: u32, hand: u32) -> f64 {
    f64::from(deck).log2() * f64::from(hand)
}

impl Dealer {
    /// Returns `None` if the hand is empty, is larger than the deck, or needs too much entropy.
    pub fn new(deck: u32, hand: u32) -> Option<Self> {
        (hand > 0 && hand <= deck && entropy_bits(deck, hand) <= HASH_BITS_MAX).then_some(Dealer { deck, hand })
    }

    pub fn deck(&self) -> u32 {
        self.deck
    }

    pub fn hand(&self) -> u32 {
        self.hand
    }

    /// Deals distinct cards, with every hand equally likely for a random hash. The digits of the hash in the mixed
    /// radix deck, deck - 1, … are the positions of the cards among those remaining.
    pub fn deal(&self, mut hash: u64) -> Hand {
        let mut sorted = Hand::new();
        let mut hand = Hand::new();
        for dealt in 0..self.hand {
            let remaining = u64::from(self.deck - dealt);
            let mut card = (hash % remaining) as u32;
            hash /= remaining;

            // Convert the position among the remaining cards to a deck index by skipping smaller cards that were
            // already dealt.
            let mut position = 0;
            while position < sorted.len() && sorted[position] <= card {
                card += 1;
                position += 1;
            }

            sorted.insert(position, card);
            hand.push(card);
        }
        hand
    }
}

/// Hashes a flow identifier: its FlowSchema and its distinguisher.
pub fn flow_hash(schema_seed: u64, distinguisher: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64_with_seed(distinguisher.as_bytes(), schema_seed)
}

/// The seed of a FlowSchema's flows.
pub fn schema_seed(name: &str) -> u64 {
    xxhash_rust::xxh3::xxh3_64(name.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use std::collections::HashMap;

    #[test]
    fn dealer_validates_deck_and_hand_size() {
        for (deck, hand, ok) in
            [(64, 6, true), (128, 8, true), (1, 1, true), (2, 3, false), (8, 0, false), (0, 0, false), (128, 9, false)]
        {
            assert_eq!(Dealer::new(deck, hand).is_some(), ok, "{deck} {hand}");
        }
    }

    #[test]
    fn hands_are_uniformly_distributed() {
        // All ordered hands of 2 of 4 come up equally often over a full range of hashes.
        let dealer = Dealer::new(4, 2).unwrap();
        let mut seen = HashMap::new();
        for hash in 0..12 * 100 {
            *seen.entry(dealer.deal(hash)).or_insert(0) += 1;
        }
        assert_eq!(seen.len(), 12);
        assert!(seen.values().all(|count| *count == 100));
    }

    proptest! {
        #[test]
        fn cards_are_distinct_and_in_the_deck(hash: u64, deck in 1u32..200, hand in 1u32..16) {
            let Some(dealer) = Dealer::new(deck, hand) else { return Ok(()) };
            let mut cards = dealer.deal(hash).to_vec();
            prop_assert!(cards.iter().all(|card| *card < deck));
            cards.sort_unstable();
            cards.dedup();
            prop_assert_eq!(cards.len(), hand as usize);
        }
    }
}
