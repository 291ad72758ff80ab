//! `/statusz` and `/flagz`: text for people, or an object for clients that name its kind in `Accept`.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderValue, StatusCode};
use kuorum_apiserver_http::request::negotiate::{self, Accept, Format};
use kuorum_apiserver_http::response::{HandlerResponse, Response, respond};
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::app::App;
use kuorum_apiserver_state::clock::{unix_now, unix_seconds};
use kuorum_apiserver_state::context::Request;
use kuorum_apiserver_state::response::api_response::unknown_path;
use kuorum_discovery::{encode, git_version};
use kuorum_schema::features::Gate;
use kuorum_schema::time::Timestamp;
use kuorum_schema::{Value, json};
use regex::Regex;

const COMPONENT: &str = "apiserver";
const GROUP: &str = "config.k8s.io";
const VERSION: &str = "v1beta1";
const DEPRECATED_VERSION: &str = "v1alpha1";
const TEXT: &str = "text/plain";

struct Page {
    path: &'static str,
    kind: &'static str,
    gate: Gate,
}

const STATUSZ: Page = Page {
    path: "/statusz",
    kind: "Statusz",
    gate: Gate::ComponentStatusz,
};
const FLAGZ: Page = Page { path: "/flagz", kind: "Flagz", gate: Gate::ComponentFlagz };

/// Returns the pages that are served, for the index at `/`.
pub fn paths(app: &App) -> impl Iterator<Item = String> {
    let features = app.features();
    [FLAGZ, STATUSZ]
        .into_iter()
        .filter(move |page| features.enabled(page.gate))
        .map(|page| page.path.to_owned())
}

/// `/statusz`: the versions, the uptime, and the paths that help with debugging.
pub async fn statusz(request: Request) -> Result<HandlerResponse, ApiError> {
    let features = request.app.features();
    let started = unix_seconds(request.app.config.observability.process.started);
    let start_time = Timestamp { seconds: started, nanos: 0 }.to_rfc3339();
    let uptime = (unix_now() - started).max(0);
    let release = features.release().to_string();
    let version = git_version(features.release());
    let version = version.trim_start_matches('v');
    let mut paths = vec!["/healthz", "/livez", "/metrics", "/readyz", STATUSZ.path, "/ui/", "/version"];
    if features.enabled(FLAGZ.gate) {
        paths.insert(0, FLAGZ.path);
    }

    let text = format!(
        "\nStarted: {start_time}\nUp: {} hr {:02} min {:02} sec\nGo version: rust\nBinary version: {version}\n\
         Emulation version: {release}\nPaths: {}\n",
        uptime / 3600,
        uptime / 60 % 60,
        uptime % 60,
        paths.join(" "),
    );

    let fields = json!({
        "startTime": start_time, "uptimeSeconds": uptime, "goVersion": "rust", "binaryVersion": version,
        "emulationVersion": release, "paths": paths,
    });
    STATUSZ.respond(&request, &text, fields).map(HandlerResponse)
}

/// `/flagz`: the value of every flag, from whichever source it was set.
pub async fn flagz(request: Request) -> Result<HandlerResponse, ApiError> {
    let flags = request.app.config.observability.process.flags.iter();
    let flags: BTreeMap<&str, String> = flags.map(|(name, value)| (name.as_str(), masked(value))).collect();
    let text: String = flags.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let mut fields = json!({});
    for (name, value) in flags {
        fields["flags"][name] = value.into();
    }
    FLAGZ.respond(&request, &text, fields).map(HandlerResponse)
}

/// Hides the user information and the query of each URL in a flag's value. All other secrets are in files, of which a
/// flag has only the path.
fn masked(value: &str) -> String {
    const PATTERN: &str = concat!(
        r"(?<scheme>://)(?:[^/]|/[^/])*(?<host>@)",
        // `--storage-servers` takes addresses without a scheme.
        r"|(?<comma>^|,)[^/,:]*:[^/]*(?<bare_host>@)",
        // A comma may be part of the query, so the URLs after it are hidden too.
        r"|(?<query>\?).+",
    );
    static SECRETS: LazyLock<Regex> = LazyLock::new(|| Regex::new(PATTERN).expect("the pattern is valid"));

    SECRETS
        .replace_all(value, "${scheme}${comma}${query}CLASSIFIED${host}${bare_host}")
        .into_owned()
}

/// What a client asks for.
enum Representation {
    Text,
    Object { format: Format, version: &'static str },
}

impl Page {
    /// Responds with `text` under a heading, or with an object that has `fields`.
    fn respond(&self, request: &Request, text: &str, mut fields: Value) -> Result<Response, ApiError> {
        if !request.app.features().enabled(self.gate) {
            return unknown_path(request.app.features());
        }

        let name = self.path.trim_start_matches('/');
        let Representation::Object { format, version } = self.negotiate(request)? else {
            let page = format!(
                "\n{COMPONENT} {name}\nWarning: This endpoint is not meant to be machine parseable, has no formatting \
                 compatibility guarantees and is for debugging purposes only.\n{text}"
            );
            return Ok(respond::text(StatusCode::OK, page));
        };

        if version == DEPRECATED_VERSION {
            let warning = format!("This version of the {name} endpoint is deprecated. Please use a newer version.");
            request.warnings.add(warning);
        }

        fields["kind"] = self.kind.into();
        fields["apiVersion"] = format!("{GROUP}/{version}").into();
        fields["metadata"] = json!({"name": COMPONENT});

        let pretty = negotiate::wants_pretty(&request.parts().headers, request.query().get("pretty"));
        let accept = Accept { format, pretty, ..Accept::default() };
        let mut response = respond::json(StatusCode::OK, encode(&fields).to_vec(), &accept);
        let content_type = format!("{};g={GROUP};v={version};as={}", format.content_type(), self.kind);
        if let Ok(content_type) = HeaderValue::try_from(content_type) {
            response.headers_mut().insert(CONTENT_TYPE, content_type);
        }
        Ok(response)
    }

    /// Picks the first clause of `Accept` that can be served. An object must be asked for by group, version and kind.
    fn negotiate(&self, request: &Request) -> Result<Representation, ApiError> {
        let header = request
            .parts()
            .headers
            .get(ACCEPT)
            .and_then(|value| value.to_str().ok())
            .unwrap_or_default();
        if header.trim().is_empty() {
            return Ok(Representation::Text);
        }

        let mut formats = vec![Format::Json, Format::Yaml];
        if request.app.features().enabled(Gate::CBORServingAndStorage) {
            formats.push(Format::Cbor);
        }

        let chosen = negotiate::clauses(header).iter().find_map(|clause| {
            match ["g", "v", "as"].map(|key| clause.parameter(key)) {
                ["", "", ""] => clause.matches_media_type(TEXT).then_some(Representation::Text),
                [GROUP, version, kind] if kind == self.kind => Some(Representation::Object {
                    format: formats
                        .iter()
                        .copied()
                        .find(|format| clause.matches_media_type(format.content_type()))?,
                    version: [VERSION, DEPRECATED_VERSION].into_iter().find(|served| *served == version)?,
                }),
                _ => None,
            }
        });

        chosen.ok_or_else(|| {
            let mut types: Vec<_> = formats.iter().map(|format| format.content_type()).collect();
            types.insert(2, TEXT);
            negotiate::not_acceptable_error(types.into_iter())
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_in_urls_are_masked() {
        for (value, shown) in [
            ("https://a:1,https://u:p@b:2,https://t@c", "https://a:1,https://CLASSIFIED@b:2,https://CLASSIFIED@c"),
            ("https://u:p,@/q@b/keys", "https://CLASSIFIED@b/keys"),
            ("https://b,https://a/keys?scope=a,b&token=t", "https://b,https://a/keys?CLASSIFIED"),
            ("u:p@a:1", "CLASSIFIED@a:1"),
        ] {
            assert_eq!(masked(value), shown);
        }

        for value in ["", "/etc/kubernetes/pki/sa.key", "@signer", "email=a@example.com", "https://a:1,https://b:2"] {
            assert_eq!(masked(value), value);
        }
    }
}
