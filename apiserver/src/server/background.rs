//! What a front-end does beside serving, until it drains.

use std::sync::Arc;

use kuorum_auth::authn::service_account::{Issuer, LegacyTokenUse};
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use crate::app::App;
use crate::auth::setup::keep_issuers;
use crate::controllers::{
    self, Selection, address_repair, api_services, definitions, extension_trust, flow_control, legacy_tokens,
};
use crate::tasks::{run_once, supervise};
use crate::tls::Certificates;
use crate::{bootstrap, custom, encryption};

#[derive(Clone)]
pub struct Background {
    app: Arc<App>,
    tasks: TaskTracker,
}

impl Background {
    pub fn new(app: Arc<App>) -> Self {
        Background { app, tasks: TaskTracker::new() }
    }

    /// Reads certificates, keys and configuration files again when they change.
    pub fn follow_files(&self, certificates: Arc<Certificates>) {
        let (app, authenticator) = (&self.app, &self.app.authenticator);
        self.keep("serving-certificates", &certificates, |files| async move { files.watch_files().await });
        for ca in authenticator.client_ca.iter().chain(authenticator.front_proxy.as_ref().map(|proxy| &proxy.ca)) {
            self.keep("client-ca", ca, |ca| async move { ca.watch_file().await });
        }
        if let Some(signer) = authenticator.issuer.as_ref().and_then(Issuer::external_signer) {
            self.keep("signer-keys", signer, |signer| async move { signer.keep_keys().await });
        }
        if let Some(keys) = app.encryption.get() {
            let store = app.store.clone();
            self.keep("encryption-keys", keys, move |keys| encryption::run(keys, store.clone()));
        }
        self.keep(
            "authentication-config",
            app,
            |app| async move { keep_issuers(&app.config, &app.authenticator).await },
        );
        self.keep("authorization-config", app, |app| async move {
            app.authorization.watch_file(&app.config.authorization).await
        });
    }

    /// In order: the caches fill, the first objects are made, the controllers begin.
    pub fn run_controllers(&self, port: u16, selection: Selection, token_uses: mpsc::Receiver<LegacyTokenUse>) {
        let this = self.clone();
        self.tasks.spawn(async move {
            let app = &this.app;
            if app.drain.run_until_cancelled(app.store.wait_ready()).await.is_none() {
                return;
            }
            let custom_resources = run_once("custom-resources", custom::run(app.clone()));
            this.until_drain(app.scheduler.background("custom-resources", custom_resources));
            this.until_drain(run_once("legacy-token-tracking", legacy_tokens::note(app.clone(), token_uses)));
            this.keep("definitions", app, definitions::run);
            this.keep("flow-control", app, flow_control::run);
            this.keep("api-services", app, api_services::run);
            this.keep("extension-servers", app, controllers::extension_servers::run);
            if !bootstrap::run(app.clone(), port).await {
                this.until_drain(bootstrap::complete(app.clone(), port));
            }
            this.keep("extension-trust", app, extension_trust::keep);
            this.keep("address-repair", app, address_repair::run);
            // These two end by themselves, after giving up their leases.
            let identity = format!("{}_{port}", bootstrap::advertised(app));
            let presence = supervise("presence", || bootstrap::keep(app.clone(), port));
            let shared = app.clone();
            let controllers = async move { controllers::run(shared, &selection, &identity).await };
            tokio::join!(app.scheduler.background("controllers", controllers), presence);
        });
    }

    /// Waits for every task to end.
    pub async fn wait(self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Keeps `task` running on `state`.
    fn keep<T, F>(&self, name: &'static str, state: &Arc<T>, task: impl Fn(Arc<T>) -> F + Send + 'static)
    where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = state.clone();
        self.until_drain(self.app.scheduler.background(name, supervise(name, move || task(state.clone()))));
    }

    fn until_drain(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.app.drain.clone().run_until_cancelled_owned(task));
    }
}
