//! The ServiceAccount controller ensures that every namespace has a service account named `default`.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use kuorum_apiserver_core::app::App;
use kuorum_apiserver_core::loopback::Client;
use kuorum_apiserver_core::request::query::escape_segment;
use kuorum_apiserver_core::status::ApiError;
use kuorum_cache::Object;
use kuorum_schema::api::core_v1::ServiceAccount;
use kuorum_schema::api::meta_v1::ObjectMeta;
use kuorum_schema::object;

use super::Controller;
use super::queue::Queue;
use crate::ControllerError;

/// The account used by pods that specify none.
const DEFAULT_ACCOUNT: &str = "default";

pub struct ServiceAccountController {
    app: Arc<App>,
    queue: Arc<Queue>,
}

impl Controller for ServiceAccountController {
    fn run(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.work())
    }
}

impl ServiceAccountController {
    /// Creates the controller and subscribes it to namespaces and ServiceAccounts.
    pub fn new(app: Arc<App>) -> Result<Self, ApiError> {
        let queue = Arc::new(Queue::new("serviceaccount"));
        let (_, namespaces) = app.resource_named("", "v1", "namespaces")?;
        let (_, accounts) = app.resource_named("", "v1", "serviceaccounts")?;
        queue.follow(&namespaces, |_: Option<&Object>, after: Option<&Object>| {
            after.filter(|namespace| !namespace.deleting()).map(|namespace| namespace.name().to_owned())
        });
        queue.follow(&accounts, |before: Option<&Object>, after: Option<&Object>| {
            let deleted = before.filter(|account| after.is_none() && account.name() == DEFAULT_ACCOUNT);
            deleted.map(|account| account.namespace().to_owned())
        });
        Ok(ServiceAccountController { app, queue })
    }

    async fn work(&self) {
        let client = &Client::for_controller(self.app.clone(), "service-account-controller");
        let work = |namespace: String| async move { self.ensure(client, &namespace).await };
        super::run_namespace_queue(
            &self.app,
            &self.queue,
            "failed to create the default service account; retrying",
            work,
        )
        .await;
    }

    async fn ensure(&self, client: &Client, namespace: &str) -> Result<(), ControllerError> {
        let app = &self.app;
        if !super::is_namespace_active(app, namespace) {
            return Ok(());
        }
        let (_, accounts) = app.resource_named("", "v1", "serviceaccounts")?;
        if accounts.get(namespace, DEFAULT_ACCOUNT).is_some() {
            return Ok(());
        }
        let account = object!(ServiceAccount {
            API_VERSION: "v1",
            KIND: "ServiceAccount",
            METADATA: ObjectMeta { NAME: DEFAULT_ACCOUNT }
        });
        let path = format!("/api/v1/namespaces/{}/serviceaccounts", escape_segment(namespace));
        super::ignore_not_found_or_conflict(client.post(&path, &account).await)
    }
}
