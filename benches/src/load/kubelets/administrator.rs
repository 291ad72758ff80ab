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

const NAME: &str = "mistake";
const PAUSE: Duration = Duration::from_secs(1);
/// The time for the handshake and both requests.
const DEADLINE: Duration = Duration::from_secs(2);

pub async fn run(mut rest: Rest, namespace: String) {
    let collection = format!("/api/v1/namespaces/{namespace}/configmaps");
    loop {
        // If this fails, the attempt shows why, or finds that the object is missing.
        let _ = create(&rest, &collection).await;
        sleep(PAUSE).await;
        rest = rest.new_process();
        let (began, statistics) = (Instant::now(), &rest.transport.statistics);
        let result = timeout(DEADLINE, get_and_delete(&rest, &collection)).await.context("timeout").flatten();
        statistics.record(Operation::Administer, began, result.as_ref().map(|()| 0));
        if result.is_err() {
            statistics.locked_out(began);
        }
    }
}

async fn create(rest: &Rest, collection: &str) -> Result<Bytes> {
    let object = protobuf::encode(&json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": NAME}}))?;
    rest.fetch(Method::POST, collection, object, DEADLINE).await
}

async fn get_and_delete(rest: &Rest, collection: &str) -> Result<()> {
    for method in [Method::GET, Method::DELETE] {
        match rest.fetch(method, &format!("{collection}/{NAME}"), Bytes::new(), Operation::Administer.timeout()).await {
            Err(error) if Failure::of(&error) != Failure::Status(404) => return Err(error),
            _ => {}
        }
    }
    Ok(())
}
