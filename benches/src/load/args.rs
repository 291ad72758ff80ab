//! The command line of `kuorum-load`.

use std::path::PathBuf;

use clap::{Parser, ValueEnum};

use super::row::Row;

/// Drives a Kubernetes API server and reports rates, latency percentiles and the servers' resource usage.
#[derive(Parser, Debug, Clone)]
#[command(name = "kuorum-load", version)]
pub struct Args {
    /// The scenario to run.
    #[arg(value_enum)]
    pub scenario: Scenario,
    /// The server and its credentials; `KUBECONFIG` when absent.
    #[arg(long, env = "KUBECONFIG")]
    pub kubeconfig: PathBuf,
    /// A namespace for the objects of this run. It is created if absent, and not deleted.
    #[arg(long, default_value = "kuorum-load")]
    pub namespace: String,
    /// Requests in flight.
    #[arg(short = 'c', long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub concurrency: u32,
    /// HTTP/2 connections that the requests in flight share.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub connections: u32,
    /// How many requests to send (0: as many as fit into --seconds).
    #[arg(short = 'n', long, default_value_t = 0)]
    pub requests: u64,
    /// How long to send, in seconds, when --requests is 0.
    #[arg(short = 's', long, default_value_t = 10.0)]
    pub seconds: f64,
    /// Open loop: requests per second, started on schedule whether or not earlier ones have completed; latency is
    /// counted from the scheduled start. 0 is the closed loop: each worker sends after its last response.
    #[arg(long, default_value_t = 0.0)]
    pub rate: f64,
    /// The requests of `traffic` arrive independently of each other, at a mean of --rate.
    #[arg(long)]
    pub poisson: bool,
    /// The kind of object that the scenarios create, get and list.
    #[arg(long, value_enum, default_value_t = ObjectKind::Configmap)]
    pub kind: ObjectKind,
    /// Bytes of payload in one ConfigMap or Helm release.
    #[arg(long, default_value_t = 1024)]
    pub size: usize,
    /// Objects that must exist before `get`, `list`, `list-paged`, `fairness` and `mixed` begin; missing ones are
    /// created.
    #[arg(long, default_value_t = 1000)]
    pub objects: u64,
    /// Page size of `list-paged` and of `--victim list`.
    #[arg(long, default_value_t = 500)]
    pub limit: u64,
    /// Watches of `watch-fan-out`.
    #[arg(long, default_value_t = 100)]
    pub watchers: u32,
    /// How many watches share a connection; each kubelet has its own.
    #[arg(long, default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..))]
    pub watchers_per_connection: u32,
    /// The request that floods the server in `fairness`.
    #[arg(long, value_enum, default_value_t = FloodKind::Tables)]
    pub flood: FloodKind,
    /// How many impersonated users share the flood (0: the kubeconfig's own user sends it).
    #[arg(long, default_value_t = 1)]
    pub flood_users: u32,
    /// The request that the light user sends in `fairness`.
    #[arg(long, value_enum, default_value_t = VictimKind::Get)]
    pub victim: VictimKind,
    /// The request of `traffic`.
    #[arg(long, value_enum, required_if_eq("scenario", "traffic"))]
    pub row: Option<Row>,
    /// The requests of `traffic` come from nodes and from the ServiceAccount `controller`, and its Pods from 500
    /// templates. `benches/measure --production` creates what they need.
    #[arg(long, requires = "ca_cert")]
    pub production: bool,
    /// Nodes of `kubelets`.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub nodes: u32,
    /// Pods that each node of `kubelets` has at the start.
    #[arg(long, default_value_t = 30, value_parser = clap::value_parser!(u32).range(7..=110))]
    pub pods_per_node: u32,
    /// Each node of `kubelets` also has a kube-proxy, with its own connection and four watches.
    #[arg(long)]
    pub kube_proxy: bool,
    /// All clients of `kubelets` share a source address, as behind a NAT gateway. Otherwise each has its own, if the
    /// server is in 127.0.0.0/8.
    #[arg(long)]
    pub one_address: bool,
    /// The server's client CA (PEM), to issue certificates to simulated clients. As kubeadm does, `kubelets` then binds
    /// the group kubeadm:cluster-admins to cluster-admin. Without it, they act as the kubeconfig's user.
    #[arg(long, requires = "ca_key")]
    pub ca_cert: Option<PathBuf>,
    /// The private key of --ca-cert (PKCS #8, PEM).
    #[arg(long, requires = "ca_cert")]
    pub ca_key: Option<PathBuf>,
    /// Runs `kubelets` until the standard input ends, for a script that injects faults. It prints one line of JSON when
    /// the load begins, and one for each line that it reads, with the figures of the current phase. An empty line ends
    /// the phase, and `status` does not. These add clients to it: `agents COUNT` list all Pods in a loop,
    /// `pause SECONDS` is an informer that stops reading, and `resume VERSION` is one that begins at an old
    /// resourceVersion.
    #[arg(long, conflicts_with_all = ["seconds", "json", "plot", "pids"])]
    pub phases: bool,
    /// Process ids of the servers: their CPU time and peak memory go into the report (Linux, same machine).
    #[arg(long, value_delimiter = ',')]
    pub pids: Vec<u32>,
    /// Writes the result as JSON.
    #[arg(long)]
    pub json: Option<PathBuf>,
    /// Writes the latency distribution as an SVG picture.
    #[arg(long)]
    pub plot: Option<PathBuf>,
    /// No progress bar.
    #[arg(short, long)]
    pub quiet: bool,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum Scenario {
    /// POST new objects.
    Create,
    /// POST new objects, one request in flight.
    CreateOneAtATime,
    /// GET single objects, chosen at random.
    Get,
    /// LIST the whole collection, consistent.
    List,
    /// LIST one page, consistent.
    ListPaged,
    /// Watches that all see every object created during the run.
    WatchFanOut,
    /// Writers that read one object and PUT it with its resourceVersion; a conflict is retried.
    UpdateConflict,
    /// One user keeps --concurrency requests of --flood in flight, while another sends --victim at --rate.
    Fairness,
    /// A cluster of --nodes, whose kubelets watch, renew their Leases and patch statuses. Pods are created at --rate,
    /// or at 20 per second and 5,000 nodes.
    Kubelets,
    /// --requests of one --row: what kubelets, controllers and kubectl send, mostly in protobuf.
    Traffic,
    /// 70% get, 15% create, 10% patch, 5% list of a page.
    Mixed,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum FloodKind {
    /// LIST of the whole collection as a table, as `kubectl get` asks for it.
    Tables,
    /// LIST of the whole collection in JSON.
    Lists,
    /// LIST of the whole collection in protobuf.
    Protobuf,
    /// LIST of the whole collection in YAML.
    Yaml,
    /// LIST of the whole collection in compressed JSON.
    Gzip,
    /// LIST with a field selector of 2,500 terms.
    Selectors,
    /// WATCH with initial events and a field selector of 2,500 terms.
    Watches,
    /// DELETE of the whole collection, as a dry run.
    DeleteCollection,
    /// PATCH of one annotation of objects of --size.
    Patches,
    /// POST of a small custom resource whose CEL rules use most of their budget, as a dry run.
    Cel,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum VictimKind {
    /// GET of one object.
    Get,
    /// LIST of one page.
    List,
    /// PATCH of one annotation.
    Patch,
    /// GET /livez.
    Livez,
}

#[derive(ValueEnum, Debug, Clone, Copy, PartialEq, Eq)]
pub enum ObjectKind {
    Configmap,
    Pod,
}
