//! Selects the proxy for a destination: that of a kubeconfig, or those of the environment.

use std::sync::{Arc, LazyLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use http::{HeaderValue, Uri};
use kuorum_go_syntax::{NoProxy, ProxyVariables, percent_decode};

/// An unusable proxy URL. The messages omit the URL, which may contain a password.
#[derive(Debug, thiserror::Error)]
pub enum ProxyError {
    #[error("invalid URL")]
    Malformed,
    #[error("unsupported scheme {0:?}, must be http, https, or socks5")]
    Scheme(String),
}

/// A proxy server.
#[derive(Clone)]
pub struct Proxy {
    /// The scheme, host and port.
    pub uri: Uri,
    /// The user and the password.
    pub credentials: Option<(String, String)>,
}

impl Proxy {
    fn parse(url: &str) -> Result<Self, ProxyError> {
        let (scheme, rest) = url.split_once("://").unwrap_or(("", url));
        let scheme = scheme.to_lowercase();
        if !matches!(scheme.as_str(), "http" | "https" | "socks5" | "socks5h") {
            return Err(ProxyError::Scheme(scheme));
        }

        let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
        let (user_info, host) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = user_info.split_once(':').unwrap_or((user_info, ""));
        let decode = |text: &str| String::from_utf8(percent_decode(text)?).ok();
        let credentials = decode(user).zip(decode(password)).ok_or(ProxyError::Malformed)?;
        let mut uri: Uri = format!("{scheme}://{host}").parse().map_err(|_| ProxyError::Malformed)?;
        if scheme.starts_with("socks") && uri.port().is_none() {
            uri = format!("{scheme}://{host}:1080").parse().map_err(|_| ProxyError::Malformed)?;
        }

        Ok(Proxy {
            uri,
            credentials: (!user_info.is_empty()).then_some(credentials),
        })
    }

    pub fn is_socks(&self) -> bool {
        self.uri.scheme_str().is_some_and(|scheme| scheme.starts_with("socks"))
    }

    /// Returns the `Proxy-Authorization` header for an HTTP proxy.
    pub fn authorization(&self) -> Option<HeaderValue> {
        if self.is_socks() {
            return None;
        }

        let (user, password) = self.credentials.as_ref()?;
        let encoded = BASE64_STANDARD.encode(format!("{user}:{password}"));
        let mut value = HeaderValue::try_from(format!("Basic {encoded}")).ok()?;
        value.set_sensitive(true);
        Some(value)
    }
}

/// The proxies of a client.
#[derive(Clone)]
pub struct Proxies(Arc<ByScheme>);

#[derive(Default)]
struct ByScheme {
    http: Option<Proxy>,
    https: Option<Proxy>,
    /// Only the proxies of the environment have exceptions.
    no_proxy: Option<NoProxy>,
}

impl Proxies {
    /// Reads `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`, once per process.
    pub fn from_env() -> Self {
        static PROXIES: LazyLock<Proxies> =
            LazyLock::new(|| Proxies::from_variables(ProxyVariables::read(|name| std::env::var(name).ok())));
        PROXIES.clone()
    }

    fn from_variables(ProxyVariables { http, https, no_proxy }: ProxyVariables) -> Self {
        let [http, https] = [("HTTP_PROXY", http), ("HTTPS_PROXY", https)].map(|(variable, url)| {
            Proxy::parse(&url?)
                .inspect_err(|error| tracing::error!(variable, %error, "proxy is not used"))
                .ok()
        });
        Proxies(Arc::new(ByScheme { http, https, no_proxy: Some(no_proxy) }))
    }

    pub fn none() -> Self {
        Proxies(Arc::default())
    }

    /// Uses one proxy for all destinations.
    pub fn from_url(url: &str) -> Result<Self, ProxyError> {
        let proxy = Some(Proxy::parse(url)?);
        Ok(Proxies(Arc::new(ByScheme { http: proxy.clone(), https: proxy, no_proxy: None })))
    }

    pub fn proxy_for(&self, to: &Uri) -> Option<&Proxy> {
        let (proxy, port) = if to.scheme_str() == Some("http") {
            (&self.0.http, 80)
        } else {
            (&self.0.https, 443)
        };
        let proxy = proxy.as_ref()?;

        let host = to.host().unwrap_or_default();
        let port = to.port_u16().unwrap_or(port);
        if let Some(no_proxy) = &self.0.no_proxy
            && no_proxy.contains(host, port)
        {
            return None;
        }
        Some(proxy)
    }

    /// Returns the `Proxy-Authorization` header for plain HTTP requests, which the proxy forwards without a tunnel.
    pub fn authorization(&self, to: &Uri) -> Option<HeaderValue> {
        if to.scheme_str() != Some("http") {
            return None;
        }
        self.proxy_for(to)?.authorization()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_scheme_and_its_default_port_select_the_proxy() {
        let proxies = Proxies::from_variables(ProxyVariables::read(|name| match name {
            "HTTPS_PROXY" => Some("proxy.example:3128".to_owned()),
            "NO_PROXY" => Some("direct.example:443".to_owned()),
            _ => None,
        }));
        let proxy = |url: &str| proxies.proxy_for(&url.parse().unwrap()).map(|proxy| proxy.uri.to_string());
        assert_eq!(proxy("https://direct.example:8443").as_deref(), Some("http://proxy.example:3128/"));
        assert_eq!((proxy("https://direct.example"), proxy("http://other.example")), (None, None));
    }

    #[test]
    fn credentials_are_decoded_and_leave_the_url() {
        let proxy = Proxy::parse("socks5://a%40b:p@ss%3A@proxy.example/path").unwrap();
        assert_eq!(proxy.uri.authority().unwrap().as_str(), "proxy.example:1080");
        assert_eq!(proxy.credentials, Some(("a@b".to_owned(), "p@ss:".to_owned())));
        assert_eq!(proxy.authorization(), None);
        for url in ["http://", "http://a:%zz@proxy.example"] {
            assert!(matches!(Proxy::parse(url), Err(ProxyError::Malformed)), "{url}");
        }
        for url in ["ftp://proxy.example", "proxy.example"] {
            assert!(matches!(Proxy::parse(url), Err(ProxyError::Scheme(_))), "{url}");
        }
    }
}
