//! The background tasks of a front-end, which run until it drains.

use std::sync::Arc;

use kuorum_auth::authn::service_account::{Issuer, LegacyTokenUse};
use tokio::sync::mpsc;
use tokio_util::task::TaskTracker;

use crate::app::App;
use crate::auth::setup::run_reload_loop;
use crate::controllers::{
    self, Selection, address_repair, api_services, crds, extension_trust, flow_control, legacy_tokens,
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

    /// Reloads certificates, keys and configuration files when they change.
    pub fn watch_files(&self, certificates: Arc<Certificates>) {
        let (app, authenticator) = (&self.app, &self.app.authenticator);
        self.spawn_supervised("serving-certificates", &certificates, |files| async move { files.watch_files().await });
        self.spawn_supervised("certificate-expiry", app, move |app| {
            let certificates = certificates.clone();
            async move { app.expiries.monitor(&app.config, &certificates).await }
        });
        for ca in authenticator.client_ca.iter().chain(authenticator.front_proxy.as_ref().map(|proxy| &proxy.ca)) {
            self.spawn_supervised("client-ca", ca, |ca| async move { ca.watch_file().await });
        }
        if let Some(signer) = authenticator.issuer.as_ref().and_then(Issuer::external_signer) {
            self.spawn_supervised("signer-keys", signer, |signer| async move { signer.run_key_refresh().await });
        }
        if let Some(keys) = app.encryption.get() {
            let store = app.store.clone();
            self.spawn_supervised("encryption-keys", keys, move |keys| encryption::run(keys, store.clone()));
        }
        self.spawn_supervised("authentication-config", app, |app| async move {
            run_reload_loop(&app.config, &app.authenticator).await
        });
        self.spawn_supervised("authorization-config", app, |app| async move {
            app.authorization.watch_file(&app.config.authorization).await
        });
    }

    /// Waits for the caches to load, bootstraps the cluster, and starts the controllers.
    pub fn run_controllers(&self, port: u16, selection: Selection, token_uses: mpsc::Receiver<LegacyTokenUse>) {
        let this = self.clone();
        self.tasks.spawn(async move {
            let app = &this.app;
            if app.drain.run_until_cancelled(app.wait_loaded()).await.is_none() {
                return;
            }
            let custom_resources = run_once("custom-resources", custom::run(app.clone()));
            this.spawn_until_drain(app.scheduler.background("custom-resources", custom_resources));
            this.spawn_until_drain(run_once("legacy-token-tracking", legacy_tokens::run(app.clone(), token_uses)));
            this.spawn_supervised("crds", app, crds::run);
            this.spawn_supervised("flow-control", app, flow_control::run);
            this.spawn_supervised("api-services", app, api_services::run);
            this.spawn_supervised("extension-servers", app, controllers::extension_servers::run);
            if !bootstrap::run(app.clone(), port).await {
                this.spawn_until_drain(bootstrap::retry_until_complete(app.clone(), port));
            }
            this.spawn_supervised("extension-trust", app, extension_trust::run);
            this.spawn_supervised("address-repair", app, address_repair::run);
            // These two stop on their own, after releasing their leases.
            let identity = format!("{}_{port}", bootstrap::advertise_address(app));
            let registration =
                supervise("endpoint-and-identity-leases", || bootstrap::reconcile_until_shutdown(app.clone(), port));
            let shared = app.clone();
            let controllers = async move { controllers::run(shared, &selection, &identity).await };
            tokio::join!(app.scheduler.background("controllers", controllers), registration);
        });
    }

    /// Waits for every task to end.
    pub async fn wait(self) {
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Runs `task` with `state` until the drain, restarting it if it panics.
    fn spawn_supervised<T, F>(&self, name: &'static str, state: &Arc<T>, task: impl Fn(Arc<T>) -> F + Send + 'static)
    where
        T: Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let state = state.clone();
        self.spawn_until_drain(self.app.scheduler.background(name, supervise(name, move || task(state.clone()))));
    }

    fn spawn_until_drain(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(self.app.drain.clone().run_until_cancelled_owned(task));
    }
}
