//! Servers that limit the streams of an HTTP/2 connection.

use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::join_all;
use h2::server::SendResponse;

use super::*;

fn respond(mut stream: SendResponse<Bytes>, is_complete: bool) -> Option<h2::SendStream<Bytes>> {
    let mut body = stream.send_response(http::Response::new(()), false).ok()?;
    body.send_data("{}".into(), is_complete).ok().map(|()| body)
}

#[tokio::test]
async fn requests_that_a_server_has_not_processed_are_sent_again() {
    static PROCESSED: AtomicUsize = AtomicUsize::new(0);
    let server = TestServer::start_custom(async |connection| {
        let mut connection = h2::server::handshake(connection).await.unwrap();
        let mut count = 0;
        while let Some(Ok((mut request, mut stream))) = connection.accept().await {
            count += 1;
            if count % 5 == 0 {
                stream.send_reset(h2::Reason::REFUSED_STREAM);
                continue;
            }

            if count == 21 {
                connection.graceful_shutdown();
            }

            PROCESSED.fetch_add(1, Ordering::SeqCst);
            tokio::spawn(async move {
                while request.body_mut().data().await.is_some() {}
                respond(stream, true);
            });
        }
    })
    .await;

    let client = Client::from_kubeconfig(&kubeconfig(&server)).unwrap();
    join_all((0..4).map(async |_| {
        for _ in 0..25 {
            assert_eq!(post(&client).await.unwrap(), json!({}));
        }
    }))
    .await;
    assert_eq!(PROCESSED.load(Ordering::SeqCst), 100);
}

#[test]
fn only_an_error_from_the_server_allows_sending_again() {
    let error = CallError::from_connection_error(&h2::Error::from(h2::Reason::REFUSED_STREAM), &http::Uri::default());
    assert!(matches!(error, CallError::Transport(_)), "{error:?}");
}

#[tokio::test]
async fn long_running_requests_leave_the_streams_to_other_calls() {
    let server = TestServer::start_custom(async |connection| {
        let mut connection = h2::server::Builder::new()
            .max_concurrent_streams(2)
            .handshake(connection)
            .await
            .unwrap();
        let mut open = Vec::new();
        while let Some(Ok((request, stream))) = connection.accept().await {
            let is_complete = request.method() == http::Method::POST;
            open.push((request, respond(stream, is_complete)));
        }
    })
    .await;

    let client = Client::from_kubeconfig(&kubeconfig(&server)).unwrap();
    let mut watches = Vec::new();
    for _ in 0..5 {
        let watch = http::Request::get(&server.url)
            .extension(LongRunning)
            .body(Body::default())
            .unwrap();
        watches.push(tokio::time::timeout(TIMEOUT, client.stream(watch)).await.unwrap().unwrap());
    }
    assert_eq!(post(&client).await.unwrap(), json!({}));
}
