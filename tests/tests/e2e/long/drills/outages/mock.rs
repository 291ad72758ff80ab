//! A mock HTTPS server behind a [`Link`]. For a fault above the network, the link leads to a faulty twin instead.

use std::sync::Arc;

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_apiserver_testing::https::{MockResponses, TestServer};
use kuorum_tests::dependencies::relay::{Address, Behavior};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use super::case::Fault;
use super::certificates::Ca;
use super::faults::{Breakable, Link, address_of, loopback, network_behavior};
use super::setup::Setup;

const HOST: &str = "127.0.0.1";

pub struct Mock<'a> {
    link: Link<'a>,
    /// The CAs of the server and its twin.
    pub ca_pem: String,
    server: TestServer,
    twin: TestServer,
    fault: Fault,
}

impl<'a> Mock<'a> {
    pub fn start(setup: &Setup<'a>, fault: Fault) -> Result<Self> {
        Self::start_as(setup, HOST, fault)
    }

    /// Its certificates are for the host `name`.
    pub fn start_as(setup: &Setup<'a>, name: &str, fault: Fault) -> Result<Self> {
        let server = setup.runtime.block_on(TestServer::start_as(name, MockResponses::default()));
        let twin = setup.runtime.block_on(TestServer::start_as(name, MockResponses::default()));
        let mut ca_pem = server.ca_pem.clone();
        let behavior = match fault {
            Fault::Errors | Fault::Nonsense | Fault::RejectsCaller => {
                ca_pem += &twin.ca_pem;
                Behavior::Divert(address_of(&twin.url)?)
            }
            Fault::WrongCredential | Fault::ExpiredCredential => {
                let ca = Ca::generate()?;
                ca_pem += &ca.pem;
                Behavior::Divert(present(setup, &ca.issue_faulty(name, fault)?)?)
            }
            Fault::Refuses | Fault::Hangs | Fault::WrongProtocol => network_behavior(fault)?,
        };

        let link = Link::start(setup, loopback(0), address_of(&server.url)?, behavior)?;
        Ok(Mock { link, ca_pem, server, twin, fault })
    }

    /// Responds at `path` with what `respond` makes of the request's body.
    pub fn serve(&self, path: &str, respond: impl Fn(&Value) -> Value + Send + 'static) {
        self.server.responses.set_handler(path, move |body| {
            let body = serde_json::to_value(body).unwrap_or_default();
            (200, respond(&body).to_string())
        });

        let (code, text) = match self.fault {
            Fault::Nonsense => (200, "<html><h1>Welcome to nginx!</h1></html>"),
            Fault::RejectsCaller => (401, "Unauthorized"),
            _ => (500, "out of order"),
        };
        self.twin.responses.set_text(path, code, text.to_owned());
    }

    pub fn port(&self) -> u16 {
        self.link.port()
    }

    pub fn url(&self) -> String {
        format!("https://{HOST}:{}", self.port())
    }

    pub fn ca_bundle(&self) -> String {
        STANDARD.encode(&self.ca_pem)
    }
}

impl Breakable for Mock<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        self.link.inject(victims)
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        self.link.repair(victims)
    }
}

/// Starts a server that only presents the certificate in `pem`, since no caller gets any further.
pub fn present(setup: &Setup<'_>, pem: &str) -> Result<Address> {
    let certificate = CertificateDer::from_pem_slice(pem.as_bytes())?;
    let config = rustls::ServerConfig::builder_with_provider(Arc::new(rustls::crypto::aws_lc_rs::default_provider()))
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(vec![certificate], PrivateKeyDer::from_pem_slice(pem.as_bytes())?)?;
    let acceptor = TlsAcceptor::from(Arc::new(config));

    let listener = setup.runtime.block_on(TcpListener::bind((HOST, 0)))?;
    let address = Address::Tcp(listener.local_addr()?);
    setup.runtime.spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(acceptor.accept(socket));
        }
    });
    Ok(address)
}
