//! What a webhook has answered, for as long as it counts.

use std::borrow::Borrow;
use std::collections::HashMap;
use std::hash::Hash;
use std::time::{Duration, Instant};

use parking_lot::Mutex;

/// Answers by question. At most as many as it is made for: when there would be more, those that no longer count go, or
/// else all.
pub struct Answers<K, V> {
    most: usize,
    known: Mutex<HashMap<K, (Instant, V)>>,
}

impl<K: Eq + Hash, V: Clone> Answers<K, V> {
    pub fn new(most: usize) -> Self {
        Answers { most, known: Mutex::default() }
    }

    pub fn get<Q: Eq + Hash + ?Sized>(&self, question: &Q) -> Option<V>
    where
        K: Borrow<Q>,
    {
        let known = self.known.lock();
        known.get(question).filter(|(until, _)| Instant::now() < *until).map(|(_, answer)| answer.clone())
    }

    /// Remembers an answer for `ttl`; zero: not at all.
    pub fn put(&self, question: K, answer: V, ttl: Duration) {
        if ttl.is_zero() {
            return;
        }
        let now = Instant::now();
        let mut known = self.known.lock();
        if known.len() >= self.most {
            known.retain(|_, (until, _)| now < *until);
            if known.len() >= self.most {
                known.clear();
            }
        }
        known.insert(question, (now + ttl, answer));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_count_for_their_time_and_stay_few() {
        let answers = Answers::<String, u32>::new(2);
        let long = Duration::from_secs(3600);
        answers.put("never".to_owned(), 0, Duration::ZERO);
        answers.put("over".to_owned(), 1, Duration::from_nanos(1));
        answers.put("a".to_owned(), 2, long);
        assert_eq!((answers.get("never"), answers.get("over"), answers.get("a")), (None, None, Some(2)));
        answers.put("b".to_owned(), 3, long);
        assert_eq!((answers.get("a"), answers.get("b")), (Some(2), Some(3)), "only what was over had to go");
        answers.put("c".to_owned(), 4, long);
        assert_eq!((answers.get("a"), answers.get("c")), (None, Some(4)));
    }
}
