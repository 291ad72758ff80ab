//! The users of a simulated cluster, with the names that authorization and the default FlowSchemas know.

use std::sync::Arc;

use anyhow::{Context as _, Result};
use http::Method;
use serde_json::{Value, json};

use super::cluster::Cluster;
use super::machine::Machine;
use super::phase::Role;
use super::rest::Rest;
use super::statistics::Statistics;
use super::transport::Transport;
use crate::load::client::Client;
use crate::load::client_ca::ClientCa;
use crate::load::kubeconfig::Target;

/// The group of kubeadm's `admin.conf`. Unlike `system:masters`, it has its permissions from RBAC.
pub const ADMINISTRATORS: &str = "kubeadm:cluster-admins";
pub const CONTROLLERS: [&str; 2] = ["kube-scheduler", "kube-controller-manager"];
const RBAC: &str = "/apis/rbac.authorization.k8s.io/v1";

pub struct Users {
    pub target: Target,
    pub ca: Option<ClientCa>,
    /// Whether all clients share a source address, as behind a NAT gateway.
    pub one_address: bool,
    pub statistics: Arc<Statistics>,
}

impl Users {
    /// Returns a client of the kubeconfig's user.
    pub fn own(&self, role: Role) -> Rest {
        self.client(self.target.clone(), role)
    }

    /// Returns a client with its own certificate, or without a CA one of the kubeconfig's user.
    pub fn named(&self, role: Role, name: &str, group: Option<&str>) -> Result<Rest> {
        let Some(ca) = &self.ca else { return Ok(self.own(role)) };
        Ok(self.client(self.target.with_identity(ca.issue(name, group)?)?, role))
    }

    /// Lets the administrators do everything, and the controllers renew the Leases of this run.
    pub async fn grant_permissions(&self, client: &mut Client, cluster: &Cluster) -> Result<()> {
        if self.ca.is_none() {
            return Ok(());
        }

        bind(client, ADMINISTRATORS, "cluster-admin", json!([{"kind": "Group", "name": ADMINISTRATORS}])).await?;
        let rule = json!({
            "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "verbs": ["get", "update"],
            "resourceNames": CONTROLLERS.map(|name| cluster.name(name)),
        });
        let subjects = CONTROLLERS.map(|name| json!({"kind": "User", "name": format!("system:{name}")}));
        grant(client, &cluster.name("controllers"), rule, json!(subjects)).await
    }

    /// Returns a client of a ServiceAccount that may read all Pods.
    pub async fn agent(&self, client: &mut Client, cluster: &Cluster) -> Result<Rest> {
        let rule = json!({"apiGroups": [""], "resources": ["pods"], "verbs": ["list", "watch"]});
        let subjects = json!([{"kind": "ServiceAccount", "namespace": cluster.namespace(0), "name": "default"}]);
        grant(client, &cluster.name("agents"), rule, subjects).await?;
        let request = json!({"spec": {"expirationSeconds": 24 * 3600}}).to_string();
        let response = client.expect(Method::POST, &cluster.token(0), request.into(), &[201]).await?;
        let token = response["status"]["token"].as_str().context("a TokenRequest without a token")?;
        Ok(self.client(self.target.with_token(token)?, Role::Agent))
    }

    /// Returns another client of the same user, which asks for the server by `name`.
    pub fn with_server_name(&self, rest: &Rest, name: &'static str) -> Result<Rest> {
        let mut target = rest.transport.target.clone();
        target.server_name = name.try_into()?;
        Ok(self.client(target, rest.transport.role))
    }

    fn client(&self, target: Target, role: Role) -> Rest {
        let machine = if self.one_address {
            Machine::default()
        } else {
            Machine::separate()
        };
        Rest {
            transport: Transport::new(target, role, machine, self.statistics.clone()),
        }
    }
}

async fn grant(client: &mut Client, name: &str, rule: Value, subjects: Value) -> Result<()> {
    let role = json!({"metadata": {"name": name}, "rules": [rule]});
    client.create_if_absent(&format!("{RBAC}/clusterroles"), &role).await?;
    bind(client, name, name, subjects).await
}

async fn bind(client: &mut Client, name: &str, role: &str, subjects: Value) -> Result<()> {
    let role = json!({"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role});
    let binding = json!({"metadata": {"name": name}, "roleRef": role, "subjects": subjects});
    client.create_if_absent(&format!("{RBAC}/clusterrolebindings"), &binding).await
}
