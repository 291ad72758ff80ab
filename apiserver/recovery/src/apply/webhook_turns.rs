//! Sends one write at a time where an admission webhook may be called, as kubectl would. Concurrent calls could make a
//! small webhook time out, also for other clients.

use std::collections::HashSet;
use std::sync::Mutex;

use http::Method;
use kuorum_schema::Value;
use kuorum_schema::api::admissionregistration_v1::ValidatingWebhookConfiguration;

use crate::api::{Api, Response, try_list};
use crate::error::Result;
use crate::rules::WEBHOOKS;

const ANY: &str = "*";

pub(super) struct WebhookTurns<'a> {
    api: &'a dyn Api,
    /// The plurals that the webhooks' rules name.
    guarded: HashSet<String>,
    turn: Mutex<()>,
}

impl<'a> WebhookTurns<'a> {
    /// Reads the current webhooks. If they cannot be listed, any write may call one.
    pub fn new(api: &'a dyn Api) -> Self {
        let mut guarded = HashSet::new();
        for resource in WEBHOOKS {
            let listed = try_list(api, resource, |configuration| guarded.extend(plurals(configuration)));
            if !listed.is_ok_and(|code| code.is_success()) {
                guarded.insert(ANY.to_owned());
            }
        }
        WebhookTurns { api, guarded, turn: Mutex::new(()) }
    }

    fn needs_turn(&self, method: &Method, path: &str) -> bool {
        method != Method::GET && (self.guarded.contains(ANY) || self.guarded.contains(plural_of(path)))
    }
}

impl Api for WebhookTurns<'_> {
    fn call(&self, method: Method, path: &str, body: Option<&Value>) -> Result<Response> {
        let _turn = self.needs_turn(&method, path).then(|| self.turn.lock());
        self.api.call(method, path, body)
    }

    fn get_metadata(&self, path: &str) -> Result<Response> {
        self.api.get_metadata(path)
    }

    fn call_webhook(&self, url: &str, ca_bundle: &str, review: &Value) -> anyhow::Result<Value> {
        self.api.call_webhook(url, ca_bundle, review)
    }

    fn advance(&self) {
        self.api.advance();
    }
}

/// Returns the plurals in the rules of a configuration. Both kinds have these fields.
fn plurals(configuration: &Value) -> Vec<String> {
    let webhooks = ValidatingWebhookConfiguration::of(configuration).webhooks();
    let rules = webhooks.iter().flat_map(|webhook| webhook.rules().iter());
    let resources = rules.flat_map(|rule| rule.resources().iter());
    resources
        .map(|resource| resource.split_once('/').map_or(resource, |(plural, _)| plural).to_owned())
        .collect()
}

fn plural_of(path: &str) -> &str {
    let path = path.split_once('?').map_or(path, |(path, _)| path);
    let segments = Vec::from_iter(path.split('/'));
    let (["", "api", _, rest @ ..] | ["", "apis", _, _, rest @ ..]) = &segments[..] else {
        return "";
    };
    match *rest {
        ["namespaces", _, plural, ..] if plural != "status" => plural,
        [plural, ..] => plural,
        [] => "",
    }
}

#[cfg(test)]
mod tests {
    use http::StatusCode;
    use kuorum_schema::json;

    use super::*;

    /// Responds to every request with this code, and with one webhook for these resources.
    struct Webhooks(StatusCode, &'static [&'static str]);

    impl Api for Webhooks {
        fn call(&self, _: Method, _: &str, _: Option<&Value>) -> Result<Response> {
            let resources: Value = self.1.iter().copied().map(Value::from).collect();
            let body = json!({"items": [{"webhooks": [{"rules": [{"resources": resources}]}]}]});
            Ok(Response { code: self.0, body })
        }

        fn call_webhook(&self, url: &str, _: &str, _: &Value) -> anyhow::Result<Value> {
            anyhow::bail!("nothing listens at {url}")
        }
    }

    #[test]
    fn only_writes_that_a_webhook_may_see_take_turns() {
        let paths = [
            "/api/v1/namespaces?fieldManager=m",
            "/api/v1/namespaces/shop/status",
            "/api/v1/namespaces/shop/pods?fieldManager=m",
            "/apis/apps/v1/namespaces/shop/deployments/web/status",
        ];
        for (api, expected) in [
            (Webhooks(StatusCode::OK, &[]), [false; 4]),
            (Webhooks(StatusCode::OK, &["namespaces"]), [true, true, false, false]),
            (Webhooks(StatusCode::OK, &["pods", "deployments/status"]), [false, false, true, true]),
            (Webhooks(StatusCode::OK, &["*/*"]), [true; 4]),
            (Webhooks(StatusCode::FORBIDDEN, &[]), [true; 4]),
        ] {
            let turns = WebhookTurns::new(&api);
            assert_eq!(paths.map(|path| turns.needs_turn(&Method::POST, path)), expected, "{:?}", api.1);
            assert!(!turns.needs_turn(&Method::GET, paths[2]));
        }
    }
}
