//! Authentication stage: finds the user and the deadline of a request.

use std::sync::Arc;

use super::{Outcome, Stage, audit, deadline};
use crate::body::Payload;
use crate::call::{Received, Request};
use crate::status::ApiError;

pub struct Authentication<N>(pub N);

impl<N: Stage<Request>> Stage<Arc<Received>> for Authentication<N> {
    async fn run(&self, request: &Arc<Received>, payload: Payload) -> Outcome {
        match identify(request).await {
            Ok(request) => self.0.run(&request, payload).await,
            Err(error) => {
                Box::pin(audit::turned_away(request, &error)).await;
                Err(error)
            }
        }
    }
}

async fn identify(request: &Arc<Received>) -> Result<Request, ApiError> {
    let (app, info) = (&request.app, request.info());
    let deadline = deadline::deadline(info, request.query(), app.config.request_timeout)?;
    let caller = app.authenticator.user(&request.peer, &request.credentials, info.path).await?;
    if app.auditor.get().is_some() {
        caller.annotations.iter().for_each(|(key, value)| request.annotations.add(key.to_string(), value));
    }
    Ok(Request { received: request.clone(), user: caller.user.clone(), deadline })
}
