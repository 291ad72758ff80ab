//! Prepares a running cluster for the dependencies of a round: their files, objects, users and flags.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;

use anyhow::Result;
use kuorum_tests::cluster::{Cluster, Stopped};
use kuorum_tests::hung_disk::HungDisks;
use serde_json::{Value, json};
use tokio::runtime::Runtime;

use super::case::Case;
use super::certificates::Ca;
use super::client::{Credential, Request, Workload};

pub const BINDINGS: &str = "/apis/rbac.authorization.k8s.io/v1/clusterrolebindings";

pub struct Setup<'a> {
    pub cluster: &'a Cluster,
    pub disks: &'a HungDisks,
    /// The mocks end with it.
    pub runtime: &'a Runtime,
    /// By server. They take effect together, because a restart is expensive.
    flag_changes: BTreeMap<String, Vec<FlagChange>>,
}

enum FlagChange {
    Set { flag: &'static str, value: String },
    Remove(&'static str),
}

impl<'a> Setup<'a> {
    pub fn new(cluster: &'a Cluster, disks: &'a HungDisks, runtime: &'a Runtime) -> Self {
        Setup { cluster, disks, runtime, flag_changes: BTreeMap::new() }
    }

    pub fn path(&self, file: &str) -> PathBuf {
        self.cluster.dir().join(file)
    }

    /// Returns the file's path.
    pub fn write(&self, file: &str, content: &impl ToString) -> Result<String> {
        fs::write(self.path(file), content.to_string())?;
        Ok(self.path(file).display().to_string())
    }

    pub fn create(&self, path: &str, object: &Value) -> Result<Value> {
        self.cluster.admin(1).create(path, object)
    }

    /// Allows everything to `user`, who is still subject to authorization and fairness, unlike the administrator.
    pub fn grant(&self, user: &str) -> Result<()> {
        self.create(BINDINGS, &binding(user)).map(drop)
    }

    /// Issues a certificate for `user`, without any permission.
    pub fn certificate(&self, user: &str) -> Result<PathBuf> {
        let pem = Ca::load(self.cluster, "pki")?.issue(user)?;
        Ok(self.write(&format!("{user}.pem"), &pem)?.into())
    }

    /// Returns the workload of a user who has a certificate and every permission.
    pub fn workload_of(&self, user: &str, request: Request) -> Result<Workload> {
        self.grant(user)?;
        Ok(Workload {
            credential: Credential::Certificate(self.certificate(user)?),
            request,
        })
    }

    pub fn workload(&self, case: &Case, request: Request) -> Result<Workload> {
        self.workload_of(&case.user(), request)
    }

    /// Sets a flag of every front-end.
    pub fn set_flag(&mut self, flag: &'static str, value: &str) {
        for name in self.cluster.front_end_names() {
            self.set_flag_of(&name, flag, value);
        }
    }

    pub fn set_flag_of(&mut self, server: &str, flag: &'static str, value: &str) {
        let changes = self.flag_changes.entry(server.to_owned()).or_default();
        changes.push(FlagChange::Set { flag, value: value.to_owned() });
    }

    /// Removes a flag of every front-end.
    pub fn remove_flag(&mut self, flag: &'static str) {
        for name in self.cluster.front_end_names() {
            self.flag_changes.entry(name).or_default().push(FlagChange::Remove(flag));
        }
    }

    /// Restarts the servers whose flags have changed.
    pub fn apply_flags(&mut self) -> Result<()> {
        for (name, changes) in std::mem::take(&mut self.flag_changes) {
            let mut server = self.cluster.terminate(&name, || Ok(()))?;
            for change in changes {
                match change {
                    FlagChange::Set { flag, value } => server.set_flag(flag, &value),
                    FlagChange::Remove(flag) => server.remove_flag(flag),
                }
            }
            start_in_own_session(&server)?;
        }
        Ok(())
    }
}

/// Linux shares the CPU between sessions first. In that of the test, a server would compete with all that are restarted.
pub fn start_in_own_session(server: &Stopped<'_>) -> Result<()> {
    server.start_under(&["setsid".to_owned()])
}

/// Returns the ClusterRoleBinding of [`Setup::grant`], which is named after the user.
pub fn binding(user: &str) -> Value {
    json!({
        "metadata": {"name": user},
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
        "subjects": [{"kind": "User", "name": user}],
    })
}
