//! `kuorum probe`: queries a health endpoint once, for containers without curl.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::Args;
use http::header::HOST;
use http::{Request, Response, StatusCode, Uri};
use http_body_util::BodyExt;
use hyper_util::rt::TokioIo;
use kuorum_certificates::ciphers::Protocols;
use kuorum_tls::{Pem, client_config, load_server_ca};
use rustls::ClientConfig;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

/// Arguments of `kuorum probe`.
#[derive(Debug, Args)]
pub struct ProbeArgs {
    /// URL that must respond with status 200
    url: String,
    /// CA bundle (PEM) that verifies the server
    #[arg(long, value_name = "FILE")]
    cacert: Option<PathBuf>,
    /// Do not verify the server's certificate. Meant for a server on loopback; the probe sends no secrets
    #[arg(long, conflicts_with = "cacert")]
    insecure_skip_tls_verify: bool,
    /// Timeout in seconds, after which the probe fails
    #[arg(long, default_value_t = 2, value_parser = clap::value_parser!(u64).range(1..=300))]
    timeout: u64,
}

/// The probe stops reading after this many bytes. Health endpoints respond with a few lines.
const BODY_BYTES_MAX: usize = 64 << 10;

/// How the server's certificate is verified.
pub enum Trust<'a> {
    /// Verify it against the CA in this file.
    CaFile(&'a Path),
    /// Skip verification.
    SkipVerify,
    /// No TLS options were given, so only `http://` URLs are allowed.
    PlainHttp,
}

/// Runs `kuorum probe`: prints the response and fails unless its status is 200.
pub fn run(args: &ProbeArgs) -> Result<()> {
    let trust = match &args.cacert {
        Some(path) => Trust::CaFile(path),
        None if args.insecure_skip_tls_verify => Trust::SkipVerify,
        None => Trust::PlainHttp,
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .context("start the runtime")?;
    let response = runtime.block_on(get(&args.url, &trust, Duration::from_secs(args.timeout)));

    // A name lookup that has timed out must not keep the process alive.
    runtime.shutdown_background();
    let response = response?;
    println!("{} {}", response.status().as_str(), response.body().trim());
    ensure!(response.status() == StatusCode::OK, "{}: {}", args.url, response.status().as_str());
    Ok(())
}

/// Sends one GET request on a new connection.
///
/// # Errors
///
/// Fails if `url` is invalid, or if there is no complete response within `timeout`.
pub async fn get(url: &str, trust: &Trust<'_>, timeout: Duration) -> Result<Response<String>> {
    let target = Target::parse(url)?;
    let response = tokio::time::timeout(timeout, target.get(trust)).await;
    response
        .unwrap_or_else(|_| Err(anyhow!("timed out")))
        .with_context(|| url.to_owned())
}

struct Target {
    secure: bool,
    /// The value of the `Host` header.
    authority: String,
    /// An IPv6 address has no brackets here.
    host: String,
    port: u16,
    /// Includes the query.
    path: String,
}

impl Target {
    fn parse(url: &str) -> Result<Self> {
        let uri: Uri = url.parse().with_context(|| format!("{url:?} is not a URL"))?;
        let (secure, default_port) = match uri.scheme_str() {
            Some("https") => (true, 443),
            Some("http") => (false, 80),
            _ => bail!("{url:?} is not an http:// or https:// URL"),
        };

        let host = uri.host().unwrap_or_default();
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        let port = uri.port_u16().or((authority == host).then_some(default_port));
        let port = port.with_context(|| format!("{url:?} has an invalid port"))?;
        let host = host.trim_matches(['[', ']']).to_owned();
        let path = uri.path_and_query().map_or_else(|| "/".to_owned(), ToString::to_string);
        Ok(Self { secure, authority, host, port, path })
    }

    async fn get(&self, trust: &Trust<'_>) -> Result<Response<String>> {
        let stream = TcpStream::connect((self.host.as_str(), self.port)).await?;
        if !self.secure {
            return self.exchange(stream).await;
        }
        let name = ServerName::try_from(self.host.clone()).context("not a host name")?;
        self.exchange(TlsConnector::from(Arc::new(tls(trust)?)).connect(name, stream).await?)
            .await
    }

    async fn exchange(&self, stream: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Result<Response<String>> {
        let (mut sender, connection) = hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let request = Request::get(&self.path).header(HOST, &self.authority).body(String::new())?;
        let (head, mut body) = sender.send_request(request).await?.into_parts();
        let mut bytes = Vec::new();
        while bytes.len() < BODY_BYTES_MAX
            && let Some(frame) = body.frame().await
        {
            bytes.extend(frame?.into_data().unwrap_or_default());
        }
        Ok(Response::from_parts(head, String::from_utf8_lossy(&bytes).into_owned()))
    }
}

fn tls(trust: &Trust) -> Result<ClientConfig> {
    let roots = match trust {
        Trust::CaFile(path) => Some(load_server_ca(&Pem::File(path.into()))?.current()),
        // The request contains no secrets, and the response is only a health status.
        Trust::SkipVerify => None,
        Trust::PlainHttp => bail!("an https:// URL needs --cacert or --insecure-skip-tls-verify"),
    };
    Ok(client_config(&Protocols::default(), roots, None)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_parsed() {
        let target = Target::parse("https://[::1]:6443/readyz?verbose").unwrap();
        assert_eq!((target.secure, target.host.as_str(), target.port), (true, "::1", 6443));
        assert_eq!(target.path, "/readyz?verbose");

        let target = Target::parse("http://localhost").unwrap();
        assert_eq!((target.secure, target.port, target.path.as_str()), (false, 80, "/"));
        for (bad, expected) in [
            ("localhost:1", "is not an http://"),
            ("ftp://x/", "is not an http://"),
            ("http://x:y/", "invalid port"),
            ("http:///x", "is not a URL"),
            ("http://x/a b", "is not a URL"),
        ] {
            let error = Target::parse(bad).map(drop).unwrap_err().to_string();
            assert!(error.contains(expected), "{bad}: {error}");
        }
    }
}
