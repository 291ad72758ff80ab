//! Floods of large lists, and shortages of CPU time and of memory, on simulated time.

use bytes::Buf;
use futures_util::StreamExt;
use futures_util::future::join_all;
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::Payload;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_overload::CAUSE_HEADER;
use kuorum_cache::MemoryShares;
use kuorum_schema::json;
use tokio::sync::Mutex;
use tokio::time::{Duration, Instant, sleep};

use crate::fairness::{level_for_alice, server};
use crate::harness::{CONFIG_MAPS, Server, config_map};

const OBJECTS: usize = 8;
const OBJECT_BYTES: usize = 600_000;
const STREAMED: &str = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true";
const ALICE: [&str; 2] = ["alice", "dev"];
const NODE: [&str; 2] = ["system:node:n", "system:nodes"];
const ADMINISTRATOR: [&str; 2] = ["kubernetes-admin", "kubeadm:cluster-admins"];

async fn create_large_objects(server: &Server) {
    for number in 0..OBJECTS {
        let mut object = config_map(&format!("c{number}"));
        object["data"]["k"] = "x".repeat(OBJECT_BYTES).into();
        server.post(CONFIG_MAPS, &object).await.is(201);
    }
}

/// Sends a GET as a user with one group, and does not read the body.
async fn open(server: &Server, [user, group]: [&str; 2], path: &str) -> Response {
    let request = http::Request::get(path).header("authorization", "Bearer admin-token");
    let request = request.header("impersonate-user", user).header("impersonate-group", group);
    let connection = ClientConnection::new(([127, 0, 0, 1], 1).into(), Vec::new());
    server
        .app
        .handle(connection.into(), request.body(bytes::Bytes::new().into()).unwrap())
        .await
}

/// How many large lists a user sends at once.
fn concurrent_lists() -> usize {
    kuorum_platform::cores::count()
}

/// Reads all objects over a link that gives each of [`concurrent_lists`] 2 MB a second.
async fn read_objects(response: &mut Response, link: &Mutex<()>) {
    let mut bytes = 0;
    while bytes < OBJECTS * OBJECT_BYTES {
        let part = response
            .body_mut()
            .frame()
            .await
            .unwrap()
            .unwrap()
            .into_data()
            .ok()
            .unwrap()
            .remaining();

        let _turn = link.lock().await;
        sleep(Duration::from_micros((part / 2 / concurrent_lists()) as u64)).await;
        bytes += part;
    }
}

#[tokio::test(start_paused = true)]
async fn in_a_flood_of_lists_those_that_start_complete_and_the_rest_get_429() {
    let server = server(1_000_000).await;
    let link = Mutex::new(());
    create_large_objects(&server).await;

    // Sharing the link, all of these would take twice their timeout.
    let deadline = Instant::now() + Duration::from_secs(12);
    let agents = join_all((0..10 * concurrent_lists()).map(async |_| {
        let mut response = open(&server, ALICE, &format!("{CONFIG_MAPS}?timeout=12s")).await;
        if response.status() == 429 {
            return 0;
        }
        read_objects(&mut response, &link).await;
        assert!(Instant::now() < deadline, "a list was admitted, and then timed out");
        1
    }));

    let neighbor = async {
        sleep(Duration::from_millis(100)).await;
        open(&server, ["bob", "dev"], &format!("{CONFIG_MAPS}?timeout=1s"))
            .await
            .status()
    };
    let (completed, neighbor) = tokio::join!(agents, neighbor);
    assert!(completed.iter().sum::<usize>() > concurrent_lists(), "no queued list got its turn");
    assert_eq!(neighbor, 200);
}

#[tokio::test(start_paused = true)]
async fn clients_that_do_not_read_make_room_for_others() {
    let server = server(1_000_000).await;
    create_large_objects(&server).await;
    let streamed = format!("{CONFIG_MAPS}?{STREAMED}");
    let _stalled = join_all((0..concurrent_lists()).map(|_| open(&server, ALICE, &streamed))).await;
    assert_eq!(
        open(&server, ALICE, &format!("{CONFIG_MAPS}?timeout=1s")).await.headers()[CAUSE_HEADER],
        "large-responses"
    );
    assert_eq!(
        open(&server, ALICE, &format!("{CONFIG_MAPS}?timeout=1s&limit=1"))
            .await
            .status(),
        200
    );
    assert_eq!(open(&server, ALICE, CONFIG_MAPS).await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_flow_schema_limits_cached_lists_and_initial_events_until_they_are_sent() {
    let server = server(1).await;
    level_for_alice(&server, json!({"type": "Reject"})).await;
    create_large_objects(&server).await;
    let list = open(&server, ALICE, &format!("{CONFIG_MAPS}?resourceVersion=0")).await;
    assert_eq!([list.status(), open(&server, ALICE, CONFIG_MAPS).await.status()], [200, 429]);

    drop(list);
    let mut watch = open(&server, ALICE, &format!("{CONFIG_MAPS}?{STREAMED}")).await;
    assert_eq!([watch.status(), open(&server, ALICE, CONFIG_MAPS).await.status()], [200, 429]);

    while tokio::time::timeout(Duration::from_millis(10), watch.body_mut().frame())
        .await
        .is_ok()
    {}
    assert_eq!(open(&server, ALICE, CONFIG_MAPS).await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn kubeadms_administrator_needs_no_seat() {
    let server = server(1).await;
    create_large_objects(&server).await;
    let _held = open(&server, ALICE, CONFIG_MAPS).await;
    assert_eq!(open(&server, ["bob", "dev"], "/api/v1/nodes").await.status(), 429);
    assert_eq!(open(&server, ADMINISTRATOR, "/api/v1/nodes").await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn slow_downloads_do_not_make_an_idle_server_reject_others() {
    let server = server(1_000_000).await;
    create_large_objects(&server).await;
    let mut downloads = Vec::new();
    for _ in 0..4 * concurrent_lists() {
        let mut download = open(&server, ALICE, CONFIG_MAPS).await;
        assert_eq!(download.status(), 200);
        downloads.push(tokio::spawn(async move {
            while download.body_mut().frame().await.is_some() {
                sleep(Duration::from_secs(3)).await;
            }
        }));
    }

    assert_eq!(
        open(&server, ["bob", "dev"], &format!("{CONFIG_MAPS}?timeout=1s"))
            .await
            .status(),
        200
    );
}

#[tokio::test(start_paused = true)]
async fn no_flood_keeps_the_control_plane_from_the_cpu() {
    const MANAGER: [&str; 2] = ["system:kube-controller-manager", "system:authenticated"];
    let server = server(600).await;
    for flooded in ["/livez", "/apis/coordination.k8s.io/v1/namespaces/default/leases/a", CONFIG_MAPS] {
        server.app.overload.cpu.record_delay(Duration::from_secs(1));
        let request = |user, path| {
            let server = server.clone();
            tokio::spawn(async move { open(&server, user, path).await.status() })
        };
        let flood: Vec<_> = (0..100 * concurrent_lists()).map(|_| request(ALICE, flooded)).collect();
        tokio::task::yield_now().await;
        server.app.overload.cpu.record_delay(Duration::ZERO);
        assert!(server.app.overload.cpu.is_short(), "{flooded} does not take turns");

        let others = [MANAGER, NODE, ADMINISTRATOR, ["bob", "dev"]].map(|user| request(user, "/api/v1/nodes"));
        assert!(join_all(others).await.into_iter().all(|status| status.unwrap() == 200));
        assert!(join_all(flood).await.into_iter().all(|status| status.unwrap() != 429), "the flood only waits");
    }
}

#[tokio::test(start_paused = true)]
async fn a_user_fills_only_its_own_share_of_the_memory_for_bodies() {
    let server = server(600).await;
    server.app.set_memory(MemoryShares::of(64 << 20));
    let post = async |token: &str, body: axum::body::Body| {
        let request = http::Request::post(format!("{CONFIG_MAPS}?dryRun=All")).header("authorization", token);
        server.send(request.body(Payload(body)).unwrap()).await
    };

    let large = json!({"metadata": {"name": "a"}, "data": {"k": "x".repeat(OBJECT_BYTES)}}).to_string();
    let unfinished =
        futures_util::stream::iter([Ok::<_, std::io::Error>(large.clone())]).chain(futures_util::stream::pending());
    let others = async {
        sleep(Duration::from_secs(1)).await;
        post("Bearer admin-token", large.clone().into()).await.is(201);
        post("Bearer alice-token", config_map("small").to_string().into()).await.is(201);
        assert_eq!(post("Bearer alice-token", large.clone().into()).await.is(429).headers[CAUSE_HEADER], "memory");
    };
    tokio::join!(post("Bearer alice-token", axum::body::Body::from_stream(unfinished)), others);
    let throttled = &server.get("/ui/state").await.is(200).json()["throttled"][0];
    assert_eq!([&throttled["client"], &throttled["cause"]], ["alice", "memory"]);

    let many_items = format!(r#"{{"metadata": {{"name": "a", "finalizers": [{}""]}}}}"#, r#""","#.repeat(500_000));
    post("Bearer admin-token", many_items.into()).await.is(413);
}
