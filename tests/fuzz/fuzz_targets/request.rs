//! Fuzzes request line parsing. The authorization attributes must account for every path segment, the verb must match
//! the target, and re-encoding the request for a proxy must not change its meaning.
#![no_main]

use std::assert_matches;

use http::Request;
use kuorum_apiserver_http::request::head::RequestHead;
use kuorum_apiserver_http::request::info::RequestInfo;
use kuorum_apiserver_http::request::query::encode_path;
use kuorum_apiserver_http::request::target::Target;
use kuorum_fuzz::{Step, add_generated_seeds, add_recorded_seeds};
use kuorum_schema::Verb;
use kuorum_schema::request::{Attributes, User};
use kuorum_schema::selector::FieldSelector;
use libfuzzer_sys::fuzz_target;

const SEEDS: [&str; 5] = [
    "DELETE /api/v1/namespaces/a/pods//log",
    "GET /api/v1/watch/namespaces/a/pods/b/exec",
    "GET /api/v1/proxy/nodes/a/../b%2Fc/",
    "PUT /api/v1/namespaces/a/finalize",
    "GET /apis/apps/v1/deployments?watch=1&fieldSelector=metadata.name%3Da,x!=y&labelSelector=a+in+(b)",
];

fuzz_target!(init: seeds(), |input| run(input));

fn seeds() {
    add_recorded_seeds("request", |step: &Step| Some(step.text.strip_prefix("do: ")?.lines().next()?.into()));
    add_generated_seeds("request", SEEDS.map(Vec::from));
}

fn read(method: &str, uri: &str) -> Option<RequestHead> {
    let head = RequestHead::parse(Request::builder().method(method).uri(uri).body(()).ok()?.into_parts().0);
    (uri.starts_with('/') && !head.has_malformed_path()).then_some(head)
}

fn run(input: &[u8]) {
    let Some((method, uri)) = std::str::from_utf8(input).ok().and_then(|line| line.split_once(' ')) else {
        return;
    };
    let Some(head) = read(method, uri) else { return };
    let info = head.info();
    if let Some(again) = read(method, &(encode_path(info.path) + &head.query().encode())) {
        assert_eq!(again.info(), info);
    }

    let user = User::anonymous();
    let asked = info.attributes(&user);
    assert_eq!((asked.verb, asked.is_resource), (info.verb.as_str(), info.is_resource()));

    let name_in_path = match &info.target {
        Target::NonResource => return assert_eq!(asked.path, info.path),
        Target::Malformed { .. } => return,
        Target::Collection(selectors) => {
            assert!(!matches!(info.verb, Verb::Get | Verb::Delete) && asked.subresource.is_empty());
            if !asked.name.is_empty() {
                assert_matches!(info.verb, Verb::List | Verb::Watch);
                let selector = FieldSelector::parse(&selectors.fields).expect("the name came from this selector");
                let mut required = selector
                    .terms()
                    .iter()
                    .filter(|term| term.equal && term.field == "metadata.name");
                assert!(required.any(|term| term.value == asked.name));
            }
            ""
        }
        Target::Object(name) | Target::Subresource { name, .. } => {
            assert!(!matches!(info.verb, Verb::List | Verb::DeleteCollection));
            assert!(info.verb != Verb::Watch || asked.subresource.is_empty());
            assert_eq!(asked.name, name.as_str());
            asked.name
        }
    };

    let path = info.path.trim_matches('/');
    let needs_no_prefix =
        asked.namespace.is_empty() || (asked.resource == "namespaces" && name_in_path == asked.namespace);
    let with = |namespace: &str| path == rebuilt(info, &asked, namespace, name_in_path);
    assert!(with(&format!("namespaces/{}/", asked.namespace)) || (needs_no_prefix && with("")), "{info:?}");
}

/// Reconstructs the path from a request's authorization attributes.
fn rebuilt(info: &RequestInfo<'_>, asked: &Attributes<'_>, namespace: &str, name: &str) -> String {
    let Attributes { group, version, resource, subresource, .. } = asked;
    let api = if group.is_empty() {
        "api".to_owned()
    } else {
        format!("apis/{group}")
    };

    let verb = if info.legacy_watch || info.verb == Verb::Proxy {
        format!("{}/", asked.verb)
    } else {
        String::new()
    };
    let path = format!("{api}/{version}/{verb}{namespace}{resource}/{name}/{subresource}/{}", info.rest());
    path.trim_end_matches('/').to_owned()
}
