//! Makes the redirects and the HTML of a proxied server lead through the proxy again.

use std::io::{Read, Write};
use std::sync::LazyLock;

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use http::StatusCode;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, LOCATION};
use http_body_util::{BodyExt, Limited};
use regex::bytes::{Captures, Regex};

use crate::backends::proxy;
use crate::body::Body;
use crate::call::Response;
use crate::status::ApiError;

/// A page is rewritten in memory.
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

/// What has no links, or a start tag: name, attributes, and for a script the text that is no markup.
static MARKUP: LazyLock<Regex> = LazyLock::new(|| {
    let attributes = r#"((?:[\s/](?:"[^"]*"|'[^']*'|[^'">])*)?)"#;
    let inert = r"<!--.*?(?:-->|\z)|<(?:style|textarea|title)\b.*?(?:</(?:style|textarea|title)|\z)";
    Regex::new(&format!(r"(?is-u){inert}|<(script){attributes}>(.*?(?:</script|\z))|<([a-z]+){attributes}>()"))
        .expect("a fixed pattern")
});
static ATTRIBUTE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?-u)([^\s/=]+)(?:\s*=\s*(?:"([^"]*)"|'([^']*)'|(\S*)))?"#).expect("a fixed pattern")
});

pub struct Links {
    /// The path of the proxy, without a final slash.
    pub prefix: String,
    /// `host[:port]` of the proxied server.
    pub server: String,
    /// `host[:port]` of the front-end, as the client calls it.
    pub front_end: String,
    pub client_takes_gzip: bool,
}

impl Links {
    pub async fn rewrite(self, mut response: Response) -> Result<Response, ApiError> {
        let headers = response.headers();
        let header = |name| headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default();
        let (is_html, encoding) =
            (header(CONTENT_TYPE).split(';').next().map(str::trim) == Some("text/html"), header(CONTENT_ENCODING));
        let (gzipped, readable) = (encoding == "gzip", matches!(encoding, "" | "gzip"));
        if let Some(location) = self.url(header(LOCATION)) {
            proxy::set(response.headers_mut(), LOCATION, &location);
        }
        if !is_html || !readable || response.headers().contains_key(LOCATION) {
            return Ok(response);
        }
        let (mut parts, body) = response.into_parts();
        parts.headers.remove(CONTENT_LENGTH);
        if !self.client_takes_gzip {
            parts.headers.remove(CONTENT_ENCODING);
        }
        let unreadable = |why: &dyn std::fmt::Display| {
            ApiError::new(StatusCode::BAD_GATEWAY, "", format!("the proxied page cannot be read: {why}"))
        };
        let page = Limited::new(body, PAGE_BYTES_MAX).collect().await.map_err(|why| unreadable(&why))?.to_bytes();
        let rewritten = tokio::task::spawn_blocking(move || {
            if gzipped && !page.is_empty() { self.gzipped_page(&page) } else { Ok(self.page(&page)) }
        });
        Ok(Response::from_parts(
            parts,
            Body::full(rewritten.await.map_err(ApiError::internal)?.map_err(|why| unreadable(&why))?),
        ))
    }

    fn gzipped_page(&self, compressed: &[u8]) -> std::io::Result<Vec<u8>> {
        let mut page = Vec::new();
        if GzDecoder::new(compressed).take(PAGE_BYTES_MAX as u64).read_to_end(&mut page)? == PAGE_BYTES_MAX {
            return Err(std::io::Error::other("length limit exceeded"));
        }
        if !self.client_takes_gzip {
            return Ok(self.page(&page));
        }
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(&self.page(&page))?;
        encoder.finish()
    }

    fn page(&self, page: &[u8]) -> Vec<u8> {
        MARKUP
            .replace_all(page, |found: &Captures<'_>| self.tag(found).unwrap_or_else(|| found[0].to_vec()))
            .into_owned()
    }

    /// A tag that can have links, written anew; `None` for all else.
    fn tag(&self, found: &Captures<'_>) -> Option<Vec<u8>> {
        let mut groups = found.iter().skip(1).flatten().map(|group| group.as_bytes());
        let (name, attributes, behind) =
            (str::from_utf8(groups.next()?).ok()?.to_lowercase(), groups.next()?, groups.next()?);
        let links: Vec<&str> =
            LINKS.iter().filter(|(_, tags)| tags.contains(&name.as_str())).map(|(link, _)| *link).collect();
        links.first()?;
        let (mut tag, mut end) = (format!("<{name}"), 0);
        for attribute in ATTRIBUTE.captures_iter(attributes) {
            let key = str::from_utf8(&attribute[1]).ok()?.to_lowercase();
            let value =
                str::from_utf8(attribute.iter().skip(2).flatten().next().map_or(&[], |value| value.as_bytes())).ok()?;
            let rewritten = links.contains(&key.as_str()).then(|| self.url(value)).flatten();
            tag += &format!(" {key}=\"{}\"", rewritten.as_deref().unwrap_or(value).replace('"', "&#34;"));
            end = attribute.get(0)?.end();
        }
        tag += if attributes[end..].ends_with(b"/") { "/>" } else { ">" };
        Some([tag.as_bytes(), behind].concat())
    }

    /// `None`: the URL is relative, or leads to another host.
    fn url(&self, url: &str) -> Option<String> {
        let (mut origin, mut local) = ("", url);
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
        path.starts_with('/').then(|| format!("{origin}{}{}{query}", self.prefix, clean(path)))
    }
}

/// An absolute path without empty, `.` and `..` segments. A final slash stays.
pub fn clean(path: &str) -> String {
    let mut segments = Vec::new();
    for segment in path.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            _ => segments.push(segment),
        }
    }
    format!("/{}{}", segments.join("/"), if path.ends_with('/') && !segments.is_empty() { "/" } else { "" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_of_tags_are_rewritten_and_nothing_else() {
        let links = Links {
            prefix: "/p".to_owned(),
            server: "pod:80".to_owned(),
            front_end: "front".to_owned(),
            client_takes_gzip: false,
        };
        let page = |page: &str| String::from_utf8(links.page(page.as_bytes())).unwrap();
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
