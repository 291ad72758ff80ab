//! The incidents of members and front-ends themselves.

use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::{Context, Result};
use kuorum_tests::hung_disk::SyncFault;
use kuorum_tests::process::signal;
use kuorum_tests::torture::relay::{Relay, Shape};
use nix::sys::signal::Signal;

use super::Finding;
use super::scene::Scene;
use super::verdict::shown_name;

/// Returns the leader and a follower.
fn roles(scene: &Scene) -> Result<(String, String)> {
    let leader = scene.cluster.leader()?;
    let follower = scene.cluster.store_names().into_iter().find(|name| *name != leader);
    Ok((leader, follower.context("a follower")?))
}

pub fn frozen_leader(scene: &Scene) -> Result<()> {
    let (leader, follower) = roles(scene)?;
    let cause = format!("{leader} sent no heartbeat");
    let mut finding = Finding {
        words: &[&cause],
        log: &follower,
        logged: &format!("is elected as the new leader: {cause}"),
        consequences: &[&format!("{leader}: "), &format!("replication to {leader} is stalled")],
    };

    let pid = scene.cluster.pid(&leader)?;
    signal(pid, Signal::SIGSTOP)?;
    let frozen = scene.expect(&finding, || Ok(()));
    signal(pid, Signal::SIGCONT)?;
    frozen?;

    finding.log = &leader;
    finding.logged = "this process did not run for";
    scene.expect(&finding, || Ok(()))
}

pub fn slow_disk(scene: &Scene) -> Result<()> {
    let (_, follower) = roles(scene)?;
    scene
        .disks
        .impair(scene.cluster.pid(&follower)?, SyncFault::Slow(Duration::from_millis(200)))?;
    let finding = Finding {
        words: &[&format!("{follower}: its disk is slow")],
        log: &follower,
        logged: "its disk is slow",
        consequences: &[],
    };
    scene.expect(&finding, || scene.create_config_maps(5, 10))
}

pub fn slow_link(scene: &Scene) -> Result<()> {
    let (leader, follower) = roles(scene)?;
    let mut member = scene.cluster.terminate(&follower, || Ok(()))?;
    let target = member.flag("--listen-peer-urls")?.trim_start_matches("https://").parse()?;
    let runtime = tokio::runtime::Runtime::new()?;
    let relay = runtime.block_on(Relay::start("127.0.0.1", target, Shape::delayed(Duration::from_millis(80))))?;

    let url = format!("https://127.0.0.1:{}", relay.port);
    scene.cluster.ctl(&["member", "update", &follower, "--peer-urls", &url])?;
    member.set_flag("--initial-advertise-peer-urls", &url);
    member.start()?;

    let logged = format!("its link to {follower} is slow");
    let finding = Finding {
        words: &[&leader, &logged],
        log: &leader,
        logged: &logged,
        consequences: &[],
    };
    scene.expect(&finding, || scene.create_config_maps(5, 10))
}

/// Lets the processes run for a tenth of the time, as a low CPU limit does.
fn throttle(pids: &[u32], is_done: &AtomicBool) -> Result<()> {
    while !is_done.load(Ordering::Relaxed) {
        for (action, millis) in [(Signal::SIGSTOP, 450), (Signal::SIGCONT, 50)] {
            pids.iter().try_for_each(|pid| signal(*pid, action))?;
            thread::sleep(Duration::from_millis(millis));
        }
    }
    Ok(())
}

pub fn short_of_cpu(scene: &Scene) -> Result<()> {
    let front_end = format!("({})", shown_name(&scene.cluster, "apiserver-2"));
    let members = scene.cluster.store_names();
    let processes: Vec<(&str, &str)> = members.iter().map(|name| (&**name, &**name)).collect();

    for group in [&[("apiserver-2", &*front_end)], &processes[..]] {
        let pids: Vec<u32> = group
            .iter()
            .map(|(process, _)| scene.cluster.pid(process))
            .collect::<Result<_>>()?;
        let is_done = AtomicBool::new(false);
        thread::scope(|scope| {
            let throttling = scope.spawn(|| throttle(&pids, &is_done));
            let named = group
                .iter()
                .try_for_each(|(process, shown)| expect_shortage(scene, process, shown));
            is_done.store(true, Ordering::Relaxed);
            throttling.join().expect("the throttle does not panic").and(named)
        })?;
    }
    Ok(())
}

fn expect_shortage(scene: &Scene, process: &str, shown: &str) -> Result<()> {
    let finding = Finding {
        words: &[&format!("{shown}: it is short of CPU")],
        log: process,
        logged: "it is short of CPU",
        consequences: &["it is short of CPU", "no response from"],
    };
    scene.expect(&finding, || scene.create_config_maps(1, 10))
}

pub fn short_of_memory(scene: &Scene) -> Result<()> {
    let mut front_end = scene.cluster.terminate("apiserver-2", || Ok(()))?;
    front_end.set_flag("--memory-limit", "96Mi");
    front_end.start()?;

    let address = shown_name(&scene.cluster, "apiserver-2");
    let finding = Finding {
        words: &[&address, "it is short of memory", "configmaps"],
        log: "apiserver-2",
        logged: "it is short of memory",
        consequences: &[],
    };
    scene.create_config_maps(200, 400_000)?;
    scene.expect(&finding, || Ok(()))
}
