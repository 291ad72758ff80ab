//! Costs by client, verb and resource, and how any number of them are condensed into few.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use kuorum_proto::v1::{self, Cost};

use crate::cost::{self, Dimension};

/// Stands for the names of the rows that have been added up.
pub(crate) const OTHERS: &str = "(others)";
/// Longer names are cut.
const TEXT_BYTES_MAX: usize = 128;
/// The rows that are kept for each dimension, at each level of detail.
const KEPT_ROWS: usize = 10;

/// Who has asked for what.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Key {
    pub user: String,
    pub user_agent: String,
    pub verb: String,
    pub resource: String,
}

impl Key {
    /// Returns the verb and the resource, such as `list pods`.
    pub fn action(&self) -> String {
        if self.verb == OTHERS {
            return OTHERS.to_owned();
        }
        format!("{} {}", self.verb, self.resource)
    }

    /// Names the client and its action. Their text is escaped, so that it cannot pass for a log line of its own.
    pub(crate) fn describe(&self) -> String {
        // Kubernetes' own agents go on with their platform and commit.
        let program = self.user_agent.split(' ').next().unwrap_or_default();
        let agent = if program.is_empty() {
            String::new()
        } else {
            format!(" with agent {program:?}")
        };
        format!("user {:?}{agent} ({})", self.user, self.action().escape_debug())
    }
}

/// A [`Key`] as a request has it, so that a known one is found without an allocation.
#[derive(Clone, Copy, Hash)]
pub struct KeyParts<'a> {
    pub user: &'a str,
    pub user_agent: &'a [u8],
    pub verb: &'a str,
    pub group: &'a str,
    /// For a request that is not for a resource, the start of its path.
    pub resource: &'a str,
    pub subresource: &'a str,
}

impl From<KeyParts<'_>> for Key {
    fn from(parts: KeyParts<'_>) -> Self {
        let mut resource = parts.resource.to_owned();
        for (separator, part) in [('.', parts.group), ('/', parts.subresource)] {
            if !part.is_empty() {
                resource.push(separator);
                resource.push_str(part);
            }
        }

        Key {
            user: cut(parts.user),
            user_agent: cut(&String::from_utf8_lossy(parts.user_agent)),
            verb: cut(parts.verb),
            resource: cut(&resource),
        }
    }
}

pub(crate) fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

/// How much of its key a row that is too light loses. A client that invents user agents or resources thus cannot spread
/// its cost so thinly that its user disappears.
#[derive(Clone, Copy)]
enum Loss {
    VerbAndResource,
    UserAgent,
    User,
}

impl Loss {
    fn apply(self, key: &Key) -> (&str, &str) {
        match self {
            Loss::VerbAndResource => (&key.user, &key.user_agent),
            Loss::UserAgent => (&key.user, OTHERS),
            Loss::User => (OTHERS, OTHERS),
        }
    }
}

pub(crate) type Row = (Arc<Key>, Cost);

/// A user with one user agent.
pub struct Client<'a> {
    pub user: &'a str,
    pub user_agent: &'a str,
    pub total: Cost,
    /// Its costs by verb and resource, the heaviest first.
    pub rows: Vec<(&'a Key, &'a Cost)>,
}

/// The costs of some period.
#[derive(Clone, Default)]
pub struct Table(HashMap<Arc<Key>, Cost>);

impl Table {
    pub fn add(&mut self, key: &Arc<Key>, part: &Cost) {
        cost::add(self.0.entry(key.clone()).or_default(), part);
    }

    pub fn merge(&mut self, other: &Table) {
        for (key, part) in &other.0 {
            self.add(key, part);
        }
    }

    pub fn rows(&self) -> impl Iterator<Item = (&Key, &Cost)> {
        self.0.iter().map(|(key, cost)| (&**key, cost))
    }

    /// Keeps the heaviest rows of each dimension, and adds the others up under less detailed keys. No cost is lost.
    pub fn condense(self) -> Table {
        Table::condensed(self.0.into_iter().collect())
    }

    /// Condenses rows whose keys all differ. Unlike a table of them, this does not hash each key.
    pub(crate) fn condensed(mut rows: Vec<Row>) -> Table {
        let mut condensed = Table::default();
        for loss in [Loss::VerbAndResource, Loss::UserAgent, Loss::User] {
            for (key, cost) in take_heaviest(&mut rows) {
                condensed.add(&key, &cost);
            }
            rows = fold(&rows, loss);
        }

        for (key, cost) in rows {
            condensed.add(&key, &cost);
        }
        condensed
    }

    /// Returns the clients, the heaviest first.
    pub fn clients(&self, by: Dimension) -> Vec<Client<'_>> {
        let mut clients = BTreeMap::new();
        for (key, cost) in self.rows() {
            let (user, user_agent) = Loss::VerbAndResource.apply(key);
            let new = || Client { user, user_agent, total: Cost::default(), rows: Vec::new() };
            let client = clients.entry((user, user_agent)).or_insert_with(new);
            cost::add_counts(&mut client.total, cost);
            client.rows.push((key, cost));
        }

        let mut clients: Vec<Client<'_>> = clients.into_values().collect();
        for client in &mut clients {
            client.rows.sort_by_key(|(key, cost)| (Reverse(by.of(cost)), *key));
        }
        clients.sort_by_key(|client| Reverse(by.of(&client.total)));
        clients
    }

    pub fn to_wire(&self) -> Vec<v1::Account> {
        let account = |(key, cost): (&Key, &Cost)| {
            let Key { user, user_agent, verb, resource } = key.clone();
            v1::Account { user, user_agent, verb, resource, cost: Some(cost.clone()) }
        };
        self.rows().map(account).collect()
    }

    pub fn merge_wire(&mut self, accounts: &[v1::Account]) {
        for account in accounts {
            let v1::Account { user, user_agent, verb, resource, cost } = account.clone();
            self.add(&Arc::new(Key { user, user_agent, verb, resource }), &cost.unwrap_or_default());
        }
    }
}

fn take_heaviest(rows: &mut Vec<Row>) -> Vec<Row> {
    if rows.len() <= KEPT_ROWS {
        return std::mem::take(rows);
    }

    let mut is_kept = vec![false; rows.len()];
    let mut order: Vec<usize> = (0..rows.len()).collect();
    for dimension in Dimension::ALL {
        let weight = |index: usize| dimension.of(&rows[index].1);
        let (heaviest, ..) = order.select_nth_unstable_by_key(KEPT_ROWS, |index| Reverse(weight(*index)));
        for index in heaviest {
            is_kept[*index] |= weight(*index) > 0;
        }
    }

    let mut is_kept = is_kept.into_iter();
    rows.extract_if(.., |_| is_kept.next() == Some(true)).collect()
}

/// The tallies are dropped, because they mean nothing without a verb.
fn fold(rows: &[Row], loss: Loss) -> Vec<Row> {
    let mut totals = HashMap::<_, Cost>::new();
    for (key, cost) in rows {
        cost::add_counts(totals.entry(loss.apply(key)).or_default(), cost);
    }

    let key = |(user, user_agent): (&str, &str)| Key {
        user: user.to_owned(),
        user_agent: user_agent.to_owned(),
        verb: OTHERS.to_owned(),
        resource: OTHERS.to_owned(),
    };
    totals.into_iter().map(|(client, cost)| (Arc::new(key(client)), cost)).collect()
}
