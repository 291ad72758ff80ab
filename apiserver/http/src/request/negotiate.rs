//! Content negotiation for the `Accept` header.
//!
//! As in kube-apiserver there are two stages. The router accepts only `*/*` or a literal media type that it produces
//! ([`Accept::check_routable`]). Then the first clause that can be served with its parameters is chosen.

use http::HeaderMap;
use smallvec::SmallVec;

use crate::status::ApiError;

/// The serialization format of a response.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    #[default]
    Json,
    Yaml,
    Protobuf,
    Cbor,
}

impl Format {
    /// In order of preference for a wildcard.
    pub const ALL: [Format; 4] = [Format::Json, Format::Yaml, Format::Protobuf, Format::Cbor];

    pub fn content_type(self) -> &'static str {
        match self {
            Format::Json => "application/json",
            Format::Yaml => "application/yaml",
            Format::Protobuf => "application/vnd.kubernetes.protobuf",
            Format::Cbor => "application/cbor",
        }
    }

    /// The content type of a watch in this format. YAML does not support streaming.
    pub fn stream_type(self) -> Option<&'static str> {
        match self {
            Format::Json => Some("application/json;stream=watch"),
            Format::Yaml => None,
            Format::Protobuf => Some("application/vnd.kubernetes.protobuf;stream=watch"),
            Format::Cbor => Some("application/cbor-seq"),
        }
    }
}

/// The representation of an object or list, from the `as=` parameter.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum View {
    #[default]
    Object,
    Table,
    PartialObjectMetadata,
    PartialObjectMetadataList,
}

/// The result of content negotiation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Accept {
    pub format: Format,
    pub view: View,
    /// The version of `meta.k8s.io` for a view: `v1` or `v1beta1`.
    pub view_version: &'static str,
    /// Whether JSON is indented: with `?pretty`, or for browsers, curl and Wget.
    pub pretty: bool,
}

/// The views that an endpoint supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Views {
    /// Objects of a kind with metadata.
    All,
    /// Custom resources: like `All`, but full objects have no protobuf encoding.
    Custom,
    /// Reviews: everything but a Table.
    NoTable,
    /// Errors, group lists and similar: only the document itself.
    None,
    /// Only aggregated discovery.
    Discovery,
}

/// The formats and views that an endpoint supports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Offer {
    pub views: Views,
    /// Requires the `CBORServingAndStorage` feature gate.
    pub cbor: bool,
}

impl Offer {
    pub const DOCUMENT: Offer = Offer { views: Views::None, cbor: false };

    /// The supported media types of objects, in the order that error messages list them.
    pub fn media_types(self) -> impl Iterator<Item = &'static str> + Clone {
        self.formats().map(Format::content_type)
    }

    /// The supported media types of watches.
    pub fn stream_types(self) -> impl Iterator<Item = &'static str> + Clone {
        self.formats().filter_map(Format::stream_type)
    }

    fn formats(self) -> impl Iterator<Item = Format> + Clone {
        Format::ALL
            .into_iter()
            .filter(move |format| *format != Format::Cbor || self.cbor)
    }
}

impl Accept {
    /// The first stage: fails with 406 unless the header is absent, or contains `*/*` or a produced type.
    pub fn check_routable<'t>(
        headers: &HeaderMap,
        produces: impl Iterator<Item = &'t str> + Clone,
    ) -> Result<(), ApiError> {
        let header = accept_text(headers);
        if header.is_empty() {
            return Ok(());
        }

        let matches = header.split(',').any(|part| {
            let media = part.split(';').next().unwrap_or("").trim();
            media == "*/*" || produces.clone().any(|produced| produced == media)
        });
        if matches {
            return Ok(());
        }

        let text = format!("406: Not Acceptable\n\nAvailable representations: {}", join(produces));
        Err(ApiError::not_acceptable(text).with_details(Default::default()))
    }

    /// The second stage: picks the first clause that can be served. Upstream: `NegotiateOutputMediaType`.
    pub fn negotiate(headers: &HeaderMap, pretty: Option<&str>, offer: Offer) -> Result<Accept, ApiError> {
        let pretty = wants_pretty(headers, pretty);
        let header = accept_text(headers);
        if offer.views != Views::Discovery && matches!(header, "" | "application/json" | "*/*") {
            return Ok(Accept { pretty, ..Accept::default() });
        }

        match clauses(header).iter().find_map(|clause| clause.negotiate(offer)) {
            Some(accept) => Ok(Accept { pretty: accept.pretty || pretty, ..accept }),
            None => Err(not_acceptable_error(offer.media_types())),
        }
    }

    /// Returns the same view as compact JSON, if the client accepts that too.
    pub fn as_compact_json(&self, headers: &HeaderMap, offer: Offer) -> Option<Accept> {
        let json = Accept { format: Format::Json, pretty: false, ..*self };
        let is_offered = |clause: &Clause<'_>| clause.negotiate(offer) == Some(json);
        (self.format == Format::Json || clauses(accept_text(headers)).iter().any(is_offered)).then_some(json)
    }

    /// Returns the content type of a watch. Fails with 406 for a format that cannot stream.
    pub fn stream(&self, offer: Offer) -> Result<&'static str, ApiError> {
        match self.format {
            // `stream=watch` is accepted for JSON but not echoed.
            Format::Json => Ok(self.format.content_type()),
            _ => self
                .format
                .stream_type()
                .ok_or_else(|| not_acceptable_error(offer.stream_types())),
        }
    }

    /// Negotiates the format of an error response, falling back to indented JSON.
    pub fn for_errors(headers: &HeaderMap, pretty: Option<&str>, cbor: bool) -> Accept {
        let offer = Offer { cbor, ..Offer::DOCUMENT };
        Self::negotiate(headers, pretty, offer).unwrap_or(Accept { pretty: true, ..Accept::default() })
    }
}

/// Returns whether the client prefers only the metadata of objects, whatever the endpoint offers.
pub fn asks_for_metadata(headers: &HeaderMap) -> bool {
    let preferred = clauses(accept_text(headers)).first().map(|clause| clause.parameter("as"));
    matches!(preferred, Some("PartialObjectMetadata" | "PartialObjectMetadataList"))
}

/// The 406 for a client that accepts none of `types`.
pub fn not_acceptable_error(types: impl Iterator<Item = &'static str>) -> ApiError {
    ApiError::not_acceptable(format!("only the following media types are accepted: {}", join(types)))
}

/// Joins media types for an error message.
pub fn join<'t>(types: impl Iterator<Item = &'t str>) -> String {
    types.collect::<Vec<_>>().join(", ")
}

fn accept_text(headers: &HeaderMap) -> &str {
    headers
        .get(http::header::ACCEPT)
        .and_then(|v| v.to_str().ok())
        .unwrap_or("")
        .trim()
}

/// One clause of an `Accept` header.
pub struct Clause<'a> {
    kind: &'a str,
    subtype: &'a str,
    quality: f32,
    params: SmallVec<(&'a str, &'a str), 3>,
}

type Clauses<'a> = SmallVec<Clause<'a>, 4>;

/// The clauses of a header in the order in which they are tried.
pub fn clauses(header: &str) -> Clauses<'_> {
    let mut clauses: Clauses<'_> = header.split(',').filter_map(Clause::parse).collect();
    if clauses.len() > SORTED_BY_INSERTION_MAX {
        // Stable: equal qualities stay in the order of the header.
        clauses.sort_by(|a, b| b.quality.total_cmp(&a.quality));
        return clauses;
    }

    // This is not a strict ordering: a wildcard with higher quality and a literal type each sort before the other. The
    // result depends on the algorithm, so this uses Go's insertion sort.
    for end in 1..clauses.len() {
        let mut index = end;
        while index > 0 && clauses[index].sorts_before(&clauses[index - 1]) {
            clauses.swap(index, index - 1);
            index -= 1;
        }
    }
    clauses
}

/// Go uses insertion sort up to this length.
const SORTED_BY_INSERTION_MAX: usize = 12;

impl<'a> Clause<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (media, params) = text.split_once(';').unwrap_or((text, ""));
        let (kind, subtype) = media.split_once('/').unwrap_or((media, ""));
        let (kind, subtype) = match (kind.trim_matches(' '), subtype.trim_matches(' ')) {
            ("*", "") => ("*", "*"),
            (_, subtype) if subtype.is_empty() || subtype.contains('/') => return None,
            parts => parts,
        };
        let mut clause = Clause { kind, subtype, quality: 1.0, params: SmallVec::new() };

        for part in params.split(';') {
            let Some((key, value)) = part.split_once('=') else { continue };
            if value.is_empty() || value.contains('=') {
                continue;
            }

            match key.trim_matches(' ') {
                "q" => clause.quality = value.parse().unwrap_or(0.0),
                key => clause.params.push((key, value.trim_matches(' '))),
            }
        }
        Some(clause)
    }

    fn sorts_before(&self, other: &Self) -> bool {
        self.quality > other.quality
            || self.kind != "*" && other.kind == "*"
            || self.subtype != "*" && other.subtype == "*"
    }

    /// Whether the clause, which may contain wildcards, matches a media type.
    pub fn matches_media_type(&self, media_type: &str) -> bool {
        let (kind, subtype) = media_type.split_once('/').unwrap_or((media_type, ""));
        (self.kind == kind || self.kind == "*") && (self.subtype == subtype || self.subtype == "*")
    }

    /// Returns the value of a parameter, or an empty string.
    pub fn parameter(&self, key: &str) -> &'a str {
        self.params
            .iter()
            .rfind(|(name, _)| *name == key)
            .map_or("", |(_, value)| *value)
    }

    /// Returns the representation that this clause requests, if the endpoint supports it.
    fn negotiate(&self, offer: Offer) -> Option<Accept> {
        // `*/*` matches every type, but `*/json` matches none.
        let is_requested = |format: &Format| {
            self.matches_media_type(format.content_type()) && (self.kind != "*" || self.subtype == "*")
        };
        offer
            .formats()
            .filter(is_requested)
            .find_map(|format| self.negotiate_format(format, offer.views))
    }

    fn negotiate_format(&self, format: Format, views: Views) -> Option<Accept> {
        let mut accept = Accept { format, ..Accept::default() };
        let mut group = "";
        let mut version = "";
        let mut kind = "";

        for (key, value) in &self.params {
            match *key {
                "as" => kind = value,
                "g" => group = value,
                "v" => version = value,
                "pretty" => accept.pretty = *value == "1",
                "stream" if *value != "watch" || format.stream_type().is_none() => return None,
                // `sv` is the version of the server's API group, which only endpoints for objects have.
                "sv" if *value != "v1" || matches!(views, Views::None | Views::Discovery) => return None,
                _ => {}
            }
        }

        let plain = kind.is_empty() && group.is_empty() && version.is_empty();
        match (views, plain) {
            (Views::Discovery, _) => {
                let is_requested = (group, version, kind) == ("apidiscovery.k8s.io", "v2", "APIGroupDiscoveryList");
                return is_requested.then_some(accept);
            }
            (Views::Custom, true) if format == Format::Protobuf => return None,
            (_, true) => return Some(accept),
            (Views::None, false) => return None,
            (Views::All | Views::Custom | Views::NoTable, false) => {}
        }

        let has_table = matches!(views, Views::All | Views::Custom) && matches!(format, Format::Json | Format::Yaml);
        accept.view = match kind {
            "Table" if has_table => View::Table,
            "PartialObjectMetadata" => View::PartialObjectMetadata,
            "PartialObjectMetadataList" => View::PartialObjectMetadataList,
            _ => return None,
        };
        accept.view_version = match (group, version) {
            ("meta.k8s.io", "v1") => "v1",
            ("meta.k8s.io", "v1beta1") => "v1beta1",
            _ => return None,
        };
        Some(accept)
    }
}

/// Whether to indent JSON: `?pretty` decides, otherwise the user agent. Upstream: `isPrettyPrint`.
pub fn wants_pretty(headers: &HeaderMap, parameter: Option<&str>) -> bool {
    if let Some(value) = parameter.filter(|v| !v.is_empty()) {
        // These are the values that Go's `strconv.ParseBool` reads as true.
        return matches!(value, "1" | "t" | "T" | "true" | "TRUE" | "True");
    }
    let agent = headers.get(http::header::USER_AGENT).map(|v| v.as_bytes()).unwrap_or(b"");
    agent.starts_with(b"curl") || agent.starts_with(b"Wget") || agent.starts_with(b"Mozilla/5.0")
}

#[cfg(test)]
mod tests {
    use super::*;

    const OBJECTS: Offer = Offer { views: Views::All, cbor: false };

    fn headers(accept: &str) -> HeaderMap {
        let mut h = HeaderMap::new();
        h.insert(http::header::ACCEPT, accept.parse().unwrap());
        h
    }

    fn negotiate_view(accept: &str, offer: Offer) -> Option<(Format, View)> {
        Accept::negotiate(&headers(accept), None, offer)
            .ok()
            .map(|a| (a.format, a.view))
    }

    #[test]
    fn the_first_clause_that_can_be_served_wins() {
        let table: &[(&str, Option<(Format, View)>)] = &[
            ("application/json;q=0.2, application/yaml;q=0.9", Some((Format::Yaml, View::Object))),
            ("application/xml, application/json", Some((Format::Json, View::Object))),
            ("application/json;as=Table;v=v1;g=meta.k8s.io,application/json", Some((Format::Json, View::Table))),
            ("application/json;as=Table;v=v2;g=meta.k8s.io,application/json", Some((Format::Json, View::Object))),
            ("application/json;as=Table", None),
            ("application/json;q=0", Some((Format::Json, View::Object))),
            ("application/yaml;q=nonsense, application/json;q=0.1", Some((Format::Json, View::Object))),
            ("application/vnd.kubernetes.protobuf,application/json", Some((Format::Protobuf, View::Object))),
            ("application/vnd.kubernetes.protobuf;as=Table;v=v1;g=meta.k8s.io", None),
            ("application/*;as=Table;v=v1;g=meta.k8s.io", Some((Format::Json, View::Table))),
            ("*/*;q=0.9, application/yaml;q=0.1", Some((Format::Yaml, View::Object))),
            ("application/yaml;q=0.1, */*;q=0.9", Some((Format::Json, View::Object))),
            ("application/json;stream=watch", Some((Format::Json, View::Object))),
            ("application/json;stream=other", None),
            ("application/yaml;stream=watch", None),
            ("application/json;sv=v1", Some((Format::Json, View::Object))),
            ("application/json;sv=v2", None),
            ("application/cbor", None),
            ("*/json", None),
            ("*", Some((Format::Json, View::Object))),
        ];

        for (header, want) in table {
            assert_eq!(negotiate_view(header, OBJECTS), *want, "{header}");
        }
    }

    #[test]
    fn cbor_is_offered_when_its_gate_is_enabled() {
        let offer = Offer { cbor: true, ..OBJECTS };
        assert_eq!(negotiate_view("application/cbor", offer), Some((Format::Cbor, View::Object)));
        assert_eq!(negotiate_view("application/cbor;as=Table;v=v1;g=meta.k8s.io", offer), None);
        let message = Accept::negotiate(&headers("text/html"), None, offer).unwrap_err().to_string();
        assert!(message.ends_with("application/vnd.kubernetes.protobuf, application/cbor"), "{message}");
    }

    #[test]
    fn aggregated_discovery_requires_v2() {
        let offer = Offer { views: Views::Discovery, cbor: false };
        let v2 = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList";
        let old = v2.replace("v=v2", "v=v2beta1");
        assert_eq!(negotiate_view(v2, offer), Some((Format::Json, View::Object)));
        assert_eq!(negotiate_view(&format!("{old},{v2},application/json"), offer), Some((Format::Json, View::Object)));
        assert_eq!(negotiate_view(&v2.replace("json", "vnd.kubernetes.protobuf"), offer).unwrap().0, Format::Protobuf);
        assert_eq!(negotiate_view(&old, offer), None);
        assert_eq!(negotiate_view("application/json", offer), None);
        let error = Accept::negotiate(&HeaderMap::new(), None, offer).unwrap_err();
        assert_eq!(error.code(), http::StatusCode::NOT_ACCEPTABLE);
    }

    #[test]
    fn error_negotiation_never_fails() {
        let metadata = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadata;v=v1;g=meta.k8s.io";
        let accept = Accept::for_errors(&headers(metadata), None, false);
        assert_eq!((accept.format, accept.pretty), (Format::Json, true));
        let both = format!("{metadata},application/vnd.kubernetes.protobuf");
        assert_eq!(Accept::for_errors(&headers(&both), None, false).format, Format::Protobuf);
    }

    #[test]
    fn router_requires_a_literal_media_type() {
        for (header, ok) in
            [("application/*", false), ("text/html, */*;q=0.1", true), (";", false), ("nonsense", false)]
        {
            assert_eq!(Accept::check_routable(&headers(header), OBJECTS.media_types()).is_ok(), ok, "{header}");
        }
    }
}
