//! The webhooks that a front-end calls.

use std::sync::Arc;

use anyhow::Result;
use serde_json::{Value, json};

use super::files::audit_requests_of;
use super::{Dependency, Extent, HTTPS_FAULTS, Installed, Stage, UNREAD_HTTPS_FAULTS};
use crate::long::drills::outages::case::{Case, Fault};
use crate::long::drills::outages::client::{Credential, Request, Workload};
use crate::long::drills::outages::mock::Mock;
use crate::long::drills::outages::setup::Setup;
use crate::long::drills::reviews::{CRDS, admission_webhook, approve, converted_crd, kubeconfig, new_order};

const PATH: &str = "/review";
const REGISTRATION: &str = "/apis/admissionregistration.k8s.io/v1";

pub const TOKEN: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::Tokens]),
    ..Dependency::new("token-webhook", &["token webhook"], HTTPS_FAULTS, token)
};
pub const AUTHORIZATION: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::Authorization]),
    ..Dependency::new("authorization-webhook", &["authorization webhook"], HTTPS_FAULTS, authorization)
};
pub const MUTATING: Dependency =
    Dependency::new("mutating-webhook", &[r#"admission webhook "mutating.example.com""#], HTTPS_FAULTS, mutating);
pub const VALIDATING: Dependency =
    Dependency::new("validating-webhook", &[r#"admission webhook "validating.example.com""#], HTTPS_FAULTS, validating);
pub const CONVERSION: Dependency =
    Dependency::new("conversion-webhook", &["conversion webhook"], HTTPS_FAULTS, conversion);
pub const IMAGE_POLICY: Dependency =
    Dependency::new("image-policy-webhook", &["image policy webhook"], HTTPS_FAULTS, image_policy);
pub const AUDIT: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::Audit]),
    ..Dependency::new("audit-webhook", &["audit webhook"], UNREAD_HTTPS_FAULTS, audit)
};

fn start_approving<'a>(setup: &Setup<'a>, fault: Fault) -> Result<Mock<'a>> {
    let mock = Mock::start(setup, fault)?;
    mock.serve(PATH, approve);
    Ok(mock)
}

fn client_config(mock: &Mock<'_>) -> Value {
    json!({"url": format!("{}{PATH}", mock.url()), "caBundle": mock.ca_bundle()})
}

fn write_kubeconfig(setup: &Setup<'_>, case: &Case, mock: &Mock<'_>) -> Result<String> {
    setup.write(case.dependency.name, &kubeconfig(&client_config(mock)))
}

fn token<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let mock = Mock::start(setup, case.fault)?;
    let status = json!({"authenticated": true, "user": {"username": case.user()}});
    mock.serve(
        PATH,
        move |review| json!({"apiVersion": review["apiVersion"], "kind": "TokenReview", "status": status}),
    );
    let file = write_kubeconfig(setup, case, &mock)?;
    setup.set_flag("--authentication-token-webhook-config-file", &file);

    setup.grant(&case.user())?;
    let credential = Credential::Token(Arc::new(|| format!("token-{}", rand::random::<u64>())));
    Ok(Installed::new(
        mock,
        Workload {
            credential,
            request: Request::get("/api/v1/namespaces/default"),
        },
    ))
}

/// RBAC has no opinion on this user, and allows all others.
fn authorization<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let mock = start_approving(setup, case.fault)?;
    let file = write_kubeconfig(setup, case, &mock)?;
    setup.set_flag("--authorization-mode", "Node,RBAC,Webhook");
    setup.set_flag("--authorization-webhook-config-file", &file);

    let credential = Credential::Certificate(setup.certificate(&case.user())?);
    Ok(Installed::new(
        mock,
        Workload {
            credential,
            request: Request::get("/api/v1/namespaces/$NAME/services"),
        },
    ))
}

fn mutating<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    admission(setup, case, "mutating")
}

fn validating<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    admission(setup, case, "validating")
}

/// The webhook selects only its own client's ConfigMaps.
fn admission<'a>(setup: &Setup<'a>, case: &Case, kind: &str) -> Result<Installed<'a>> {
    let mock = start_approving(setup, case.fault)?;
    let labels = json!({"owner": case.user()});
    let mut webhook = admission_webhook(kind, &client_config(&mock));
    webhook["objectSelector"] = json!({"matchLabels": labels});
    let configuration = json!({"metadata": {"name": kind}, "webhooks": [webhook]});
    setup.create(&format!("{REGISTRATION}/{kind}webhookconfigurations"), &configuration)?;

    let object = json!({"metadata": {"name": "$NAME", "labels": labels}});
    Ok(Installed::new(mock, setup.workload(case, Request::post("/api/v1/namespaces/default/configmaps", &object))?))
}

/// Installs a webhook for all ConfigMaps, and a user who writes them. They stay healthy, and must never be blamed.
pub fn install_bystander<'a>(setup: &Setup<'a>) -> Result<Installed<'a>> {
    let mock = start_approving(setup, Fault::Refuses)?;
    let webhook = admission_webhook("bystander", &client_config(&mock));
    let configuration = json!({"metadata": {"name": "bystander"}, "webhooks": [webhook]});
    setup.create(&format!("{REGISTRATION}/validatingwebhookconfigurations"), &configuration)?;
    Ok(Installed::new(mock, setup.workload_of("bystander", Request::create_config_map())?))
}

fn conversion<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let mock = start_approving(setup, case.fault)?;
    setup.create(CRDS, &converted_crd(&client_config(&mock)))?;

    let request = Request::post("/apis/example.com/v2/namespaces/default/orders", &new_order());
    Ok(Installed::new(mock, setup.workload(case, request)?))
}

fn image_policy<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let mock = start_approving(setup, case.fault)?;
    let policy = json!({"imagePolicy": {"kubeConfigFile": write_kubeconfig(setup, case, &mock)?}});
    let file = setup.write("admission.json", &policy)?;
    setup.set_flag("--admission-control-config-file", &file);
    setup.set_flag("--enable-admission-plugins", "NodeRestriction,ImagePolicyWebhook");

    let pod = json!({"metadata": {"name": "$NAME"}, "spec": {"containers": [{"name": "app", "image": "$NAME"}]}});
    Ok(Installed::new(mock, setup.workload(case, Request::post("/api/v1/namespaces/default/pods", &pod))?))
}

fn audit<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let mock = start_approving(setup, case.fault)?;
    let file = write_kubeconfig(setup, case, &mock)?;
    setup.set_flag("--audit-webhook-config-file", &file);
    setup.set_flag("--audit-webhook-mode", "blocking-strict");
    Ok(Installed::new(mock, audit_requests_of(setup, case)?))
}
