//! A member's `/metrics` has the series that etcd's alerts use, and `/health` works for load balancers.

use std::assert_matches;
use std::sync::Arc;

use kuorum_storage_testing::{Client, put};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::config::{Config, Serves};
use crate::member::serve;
use crate::transport::listen::Socket;
use crate::transport::platform::Os;

async fn get(address: std::net::SocketAddr, path: &str) -> String {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {path} HTTP/1.1\r\nhost: member\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

fn value(text: &str, name: &str) -> Option<f64> {
    text.lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_include_etcd_alert_series() {
    let directory = tempfile::tempdir().unwrap();
    let listener = || kuorum_platform::listener::Listener::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let client = listener();
    let metrics = listener();
    let client_address = client.address();
    let address = metrics.address();
    let config = Config {
        data_dir: directory.path().into(),
        listen_client_urls: vec![format!("http://{client_address}")],
        quota_backend_bytes: 100_000,
        ..Config::defaults()
    };

    let quota = config.quota_backend_bytes;
    let socket = |listener: kuorum_platform::listener::Listener, serves| Socket {
        listener: Arc::new(listener),
        serves,
        secure: false,
    };
    let sockets = vec![socket(client, Serves::Clients), socket(metrics, Serves::Http)];
    let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
    crate::metrics::install();
    let member = tokio::spawn(serve(Arc::new(Os), config, sockets, async { drop(stopped.await) }, Box::new(|_| {})));

    let channel = tonic::transport::Endpoint::from_shared(format!("http://{client_address}"))
        .unwrap()
        .connect_lazy();
    let client = Client::new(vec![channel]);
    client.commit(vec![], vec![put("/a", "1"), put("/b", "2")]).await.unwrap();
    let revision = client.commit(vec![], vec![put("/a", "3")]).await.unwrap();

    let health = get(address, "/health").await;
    assert!(health.starts_with("HTTP/1.1 200") && health.contains(r#""health":"true""#), "{health}");

    for path in
        ["/livez", "/livez/serializable_read", "/readyz?verbose", "/readyz/linearizable_read", "/readyz/non_learner"]
    {
        assert!(get(address, path).await.starts_with("HTTP/1.1 200"), "{path}");
    }

    for path in ["/readyz/unknown", "/unknown"] {
        assert!(get(client_address, path).await.starts_with("HTTP/1.1 404"), "{path}");
    }

    let version = get(client_address, "/version").await;
    assert!(
        version.contains(r#""etcdserver":"3.6.0+kuorum."#) && version.contains(r#""etcdcluster":"3.6.0""#),
        "{version}"
    );

    let text = get(address, "/metrics").await;
    let exact = [
        ("etcd_server_has_leader", 1.0),
        ("etcd_server_is_leader", 1.0),
        ("etcd_server_quota_backend_bytes", quota as f64),
        ("etcd_debugging_mvcc_keys_total", 2.0),
        ("etcd_debugging_mvcc_current_revision", revision as f64),
        ("kuorum_alarms", 0.0),
    ];
    for (name, expected) in exact {
        assert_eq!(value(&text, name), Some(expected), "{name} in\n{text}");
    }

    let positive = [
        "etcd_network_client_grpc_received_bytes_total",
        "etcd_network_client_grpc_sent_bytes_total",
        r#"grpc_server_started_total{grpc_service="kuorum.v1.Store",grpc_method="Write",grpc_type="bidi_stream"}"#,
        "etcd_server_leader_changes_seen_total",
        "etcd_server_proposals_applied_total",
        "etcd_mvcc_db_total_size_in_bytes",
        "etcd_mvcc_db_total_size_in_use_in_bytes",
        "etcd_disk_wal_fsync_duration_seconds_bucket{le=\"5\"}",
        "etcd_disk_backend_commit_duration_seconds_bucket{le=\"5\"}",
        "process_resident_memory_bytes",
        "process_start_time_seconds",
    ];

    for name in positive {
        assert!(value(&text, name).is_some_and(|value| value > 0.0), "{name} in\n{text}");
    }

    for (name, kind) in text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split_once(' ')) {
        assert!(text.contains(&format!("# HELP {name} ")), "{name} has no description");
        let entry = format!("{name}\t{kind}\t");
        assert!(crate::METRICS_TABLE.lines().any(|line| line.starts_with(&entry)), "metrics.tsv lacks {entry}");
    }

    client.commit(vec![], vec![put("/large", vec![0; 95_000])]).await.unwrap();
    client.write(vec![], vec![put("/more", vec![0; 10_000])]).await.unwrap();
    assert!(get(address, "/health?serializable=true").await.contains("alarm NOSPACE"));
    assert!(
        get(address, "/health?serializable=true&exclude=NOSPACE")
            .await
            .starts_with("HTTP/1.1 200")
    );

    drop(stop);
    member.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn both_members_count_the_bytes_between_them() {
    // The members run on this thread.
    let recorder = kuorum_exporter::Exporter::new(|_| &[]);
    let _guard = metrics::set_default_local_recorder(&recorder);
    let cluster = super::cluster::Cluster::start(2).await;
    cluster.leader().await;
    Client::new(cluster.front_end())
        .commit(vec![], vec![put("/a", "1".repeat(100_000))])
        .await
        .unwrap();

    let text = recorder.render();
    for name in ["etcd_network_peer_sent_bytes_total{To=", "etcd_network_peer_received_bytes_total{From="] {
        let series = text
            .lines()
            .filter_map(|line| line.strip_prefix(name)?.rsplit(' ').next()?.parse().ok());
        let mut bytes: Vec<u64> = series.collect();
        bytes.sort_unstable();
        assert_matches!(bytes[..], [1..100_000, 100_000..=u64::MAX], "{name} in\n{text}");
    }
    cluster.shutdown().await;
}
