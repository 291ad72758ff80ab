//! `kuorum-store-fill`: writes many Pods to one member as fast as it takes them, for `benches/backup`.

use std::path::PathBuf;

use anyhow::{Error, Result, ensure};
use clap::Parser;
use futures_util::{StreamExt, TryStreamExt, stream};
use kuorum_benches::load::args::ObjectKind;
use kuorum_benches::load::objects::manifest;
use kuorum_proto::v1::Op;
use kuorum_storage_testing::{Client, put};
use rand::seq::index::sample;
use tonic::transport::{Certificate, ClientTlsConfig, Endpoint, Identity};

const PUTS_PER_TXN: usize = 100;
const TXNS_IN_FLIGHT: usize = 8;
/// The store limits the results that it remembers for a client, and this one acknowledges none.
const TXNS_PER_CLIENT: usize = 1000;

/// Creates Pods under a prefix that no front-end serves, or changes random ones of them.
#[derive(Parser)]
#[command(name = "kuorum-store-fill", version)]
struct Args {
    /// Client URL of the leader.
    endpoint: String,
    /// The directory with the store's ca.crt, front-end.crt and front-end.key.
    #[arg(long)]
    certificates: PathBuf,
    /// How many objects there are.
    #[arg(long)]
    objects: usize,
    /// Change this many of the existing objects, instead of creating them.
    #[arg(long)]
    changes: Option<usize>,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args = Args::parse();
    ensure!(args.objects >= PUTS_PER_TXN, "--objects must be at least {PUTS_PER_TXN}");
    let read = |name: &str| std::fs::read(args.certificates.join(name));
    let identity = Identity::from_pem(read("front-end.crt")?, read("front-end.key")?);
    let tls = ClientTlsConfig::new()
        .ca_certificate(Certificate::from_pem(read("ca.crt")?))
        .identity(identity);
    let channel = Endpoint::from_shared(args.endpoint)?.tls_config(tls)?.connect().await?;
    let template = String::from_utf8(manifest(ObjectKind::Pod, "<name>", "").to_vec())?;
    let pod = |number: usize| {
        // The random part stands for the UIDs and times that keep real objects from compressing to nothing.
        let name = format!("pod-{number}-{:032x}{:032x}", rand::random::<u128>(), rand::random::<u128>());
        put(&format!("/fill/core/pods/bench/pod-{number:09}"), template.replace("<name>", &name))
    };

    let total = args.changes.unwrap_or(args.objects);
    let txn = |first: usize| -> Vec<Op> {
        let puts = PUTS_PER_TXN.min(total - first);
        match args.changes {
            Some(_) => sample(&mut rand::rng(), args.objects, puts).into_iter().map(pod).collect(),
            None => (first..first + puts).map(pod).collect(),
        }
    };
    let mut txns = (0..total).step_by(PUTS_PER_TXN).map(txn).peekable();

    while txns.peek().is_some() {
        let client = Client::new(vec![channel.clone()]);
        let commits = stream::iter(txns.by_ref().take(TXNS_PER_CLIENT)).map(|ops| client.commit(Vec::new(), ops));
        commits
            .buffer_unordered(TXNS_IN_FLIGHT)
            .try_collect::<Vec<u64>>()
            .await
            .map_err(Error::msg)?;
    }
    Ok(())
}
