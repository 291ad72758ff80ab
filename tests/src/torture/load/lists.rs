//! Lists of a whole collection: at once, in pages of one revision whose next page another front-end gives, as it was at
//! an older revision, and from memory.

use std::sync::Arc;
use std::time::Duration;

use http::Method;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::sync::watch;

use super::super::api::{Api, Reply};
use super::super::history::{History, items};
use super::super::kinds::{Kind, List};
use super::super::record::Count;
use super::super::timeline::Listed;

const PAUSE: Duration = Duration::from_millis(50);

/// A way to ask for everything.
#[derive(Clone, Copy, Debug)]
enum Way {
    Newest,
    Pages(u32),
    /// `resourceVersionMatch=Exact`
    Exactly(u64),
    /// `resourceVersion=0`: whatever the front-end has
    Any,
}

/// Lists until it is told to stop.
pub async fn work<K: Kind>(api: Api, history: Arc<History<K>>, seed: u64, stop: watch::Receiver<bool>) {
    let mut random = StdRng::seed_from_u64(seed);
    while !*stop.borrow() {
        let way = match random.random_range(0..10) {
            0..2 => Way::Newest,
            2..7 => Way::Pages(random.random_range(1..5)),
            7..9 => Way::Exactly(history.record.newest().saturating_sub(random.random_range(0..200)).max(1)),
            _ => Way::Any,
        };
        list(&api, &history, way, &mut random).await;
        tokio::time::sleep(PAUSE).await;
    }
}

async fn list<K: Kind>(api: &Api, history: &History<K>, way: Way, random: &mut StdRng) {
    let record = &history.record;
    let floor = record.newest();
    let query = match way {
        Way::Newest => String::new(),
        Way::Pages(limit) => format!("limit={limit}"),
        Way::Exactly(revision) => format!("resourceVersion={revision}&resourceVersionMatch=Exact"),
        Way::Any => "resourceVersion=0".to_owned(),
    };
    let who = format!("a list with {query:?}");
    let mut whole = Listed { who, revision: 0, items: Vec::new() };
    let mut next = String::new();
    loop {
        let path =
            format!("{}?{query}{}", K::PATH, if next.is_empty() { String::new() } else { format!("&continue={next}") });
        let (server, called) = (random.random_range(0..api.ways()), record.now());
        let reply = api.send(server, Method::GET, &path, "").await;
        record.answered(server, called, &reply);
        let Reply::Answer(answer) = reply else { return };
        match answer.code {
            200 => {}
            410 => return record.count(Count::Expired),
            429 | 503 | 504 => return record.count(Count::Refused),
            code => return record.find(format!("{}: {code} {}", whole.who, answer.status().message)),
        }
        let page: List<K> = match serde_json::from_slice(&answer.body) {
            Ok(page) => page,
            Err(error) => return record.find(format!("{}: {error}", whole.who)),
        };
        let revision = page.metadata.resource_version.parse().unwrap_or(0);
        if !next.is_empty() && revision != whole.revision {
            record.find(format!("{}: pages of {} and of {revision}", whole.who, whole.revision));
            return;
        }
        whole.revision = revision;
        whole.items.extend(items(&page.items));
        next = page.metadata.next;
        if next.is_empty() {
            break;
        }
    }
    let wrong = match way {
        Way::Newest | Way::Pages(_) => whole.revision < floor,
        Way::Exactly(revision) => whole.revision != revision,
        Way::Any => false,
    };
    if wrong {
        record.find(format!("{} is of {}, and {floor} had been acknowledged", whole.who, whole.revision));
    }
    record.count(Count::Checked);
    history.list(whole);
}
