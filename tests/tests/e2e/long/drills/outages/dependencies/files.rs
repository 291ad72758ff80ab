//! What a front-end needs from its machine: the disk of its audit log, and file descriptors.

use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Result, ensure};
use kuorum_tests::cluster::Cluster;
use nix::sys::resource::{Resource, getrlimit};
use serde_json::json;

use super::{Dependency, Extent, Installed, Stage};
use crate::long::drills::outages::case::{Case, Fault};
use crate::long::drills::outages::client::{Request, Workload};
use crate::long::drills::outages::faults::{Breakable, pids};
use crate::long::drills::outages::setup::Setup;

pub const AUDIT_LOG: Dependency = Dependency {
    extent: Extent::Requests(&[Stage::Audit]),
    ..Dependency::new("audit-log", &["audit log"], &[Fault::Hangs, Fault::Errors], audit_log)
};
pub const DESCRIPTORS: Dependency = Dependency {
    extent: Extent::FrontEnd,
    ..Dependency::new("descriptors", &["descriptors", "cannot accept connections"], &[Fault::Refuses], descriptors)
};

/// Returns the only workload that the audit policy records.
pub fn audit_requests_of(setup: &mut Setup<'_>, case: &Case) -> Result<Workload> {
    let rules = json!([{"level": "Metadata", "users": [case.user()]}]);
    let file =
        setup.write("audit.json", &json!({"apiVersion": "audit.k8s.io/v1", "kind": "Policy", "rules": rules}))?;
    setup.set_flag("--audit-policy-file", &file);
    setup.workload(case, Request::get("/api/v1/namespaces/default"))
}

struct AuditLogs<'a> {
    cluster: &'a Cluster,
    fault: Fault,
    /// The writer of a log waits for its lock.
    locks: Vec<File>,
}

fn audit_log<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let logs = AuditLogs { cluster: setup.cluster, fault: case.fault, locks: Vec::new() };
    for name in setup.cluster.front_end_names() {
        setup.set_flag_of(&name, "--audit-log-path", &logs.path(&name).to_string_lossy());
    }
    setup.set_flag("--audit-log-mode", "blocking-strict");
    Ok(Installed::new(logs, audit_requests_of(setup, case)?))
}

impl AuditLogs<'_> {
    fn directory(&self, front_end: &str) -> PathBuf {
        self.cluster.dir().join(format!("{front_end}-audit"))
    }

    fn path(&self, front_end: &str) -> PathBuf {
        self.directory(front_end).join("events")
    }
}

impl Breakable for AuditLogs<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        for name in victims {
            if self.fault == Fault::Hangs {
                let log = File::open(self.path(name))?;
                log.lock()?;
                self.locks.push(log);
            } else {
                // The directory is gone, as after its disk was unmounted. Permissions would not stop root.
                fs::rename(self.directory(name), self.directory(name).with_extension("lost"))?;
            }
        }
        Ok(())
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        self.locks.clear();
        for name in victims {
            fs::create_dir_all(self.directory(name))?;
        }
        Ok(())
    }
}

struct Descriptors<'a> {
    cluster: &'a Cluster,
}

fn descriptors<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let workload = setup.workload(case, Request::get("/api/v1/namespaces/default"))?;
    Ok(Installed::new(Descriptors { cluster: setup.cluster }, workload))
}

impl Descriptors<'_> {
    fn limit(&self, servers: &[String], soft_limit: u64) -> Result<()> {
        for pid in pids(self.cluster, servers)? {
            let status = Command::new("prlimit")
                .args([format!("--pid={pid}"), format!("--nofile={soft_limit}:")])
                .status()?;
            ensure!(status.success(), "prlimit: {status}");
        }
        Ok(())
    }
}

impl Breakable for Descriptors<'_> {
    /// The standard streams use up the limit, so a connection that ends frees no descriptor.
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        self.limit(victims, 3)
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        let (_, hard_limit) = getrlimit(Resource::RLIMIT_NOFILE)?;
        self.limit(victims, hard_limit)
    }
}
