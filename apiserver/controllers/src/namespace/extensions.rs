//! Deletes a namespace's objects from extension API servers. They would otherwise reappear in a new namespace of the
//! same name.
//!
//! No transaction covers such a server. The controller therefore lists the objects, confirms that the namespace is
//! still the same, and then deletes them by their UIDs.

use http::Method;
use kuorum_apiserver_state::loopback::controller_user;
use kuorum_cache::Object;
use kuorum_kinds::metadata::object_meta;
use kuorum_schema::api::apidiscovery_v2::APIResourceDiscovery;
use kuorum_schema::api::meta_v1::{DeleteOptions, Preconditions};
use kuorum_schema::{Value, object};

use super::remaining::RemainingContent;
use super::{NamespaceController, SERVICE_ACCOUNT, needs_delete};
use crate::ControllerError;
use crate::extension_objects::ExtensionResource;

/// The most objects of one resource that an attempt deletes. The next one handles the rest.
const DELETIONS_MAX: usize = 10_000;

impl NamespaceController {
    pub(super) async fn delete_in_extensions(&self, namespace: &Object, remaining: &mut RemainingContent) {
        for extension in self.app.extensions.all().iter() {
            let documents = extension.documents.load_full();
            let discovered = documents.resources.iter().map(APIResourceDiscovery::of);
            let deletable: Vec<_> = discovered.filter(|resource| is_deletable(resource)).collect();

            if !documents.current {
                // Do not wait for a server that is known to have no deletable resources, such as a metrics server.
                if documents.resources.is_empty() || !deletable.is_empty() {
                    let (group, version) = extension.group_version();
                    let error = format!("{group}/{version}: stale GroupVersion discovery: {group}/{version}");
                    remaining.discovery_errors.push(error);
                }
                continue;
            }

            for discovered in deletable {
                let resource = ExtensionResource::new(extension, discovered);
                if let Err(error) = self.delete_from(&resource, namespace, remaining).await {
                    remaining.failures.push(error.to_string());
                }
            }
        }
    }

    async fn delete_from(
        &self,
        resource: &ExtensionResource,
        namespace: &Object,
        remaining: &mut RemainingContent,
    ) -> Result<(), ControllerError> {
        let user = controller_user(SERVICE_ACCOUNT);

        let mut deletions = Vec::new();
        let plan = |object: &Value| {
            if needs_delete(object) && deletions.len() < DELETIONS_MAX {
                deletions.push((object_meta(object).name().to_owned(), delete_options(object)));
            }
            Ok(())
        };
        resource.list(&self.app, &user, namespace.name(), plan).await?;

        self.confirm(namespace).await?;
        for (name, options) in deletions {
            let deletion = resource.call(&self.app, &user, Method::DELETE, (namespace.name(), &name), Some(&options));
            match self.client.on_worker(deletion).await {
                Err(error) if !error.is_not_served() => return Err(error.into()),
                _ => {}
            }
        }

        let record = |object: &Value| {
            remaining.add(&resource.plural, resource.group(), object);
            Ok(())
        };
        resource.list(&self.app, &user, namespace.name(), record).await?;
        Ok(())
    }
}

fn is_deletable(resource: &APIResourceDiscovery) -> bool {
    resource.scope() == "Namespaced" && resource.verbs().contains("delete") && resource.verbs().contains("list")
}

fn delete_options(object: &Value) -> Value {
    object!(DeleteOptions {
        API_VERSION: "v1",
        KIND: "DeleteOptions",
        PRECONDITIONS: Preconditions { UID: object_meta(object).uid() },
        PROPAGATION_POLICY: "Background",
    })
}
