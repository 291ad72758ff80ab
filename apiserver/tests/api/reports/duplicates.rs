//! Lists with duplicate merge keys, which the API has always accepted.

use kuorum_schema::{Value, json};

use super::{DEPLOYMENTS, STRATEGIC, container, deployment, start, warnings};

fn env(object: &Value) -> String {
    let env = container(object)["env"].as_array().cloned().unwrap_or_default();
    let format_var = |var: &Value| format!("{}={}", var["name"].as_str().unwrap(), var["value"].as_str().unwrap());
    env.iter().map(format_var).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn duplicate_env_var() {
    let server = start().await;
    let var = |name: &str, value: &str| json!({"name": name, "value": value});
    let created = deployment("web", json!({"env": [var("D", "1"), var("A", "x"), var("D", "2")]}));
    assert_eq!(env(&server.post(DEPLOYMENTS, &created).await.is(201).json()), "D=1 A=x D=2");

    let path = format!("{DEPLOYMENTS}/web");
    let order = |names: &[&str]| names.iter().map(|name| json!({"name": name})).collect::<Value>();
    let patch = |order: Value, env: Value| json!({"spec": {"template": {"spec": {"containers": [{"name": "c", "$setElementOrder/env": order, "env": env}]}}}});
    let patched = server
        .patch(&path, STRATEGIC, &patch(order(&["D", "A", "D"]), json!([var("A", "z")])))
        .await
        .is(200);
    assert_eq!(env(&patched.json()), "D=1 D=2 A=z");

    let twice = json!([var("D", "false"), var("D", "true"), var("A", "q")]);
    let rejected = server
        .patch(&path, STRATEGIC, &patch(order(&["D", "A"]), twice))
        .await
        .is(500)
        .message();
    assert!(
        rejected.contains("[map[name:D value:false] map[name:D value:true] map[name:A value:q]]\n doesn't match"),
        "{rejected}"
    );
}

/// Operators list one container port twice to map it to two host ports.
#[tokio::test]
async fn duplicate_container_port() {
    let server = start().await;
    let two = json!([{"containerPort": 93, "name": "p"}, {"containerPort": 93, "name": "q"}]);
    let twice = |name: &str| {
        deployment(name, json!({"ports": two, "env": [{"name": "E", "value": "1"}, {"name": "E", "value": "2"}]}))
    };
    let created = server.post(DEPLOYMENTS, &twice("a")).await.is(201);
    let prefix = "299 - \"spec.template.spec.containers[0]";
    assert_eq!(
        warnings(&created),
        [
            format!("{prefix}.env[1]: hides previous definition of \\\"E\\\", which may be dropped when using apply\""),
            format!("{prefix}.ports[1]: duplicate port definition with spec.template.spec.containers[0].ports[0]\""),
        ]
    );

    let path = format!("{DEPLOYMENTS}/a");
    let rejected = server.apply(&format!("{DEPLOYMENTS}/b"), "x", &twice("b")).await.message();
    for key in [
        r#".env: duplicate entries for key [name="E"]"#,
        r#".ports: duplicate entries for key [containerPort=93,protocol="TCP"]"#,
    ] {
        assert!(rejected.contains(key), "{rejected}");
    }

    let apply = |container: Value| {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "a"},
            "spec": {"template": {"spec": {"containers": [container]}}}})
    };

    let ports = |object: &Value| -> Vec<String> {
        let ports = container(object)["ports"].as_array().unwrap();
        ports
            .iter()
            .map(|port| port["name"].as_str().unwrap_or("-").to_owned())
            .collect()
    };

    let force = "x&force=true";
    let applied = server
        .apply(&path, force, &apply(json!({"name": "c", "image": "i2"})))
        .await
        .is(200)
        .json();
    assert_eq!((ports(&applied), env(&applied)), (vec!["p".to_owned(), "q".to_owned()], "E=1 E=2".to_owned()));

    let one = json!({"name": "c", "image": "i2", "ports": [{"containerPort": 93, "name": "r"}]});
    assert_eq!(ports(&server.apply(&path, force, &apply(one)).await.is(200).json()), ["r"]);
    let put = server.put(&path, &twice("a")).await.is(200).json();
    assert_eq!(ports(&put), ["p", "q"]);
}
