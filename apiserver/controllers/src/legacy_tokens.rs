//! Records the last use of legacy service account tokens in a label on their Secrets, for the controller that
//! invalidates unused tokens.

use std::sync::Arc;

use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::clock::unix_now;
use kuorum_apiserver_core::loopback::{Client, LoopbackError};
use kuorum_auth::authn::service_account::LegacyTokenUse;
use kuorum_auth::authn::service_account::legacy::{LAST_USED_LABEL, format_date};
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use tokio::sync::mpsc;

/// Labels the Secret of each token use received on `uses`.
pub async fn run(app: Arc<App>, mut uses: mpsc::Receiver<LegacyTokenUse>) {
    let client = Client::new(app);
    while let Some(used) = uses.recv().await {
        if let Err(error) = set_last_used_label(&client, &used).await {
            tracing::warn!(%error, "token Secret could not be labelled with its last use; the token still works");
        }
    }
}

async fn set_last_used_label(client: &Client, used: &LegacyTokenUse) -> Result<(), LoopbackError> {
    let path = format!("/api/v1/namespaces/{}/secrets/{}", used.namespace, used.name);
    let mut secret = client.get(&path).await?;
    // A different UID means that the Secret was recreated.
    if object_meta(&secret).uid() != used.uid {
        return Ok(());
    }
    object_meta_mut(&mut secret).labels_mut().insert(LAST_USED_LABEL, format_date(unix_now()));
    client.put(&path, &secret).await.map(drop)
}
