//! Keeps a quota's usage of one resource up to date, so that a recount reads only the objects that have changed.
//!
//! Objects with equal usage are counted together, and the sum is taken anew. A subtraction could leave it too low,
//! because quantities are rounded.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use kuorum_apiserver_admission::resource_list::{self, ResourceList};
use kuorum_apiserver_overload::cpu_isolation::checkpoint;
use kuorum_cache::{Namespaces, NotLoaded, Object};

use crate::changes::{Changes, Feed};

/// The usage of one object.
#[derive(Default)]
pub struct Usage {
    pub amounts: ResourceList,
    /// The Unix time from which the usage may differ although the object has not changed.
    pub expires: Option<i64>,
}

/// The usage of the objects of one resource under one quota.
#[derive(Default)]
pub struct Tally {
    /// What decides the usage besides the objects, such as the quota's scopes.
    rules: String,
    feed: Feed,
    /// The text of each object's usage, by the object's key.
    objects: HashMap<Box<str>, Arc<str>>,
    /// Each usage with the number of its objects, by its text.
    groups: BTreeMap<Arc<str>, (ResourceList, u64)>,
    /// Each [`Usage::expires`], with the key of its object.
    expiries: BTreeSet<(i64, Box<str>)>,
}

impl Tally {
    /// Forgets everything if the rules have changed.
    pub fn under_rules(self, rules: String) -> Self {
        if self.rules == rules {
            self
        } else {
            Tally { rules, ..Tally::default() }
        }
    }

    pub fn object_count(&self) -> usize {
        self.objects.len()
    }

    /// Returns the usage at the Unix time `now`. The tally is of no further use if this future is dropped.
    pub async fn usage(
        &mut self,
        changes: &Changes,
        namespace: &str,
        now: i64,
        calculate: impl Fn(&Object) -> Usage,
    ) -> Result<ResourceList, NotLoaded> {
        let mut update = changes.read(Namespaces::Only(namespace), &mut self.feed)?;
        if update.is_complete {
            (self.objects, self.groups, self.expiries) = Default::default();
        }
        let later = self.expiries.split_off(&(now + 1, Box::default()));
        update.add_keys(std::mem::replace(&mut self.expiries, later).into_iter().map(|(_, key)| key));

        for (key, object) in update.objects() {
            let usage = object.as_deref().map(&calculate);
            let expires = usage.as_ref().and_then(|usage| usage.expires);
            self.set(&key, usage.map(|usage| usage.amounts));
            self.expiries.extend(expires.map(|time| (time, key)));
            checkpoint().await;
        }
        Ok(self.sum())
    }

    fn set(&mut self, key: &str, usage: Option<ResourceList>) {
        if let Some(text) = self.objects.remove(key)
            && let Some((_, count)) = self.groups.get_mut(&text)
        {
            *count -= 1;
            if *count == 0 {
                self.groups.remove(&text);
            }
        }

        if let Some(usage) = usage {
            let group = self.groups.entry(resource_list::format(&usage).into());
            self.objects.insert(key.into(), group.key().clone());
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
    use kuorum_cache_testing::LoneResource;
    use kuorum_schema::quantity::{Format, Quantity};
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::caches;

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

    #[tokio::test]
    async fn the_usage_is_that_of_a_walk_while_objects_change_and_expire_and_the_rules_change() {
        let things = LoneResource::namespaced();
        let changes = Changes::follow(things.resource());
        let mut random = StdRng::seed_from_u64(0);
        let mut tally = Tally::default();

        for now in 0..200 {
            let name = random.random_range(0..30).to_string();
            if random.random_bool(0.7) {
                things.put("a", &name).await;
            } else {
                things.delete("a", &name).await;
            }

            let factor = 1 + now / 70;
            let calculate = |object: &Object| {
                let revision = object.revision().cast_signed();
                let expires = Some(revision + 10).filter(|end| *end > now);
                let amount = if expires.is_some() { revision % 5 } else { factor };
                let amounts = ResourceList::from([("x".to_owned(), Quantity::from_i64(amount, Format::DecimalSi))]);
                Usage { amounts, expires }
            };

            let mut expected = ResourceList::new();
            for object in caches::objects_in(&things, Namespaces::Only("a")).unwrap() {
                resource_list::add(&mut expected, &calculate(&object).amounts);
            }
            tally = tally.under_rules(factor.to_string());
            assert_eq!(tally.usage(&changes, "a", now, calculate).await.unwrap(), expected, "at {now}");
        }
    }
}
