//! Reads a policy's parameters from an extension API server. Upstream keeps an informer for them. Here each request asks
//! the server, which needs no state, and so no rule for a copy that has not been filled yet.

use kuorum_apiserver_http::request::query::escape_segment;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::backends::service::ServiceRef;
use kuorum_apiserver_state::context::ResourceRequest;
use kuorum_apiserver_state::loopback::Client;
use kuorum_schema::Value;
use kuorum_schema::api::apidiscovery_v2::APIResourceDiscovery;
use kuorum_schema::api::apiregistration_v1::APIServiceSpec;
use kuorum_schema::request::{Cause, Dependency, GuardError, Undecided};
use kuorum_schema::value::name::ITEMS;

pub struct ExtensionKind {
    /// `/apis/<group>/<version>`.
    api_path: String,
    plural: String,
    pub is_namespaced: bool,
}

impl ExtensionKind {
    /// Returns `None` if no server has the kind, or if its APIService is unavailable. The failure policy applies then,
    /// because the policy could otherwise block the Pods that would bring the server back.
    pub fn find(app: &App, group: &str, version: &str, kind: &str) -> Result<Option<Self>, Undecided> {
        let Some(extension) = app.extensions.serving(group, version) else {
            return Ok(None);
        };
        ServiceRef::from_value(&extension.spec[APIServiceSpec::SERVICE]).check_resolvable(app)?;
        if !extension.is_available() {
            return Ok(None);
        }

        let documents = extension.documents.load();
        let mut resources = documents.resources.iter().map(APIResourceDiscovery::of);
        match resources.find(|resource| resource.response_kind().kind() == kind) {
            Some(resource) => Ok(Some(ExtensionKind {
                api_path: format!("/apis/{group}/{version}"),
                plural: resource.resource().to_owned(),
                is_namespaced: resource.scope() == "Namespaced",
            })),
            None if documents.current => Ok(None),
            None => Err(Undecided::Unavailable(
                Dependency::ApiService(extension.name.clone()).into(),
                format!("the resources of {} are not known yet", extension.name),
            )),
        }
    }

    /// Returns the object with this name if there is one, or all of the namespace if `name` is empty. The server's error
    /// is the policy's failure, unless the server is only busy, which a client can provoke.
    pub async fn read(
        &self,
        request: &ResourceRequest<'_>,
        namespace: &str,
        name: &str,
    ) -> Result<Vec<Value>, GuardError> {
        let mut path = self.api_path.clone();
        if self.is_namespaced {
            path += &format!("/namespaces/{}", escape_segment(namespace));
        }
        path += &format!("/{}", escape_segment(&self.plural));
        if !name.is_empty() {
            path += &format!("/{}", escape_segment(name));
        }

        let client = Client::new(request.base.app.clone());
        let response = tokio::time::timeout_at(request.deadline, client.get(&path)).await;
        match response.map_err(|_| Undecided::Deadline)? {
            Ok(list) if name.is_empty() => Ok(list[ITEMS].as_array().cloned().unwrap_or_default()),
            Ok(object) => Ok(vec![object]),
            Err(error) if error.code == 404 && !name.is_empty() => Ok(Vec::new()),
            Err(error) => {
                let reason = format!("a policy's parameters cannot be read: {error}");
                match error.code {
                    429 | 504 => Err(Undecided::Unavailable(Cause::Timeout, reason).into()),
                    _ => Err(reason.into()),
                }
            }
        }
    }
}
