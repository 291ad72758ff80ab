//! The cost limit of device selectors, in every kind, version and field that holds one.

use kuorum_kinds::hooks::Context;
use kuorum_kinds::registry::Registry;
use kuorum_schema::{Value, json};

use crate::beta_versions::with_betas;
use crate::harness::Server;

/// Returns a selector with this many nested loops over the 32 domains that a device can have.
fn selectors(depth: usize) -> Value {
    let expression = (0..depth).fold("true".to_owned(), |inner, n| format!("device.attributes.all(d{n}, {inner})"));
    json!([{"cel": {"expression": expression}}])
}

#[tokio::test]
async fn a_selector_over_the_cost_limit_is_rejected() {
    let server = Server::with_config(with_betas()).await;
    for (version, depth, code) in ["v1", "v1beta2", "v1beta1"]
        .into_iter()
        .flat_map(|v| [(v, 3, 201), (v, 4, 422)])
    {
        let request = json!({"name": "r", "deviceClassName": "c", "selectors": selectors(depth)});
        let exact = if version == "v1beta1" {
            request.clone()
        } else {
            json!({"name": "r", "exactly": request})
        };

        let mut objects = vec![("deviceclasses", json!({"selectors": selectors(depth)}))];
        for request in [exact, json!({"name": "r", "firstAvailable": [request]})] {
            let spec = json!({"devices": {"requests": [request]}});
            objects.push(("namespaces/default/resourceclaimtemplates", json!({"spec": spec})));
            objects.push(("namespaces/default/resourceclaims", spec));
        }

        for (collection, spec) in objects {
            let path = format!("/apis/resource.k8s.io/{version}/{collection}?dryRun=All");
            let response = server
                .post(&path, &json!({"metadata": {"name": "a"}, "spec": spec}))
                .await
                .is(code);
            let error = "selectors[0].cel.expression: Forbidden: too complex, exceeds cost limit";
            assert_eq!(response.message().ends_with(error), code == 422, "{path}");
        }
    }
}

#[test]
fn stored_selectors_are_checked_only_when_they_change() {
    let registry = Registry::builtin().unwrap();
    let classes = registry.resource("resource.k8s.io", "v1", "deviceclasses").unwrap();
    let class = |depth| json!({"metadata": {"name": "a"}, "spec": {"selectors": selectors(depth)}});
    for (new, old, is_valid) in [(4, 4, true), (3, 4, true), (4, 3, false), (5, 4, false)] {
        let errors = classes.validate_update(&class(new), &class(old), &Context::default());
        assert_eq!(errors.is_empty(), is_valid, "{old} to {new}: {errors:?}");
    }
}
