//! The keys and certificates of a front-end, and the certificate and permission of a client.

use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kuorum_tests::admin::Admin;
use kuorum_tests::wait;
use rcgen::KeyPair;
use serde_json::{Value, json};

use super::{Dependency, Extent, Installed, Stage};
use crate::long::drills::outages::case::{Case, Fault, Scope};
use crate::long::drills::outages::certificates::Ca;
use crate::long::drills::outages::client::{Credential, Request, Workload};
use crate::long::drills::outages::faults::{Breakable, Files, Flags, replace};
use crate::long::drills::outages::setup::{BINDINGS, Setup, binding};

pub const SECRETS: &str = "/api/v1/namespaces/default/secrets";
pub const SERVICE_ACCOUNT_KEY_FLAGS: &[&str] = &["--service-account-key-file", "--service-account-signing-key-file"];
const NAMESPACE: &str = "/api/v1/namespaces/default";
const WRONG: &[Fault] = &[Fault::WrongCredential];
const WRONG_OR_EXPIRED: &[Fault] = &[Fault::WrongCredential, Fault::ExpiredCredential];

pub const SERVICE_ACCOUNT_KEY: Dependency = Dependency {
    extent: Extent::FrontEnd,
    ..Dependency::new("service-account-key", &["service account key"], WRONG, service_account_key)
};
pub const ENCRYPTION_KEY: Dependency = Dependency {
    extent: Extent::FrontEnd,
    ..Dependency::new("encryption-key", &["encryption key", "cannot read stored secrets"], WRONG, encryption_key)
};
pub const CLIENT_CA: Dependency = Dependency {
    extent: Extent::FrontEnd,
    ..Dependency::new("client-ca", &["client CA"], WRONG, client_ca)
};
pub const SERVING_CERTIFICATE: Dependency = Dependency {
    extent: Extent::FrontEnd,
    ..Dependency::new("serving-certificate", &["serving certificate"], WRONG_OR_EXPIRED, serving_certificate)
};
pub const CLIENT_CERTIFICATE: Dependency = Dependency {
    extent: Extent::FrontEnd,
    scopes: &[Scope::All],
    ..Dependency::new("client-certificate", &["client certificate"], &[Fault::ExpiredCredential], client_certificate)
};
pub const PERMISSION: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::Authorization]),
    scopes: &[Scope::All],
    ..Dependency::new("permission", &["authorization denies"], &[Fault::Refuses], permission)
};

/// Returns the path of its token requests.
pub fn create_service_account(setup: &Setup<'_>, name: &str) -> Result<String> {
    setup.create(&format!("{NAMESPACE}/serviceaccounts"), &json!({"metadata": {"name": name}}))?;
    Ok(format!("{NAMESPACE}/serviceaccounts/{name}/token"))
}

fn service_account_key<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let flags = Flags {
        cluster: setup.cluster,
        flags: SERVICE_ACCOUNT_KEY_FLAGS,
        good: setup.path("pki/sa.key").display().to_string(),
        bad: setup.write("other-sa.key", &KeyPair::generate()?.serialize_pem())?,
    };

    let issued = setup.create(&create_service_account(setup, &case.user())?, &json!({"spec": {}}))?;
    let token = issued["status"]["token"].as_str().context("a token")?.to_owned();
    setup.grant(&format!("system:serviceaccount:default:{}", case.user()))?;
    let credential = Credential::Token(Arc::new(move || token.clone()));
    Ok(Installed::new(flags, Workload { credential, request: Request::get(NAMESPACE) }))
}

pub fn encrypt_secrets(provider: &Value) -> Value {
    json!({
        "apiVersion": "apiserver.config.k8s.io/v1",
        "kind": "EncryptionConfiguration",
        "resources": [{"resources": ["secrets"], "providers": [provider]}],
    })
}

fn with_new_key() -> Value {
    let secret = STANDARD.encode(rand::random::<[u8; 32]>());
    encrypt_secrets(&json!({"secretbox": {"keys": [{"name": "first", "secret": secret}]}}))
}

fn encryption_key<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    const FLAG: &str = "--encryption-provider-config";
    let flags = Flags {
        cluster: setup.cluster,
        flags: &[FLAG],
        good: setup.write("encryption.json", &with_new_key())?,
        bad: setup.write("other-encryption.json", &with_new_key())?,
    };
    setup.set_flag(FLAG, &flags.good);
    setup.apply_flags()?;

    setup.create(SECRETS, &json!({"metadata": {"name": "password"}}))?;
    Ok(Installed::new(EncryptionKey(flags), setup.workload(case, Request::get(&format!("{SECRETS}/password")))?))
}

/// A front-end with the wrong key does not become ready while another has the right one.
struct EncryptionKey<'a>(Flags<'a>);

impl Breakable for EncryptionKey<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        let Flags { cluster, flags, bad, .. } = &self.0;
        for name in victims {
            let mut server = cluster.terminate(name, || Ok(()))?;
            server.set_flag(flags[0], bad);
            server.spawn_under(&["setsid".to_owned()])?;

            let admin = cluster.admin(name.trim_start_matches("apiserver-").parse()?);
            let has_started = || Ok((admin.get("/readyz?exclude=informer-sync")?.code == 200).then_some(()));
            wait::until(format!("{name} to start"), has_started)?;
        }
        Ok(())
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        self.0.repair(victims)
    }
}

fn client_ca<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let good = Ca::load(setup.cluster, "pki")?.pem;
    let files = Files::install(setup, &["--client-ca-file"], good, Ca::generate()?.pem)?;
    Ok(Installed::new(files, setup.workload(case, Request::get(NAMESPACE))?))
}

fn serving_certificate<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let ca = Ca::load(setup.cluster, "pki")?;
    let flags = ["--tls-cert-file", "--tls-private-key-file"];
    let files = Files::install(setup, &flags, ca.issue("apiserver")?, ca.issue_faulty("apiserver", case.fault)?)?;
    Ok(Installed::new(files, setup.workload(case, Request::get(NAMESPACE))?))
}

struct ClientCertificate {
    file: PathBuf,
    ca: Ca,
    case: Case,
}

fn client_certificate<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    setup.grant(&case.user())?;
    let file = setup.certificate(&case.user())?;
    let workload = Workload {
        credential: Credential::Certificate(file.clone()),
        request: Request::get(NAMESPACE),
    };
    Ok(Installed::new(ClientCertificate { file, ca: Ca::load(setup.cluster, "pki")?, case: *case }, workload))
}

impl Breakable for ClientCertificate {
    fn inject(&mut self, _: &[String]) -> Result<()> {
        replace(&self.file, &self.ca.issue_faulty(&self.case.user(), self.case.fault)?)
    }

    fn repair(&mut self, _: &[String]) -> Result<()> {
        replace(&self.file, &self.ca.issue(&self.case.user())?)
    }
}

struct Permission {
    admin: Admin,
    user: String,
}

fn permission<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let permission = Permission { admin: setup.cluster.admin(1), user: case.user() };
    Ok(Installed::new(permission, setup.workload(case, Request::get(NAMESPACE))?))
}

impl Breakable for Permission {
    fn inject(&mut self, _: &[String]) -> Result<()> {
        let response = self.admin.send("DELETE", &format!("{BINDINGS}/{}", self.user), &json!({}))?;
        ensure!(response.code == 200, "{response:?}");
        Ok(())
    }

    fn repair(&mut self, _: &[String]) -> Result<()> {
        self.admin.create(BINDINGS, &binding(&self.user)).map(drop)
    }
}
