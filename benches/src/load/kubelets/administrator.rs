//! An administrator who keeps reading and deleting a ConfigMap, each time on a new connection, as kubectl does.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use serde_json::json;
use tokio::time::{sleep, timeout};

use super::failure::Failure;
use super::phase::Operation;
use super::rest::Rest;
use crate::load::protobuf;

/// A name of every API server, which gives the handshakes a flow of their own.
pub const SERVER_NAME: &str = "kubernetes";
const PAUSE: Duration = Duration::from_secs(1);
/// The time for the handshake and both requests.
const DEADLINE: Duration = Duration::from_secs(2);

pub async fn run(mut rest: Rest, namespace: String, operation: Operation) {
    let name = format!("mistake-{}", operation as u8);
    let collection = format!("/api/v1/namespaces/{namespace}/configmaps");
    loop {
        // If this fails, the attempt shows why, or finds that the object is missing.
        let _ = create(&rest, &collection, &name).await;
        sleep(PAUSE).await;
        rest = rest.new_process();

        let began = Instant::now();
        let statistics = &rest.transport.statistics;
        let result = timeout(DEADLINE, get_and_delete(&rest, &collection, &name))
            .await
            .context("timeout")
            .flatten();
        statistics.record(operation, began, result.as_ref().map(|()| 0));
        if result.is_err() && operation == Operation::Administer {
            statistics.locked_out(began);
        }
    }
}

async fn create(rest: &Rest, collection: &str, name: &str) -> Result<Bytes> {
    let object = protobuf::encode(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}}))?;
    rest.fetch(Method::POST, collection, object, DEADLINE).await
}

async fn get_and_delete(rest: &Rest, collection: &str, name: &str) -> Result<()> {
    for method in [Method::GET, Method::DELETE] {
        match rest
            .fetch(method, &format!("{collection}/{name}"), Bytes::new(), Operation::Administer.timeout())
            .await
        {
            Err(error) if Failure::of(&error) != Failure::Status(404) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
