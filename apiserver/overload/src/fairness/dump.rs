//! `/debug/api_priority_and_fairness/*`: tables of levels, queues and requests.

use kuorum_apiserver_http::request::info::request_info;
use kuorum_apiserver_http::request::query::{Query, unescape_path};
use kuorum_fairness::Nanos;
use kuorum_fairness::dump::{self, Describe, RequestDetails};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use super::{Clock, Fairness, RequestDetail};

impl Fairness {
    /// Renders the named table, if it exists.
    pub fn dump(&self, table: &str, query: &Query<'_>) -> Option<String> {
        Some(match table {
            "dump_priority_levels" => dump::priority_levels(&self.engine),
            "dump_queues" => dump::queues(&self.engine),
            "dump_requests" => {
                let details = !query.text("includeRequestDetails").is_empty();
                dump::requests(&self.engine, details, &|time| self.clock.format_time(time))
            }
            _ => return None,
        })
    }
}

impl Clock {
    /// Formats a time like Go's `RFC3339Nano`.
    fn format_time(&self, time: Nanos) -> String {
        let at = OffsetDateTime::from(self.started_at) + std::time::Duration::from_nanos(time);
        at.format(&Rfc3339).unwrap_or_default()
    }
}

impl Describe for RequestDetail {
    fn describe(&self) -> RequestDetails {
        let path = unescape_path(self.uri.path()).unwrap_or_default();
        let query = Query::parse(self.uri.query().unwrap_or(""));
        let info = request_info(&self.method, &path, &query);
        let attributes = info.attributes(&self.user);
        let api_version = match (attributes.group, attributes.version) {
            ("", version) => version.to_owned(),
            (group, version) => format!("{group}/{version}"),
        };

        RequestDetails {
            user: self.user.name.clone(),
            verb: info.verb.to_string(),
            path: path.to_string(),
            namespace: info.namespace.to_owned(),
            name: info.name().to_owned(),
            api_version,
            resource: info.resource.to_owned(),
            subresource: info.subresource().to_owned(),
        }
    }
}
