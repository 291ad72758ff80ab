//! Sends requests whose failure only means that a workload learns less.

use std::ops::Range;
use std::sync::Arc;

use http::Method;
use rand::RngExt;
use rand::rngs::StdRng;
use serde_json::Value;

use crate::torture::api::{Api, BufferedResponse, SendOutcome};
use crate::torture::recorder::Recorder;

pub struct Client {
    pub api: Api,
    pub recorder: Arc<Recorder>,
}

impl Client {
    /// Returns the numbers of the front-ends among the servers.
    pub fn front_ends(&self) -> Range<usize> {
        1..self.api.server_count()
    }

    pub fn any_front_end(&self, rng: &mut StdRng) -> usize {
        rng.random_range(self.front_ends())
    }

    /// Sends a request once, without a body if that is null. No fault makes a request invalid, so that is a violation:
    /// the workload would otherwise pass without checking anything.
    pub async fn send(&self, server: usize, method: Method, path: &str, body: &Value) -> Option<BufferedResponse> {
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let SendOutcome::Response(response) = self.api.send(server, method.clone(), path, body).await else {
            return None;
        };

        if matches!(response.code, 400 | 415 | 422) {
            let message = response.status().message;
            self.recorder.report_violation(format!("{method} {path} is invalid: {message}"));
        }
        Some(response)
    }

    /// Like [`Client::send`], but returns only a response of success.
    pub async fn succeed(&self, server: usize, method: Method, path: &str, body: &Value) -> Option<BufferedResponse> {
        self.send(server, method, path, body)
            .await
            .filter(|response| response.code < 300)
    }

    /// Returns whether the object exists now, whoever has created it.
    pub async fn ensure(&self, server: usize, path: &str, object: &Value) -> bool {
        let response = self.send(server, Method::POST, path, object).await;
        response.is_some_and(|response| matches!(response.code, 201 | 409))
    }
}
