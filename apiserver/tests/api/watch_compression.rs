//! gzip for lists, and for watches that begin with a streamed list.

use std::io::Write;

use bytes::Bytes;
use flate2::write::GzDecoder;
use http_body_util::BodyExt;
use kuorum_apiserver_access::auth::ClientConnection;
use kuorum_apiserver_http::body::{Body, Payload};
use kuorum_schema::features::Release;
use kuorum_schema::{Value, json};
use rand::SeedableRng;
use rand::distr::{Alphanumeric, SampleString};
use rand::rngs::StdRng;

use crate::harness::{CONFIG_MAPS, Server, TIMEOUT, config_map, emulating};
use crate::machinery_gates::{STREAMED_LIST, with_gate};

async fn watch(server: &Server, query: &str, encoding: &str) -> http::Response<Body> {
    let request = http::Request::get(format!("{CONFIG_MAPS}?{query}")).header("accept-encoding", encoding);
    let request = request.body(Payload::from(Bytes::new())).unwrap();
    let response = server.app.handle(ClientConnection::internal().into(), request).await;
    assert_eq!(response.status(), 200);
    response
}

async fn next_part(body: &mut Body) -> Option<Bytes> {
    let frame = tokio::time::timeout(TIMEOUT, body.frame()).await.unwrap()?;
    frame.unwrap().into_data().ok().map(|part| part.into_bytes())
}

/// The client's end of a compressed watch.
struct Client {
    body: Body,
    decoder: GzDecoder<Vec<u8>>,
    received_bytes: usize,
}

impl Client {
    /// Decodes the next part of the response. Returns false at the end.
    async fn receive(&mut self) -> bool {
        let Some(part) = next_part(&mut self.body).await else {
            return false;
        };
        self.received_bytes += part.len();
        self.decoder.write_all(&part).and_then(|()| self.decoder.flush()).unwrap();
        true
    }

    async fn next_event(&mut self) -> Value {
        loop {
            if let Some(end) = self.decoder.get_ref().iter().position(|byte| *byte == b'\n') {
                return serde_json::from_slice(self.decoder.get_mut().drain(..=end).as_slice()).unwrap();
            }
            assert!(self.receive().await, "the watch ended");
        }
    }
}

#[tokio::test]
async fn the_list_is_compressed_and_later_events_arrive_at_once_in_the_same_stream() {
    const OBJECTS: usize = 100;
    let server = Server::with_config(emulating(Release::LATEST)).await;
    let text = "0123456789".repeat(1000);
    let large = |name: String| json!({"metadata": {"name": name}, "data": {"k": text.as_str()}});
    for i in 0..OBJECTS {
        server.post(CONFIG_MAPS, &large(format!("c{i:03}"))).await.is(201);
    }

    let (head, body) = watch(&server, STREAMED_LIST, "br, gzip").await.into_parts();
    assert_eq!(head.headers["vary"], "Accept-Encoding");

    let mut client = Client { body, decoder: GzDecoder::new(Vec::new()), received_bytes: 0 };
    for i in 0..OBJECTS {
        let event = client.next_event().await;
        assert_eq!(event["object"]["metadata"]["name"], format!("c{i:03}").as_str());
        assert_eq!(event["object"]["data"]["k"], text.as_str());
    }
    assert_eq!(client.next_event().await["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");

    let list_bytes = client.received_bytes;
    assert!(list_bytes < OBJECTS * text.len() / 10, "{list_bytes}");

    server.post(CONFIG_MAPS, &large("later".to_owned())).await.is(201);
    assert_eq!(client.next_event().await["object"]["metadata"]["name"], "later");
    assert!(client.received_bytes - list_bytes > text.len(), "no compressor runs after the list");

    server.app.drain.cancel();
    while client.receive().await {}
    client.decoder.finish().expect("the stream ends with its checksum");
}

#[tokio::test]
async fn only_a_streamed_list_is_compressed_and_only_with_the_gate() {
    for (config, query, encoding, is_compressed) in [
        (emulating(Release::LATEST), STREAMED_LIST, "gzip", true),
        (emulating(Release::LATEST), STREAMED_LIST, "identity", false),
        (emulating(Release::LATEST), "watch=1", "gzip", false),
        (emulating(Release::new(36)), STREAMED_LIST, "gzip", false),
        (with_gate("WatchListCompression", false), STREAMED_LIST, "gzip", false),
        (with_gate("APIResponseCompression", false), STREAMED_LIST, "gzip", true),
    ] {
        let server = Server::with_config(config).await;
        server.post(CONFIG_MAPS, &config_map("a")).await.is(201);
        let (head, mut body) = watch(&server, query, encoding).await.into_parts();
        let first = next_part(&mut body).await.unwrap();
        let case = format!("{:?} {query} {encoding}", server.app.features());
        assert_eq!(head.headers.get("content-encoding").is_some_and(|name| name == "gzip"), is_compressed, "{case}");
        assert_eq!(first.starts_with(b"{"), !is_compressed, "{case}");
    }
}

#[tokio::test]
async fn only_a_list_whose_bytes_are_all_dense_goes_uncompressed() {
    let server = Server::with_config(emulating(Release::LATEST)).await;
    let random = &mut StdRng::seed_from_u64(1);
    let create = async |name: String, text: String| {
        let labels = json!({"group": &name[..1]});
        let object = json!({"metadata": {"name": name, "labels": labels}, "data": {"k": text}});
        server.post(CONFIG_MAPS, &object).await.is(201);
    };
    let is_compressed =
        async |query: &str| watch(&server, query, "gzip").await.headers().contains_key("content-encoding");

    for number in 0..8 {
        create(format!("a{number}"), Alphanumeric.sample_string(random, 100_000)).await;
    }
    assert!(!is_compressed("").await && !is_compressed(STREAMED_LIST).await);
    // A filter could select the few other objects.
    assert!(is_compressed(&format!("{STREAMED_LIST}&labelSelector=group")).await);

    for number in 0..4 {
        create(format!("b{number}"), "0123456789".repeat(10_000)).await;
    }
    assert!(is_compressed("").await && is_compressed(STREAMED_LIST).await);
    assert!(!is_compressed("labelSelector=group=a").await);
}
