//! Servers that limit the streams of an HTTP/2 connection.

use std::assert_matches;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use futures_util::future::join_all;
use h2::server::SendResponse;
use tokio::io::AsyncWrite;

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

/// Waits for a request, and ends the connection with ENHANCE_YOUR_CALM. h2 does not let a server choose the last ID.
async fn go_away(mut connection: impl AsyncRead + AsyncWrite + Unpin, last_stream_id: u8) -> std::io::Result<()> {
    const PREFACE_BYTES: usize = 24;
    const HEADERS: u8 = 1;
    const SETTINGS: u8 = 4;
    const GOAWAY: u8 = 7;
    const ENHANCE_YOUR_CALM: u8 = 11;

    connection.read_exact(&mut [0; PREFACE_BYTES]).await?;
    let mut header = [0; 9];
    while header[3] != HEADERS {
        connection.read_exact(&mut header).await?;
        let length = u16::from_be_bytes([header[1], header[2]]);
        connection.read_exact(&mut vec![0; length.into()]).await?;
    }

    connection.write_all(&[0, 0, 0, SETTINGS, 0, 0, 0, 0, 0]).await?;
    connection.write_all(&[0, 0, 8, GOAWAY, 0, 0, 0, 0, 0]).await?;
    connection
        .write_all(&[0, 0, 0, last_stream_id, 0, 0, 0, ENHANCE_YOUR_CALM])
        .await?;
    connection.shutdown().await?;

    // Closing a socket with unread data would reset the connection.
    connection.read_to_end(&mut Vec::new()).await.map(drop)
}

/// Calls a server that ends its first connection with [`go_away`], and responds on later ones.
async fn post_during_go_away(last_stream_id: u8) -> Result<Value, CallError> {
    let connections = Arc::new(AtomicUsize::new(0));
    let server = TestServer::start_custom(move |connection| {
        let is_first = connections.fetch_add(1, Ordering::SeqCst) == 0;
        async move {
            if is_first {
                return go_away(connection, last_stream_id).await;
            }

            let mut connection = h2::server::handshake(connection).await.unwrap();
            let mut open = Vec::new();
            while let Some(Ok((request, stream))) = connection.accept().await {
                open.push((request, respond(stream, true)));
            }
            Ok(())
        }
    })
    .await;

    post(&Client::from_kubeconfig(&kubeconfig(&server)).unwrap()).await
}

#[tokio::test]
async fn after_a_goaway_with_an_error_only_unprocessed_requests_are_sent_again() {
    assert_eq!(post_during_go_away(0).await.unwrap(), json!({}));

    let error = post_during_go_away(1).await.unwrap_err();
    assert_matches!(error, CallError::Transport(_));
}

#[test]
fn only_an_error_from_the_server_allows_sending_again() {
    let error = CallError::from_connection_error(&h2::Error::from(h2::Reason::REFUSED_STREAM), &http::Uri::default());
    assert_matches!(error, CallError::Transport(_));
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
