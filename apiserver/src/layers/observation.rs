//! Follows a request to its end, and then charges and logs it.
//!
//! This is outside of the stages, so that it sees the time of every poll, and also a request that its client gives up.

use std::sync::Arc;
use std::time::Instant;

use http::StatusCode;
use http_body::Body as _;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_state::context::ReceivedRequest;
use kuorum_diagnostics::Account;
use kuorum_schema::Verb;

use super::accounting;
use super::request_log::{self, Ending};

pub struct Observation {
    request: Arc<ReceivedRequest>,
    started: Instant,
    has_responded: bool,
}

impl Observation {
    pub fn begin(request: Arc<ReceivedRequest>) -> Self {
        Observation { request, started: Instant::now(), has_responded: false }
    }

    /// Charges the request and its body to its client's account, and returns that.
    pub fn respond(mut self, response: &mut Response) -> Arc<Account> {
        self.has_responded = true;
        let request = &self.request;
        let code = response.status();
        let account = accounting::charge(request, Some(code), self.started);
        request.connection.last_receiver.set(&account);

        let ending = Ending { started: self.started, code: Some(code), sending_since: None };
        if let Some(bytes) = response.body().size_hint().exact() {
            account.add_sent(bytes);
            request_log::log(request, ending);
            return account;
        }

        charge_parts(request, &account, response);
        if request.info().is_long_running() {
            // A watch would keep the request in memory for hours, and its duration says nothing.
            request_log::log(request, ending);
        } else {
            let request = request.clone();
            let ending = Ending { sending_since: Some(Instant::now()), ..ending };
            response.body_mut().on_complete(move |_| request_log::log(&request, ending));
        }
        account
    }
}

fn charge_parts(request: &ReceivedRequest, account: &Arc<Account>, response: &mut Response) {
    let is_watch = request.info().verb == Verb::Watch && response.status() < StatusCode::MULTIPLE_CHOICES;
    let watch = is_watch.then(|| account.open_watch(accounting::target(request)));
    let account = account.clone();
    let connection = request.connection.clone();
    response.body_mut().on_part(move |bytes| {
        let _open_until_the_body_is_dropped = &watch;
        account.add_sent(bytes as u64);
        connection.last_receiver.set(&account);
    });
}

impl Drop for Observation {
    fn drop(&mut self) {
        if !self.has_responded {
            accounting::charge(&self.request, None, self.started);
            request_log::log(&self.request, Ending { started: self.started, code: None, sending_since: None });
        }
    }
}
