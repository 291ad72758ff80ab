//! The `kubelets` scenario: a cluster whose size and rates are in the proportions of Kubernetes' official limits. With
//! 5,000 nodes it has 150,000 Pods and 90,000 watches, and each second 500 Lease renewals, 300 status patches, 70
//! TokenRequests, 50 Events and 20 new Pods. Beside the kubelets there are two controllers, a user and two
//! administrators.
//!
//! All of them dial, retry, back off and list again as client-go does, but accept no compression. A request's latency
//! includes client-go's retries, and it fails if its caller sees an error. The report's own figures are the writes'.

mod administrator;
mod cluster;
mod controller;
mod daemonset;
mod failure;
mod heartbeat;
mod identity;
mod kubelet;
mod late;
mod machine;
mod pacing;
mod phase;
mod reflector;
mod rest;
mod schedule;
mod statistics;
mod transport;

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::json;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};

use super::client::Client;
use super::client_ca::ClientCa;
use super::counters::Counters;
use super::kubeconfig::Target;
use super::lease::Lease;
use super::meter::Meter;
use super::protobuf::MEDIA_TYPE;
use super::run::Run;
use cluster::Cluster;
use controller::Controller;
use heartbeat::Heartbeat;
use identity::{ADMINISTRATORS, CONTROLLERS, Users};
use kubelet::Kubelet;
use phase::{Operation, Role};
use rest::Rest;
use schedule::Schedule;
use statistics::Statistics;

/// How many kubelets start at a time.
const STARTS_MAX: usize = 16;
const START_TIMEOUT: Duration = Duration::from_secs(120);

pub async fn run(
    run: &Run,
    target: &Target,
    clients: &[Client],
    meter: &mut Meter,
    notes: &mut Vec<String>,
) -> Result<Counters> {
    let began = Instant::now();
    let client = &mut clients[0].clone();
    let ca = run.args.ca_cert.as_deref().zip(run.args.ca_key.as_deref());
    let ca = ca.map(|(cert, key)| ClientCa::read(cert, key)).transpose()?;
    let cluster = Arc::new(Cluster::new(run)?);
    let statistics = Arc::new(Statistics::new(cluster.nodes, cluster.populate(run, clients).await?));
    let users = Users {
        target: target.clone(),
        ca,
        one_address: run.args.one_address,
        statistics: statistics.clone(),
    };
    users.grant_permissions(client, &cluster).await?;

    let agent = if run.args.phases {
        Some(users.agent(client, &cluster).await?)
    } else {
        None
    };
    let pod_bytes = client.get(&cluster.pod(0)).await?;
    let populated = began.elapsed();

    let mut threads = start_control_plane(client, &cluster, &users).await?;
    let (kubelets, heartbeats) = start_kubelets(run, &cluster, &users).await?;
    let watches = kubelets.iter().map(|kubelet| kubelet.informers.len()).sum::<usize>() + CONTROLLERS.len();
    statistics.begin_load();
    meter.restart()?;

    let spacing = heartbeat::INTERVAL / run.args.nodes;
    let mut tasks: JoinSet<()> = (0..).zip(heartbeats).map(|(n, heartbeat)| heartbeat.run(spacing * n)).collect();
    let schedule = Arc::new(Schedule { cluster, kubelets, user: users.own(Role::User) });
    tasks.spawn(schedule.clone().run_kubelets());
    threads.push(Thread::spawn(schedule.run_user(run.args.rate))?);

    if let Some(agent) = agent {
        let seconds =
            json!({"populate": populated.as_secs_f64(), "start": (began.elapsed() - populated).as_secs_f64()});
        println!("{}", json!({"pod_bytes": pod_bytes, "watches": watches, "seconds": seconds}));
        serve_commands(&users, &agent).await?;
    } else {
        sleep(Duration::try_from_secs_f64(run.args.seconds)?).await;
    }

    let phase = statistics.end_phase();
    notes.extend(phase.lines());
    Ok(phase.into_writes())
}

async fn start_control_plane(client: &Client, cluster: &Cluster, users: &Users) -> Result<Vec<Thread>> {
    let rest = users.named(Role::Administrator, "kubernetes-admin", Some(ADMINISTRATORS))?;
    let by_name = users.with_server_name(&rest, administrator::SERVER_NAME)?;
    let mut threads = vec![
        Thread::spawn(administrator::run(rest, cluster.namespace(0), Operation::Administer))?,
        Thread::spawn(administrator::run(by_name, cluster.namespace(0), Operation::AdministerByName))?,
    ];

    let client = &mut client.clone().with_header("accept", MEDIA_TYPE);
    for name in CONTROLLERS {
        let lease = Lease::create(client, "kube-system", &cluster.name(name)).await?;
        let rest = users.named(Role::Controller, &format!("system:{name}"), None)?;
        threads.push(Thread::spawn(Controller { rest, lease }.run())?);
    }
    Ok(threads)
}

async fn start_kubelets(run: &Run, cluster: &Arc<Cluster>, users: &Users) -> Result<(Vec<Kubelet>, Vec<Heartbeat>)> {
    run.progress.reset();
    run.progress.set_message("starting kubelets");
    let start = async |node| {
        let name = cluster.node_name(node);
        let rest = users.named(Role::Kubelet, &format!("system:node:{name}"), Some("system:nodes"))?;
        let proxy = run
            .args
            .kube_proxy
            .then(|| users.named(Role::KubeProxy, "system:kube-proxy", None))
            .transpose()?;

        let proxy = proxy.map(|proxy| Rest {
            transport: proxy.transport.new_process_on(rest.transport.machine),
        });
        let start = Kubelet::start(cluster.clone(), node, rest, proxy);
        let result = timeout(START_TIMEOUT, start)
            .await
            .with_context(|| users.statistics.watch_failure());
        run.progress.inc(1);
        result.flatten().with_context(|| format!("{name} did not start"))
    };

    stream::iter(0..cluster.nodes)
        .map(start)
        .buffered(STARTS_MAX)
        .try_collect()
        .await
}

/// Runs the commands that the help of `--phases` describes.
async fn serve_commands(users: &Users, agent: &Rest) -> Result<()> {
    let late_watcher = || users.named(Role::LateWatcher, "system:kube-scheduler", None);
    let mut threads = Vec::new();
    while let Some(line) = spawn_blocking(|| std::io::stdin().lines().next()).await?.transpose()? {
        let figures = users.statistics.json();
        match line.split_once(' ').unwrap_or((line.as_str(), "")) {
            ("", "") => {
                threads.clear();
                users.statistics.end_phase();
            }
            ("status", "") => {}
            ("agents", count) => threads.push(Thread::spawn(daemonset::run(agent.clone(), count.parse()?))?),
            ("pause", seconds) => {
                let duration = Duration::try_from_secs_f64(seconds.parse()?)?;
                threads.push(Thread::spawn(late::pause(late_watcher()?, duration))?);
            }
            ("resume", version) => threads.push(Thread::spawn(late::resume(late_watcher()?, version.parse()?))?),
            _ => bail!("unknown command {line:?}"),
        }
        println!("{figures}");
    }
    Ok(())
}

/// Runs clients apart from the kubelets, so that neither's work counts as the other's latency. Dropping it ends them
/// and closes their connections.
struct Thread {
    _stop: oneshot::Sender<()>,
}

impl Thread {
    fn spawn(clients: impl Future<Output = ()> + Send + 'static) -> Result<Thread> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (stop, stopped) = oneshot::channel();
        runtime.spawn(clients);
        std::thread::spawn(move || runtime.block_on(stopped));
        Ok(Thread { _stop: stop })
    }
}
