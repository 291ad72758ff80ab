//! Compares the verifier with Go's `crypto/x509`, and revocation with `openssl verify`, on generated certificates.
//!
//! The tests need `go` and `openssl`, so they are ignored, and `make compare-x509` runs them. `SEED` selects other
//! cases. They fail on every difference, in either direction, that `differences.rs` does not list with its reason.

mod chains;
mod differences;
mod draft;
mod go;
mod openssl;
mod variations;

use std::collections::BTreeMap;

use rand::SeedableRng;
use rand::rngs::StdRng;

/// Whether a chain is accepted, or else the error.
type Verdict = Result<(), String>;

fn seeded_rng() -> StdRng {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("SEED must be a number"));
    println!("seed {seed}");
    StdRng::seed_from_u64(seed)
}

#[derive(Default)]
struct Report {
    counts: BTreeMap<String, usize>,
    unexplained: Vec<String>,
}

impl Report {
    /// `variations` names what is unusual about the case.
    fn record(&mut self, case: &str, variations: &[&str], ours: &Verdict, theirs: &Verdict) {
        let outcome = match (ours, theirs) {
            (Ok(()), Ok(())) => Some("both accept".to_owned()),
            (Err(_), Err(_)) => Some("both reject".to_owned()),
            (Ok(()), Err(error)) => {
                differences::why_accepted(variations, error).map(|why| format!("only we accept: {why}"))
            }
            (Err(error), Ok(())) => {
                differences::why_rejected(variations, error).map(|why| format!("only we reject: {why}"))
            }
        };

        match outcome {
            Some(outcome) => *self.counts.entry(outcome).or_default() += 1,
            None => self
                .unexplained
                .push(format!("{variations:?}: ours {ours:?}, theirs {theirs:?}\t{case}")),
        }
    }

    fn finish(self) {
        for (outcome, count) in &self.counts {
            println!("{count:6} {outcome}");
        }
        assert!(self.unexplained.is_empty(), "unexplained differences:\n{}", self.unexplained.join("\n"));
        assert!(self.counts.contains_key("both accept") && self.counts.contains_key("both reject"));
    }
}
