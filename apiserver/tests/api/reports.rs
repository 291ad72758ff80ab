//! Regression tests derived from public bug reports by Kubernetes users. The expected responses are those of
//! kube-apiserver 1.36.2.

mod apply;
mod autoscalers;
mod base64_values;
mod bookmarks;
mod duplicates;
mod events;
mod lists;
mod miscellaneous;
mod owners;
mod quantities;
mod sizes;
mod system_fields;
mod type_errors;

use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};

use crate::harness::{Server, TestResponse, emulating};

pub const APPLY: &str = "application/apply-patch+yaml";
pub const STRATEGIC: &str = "application/strategic-merge-patch+json";
pub const JSON_PATCH: &str = "application/json-patch+json";
pub const DEPLOYMENTS: &str = "/apis/apps/v1/namespaces/default/deployments";

/// Starts a front-end of the release whose responses these tests expect.
async fn start() -> Server {
    Server::with_config(emulating(Release::new(36))).await
}

/// Formats a Status response as `422 Invalid: message`.
pub fn format_status(response: &TestResponse) -> String {
    let status = response.json();
    format!("{} {}: {}", status["code"], status["reason"].as_str().unwrap_or_default(), response.message())
}

/// Returns a Deployment with one container.
pub fn deployment(name: &str, container: Value) -> Value {
    let mut full_container = json!({"name": "c", "image": "i"});
    full_container
        .as_object_mut()
        .unwrap()
        .extend(container.as_object().unwrap().clone());
    json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {"selector": {"matchLabels": {"a": "b"}}, "template": {
            "metadata": {"labels": {"a": "b"}}, "spec": {"containers": [full_container]}}},
    })
}

/// Returns the first container of a Deployment.
pub fn container(deployment: &Value) -> &Value {
    &deployment["spec"]["template"]["spec"]["containers"][0]
}

/// Returns the `Warning` headers of a response.
pub fn warnings(response: &TestResponse) -> Vec<String> {
    response
        .headers
        .get_all("warning")
        .iter()
        .map(|value| value.to_str().unwrap().to_owned())
        .collect()
}

impl Server {
    /// Server-side apply.
    pub async fn apply(&self, path: &str, manager: &str, configuration: &Value) -> TestResponse {
        self.patch(&format!("{path}?fieldManager={manager}"), APPLY, configuration)
            .await
    }

    /// Creates a CRD for `plural` in the group `example.org` and waits until it is served.
    pub async fn create_crd(&self, plural: &str, kind: &str, versions: Value) {
        let crd = json!({
            "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.example.org")},
            "spec": {"group": "example.org", "scope": "Namespaced", "names": {"plural": plural, "kind": kind}, "versions": versions},
        });
        self.post("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", &crd)
            .await
            .is(201);

        for version in versions.as_array().unwrap() {
            let version = version["name"].as_str().unwrap();
            self.wait_until(&format!("/apis/example.org/{version}/{plural}"), |list| list["items"].is_array())
                .await;
        }
    }
}
