//! Records the last use of legacy service account tokens in a label on their Secrets, for the controller that
//! invalidates unused tokens.

use std::sync::Arc;

use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::unix_now;
use kuorum_apiserver_state::loopback::Client;
use kuorum_auth::authn::service_account::LegacyTokenUse;
use kuorum_auth::authn::service_account::legacy::{LAST_USED_LABEL, format_date};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use tokio::sync::{Mutex, mpsc};

use crate::requests::ignore_not_found;
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

struct LastUses {
    client: Client,
    uses: Mutex<mpsc::Receiver<LegacyTokenUse>>,
}

/// Labels the Secret of each token use received on `uses`.
pub async fn run(app: Arc<App>, uses: mpsc::Receiver<LegacyTokenUse>) {
    let controller = LastUses { client: Client::new(app.clone()), uses: Mutex::new(uses) };
    Runner::new(Queue::new("legacy_token_tracking"), controller).run(&app).await;
}

impl Controller for LastUses {
    /// The key is the Secret's path and its UID.
    async fn reconcile(&self, key: &str) -> Outcome {
        let (path, uid) = key.split_once(' ').unwrap_or_default();
        let secret = ignore_not_found(self.client.get(path).await)?;

        // A different UID means that the Secret was recreated.
        if let Some(mut secret) = secret.filter(|secret| object_meta(secret).uid() == uid) {
            object_meta_mut(&mut secret)
                .labels_mut()
                .insert(LAST_USED_LABEL, format_date(unix_now()));
            self.client.put(path, &secret).await?;
        }
        Ok(Action::Done)
    }

    async fn follow(&self, queue: &Queue) {
        let mut uses = self.uses.lock().await;
        while let Some(LegacyTokenUse { namespace, name, uid }) = uses.recv().await {
            queue.add(&format!("/api/v1/namespaces/{namespace}/secrets/{name} {uid}"));
        }
    }
}
