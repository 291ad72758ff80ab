//! The connection of one simulated process. Upstream: Go's `http.Transport`, as client-go configures it.
//!
//! Each request that finds no usable connection dials. The first connection serves all waiting requests, and the others
//! are closed after their handshakes. After a GOAWAY, open watches stay on the old connection.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::{Method, Response};
use hyper::body::Incoming;
use hyper::client::conn::http2;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::timeout;

use super::failure::Failure;
use super::machine::Machine;
use super::pacing::{WATCH_DIALS, WATCH_REQUESTS};
use super::phase::{Count, Role};
use super::statistics::Statistics;
use crate::load::client::{Client, tls_handshake};
use crate::load::kubeconfig::Target;
use crate::load::protobuf::MEDIA_TYPE;

const DIAL_TIMEOUT: Duration = Duration::from_secs(30);
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(10);
const UNPROCESSED_RETRIES_MAX: u32 = 7;

/// All nodes share the open files and ports of this process, so further dials wait, as for a full accept queue.
static NODE_DIALS: Semaphore = Semaphore::const_new(8192);

pub struct Transport {
    pub target: Target,
    pub role: Role,
    pub machine: Machine,
    pub statistics: Arc<Statistics>,
    connection: Mutex<Option<Client>>,
    connected: Notify,
}

impl Transport {
    pub fn new(target: Target, role: Role, machine: Machine, statistics: Arc<Statistics>) -> Arc<Self> {
        Arc::new(Transport {
            target,
            role,
            machine,
            statistics,
            connection: Mutex::default(),
            connected: Notify::new(),
        })
    }

    /// Returns the transport of another process of the same user.
    pub fn new_process(&self) -> Arc<Self> {
        self.new_process_on(self.machine)
    }

    pub fn new_process_on(&self, machine: Machine) -> Arc<Self> {
        Transport::new(self.target.clone(), self.role, machine, self.statistics.clone())
    }

    pub fn add(&self, count: Count, amount: u64) {
        self.statistics.add(self.role, count, amount);
    }

    pub async fn round_trip(self: &Arc<Self>, method: &Method, path: &str, body: &Bytes) -> Result<Response<Incoming>> {
        let content_type = if method == Method::PATCH {
            "application/strategic-merge-patch+json"
        } else {
            MEDIA_TYPE
        };
        self.add(Count::Requests, 1);

        let mut retries = 0..UNPROCESSED_RETRIES_MAX;
        let is_paced = self.is_node() && path.contains("watch=true");
        loop {
            if is_paced {
                self.connect(true).await?;
                WATCH_REQUESTS.wait().await;
            }

            match self
                .connect(is_paced)
                .await?
                .send(method.clone(), path, content_type, body.clone())
                .await
            {
                Err(error) if Failure::of(&error) == Failure::Unprocessed && retries.next().is_some() => {}
                result => return result,
            }
        }
    }

    pub async fn connection(self: &Arc<Self>) -> Result<Client> {
        self.connect(false).await
    }

    fn is_node(&self) -> bool {
        matches!(self.role, Role::Kubelet | Role::KubeProxy)
    }

    async fn connect(self: &Arc<Self>, is_paced: bool) -> Result<Client> {
        let connected = self.connected.notified();
        if let Some(connection) = self.usable_connection() {
            return Ok(connection);
        }

        // A dial outlives its request.
        let this = self.clone();
        let dial = tokio::spawn(async move {
            if is_paced {
                WATCH_DIALS.wait().await;
            }
            // Boxed, so that a waiting dial is small.
            Box::pin(this.dial()).await
        });

        tokio::select! {
            result = dial => result??,
            () = connected => {}
        }
        self.connection.lock().clone().context("no connection")
    }

    fn usable_connection(&self) -> Option<Client> {
        self.connection.lock().clone().filter(|connection| !connection.is_closed())
    }

    async fn dial(self: Arc<Self>) -> Result<()> {
        self.add(Count::Dials, 1);
        let connect = async {
            let permit = if self.is_node() { Some(NODE_DIALS.acquire().await?) } else { None };
            anyhow::Ok((permit, self.machine.connect(&self.target.authority).await?))
        };
        let (_permit, tcp) = timeout(DIAL_TIMEOUT, connect).await.context("dial")??;
        let tls = timeout(HANDSHAKE_TIMEOUT, tls_handshake(&self.target, tcp))
            .await
            .context("TLS handshake")??;

        self.add(Count::Handshakes, 1);
        if self.usable_connection().is_none() {
            // Boxed, because most dials of a storm do not get here.
            let connection = Box::pin(Client::over(&self.target, tls, http2_settings())).await?;
            *self.connection.lock() = Some(connection.with_header("accept", MEDIA_TYPE));
            self.connected.notify_waiters();
        }
        Ok(())
    }
}

/// Go's flow control windows, and client-go's health check.
fn http2_settings() -> http2::Builder<TokioExecutor> {
    let mut settings = http2::Builder::new(TokioExecutor::new());
    settings
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(1 << 30)
        .timer(TokioTimer::new())
        .keep_alive_interval(Duration::from_secs(30))
        .keep_alive_timeout(Duration::from_secs(15));
    settings
}
