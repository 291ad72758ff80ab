//! The seeds that a provider has met, and the calls that have the plugin decrypt them.
//!
//! Each seed has a task of its own, which retries until it succeeds. So a seed is never decrypted twice at once, and no
//! reader waits for more than the first call.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use kuorum_platform::backoff::Backoff;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{self, Instant, sleep};

use super::client::Client;
use super::dek_source::DekSource;
use super::envelope::Envelope;
use crate::error::CallError;

/// There is one seed per plugin key and front-end start.
const SEEDS_MAX: usize = 10_000;
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
/// For a plugin that is unreachable or busy, and for one that refuses, whose key may be lost for good.
const TRANSIENT_PAUSE_MAX: Duration = Duration::from_secs(2);
const REFUSAL_PAUSE_MAX: Duration = Duration::from_secs(60);

/// The result of the last call, or `None` during the first one.
pub(super) type State = Option<Result<Arc<DekSource>, CallError>>;

pub(super) struct Seeds {
    provider: String,
    client: Client,
    /// Is notified when a seed has been decrypted.
    arrivals: watch::Sender<()>,
    /// By [`Envelope::id`].
    known: Mutex<HashMap<[u8; 32], Entry>>,
}

#[derive(Clone)]
struct Entry {
    since: Instant,
    /// The seed's task ends when the last receiver is dropped.
    state: watch::Receiver<State>,
}

impl Seeds {
    pub fn new(provider: &str, client: Client, arrivals: watch::Sender<()>) -> Self {
        Seeds {
            provider: provider.to_owned(),
            client,
            arrivals,
            known: Mutex::default(),
        }
    }

    pub fn get(&self, envelope: &Envelope) -> State {
        self.known.lock().get(&envelope.id())?.state.borrow().clone()
    }

    pub fn insert(&self, envelope: &Envelope, seed: Arc<DekSource>) {
        self.entry(envelope, || watch::channel(Some(Ok(seed))).1);
    }

    /// Starts the seed's task, unless it has one. Returns a future for the first call, if that is still in progress. It
    /// gives up when the call has lasted for `timeout`.
    pub fn request(&self, envelope: &Envelope, timeout: Duration) -> Option<impl Future<Output = ()> + use<>> {
        let Entry { since, mut state } = self.entry(envelope, || self.spawn_task(envelope.clone()));
        let is_pending = state.borrow().is_none();
        let left = timeout.saturating_sub(since.elapsed());
        (is_pending && !left.is_zero()).then_some(async move {
            let _ = time::timeout(left, async { state.wait_for(Option::is_some).await.is_ok() }).await;
        })
    }

    fn entry(&self, envelope: &Envelope, create: impl FnOnce() -> watch::Receiver<State>) -> Entry {
        let id = envelope.id();
        let mut known = self.known.lock();
        if known.len() >= SEEDS_MAX && !known.contains_key(&id) {
            known.clear();
        }

        known
            .entry(id)
            .or_insert_with(|| Entry { since: Instant::now(), state: create() })
            .clone()
    }

    fn spawn_task(&self, envelope: Envelope) -> watch::Receiver<State> {
        let (state, receiver) = watch::channel(None);
        let provider = self.provider.clone();
        let client = self.client.clone();
        let arrivals = self.arrivals.clone();
        tokio::spawn(async move {
            let mut backoff = Backoff::doubling(RETRY_PAUSE_MIN, REFUSAL_PAUSE_MAX);
            while !state.is_closed() {
                let result = client.decrypt_seed(&envelope).await;
                let is_first = state.send_replace(Some(result.clone())).is_none();
                let Err(error) = result else { return arrivals.send_replace(()) };
                if is_first {
                    tracing::warn!(provider, %error, "KMS plugin failed to decrypt a seed; values under it stay unreadable until it does");
                }

                sleep(backoff.delay()).await;
                backoff.set_max(if error.is_transient {
                    TRANSIENT_PAUSE_MAX
                } else {
                    REFUSAL_PAUSE_MAX
                });
                backoff.grow();
            }
        });
        receiver
    }
}
