//! An OIDC issuer. Front-ends need it only for a key that they do not know, so it rotates its key as it fails.

use std::sync::Arc;

use anyhow::Result;
use serde_json::json;
use time::{Duration, OffsetDateTime};
use tokio::sync::watch;

use super::key::Key;
use super::{Dependency, Extent, HTTPS_FAULTS, Installed, Stage};
use crate::long::drills::outages::case::Case;
use crate::long::drills::outages::client::{Credential, Request, Workload};
use crate::long::drills::outages::faults::Breakable;
use crate::long::drills::outages::mock::Mock;
use crate::long::drills::outages::setup::Setup;

const AUDIENCE: &str = "cluster";

pub const OIDC_ISSUER: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::Tokens]),
    ..Dependency::new("oidc-issuer", &["OIDC issuer"], HTTPS_FAULTS, install)
};

struct Issuer<'a> {
    mock: Mock<'a>,
    key: watch::Sender<Key>,
}

fn install<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let mock = Mock::start(setup, case.fault)?;
    let url = mock.url();
    let key = watch::Sender::new(Key::generate()?);
    let discovery = json!({"issuer": url, "jwks_uri": format!("{url}/keys")});
    mock.serve("/.well-known/openid-configuration", move |_| discovery.clone());
    let published = key.subscribe();
    mock.serve("/keys", move |_| json!({"keys": [published.borrow().jwk()]}));

    let issuer = json!({"url": url, "audiences": [AUDIENCE], "certificateAuthority": mock.ca_pem});
    let configuration = json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "AuthenticationConfiguration",
        "jwt": [{"issuer": issuer, "claimMappings": {"username": {"claim": "sub", "prefix": ""}}}],
    });
    let file = setup.write("authentication.json", &configuration)?;
    setup.set_flag("--authentication-config", &file);

    setup.grant(&case.user())?;
    let expiry = (OffsetDateTime::now_utc() + Duration::HOUR).unix_timestamp();
    let claims = json!({"iss": url, "aud": AUDIENCE, "sub": case.user(), "exp": expiry});
    let signing = key.subscribe();
    let credential = Credential::Token(Arc::new(move || signing.borrow().token(&claims)));
    let workload = Workload {
        credential,
        request: Request::get("/api/v1/namespaces/default"),
    };
    Ok(Installed::new(Issuer { mock, key }, workload))
}

impl Breakable for Issuer<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        self.mock.inject(victims)?;
        self.key.send_replace(Key::generate()?);
        Ok(())
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        self.mock.repair(victims)
    }
}
