//! Authorization stage: what the authorizers do not allow gets 403.

use super::{Outcome, Stage};
use crate::auth::permission;
use crate::body::Payload;
use crate::call::Request;

pub struct Authorization<N>(pub N);

impl<N: Stage<Request>> Stage<Request> for Authorization<N> {
    async fn run(&self, request: &Request, payload: Payload) -> Outcome {
        let permitted = permission::check(&request.app.authorization, &request.user, request.info()).await;
        permitted.inspect_err(|_| request.forbid_sniffing())?;
        self.0.run(request, payload).await
    }
}
