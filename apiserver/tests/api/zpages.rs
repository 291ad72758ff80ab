//! `/statusz`, `/flagz`, `/metrics/slis` and `/debug/flags/v`.

use std::sync::atomic::{AtomicU32, Ordering};

use kuorum_apiserver_options::Config;
use kuorum_schema::json;

use crate::harness::{Server, TestResponse};

async fn get_as(server: &Server, path: &str, accept: &str) -> TestResponse {
    server.call_with("GET", path, &[("accept", accept)], None::<String>).await
}

fn text(response: TestResponse) -> String {
    String::from_utf8(response.body).unwrap()
}

#[tokio::test]
async fn statusz_is_text_unless_its_kind_is_requested() {
    let server = Server::start().await;
    let release = server.app.features().release().to_string();
    for accept in ["", "*/*", "text/plain", "application/json, */*"] {
        let page = text(get_as(&server, "/statusz", accept).await.is(200));
        assert!(page.starts_with("\napiserver statusz\nWarning: "), "{page}");
        assert!(page.contains(&format!("\nEmulation version: {release}\n")), "{page}");
    }

    let accept = "application/json;g=config.k8s.io;v=v1beta1;as=Statusz";
    let response = get_as(&server, "/statusz", &format!("text/plain;q=0.5, {accept}"))
        .await
        .is(200);
    assert!(response.headers["content-type"] == accept && !response.headers.contains_key("warning"));

    let status = response.json();
    assert_eq!(status["apiVersion"], "config.k8s.io/v1beta1");
    assert_eq!(status["emulationVersion"], release.as_str());
    for path in status["paths"].as_array().unwrap() {
        server.get(path.as_str().unwrap()).await.is(200);
    }

    let alpha = get_as(&server, "/statusz", "application/yaml;g=config.k8s.io;v=v1alpha1;as=Statusz")
        .await
        .is(200);
    assert!(
        alpha.headers["warning"]
            .to_str()
            .unwrap()
            .contains("statusz endpoint is deprecated")
    );
    assert!(text(alpha).contains("apiVersion: config.k8s.io/v1alpha1\n"));

    let others = [("v1beta1", "v1"), ("Statusz", "Flagz"), ("json", "cbor"), ("application/json", "text/plain")];
    for accept in others
        .map(|(from, to)| accept.replace(from, to))
        .iter()
        .map(String::as_str)
        .chain(["application/json"])
    {
        let message = get_as(&server, "/statusz", accept).await.is(406).message();
        assert!(message.ends_with("accepted: application/json, application/yaml, text/plain"), "{accept}: {message}");
    }
}

#[tokio::test]
async fn flagz_shows_flags_without_credentials() {
    let mut config = Config::default();
    let flags = [("secure-port", "6443"), ("storage-servers", "https://root:hunter2@store:2379")];
    config.observability.process.flags = flags.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    let server = Server::with_config(config).await;
    let page = text(server.get("/flagz").await.is(200));
    assert!(page.ends_with("\nsecure-port=6443\nstorage-servers=https://CLASSIFIED@store:2379\n"), "{page}");

    let object = get_as(&server, "/flagz", "application/json;g=config.k8s.io;v=v1beta1;as=Flagz")
        .await
        .is(200)
        .json();
    let expected = json!({
        "kind": "Flagz", "apiVersion": "config.k8s.io/v1beta1", "metadata": {"name": "apiserver"},
        "flags": {"secure-port": "6443", "storage-servers": "https://CLASSIFIED@store:2379"},
    });
    assert_eq!(object, expected);
}

#[tokio::test]
async fn each_page_follows_its_gate() {
    for (gate, off, on) in [("ComponentFlagz", "/flagz", "/statusz"), ("ComponentStatusz", "/statusz", "/flagz")] {
        let config = Config {
            feature_gates: vec![format!("{gate}=false")],
            ..Config::default()
        };
        let server = Server::with_config(config).await;
        server.get(off).await.is(404);
        assert!(!text(server.get(on).await.is(200)).contains(off));

        let index = text(server.get("/").await.is(200));
        assert!(index.contains(on) && !index.contains(off), "{index}");
        let metrics = text(server.get("/metrics").await.is(200));
        assert!(metrics.contains(&format!("kubernetes_feature_enabled{{name=\"{gate}\",stage=\"BETA\"}} 0\n")));
    }
}

#[tokio::test]
async fn a_gate_that_is_not_built_shows_in_the_metrics_and_on_the_status_page() {
    let feature_gates = ["NativeHistograms=true", "GenericWorkload=true"].map(str::to_owned).into();
    let server = Server::with_config(Config { feature_gates, ..Config::default() }).await;
    let metrics = text(server.get("/metrics").await.is(200));
    let series: Vec<_> = metrics
        .lines()
        .filter(|line| line.starts_with("kuorum_feature_gate_not_built"))
        .collect();
    assert_eq!(series, [r#"kuorum_feature_gate_not_built{name="NativeHistograms"} 1"#]);
    assert!(text(server.get("/ui/state").await.is(200)).contains(r#""unbuiltGates":["NativeHistograms"]"#));
}

#[tokio::test]
async fn slis_are_the_health_checks() {
    let server = Server::start().await;
    server.get("/readyz").await.is(200);
    let page = text(server.get("/metrics/slis").await.is(200));
    let families: Vec<_> = page
        .lines()
        .filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next())
        .collect();
    assert_eq!(families, ["kubernetes_healthcheck", "kubernetes_healthchecks_total", "process_start_time_seconds"]);
    assert!(page.contains("kubernetes_healthcheck{name=\"etcd\",type=\"readyz\"} 1\n"), "{page}");
}

#[tokio::test]
async fn monitoring_may_read_the_pages_but_not_set_the_verbosity() {
    let server = Server::start().await;
    let status = async |method: &str, path: &str, group: &str| {
        let headers = [("impersonate-user", "bob"), ("impersonate-group", group)];
        server.call_with(method, path, &headers, None::<String>).await.code
    };
    for path in ["/statusz", "/flagz", "/metrics/slis"] {
        assert_eq!([status("GET", path, "dev").await, status("GET", path, "system:monitoring").await], [403, 200]);
    }
    assert_eq!(status("PUT", "/debug/flags/v", "system:monitoring").await, 403);
}

#[tokio::test]
async fn the_verbosity_is_a_number_and_needs_profiling() {
    static VERBOSITY: AtomicU32 = AtomicU32::new(0);
    let put =
        async |server: &Server, body: &'static str| server.call_with("PUT", "/debug/flags/v", &[], Some(body)).await;
    let mut config = Config::default();
    config.observability.process.set_verbosity = Some(|verbosity| VERBOSITY.store(verbosity, Ordering::Relaxed));
    let server = Server::with_config(config.clone()).await;
    assert_eq!(text(put(&server, "4").await.is(200)), "successfully set klog.logging.verbosity to 4\n");

    for body in ["", "-1", "debug"] {
        put(&server, body).await.is(400);
    }
    server.get("/debug/flags/v").await.is(406);

    config.observability.profiling = false;
    put(&Server::with_config(config).await, "6").await.is(404);
    assert_eq!(VERBOSITY.load(Ordering::Relaxed), 4);
}
