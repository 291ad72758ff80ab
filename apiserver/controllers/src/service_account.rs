//! The ServiceAccount controller ensures that every namespace has a service account named `default`.

use kuorum_apiserver_state::loopback::Client;
use kuorum_cache::Resource;
use kuorum_schema::json;

use crate::caches;
use crate::context::{Built, Context};
use crate::runtime::{Action, Controller, Outcome, Queue, Runner};

struct DefaultAccounts {
    client: Client,
    namespaces: Resource,
    accounts: Resource,
}

pub fn build(context: &Context) -> Built {
    let client = context.client("service-account-controller");
    let namespaces = context.resource("", "namespaces")?;
    let accounts = context.resource("", "serviceaccounts")?;

    let queue = Queue::new("serviceaccount");
    queue.watch(&namespaces, |change| change.key());
    queue.watch_related(&accounts, |change| Some(change.deleted()?.namespace().to_owned()));

    Ok(vec![Runner::new(queue, DefaultAccounts { client, namespaces, accounts })])
}

impl Controller for DefaultAccounts {
    async fn reconcile(&self, namespace: &str) -> Outcome {
        if caches::is_active(&self.namespaces, namespace)? && self.accounts.view()?.get(namespace, "default").is_none()
        {
            let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts");
            self.client.post(&path, &json!({"metadata": {"name": "default"}})).await?;
        }
        Ok(Action::Done)
    }
}
