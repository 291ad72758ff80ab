//! Translates the WebSocket channels of exec and attach into SPDY streams, for kubelets without WebSocket support.

use std::collections::HashMap;
use std::time::Duration;

use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{FutureExt, SinkExt, StreamExt};
use http::{Method, StatusCode};
use hyper::upgrade::Upgraded;
use hyper_util::rt::TokioIo;
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::pipe::{self, Backlog, Throttle};
use kuorum_apiserver_state::backends::proxy;
use kuorum_apiserver_state::context::Request;
use kuorum_outbound::redirect_target;
use kuorum_schema::api::core_v1::PodExecOptions;
use kuorum_schema::api::meta_v1::{Status, StatusDetails};
use kuorum_schema::bug::OrReportBug;
use kuorum_schema::{Value, object};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::mpsc;
use tokio_tungstenite::tungstenite::Message;
use tokio_tungstenite::tungstenite::protocol::CloseFrame;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;

use super::spdy::{self, Frame};
use super::streams::MESSAGE_BYTES_MAX;
use crate::websocket::{self, Socket};

pub const PROTOCOL: &str = "v5.channel.k8s.io";
const OFFERED: [&str; 5] = [PROTOCOL, "v4.channel.k8s.io", "v3.channel.k8s.io", "v2.channel.k8s.io", "channel.k8s.io"];

/// Stream types, indexed by channel number.
const STREAM_TYPES: [&str; 5] = ["stdin", "stdout", "stderr", "error", "resize"];
const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// Signals that the client has closed the channel named in the next byte.
const HALF_CLOSE: u8 = 255;

/// Pings keep load balancers on the way to the kubelet from closing an idle shell.
const PING_INTERVAL: Duration = Duration::from_secs(5);
const STATUS_BYTES_MAX: usize = 1 << 20;

/// Responds with 101 before dialing the kubelet. Later failures are sent as a `Status` on the error channel.
pub fn open(request: &Request, url: String, options: &Value) -> Result<Response, ApiError> {
    let client_connection = proxy::client_upgrade(request)?;
    let parts = request.parts();
    if parts.method != Method::GET {
        return Ok(websocket::reject_handshake(StatusCode::METHOD_NOT_ALLOWED).map(|_| Body::full("bad method")));
    }
    let Ok(switching) = websocket::switching_protocols(&parts.headers, Some(PROTOCOL)) else {
        return Ok(websocket::reject_handshake(StatusCode::BAD_REQUEST)
            .map(|_| Body::full("missing or bad WebSocket Version")));
    };

    let options = PodExecOptions::of(options);
    let stdin = options.stdin();
    let stdout = options.stdout();
    let stderr = options.stderr();
    let tty = options.tty();
    let requested = [(ERROR, true), (STDIN, stdin), (STDOUT, stdout), (STDERR, stderr && !tty), (RESIZE, tty)];
    let channels = requested
        .into_iter()
        .filter_map(|(channel, requested)| requested.then_some(channel))
        .collect();

    let first_channel = if stdout {
        STDOUT
    } else if stderr {
        STDERR
    } else {
        ERROR
    };

    let session = TranslatedSession {
        request: request.clone(),
        url,
        channels,
        backlog: Backlog::default(),
    };

    Ok(switching.map(|_| {
        Body::session(async move {
            if let Ok(client_connection) = client_connection.await {
                session
                    .run(websocket::accept(client_connection, MESSAGE_BYTES_MAX).await, first_channel)
                    .await;
            }
        })
    }))
}

struct TranslatedSession {
    request: Request,
    url: String,
    /// The channels, in the order of their stream IDs 1, 3, 5 and so on.
    channels: Vec<u8>,
    backlog: Backlog,
}

type ToClient = SplitSink<Socket, Message>;

impl TranslatedSession {
    async fn run(&self, socket: Socket, first_channel: u8) {
        let (mut to_client, mut from_client) = socket.split();
        // An empty message tells the client that the session is open. If the client has left, the relay notices.
        let _ = to_client.send(Message::binary(vec![first_channel])).await;
        let drain = &self.request.app.drain;
        let result = drain.run_until_cancelled(self.relay(&mut to_client, &mut from_client)).await;
        let result = result.unwrap_or_else(|| Err("this front-end is shutting down".to_owned()));
        let status = match result.and_then(|raw_status| exit_status(&raw_status)) {
            Ok(status) => status,
            Err(error) => {
                let mut status = kuorum_schema::value::to_value(ApiError::internal(error).status()).or_report_bug();
                Status::of_mut(&mut status).kind_mut().remove();
                Status::of_mut(&mut status).api_version_mut().remove();
                status
            }
        };

        // The client may still be reading output, and only acknowledges the close once it has read it all.
        let closing = async {
            to_client.send(channel_message(ERROR, status.to_string().as_bytes())).await?;
            to_client
                .send(Message::Close(Some(CloseFrame { code: CloseCode::Normal, reason: "".into() })))
                .await?;
            pipe::wait_for_client(&mut from_client).await;
            Ok::<_, tokio_tungstenite::tungstenite::Error>(())
        };
        tokio::select! {
            _ = closing => {}
            () = drain.cancelled().then(|()| tokio::time::sleep(pipe::LINGER)) => {}
        }
    }

    /// Relays both directions. Returns the content of the kubelet's error stream.
    async fn relay(&self, to_client: &mut ToClient, from_client: &mut SplitStream<Socket>) -> Result<Vec<u8>, String> {
        let kubelet = tokio::time::timeout_at(self.request.deadline, Box::pin(self.connect()))
            .await
            .map_err(|_| "timed out connecting to the kubelet")??;
        let (from_kubelet, to_kubelet) = tokio::io::split(kubelet);
        let (control_sender, control_frames) = mpsc::channel(2 * STREAM_TYPES.len());
        tokio::select! {
            raw_status = self.forward_to_client(from_kubelet, to_client, control_sender) => raw_status,
            _ = self.forward_to_kubelet(from_client, to_kubelet, control_frames) => {
                Err("the client disconnected".to_owned())
            }
        }
    }

    async fn connect(&self) -> Result<TokioIo<Upgraded>, String> {
        let mut outgoing = proxy::new_request(Method::POST, &self.url).map_err(|error| error.to_string())?;
        spdy::set_upgrade_headers(&mut outgoing, &OFFERED);
        let response = proxy::send(&self.request, &self.request.app.node_clients.kubelet, outgoing).await;
        let mut response = response
            .map_err(|error| format!("error sending request: {}", error.format_with_request("Post", &self.url)))?;
        if let Some(target) = redirect_target(&response) {
            return Err(format!("error sending request: Post {target:?}: redirect not allowed"));
        }
        if response.status() != StatusCode::SWITCHING_PROTOCOLS {
            return Err(format!(
                "unable to upgrade connection: {}",
                proxy::read_error_body(&self.request, response.into_body()).await.trim()
            ));
        }

        let mut kubelet = proxy::upgraded(&mut response).await.map_err(|error| error.to_string())?;
        let opening: Vec<u8> = self
            .streams()
            .flat_map(|(stream, channel)| spdy::syn_stream(stream, STREAM_TYPES[usize::from(channel)]))
            .collect();
        pipe::write_chunk(&mut kubelet, &opening)
            .await
            .map_err(|error| error.to_string())?;
        Ok(kubelet)
    }

    fn streams(&self) -> impl Iterator<Item = (u32, u8)> {
        (1..).step_by(2).zip(self.channels.iter().copied())
    }

    /// Forwards the client's messages until it disconnects. `control_frames` delivers the kubelet's pings and SYN_REPLY
    /// frames.
    async fn forward_to_kubelet(
        &self,
        from_client: &mut SplitStream<Socket>,
        mut to_kubelet: impl AsyncWrite + Unpin,
        mut control_frames: mpsc::Receiver<Frame>,
    ) -> Option<()> {
        let mut throttle = Throttle::new(&self.request.app);
        let mut unaccepted = self.channels.len();
        let mut pings = tokio::time::interval_at(tokio::time::Instant::now() + PING_INTERVAL, PING_INTERVAL);
        pings.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

        let mut reply_due = None;
        loop {
            let frames = tokio::select! {
                // A kubelet drops data for a stream that it has not accepted yet.
                message = from_client.next(), if unaccepted == 0 => self.to_frames(message?.ok()?)?,
                Some(frame) = control_frames.recv() => {
                    match frame {
                        Frame::Ping(id) => reply_due = Some(id),
                        _ => unaccepted = unaccepted.saturating_sub(1),
                    }
                    continue;
                }
                // A kubelet that has closed would answer a ping with a reset, and discard its unsent output.
                () = self.backlog.drained(), if reply_due.is_some() => spdy::ping(reply_due.take()?),
                _ = pings.tick() => if self.backlog.is_drained() { spdy::ping(1) } else { continue },
            };
            throttle.acquire(frames.len()).await;

            // A command may end before its input does; its output and status still count.
            let _ = pipe::write_chunk(&mut to_kubelet, &frames).await;
        }
    }

    /// Converts a client message to SPDY frames. Returns `None` for a close message.
    fn to_frames(&self, message: Message) -> Option<Vec<u8>> {
        let stream = |requested: &u8| {
            self.streams()
                .find(|(_, channel)| channel == requested && matches!(*channel, STDIN | RESIZE))
                .map(|(stream, _)| stream)
        };
        let data = |stream, bytes: &[u8]| {
            bytes
                .chunks(spdy::DATA_BYTES_MAX)
                .map(|chunk| spdy::data(stream, chunk))
                .collect::<Vec<_>>()
                .concat()
        };

        let frames = match message {
            Message::Close(_) => return None,
            Message::Binary(_) | Message::Text(_) => match &message.into_data()[..] {
                [HALF_CLOSE, channel] => stream(channel).map(spdy::half_close),
                [RESIZE, size @ ..] if size.ends_with(b"}") => {
                    stream(&RESIZE).map(|stream| data(stream, &[size, b"\n"].concat()))
                }
                [channel, bytes @ ..] => stream(channel).map(|stream| data(stream, bytes)),
                [] => None,
            },
            _ => None,
        };
        Some(frames.unwrap_or_default())
    }

    /// Forwards the kubelet's output until it has closed its streams.
    async fn forward_to_client(
        &self,
        mut from_kubelet: impl AsyncRead + Unpin,
        to_client: &mut ToClient,
        control_sender: mpsc::Sender<Frame>,
    ) -> Result<Vec<u8>, String> {
        let mut open: HashMap<u32, u8> = self
            .streams()
            .filter(|(_, channel)| matches!(*channel, STDOUT | STDERR | ERROR))
            .collect();

        let mut status = Vec::new();
        let mut throttle = Throttle::new(&self.request.app);
        while !open.is_empty() {
            match spdy::read_frame(&mut from_kubelet).await {
                Ok(Frame::Data { stream, bytes, last }) => {
                    match open.get(&stream) {
                        _ if bytes.is_empty() => {}
                        Some(&ERROR) => status.extend(bytes.iter().take(STATUS_BYTES_MAX - status.len())),
                        Some(&channel) => {
                            let send = throttle
                                .acquire(bytes.len())
                                .then(|()| to_client.send(channel_message(channel, &bytes)));
                            self.backlog.during(send).await.map_err(|error| error.to_string())?;
                        }
                        None => {}
                    }

                    if last {
                        open.remove(&stream);
                    }
                }
                Ok(Frame::Reset { stream }) => drop(open.remove(&stream)),
                // Odd ping IDs are replies to our own pings.
                Ok(Frame::Ping(id)) if id % 2 == 1 => {}
                Ok(frame @ (Frame::Ping(_) | Frame::SynReply)) => drop(control_sender.try_send(frame)),
                Ok(Frame::Other) => {}
                Err(_) if status.is_empty() => return Err("the connection to the kubelet was lost".to_owned()),
                Err(_) => break,
            }
        }
        Ok(status)
    }
}

fn channel_message(channel: u8, bytes: &[u8]) -> Message {
    Message::binary([&[channel], bytes].concat())
}

/// Converts the kubelet's status into the `Status` for the client.
fn exit_status(raw_status: &[u8]) -> Result<Value, String> {
    let status: Value = serde_json::from_slice(raw_status).unwrap_or_default();
    if raw_status.is_empty() || Status::of(&status).status() == "Success" {
        return Ok(object!(Status { METADATA: {}, STATUS: "Success" }));
    }
    let causes = Status::of(&status).details().causes();
    let Some(cause) = causes.iter().find(|cause| cause.reason() == "ExitCode") else {
        return Err(status[Status::MESSAGE]
            .as_str()
            .map_or_else(|| String::from_utf8_lossy(raw_status).into_owned(), str::to_owned));
    };

    let code = cause.message();
    Ok(object!(Status {
        METADATA: {},
        STATUS: "Failure",
        REASON: "NonZeroExitCode",
        DETAILS: StatusDetails { CAUSES: [cause] },
        MESSAGE: format!("command terminated with non-zero exit code: command terminated with exit code {code}"),
    }))
}
