//! Has a CRD's webhook convert an object from a version that the API does not take.

use http::Method;
use kuorum_kinds::metadata::{object_meta, object_meta_mut};
use kuorum_schema::api::apiextensions_v1::{WebhookClientConfig, WebhookConversion};
use kuorum_schema::api::meta_v1::Status;
use kuorum_schema::messages::with_causes;
use kuorum_schema::value::name;
use kuorum_schema::{Value, json};

use crate::api::Api;
use crate::error::Result;
use crate::metadata::{api_version, uid};

/// Returns `object` in the version `desired`. The inner error is the webhook's.
pub(super) fn convert(webhook: &Value, object: &Value, desired: &str, api: &dyn Api) -> Result<Result<Value, String>> {
    let webhook = WebhookConversion::of(webhook);
    let version = webhook
        .conversion_review_versions()
        .iter()
        .find(|version| matches!(*version, "v1" | "v1beta1"));
    let review = json!({
        "apiVersion": format!("apiextensions.k8s.io/{}", version.unwrap_or("v1")),
        "kind": "ConversionReview",
        "request": {"uid": uid(object), "desiredAPIVersion": desired, "objects": [object]},
    });
    Ok(send(webhook.client_config(), &review, api)?.and_then(|review| accept(&review["response"], object, desired)))
}

/// A Service is reached through the API's proxy, since its address is inside the cluster.
fn send(config: &WebhookClientConfig, review: &Value, api: &dyn Api) -> Result<Result<Value, String>> {
    if let Some(url) = config.url() {
        return Ok(api
            .call_webhook(url, config.ca_bundle(), review)
            .map_err(|error| with_causes(&error)));
    }

    let service = config.service();
    let namespace = service.namespace();
    let name = service.name();
    let port = service.port().unwrap_or(443);
    let path = service.path().unwrap_or("/");
    let proxy = format!("/api/v1/namespaces/{namespace}/services/https:{name}:{port}/proxy{path}");
    let response = api.call(Method::POST, &proxy, Some(review))?;
    Ok(if response.code.is_success() {
        Ok(response.body)
    } else {
        Err(response.message())
    })
}

/// As in the API, a webhook may change nothing in `metadata` but labels and annotations.
fn accept(response: &Value, original: &Value, desired: &str) -> Result<Value, String> {
    let result = Status::of(&response["result"]);
    if result.status() != "Success" {
        return Err(format!("its response is not a success: {:?}", result.message()));
    }

    let returned = match response["convertedObjects"].as_array().map(|objects| &objects[..]) {
        Some([returned]) if api_version(returned) == desired && uid(returned) == uid(original) => returned,
        _ => return Err(format!("it has not returned the object in {desired}")),
    };
    let mut converted = returned.clone();
    converted.set_member(name::METADATA, original[name::METADATA].clone());
    object_meta_mut(&mut converted).labels_mut().copy_from(object_meta(returned));
    object_meta_mut(&mut converted)
        .annotations_mut()
        .copy_from(object_meta(returned));
    Ok(converted)
}

#[cfg(test)]
mod tests {
    use http::StatusCode;

    use super::*;
    use crate::api::Response;

    /// The API's proxy to a webhook that always returns this object.
    struct Proxy(Value);

    impl Api for Proxy {
        fn call(&self, _: Method, path: &str, review: Option<&Value>) -> Result<Response> {
            assert_eq!(path, "/api/v1/namespaces/operator/services/https:webhook:9443/proxy/convert");
            assert_eq!(review.unwrap()["request"]["desiredAPIVersion"], "example.com/v1");
            let response = json!({"result": {"status": "Success"}, "convertedObjects": [self.0.clone()]});
            Ok(Response { code: StatusCode::OK, body: json!({"response": response}) })
        }

        fn call_webhook(&self, url: &str, _: &str, _: &Value) -> anyhow::Result<Value> {
            unreachable!("{url} is called directly")
        }
    }

    #[test]
    fn service_is_called_through_the_proxy_and_may_change_only_labels_and_annotations_in_metadata() {
        let service = json!({"namespace": "operator", "name": "webhook", "port": 9443, "path": "/convert"});
        let webhook = json!({"clientConfig": {"service": service}});
        let object = |version: &str, metadata: Value| json!({"apiVersion": version, "metadata": metadata});
        let stored = object("example.com/v1alpha1", json!({"uid": "a"}));
        let convert = |returned| convert(&webhook, &stored, "example.com/v1", &Proxy(returned)).unwrap();

        let returned = object("example.com/v1", json!({"uid": "a", "labels": {"b": "c"}, "finalizers": ["d"]}));
        assert_eq!(convert(returned), Ok(object("example.com/v1", json!({"uid": "a", "labels": {"b": "c"}}))));
        let error = convert(stored.clone()).unwrap_err();
        assert!(error.contains("has not returned the object"), "{error}");
        let error = convert(object("example.com/v1", json!({"uid": "other"}))).unwrap_err();
        assert!(error.contains("has not returned the object"), "{error}");
    }
}
