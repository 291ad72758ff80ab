//! The store as a front-end sees it, and what a member and the backup depend on.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::Result;
use kuorum_tests::backup::Backup;
use kuorum_tests::bucket::{LOCATION, MockBucket, Restriction};
use kuorum_tests::cluster::{Cluster, Stopped};
use kuorum_tests::dependencies::relay::{Behavior, Callers, FaultyRelay};
use kuorum_tests::hung_disk::HungDisks;
use kuorum_tests::process::{Process, signal};
use nix::sys::signal::Signal;

use super::{Dependency, Extent, Harm, Installed};
use crate::long::drills::outages::case::{Case, Fault, Scope};
use crate::long::drills::outages::certificates::Ca;
use crate::long::drills::outages::client::Request;
use crate::long::drills::outages::faults::{Breakable, Flags, Link, address_of, loopback, network_behavior, pids};
use crate::long::drills::outages::mock::present;
use crate::long::drills::outages::setup::Setup;

const REFUSES_OR_HANGS: &[Fault] = &[Fault::Refuses, Fault::Hangs];
/// A member's name begins with the first, and the others are what front-ends notice.
const OF_THE_STORE: &[&str] = &["storage-", "the store", "leader"];

pub const STORE: Dependency = Dependency {
    extent: Extent::FrontEnd,
    ..Dependency::new(
        "store",
        &["the store"],
        &[Fault::Refuses, Fault::Hangs, Fault::WrongProtocol, Fault::WrongCredential, Fault::ExpiredCredential],
        store,
    )
};
pub const MEMBER: Dependency = Dependency {
    extent: Extent::Member,
    harm: Harm::Hidden,
    ..Dependency::new("member", OF_THE_STORE, REFUSES_OR_HANGS, member)
};
pub const PEERS: Dependency = Dependency {
    extent: Extent::Member,
    harm: Harm::Hidden,
    ..Dependency::new("member-peers", OF_THE_STORE, REFUSES_OR_HANGS, peers)
};
pub const DISK: Dependency = Dependency {
    extent: Extent::Member,
    harm: Harm::Hidden,
    consequences: OF_THE_STORE,
    ..Dependency::new("member-disk", &["disk", "NOSPACE"], &[Fault::Hangs, Fault::Errors], disk)
};
pub const BACKUP: Dependency = Dependency {
    scopes: &[Scope::All],
    harm: Harm::Hidden,
    // The lag that needs no attention.
    grace: Duration::from_secs(60),
    ..Dependency::new("backup-bucket", &["backup"], &[Fault::Refuses, Fault::Hangs, Fault::ExpiredCredential], backup)
};

fn store<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let behavior = match case.fault {
        Fault::WrongCredential | Fault::ExpiredCredential => {
            let certificate = Ca::load(setup.cluster, "pki/store")?.issue_faulty("storage-1", case.fault)?;
            Behavior::Divert(present(setup, &certificate)?)
        }
        fault => network_behavior(fault)?,
    };
    let link = Link::start(setup, loopback(0), address_of(&setup.cluster.endpoints()[0])?, behavior)?;

    // Front-ends would otherwise learn the direct way from the member.
    let url = format!("https://127.0.0.1:{}", link.port());
    setup.set_flag_of("storage-1", "--advertise-client-urls", &url);
    setup.apply_flags()?;
    setup.cluster.wait_until_usable("apiserver-1")?;
    setup.set_flag("--storage-servers", &url);
    Ok(Installed::new(link, setup.workload(case, Request::create_config_map())?))
}

/// The members' processes, which crash or freeze.
struct Members<'a> {
    cluster: &'a Cluster,
    fault: Fault,
    crashed: Vec<Stopped<'a>>,
}

fn member<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let members = Members {
        cluster: setup.cluster,
        fault: case.fault,
        crashed: Vec::new(),
    };
    Ok(Installed::new(members, setup.workload(case, Request::create_config_map())?))
}

impl Breakable for Members<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        for name in victims {
            match self.fault {
                Fault::Hangs => signal(self.cluster.pid(name)?, Signal::SIGSTOP)?,
                _ => self.crashed.push(self.cluster.crash(name)?),
            }
        }
        Ok(())
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        self.cluster.start_all(&self.crashed)?;
        pids(self.cluster, victims)?
            .into_iter()
            .try_for_each(|pid| signal(pid, Signal::SIGCONT))
    }
}

struct Peers<'a> {
    cluster: &'a Cluster,
    /// By the member that each leads to.
    relays: BTreeMap<String, FaultyRelay>,
    behavior: Behavior,
}

fn peers<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let cluster = setup.cluster;
    let workload = setup.workload(case, Request::create_config_map())?;
    let mut relays = BTreeMap::new();
    let mut members = Vec::new();
    for (name, direct) in cluster.store_names().into_iter().zip(cluster.peer_urls()) {
        let relay = setup.runtime.block_on(FaultyRelay::start(loopback(0), address_of(&direct)?))?;
        let url = format!("https://127.0.0.1:{}", relay.port());
        cluster.ctl(&["member", "update", &name, "--peer-urls", &url])?;
        setup.set_flag_of(&name, "--initial-advertise-peer-urls", &url);
        members.push(format!("{name}={url}"));
        relays.insert(name, relay);
    }

    // A member that cannot reach a peer would otherwise fall back to its first, direct address.
    for name in relays.keys() {
        setup.set_flag_of(name, "--initial-cluster", &members.join(","));
    }
    Ok(Installed::new(Peers { cluster, relays, behavior: network_behavior(case.fault)? }, workload))
}

impl Breakable for Peers<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        let from_victims = Callers::Only(pids(self.cluster, victims)?);
        for (name, relay) in &self.relays {
            let callers = if victims.contains(name) {
                Callers::All
            } else {
                from_victims.clone()
            };
            relay.set(self.behavior.clone(), callers);
        }
        Ok(())
    }

    fn repair(&mut self, _: &[String]) -> Result<()> {
        self.relays.values().for_each(FaultyRelay::repair);
        Ok(())
    }
}

struct HangingDisks<'a> {
    cluster: &'a Cluster,
    disks: &'a HungDisks,
}

fn disk<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let cluster = setup.cluster;
    let workload = setup.workload(case, Request::create_config_map())?;
    if case.fault == Fault::Hangs {
        return Ok(Installed::new(HangingDisks { cluster, disks: setup.disks }, workload));
    }

    // No disk has a petabyte to spare, so it counts as full.
    let full = Flags {
        cluster,
        flags: &["--disk-reserve-bytes"],
        good: 1_000_000.to_string(),
        bad: (1_u64 << 50).to_string(),
    };
    Ok(Installed::new(full, workload))
}

impl Breakable for HangingDisks<'_> {
    fn inject(&mut self, victims: &[String]) -> Result<()> {
        pids(self.cluster, victims)?
            .into_iter()
            .try_for_each(|pid| self.disks.hang(pid))
    }

    fn repair(&mut self, victims: &[String]) -> Result<()> {
        pids(self.cluster, victims)?
            .into_iter()
            .try_for_each(|pid| self.disks.resume(pid))
    }
}

struct BackupBucket {
    process: Process,
    backup: Backup,
    relay: FaultyRelay,
    bucket: MockBucket,
    fault: Fault,
}

fn backup<'a>(setup: &mut Setup<'a>, case: &Case) -> Result<Installed<'a>> {
    let bucket = MockBucket::start()?;
    let relay = setup
        .runtime
        .block_on(FaultyRelay::start(loopback(0), address_of(bucket.url())?))?;
    let mut backup = Backup::new(setup.cluster.dir(), &setup.cluster.endpoints());
    backup.location = LOCATION.into();
    backup.env = bucket.env();
    backup
        .env
        .push(("AWS_ENDPOINT_URL", format!("http://127.0.0.1:{}", relay.port())));

    let process = backup.start(&[])?;
    backup.wait_for(1)?;
    let workload = setup.workload(case, Request::create_config_map())?;
    Ok(Installed::new(BackupBucket { process, backup, relay, bucket, fault: case.fault }, workload))
}

impl Breakable for BackupBucket {
    fn inject(&mut self, _: &[String]) -> Result<()> {
        match self.fault {
            Fault::ExpiredCredential => self.bucket.restrict(&[Restriction::ExpiredToken]),
            fault => self.relay.set(network_behavior(fault)?, Callers::All),
        }
        Ok(())
    }

    fn repair(&mut self, _: &[String]) -> Result<()> {
        self.bucket.restrict(&[]);
        self.relay.repair();

        // A backup exits when its credentials expire, and its supervisor starts it again.
        if self.process.check_alive().is_err() {
            self.process = self.backup.start(&[])?;
        }
        Ok(())
    }
}
