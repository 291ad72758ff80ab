//! Keeps the usage of a quota's Pods up to date, so that a recount reads only the Pods that have changed.
//!
//! Pods with equal usage are counted together, and the sum is taken anew. A subtraction could leave it too low, because
//! quantities are rounded.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kuorum_apiserver_admission::resource_list::{self, ResourceList};
use kuorum_apiserver_admission::resource_quota::evaluators::usage_end;
use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_cache::{NotLoaded, Object};
use kuorum_schema::Value;
use kuorum_schema::api::core_v1::Pod;

use crate::changes::{Changes, Feed};

/// The usage of the Pods of one quota.
#[derive(Default)]
pub struct Tally {
    /// The quota's spec, which decides what counts.
    spec: String,
    feed: Feed,
    /// The text of each Pod's usage, by the Pod's key.
    pods: HashMap<Box<str>, Arc<str>>,
    /// Each usage with the number of its Pods, by its text.
    groups: BTreeMap<Arc<str>, (ResourceList, u64)>,
    /// The Unix times at which terminating Pods stop counting, without a change.
    endings: BTreeSet<(i64, Box<str>)>,
}

impl Tally {
    /// Forgets everything if the quota's spec has changed.
    pub fn begin(&mut self, quota_spec: &Value) {
        let spec = quota_spec.to_string();
        if self.spec != spec {
            *self = Tally { spec, ..Tally::default() };
        }
    }

    /// Returns the usage at the Unix time `now`. The tally is of no further use if this future is dropped.
    pub async fn usage(
        &mut self,
        pods: &Changes,
        namespace: &str,
        now: i64,
        calculate: impl Fn(&Object) -> ResourceList,
    ) -> Result<ResourceList, NotLoaded> {
        let mut update = pods.read(namespace, &mut self.feed)?;
        if update.is_complete {
            (self.pods, self.groups, self.endings) = Default::default();
        }
        let later = self.endings.split_off(&(now + 1, Box::default()));
        update.add_keys(std::mem::replace(&mut self.endings, later).into_iter().map(|(_, key)| key));

        for (key, pod) in update.objects() {
            self.set(&key, pod.as_deref().map(&calculate));
            let end = pod
                .filter(|pod| pod.deleting())
                .and_then(|pod| usage_end(Pod::of(&pod.value())));
            self.endings.extend(end.filter(|end| *end > now).map(|end| (end, key)));
            checkpoint().await;
        }
        Ok(self.sum())
    }

    fn set(&mut self, key: &str, usage: Option<ResourceList>) {
        if let Some(text) = self.pods.remove(key)
            && let Some((_, count)) = self.groups.get_mut(&text)
        {
            *count -= 1;
            if *count == 0 {
                self.groups.remove(&text);
            }
        }

        if let Some(usage) = usage {
            let group = self.groups.entry(resource_list::format(&usage).into());
            self.pods.insert(key.into(), group.key().clone());
            group.or_insert((usage, 0)).1 += 1;
        }
    }

    fn sum(&self) -> ResourceList {
        let mut total = ResourceList::new();
        for (usage, count) in self.groups.values() {
            // A quantity has no product, so this multiplies by doubling.
            let mut multiple = usage.clone();
            for bit in 0..=count.ilog2() {
                if count >> bit & 1 == 1 {
                    resource_list::add(&mut total, &multiple);
                }
                multiple.values_mut().for_each(|quantity| *quantity = *quantity + *quantity);
            }
        }
        total
    }
}

#[cfg(test)]
mod tests {
    use kuorum_schema::quantity::Quantity;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn the_sum_is_that_of_the_current_pods_even_after_a_huge_one() {
        for seed in 0..20 {
            let mut random = StdRng::seed_from_u64(seed);
            let (mut tally, mut model) = (Tally::default(), BTreeMap::new());
            let cpu = |text| ResourceList::from([("cpu".to_owned(), Quantity::parse(text).unwrap())]);
            for _ in 0..300 {
                tally.set("huge", Some(cpu("1e60")));
                let key = random.random_range(0..60).to_string();
                let usage = ["1m", "250m", "3", ""][random.random_range(0..4)];
                let usage = (!usage.is_empty()).then(|| cpu(usage));
                tally.set(&key, usage.clone());
                model.insert(key, usage);
                tally.set("huge", None);

                let mut expected = ResourceList::new();
                model
                    .values()
                    .flatten()
                    .for_each(|usage| resource_list::add(&mut expected, usage));
                assert_eq!(tally.sum(), expected, "seed {seed}");
            }
        }
    }
}
