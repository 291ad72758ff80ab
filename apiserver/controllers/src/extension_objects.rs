//! Mirrors the metadata of the objects in extension API servers, for the controllers that must see every object.
//!
//! A mirror lags behind its server, and keeps its last state while the server is down. A controller therefore asks the
//! server itself before it takes a step that cannot be undone.

mod mirror;
mod resource;

use std::sync::Arc;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use kuorum_apiserver_access::auth::User;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::loopback::controller_user;
pub use mirror::{Listener, Mirror};
pub use resource::{ExtensionResource, is_followed, object_key};

/// The mirrors of one controller. They are only updated while it runs.
pub struct ExtensionObjects {
    app: Arc<App>,
    /// The user that the servers see.
    pub user: User,
    listener: Arc<dyn Listener>,
    mirrors: ArcSwap<Vec<Arc<Mirror>>>,
}

impl ExtensionObjects {
    pub fn new(app: Arc<App>, service_account: &str, listener: Arc<dyn Listener>) -> Self {
        ExtensionObjects {
            app,
            user: controller_user(service_account),
            listener,
            mirrors: ArcSwap::default(),
        }
    }

    pub fn mirrors(&self) -> Arc<Vec<Arc<Mirror>>> {
        self.mirrors.load_full()
    }

    pub fn mirror(&self, group: &str, plural: &str) -> Option<Arc<Mirror>> {
        self.mirrors
            .load()
            .iter()
            .find(|mirror| mirror.resource.group() == group && mirror.resource.plural == plural)
            .cloned()
    }

    /// Keeps a mirror of each resource in the servers' discovery, until the future is dropped.
    pub async fn run(&self) {
        let mut changes = self.app.extensions.changes();
        loop {
            let resources = ExtensionResource::followed(&self.app);
            let mirrors = self.replace_mirrors(&resources);
            let follow = async {
                join_all(
                    mirrors
                        .iter()
                        .map(|mirror| mirror.follow(&self.app, &self.user, &*self.listener)),
                )
                .await;
                std::future::pending::<()>().await;
            };

            let resources_changed = async {
                while changes.changed().await.is_ok() && ExtensionResource::followed(&self.app) == resources {}
            };
            tokio::select! {
                () = follow => {}
                () = resources_changed => {}
            }
        }
    }

    /// Keeps the mirrors of `resources`, adds the missing ones and empties the others.
    fn replace_mirrors(&self, resources: &[ExtensionResource]) -> Arc<Vec<Arc<Mirror>>> {
        let before = self.mirrors();
        let mirror_of = |resource: &ExtensionResource| {
            let existing = before.iter().find(|mirror| mirror.resource == *resource).cloned();
            existing.unwrap_or_else(|| Arc::new(Mirror::new(resource.clone())))
        };
        self.mirrors.store(Arc::new(resources.iter().map(mirror_of).collect()));
        for obsolete in before.iter().filter(|mirror| !resources.contains(&mirror.resource)) {
            obsolete.clear(&*self.listener);
        }
        self.mirrors()
    }
}
