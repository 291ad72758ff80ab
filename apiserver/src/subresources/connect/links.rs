//! Rewrites the redirects and HTML links of a proxied server so that they go through the proxy.

use std::io::{Read, Write};
use std::sync::LazyLock;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http_body_util::{BodyExt, Limited};
use kuorum_apiserver_http::body::Body;
use kuorum_apiserver_http::response::Response;
use kuorum_apiserver_http::status::ApiError;
use kuorum_apiserver_state::backends::proxy;
use kuorum_schema::request::Cause;
use kuorum_schema::url::clean_path;
use regex::bytes::{Captures, Regex};

/// Pages are rewritten in memory, so their size is limited.
const PAGE_BYTES_MAX: usize = 16 << 20;

/// Attributes that hold a URL, and the tags in which they do.
const LINKS: [(&str, &[&str]); 15] = [
    ("action", &["form"]),
    ("background", &["body"]),
    ("cite", &["blockquote", "del", "ins", "q"]),
    ("classid", &["object"]),
    ("codebase", &["applet", "object"]),
    ("data", &["object"]),
    ("formaction", &["button", "input"]),
    ("href", &["a", "area", "base", "link"]),
    ("icon", &["command"]),
    ("longdesc", &["frame", "iframe", "img"]),
    ("manifest", &["html"]),
    ("poster", &["video"]),
    ("profile", &["head"]),
    ("src", &["audio", "embed", "frame", "iframe", "img", "input", "script", "source", "video"]),
    ("usemap", &["img", "input", "object"]),
];

/// Matches either a section without links, or a start tag: its name, its attributes and, for a script, its content.
static MARKUP: LazyLock<Regex> = LazyLock::new(|| {
    let attributes = r#"((?:[\s/](?:"[^"]*"|'[^']*'|[^'">])*)?)"#;
    let inert = r"<!--.*?(?:-->|\z)|<(?:style|textarea|title)\b.*?(?:</(?:style|textarea|title)|\z)";
    Regex::new(&format!(r"(?is-u){inert}|<(script){attributes}>(.*?(?:</script|\z))|<([a-z]+){attributes}>()"))
        .expect("a fixed pattern")
});
static ATTRIBUTE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?-u)([^\s/=]+)(?:\s*=\s*(?:"([^"]*)"|'([^']*)'|(\S*)))?"#).expect("a fixed pattern")
});

pub struct LinkRewriter {
    /// The path of the proxy, without a final slash.
    pub prefix: String,
    /// `host[:port]` of the proxied server.
    pub server: String,
    /// `host[:port]` of the front-end, as the client addressed it.
    pub front_end: String,
    pub client_accepts_gzip: bool,
}

impl LinkRewriter {
    pub async fn rewrite(self, mut response: Response) -> Result<Response, ApiError> {
        let headers = response.headers();
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let is_html = header(CONTENT_TYPE).split(';').next().map(str::trim) == Some("text/html");
        let encoding = header(CONTENT_ENCODING);
        let gzipped = encoding == "gzip";
        let readable = matches!(encoding, "" | "gzip");
        if let Some(location) = self.rewrite_url(header(LOCATION)) {
            proxy::set_header(response.headers_mut(), LOCATION, &location);
        }

        if !is_html || !readable || response.headers().contains_key(LOCATION) {
            return Ok(response);
        }

        let (mut parts, body) = response.into_parts();
        parts.headers.remove(CONTENT_LENGTH);
        if !self.client_accepts_gzip {
            parts.headers.remove(CONTENT_ENCODING);
        }

        let unreadable = |error: &dyn std::fmt::Display| {
            ApiError::failure(
                Cause::Unforeseen,
                StatusCode::BAD_GATEWAY,
                "",
                format!("the proxied page cannot be read: {error}"),
            )
        };
        let page = Limited::new(body, PAGE_BYTES_MAX)
            .collect()
            .await
            .map_err(|error| unreadable(&error))?
            .to_bytes();

        let rewritten = tokio::task::spawn_blocking(move || {
            if gzipped && !page.is_empty() {
                self.rewrite_gzipped_page(&page)
            } else {
                Ok(self.rewrite_page(&page))
            }
        });

        let rewritten = rewritten.await.map_err(ApiError::internal)?;
        let page = rewritten.map_err(|error| unreadable(&error))?;
        Ok(Response::from_parts(parts, Body::full(page)))
    }

    fn rewrite_gzipped_page(&self, compressed: &[u8]) -> std::io::Result<Vec<u8>> {
        let mut page = Vec::new();
        if GzDecoder::new(compressed).take(PAGE_BYTES_MAX as u64).read_to_end(&mut page)? == PAGE_BYTES_MAX {
            return Err(std::io::Error::other("length limit exceeded"));
        }
        if !self.client_accepts_gzip {
            return Ok(self.rewrite_page(&page));
        }

        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&self.rewrite_page(&page))?;
        encoder.finish()
    }

    fn rewrite_page(&self, page: &[u8]) -> Vec<u8> {
        MARKUP
            .replace_all(page, |captures: &Captures<'_>| {
                self.rewrite_tag(captures).unwrap_or_else(|| captures[0].to_vec())
            })
            .into_owned()
    }

    /// Rewrites a tag that can have links. Returns `None` for anything else.
    fn rewrite_tag(&self, captures: &Captures<'_>) -> Option<Vec<u8>> {
        let mut groups = captures.iter().skip(1).flatten().map(|group| group.as_bytes());
        let name = str::from_utf8(groups.next()?).ok()?.to_lowercase();
        let attributes = groups.next()?;
        let content = groups.next()?;
        let links: Vec<&str> = LINKS
            .iter()
            .filter(|(_, tags)| tags.contains(&name.as_str()))
            .map(|(link, _)| *link)
            .collect();
        if links.is_empty() {
            return None;
        }

        let mut tag = format!("<{name}");
        let mut end = 0;
        for attribute in ATTRIBUTE.captures_iter(attributes) {
            let key = str::from_utf8(&attribute[1]).ok()?.to_lowercase();
            let value =
                str::from_utf8(attribute.iter().skip(2).flatten().next().map_or(&[], |value| value.as_bytes())).ok()?;
            let rewritten = if links.contains(&key.as_str()) {
                self.rewrite_url(value)
            } else {
                None
            };
            tag += &format!(" {key}=\"{}\"", rewritten.as_deref().unwrap_or(value).replace('"', "&#34;"));
            end = attribute.get(0)?.end();
        }

        tag += if attributes[end..].ends_with(b"/") { "/>" } else { ">" };
        Some([tag.as_bytes(), content].concat())
    }

    /// Rewrites a URL. Returns `None` if it is relative or points to another host.
    fn rewrite_url(&self, url: &str) -> Option<String> {
        let mut origin = "";
        let mut local = url;
        if let Some(rest) = ["http://", "https://", "//"].iter().find_map(|scheme| url.strip_prefix(scheme)) {
            let host;
            (host, local) = rest.split_at(rest.find('/')?);
            if host == self.front_end {
                origin = url.strip_suffix(local)?;
            } else if host != self.server && Some(host) != self.server.strip_suffix(":80") {
                return None;
            }
        }

        let (path, query) = local.split_at(local.find(['?', '#']).unwrap_or(local.len()));
        if path.starts_with(&self.prefix) {
            return Some(format!("{origin}{local}"));
        }
        path.starts_with('/')
            .then(|| format!("{origin}{}{}{query}", self.prefix, clean_path(path)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_tags_are_rewritten_and_nothing_else() {
        let links = LinkRewriter {
            prefix: "/p".to_owned(),
            server: "pod:80".to_owned(),
            front_end: "front".to_owned(),
            client_accepts_gzip: false,
        };
        let page = |page: &str| String::from_utf8(links.rewrite_page(page.as_bytes())).unwrap();
        assert_eq!(page("<A HREF=/a/ title='>'>"), r#"<a href="/p/a/" title=">">"#);
        assert_eq!(page("<img src='http://pod/../i?x'/>"), r#"<img src="/p/i?x"/>"#);

        for same in [
            "<script>'<a href=/a>'</script>",
            "<!-- <a href=/a>",
            r#"<a href="//other/a">"#,
            "<a href='/a",
            "<a-b href=/a>",
        ] {
            assert_eq!(page(same), same);
        }
    }
}
