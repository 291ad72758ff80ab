//! The gRPC plugins on Unix sockets: the KMS plugin, and the external signer of service account tokens.

use std::path::Path;
use std::time::Duration;

use anyhow::Result;
use kuorum_auth::authn::service_account::external::proto;
use kuorum_auth::authn::service_account::external::proto::external_jwt_signer_server::{
    ExternalJwtSigner, ExternalJwtSignerServer,
};
use kuorum_tests::dependencies::relay::{Address, Behavior};
use kuorum_tests::kms::Kms;
use serde_json::json;
use tokio::net::UnixListener;
use tokio_stream::wrappers::UnixListenerStream;
use tonic::{Response, Status};

use super::credentials::{SECRETS, SERVICE_ACCOUNT_KEY_FLAGS, create_service_account, encrypt_secrets};
use super::key::Key;
use super::{Dependency, Installed, PLAINTEXT_FAULTS};
use crate::long::drills::outages::case::{Case, Fault};
use crate::long::drills::outages::client::Request;
use crate::long::drills::outages::faults::{Link, network_behavior};
use crate::long::drills::outages::setup::Setup;

pub const KMS: Dependency = Dependency {
    // A front-end keeps encrypting with its last seed.
    grace: Duration::from_secs(180),
    ..Dependency::new("kms-plugin", &["KMS plugin"], PLAINTEXT_FAULTS, kms)
};
pub const SIGNER: Dependency = Dependency::new("token-signer", &["token signer"], PLAINTEXT_FAULTS, signer);

/// Starts a link on the socket `name`, which leads to `name.healthy`, or for errors to `name.failing`.
fn link<'a>(setup: &Setup<'a>, name: &str, fault: Fault) -> Result<Link<'a>> {
    let socket = |suffix: &str| Address::Unix(setup.path(&format!("{name}{suffix}")));
    let behavior = match fault {
        Fault::Errors => Behavior::Divert(socket(".failing")),
        _ => network_behavior(fault)?,
    };
    Link::start(setup, socket(""), socket(".healthy"), behavior)
}

fn kms<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let healthy = Kms::start(&setup.path("kms.healthy"))?;
    let failing = Kms::start(&setup.path("kms.failing"))?;
    failing.set_unhealthy(true);
    let link = link(setup, "kms", case.fault)?.keeping([healthy, failing]);

    let endpoint = format!("unix://{}", setup.path("kms").display());
    let provider = json!({"kms": {"apiVersion": "v2", "name": "vault", "endpoint": endpoint}});
    let file = setup.write("encryption.json", &encrypt_secrets(&provider))?;
    setup.set_flag("--encryption-provider-config", &file);

    let request = Request::post(SECRETS, &json!({"metadata": {"name": "$NAME"}}));
    Ok(Installed::new(link, setup.workload(case, request)?))
}

fn signer<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    Signer::Healthy(Key::generate()?).serve(setup, &setup.path("signer.healthy"))?;
    Signer::Failing.serve(setup, &setup.path("signer.failing"))?;
    let link = link(setup, "signer", case.fault)?;

    for flag in SERVICE_ACCOUNT_KEY_FLAGS {
        setup.remove_flag(flag);
    }
    let socket = setup.path("signer").display().to_string();
    setup.set_flag("--service-account-signing-endpoint", &socket);

    let tokens = create_service_account(setup, &case.user())?;
    Ok(Installed::new(link, setup.workload(case, Request::post(&tokens, &json!({"spec": {}})))?))
}

enum Signer {
    Healthy(Key),
    Failing,
}

impl Signer {
    fn serve(self, setup: &Setup<'_>, socket: &Path) -> Result<()> {
        let _context = setup.runtime.enter();
        let incoming = UnixListenerStream::new(UnixListener::bind(socket)?);
        let server = tonic::transport::Server::builder().add_service(ExternalJwtSignerServer::new(self));
        tokio::spawn(server.serve_with_incoming(incoming));
        Ok(())
    }

    fn key(&self) -> tonic::Result<&Key> {
        match self {
            Signer::Healthy(key) => Ok(key),
            Signer::Failing => Err(Status::internal("out of order")),
        }
    }
}

#[tonic::async_trait]
impl ExternalJwtSigner for Signer {
    async fn sign(
        &self,
        request: tonic::Request<proto::SignJwtRequest>,
    ) -> tonic::Result<Response<proto::SignJwtResponse>> {
        let key = self.key()?;
        let signature = key.signature(&request.get_ref().claims);
        Ok(Response::new(proto::SignJwtResponse { header: key.header(), signature }))
    }

    async fn fetch_keys(
        &self,
        _: tonic::Request<proto::FetchKeysRequest>,
    ) -> tonic::Result<Response<proto::FetchKeysResponse>> {
        let key = self.key()?;
        let public = proto::Key {
            key_id: key.id.clone(),
            key: key.public_der().map_err(|error| Status::internal(error.to_string()))?,
            exclude_from_oidc_discovery: false,
        };
        Ok(Response::new(proto::FetchKeysResponse {
            keys: vec![public],
            data_timestamp: Some(proto::Timestamp::default()),
            refresh_hint_seconds: 3600,
        }))
    }

    async fn metadata(
        &self,
        _: tonic::Request<proto::MetadataRequest>,
    ) -> tonic::Result<Response<proto::MetadataResponse>> {
        Ok(Response::new(proto::MetadataResponse { max_token_expiration_seconds: 7200 }))
    }
}
