//! `ctl snapshot restore`: creates a member's data directory from a snapshot or a backup, or from etcd's data.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use clap::Args;
use kuorum_go_syntax::List;
use kuorum_storage::config::{parse_initial_cluster, parse_member_name};
use kuorum_storage::snapshot::{self, RestoreOptions};

use super::conversion::{CONVERSION_HEADING, ConversionArgs};
use super::etcd::{HashPolicy, is_etcd_file, is_url};
use super::import::{Job, Target};
use super::moment::{self, MomentArgs};
use super::print_info;
use crate::member::parse_urls;
use crate::{ConnectionArgs, Output};

/// A member's default peer URL.
pub const DEFAULT_PEER_URL: &str = "http://127.0.0.1:2380";

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// Snapshot of kuorum or etcd, directory or s3:// URL of a continuous backup, a copy of etcd's member/snap/db, or
    /// the URL of a running etcd or kine
    file: PathBuf,
    /// Data directory to create. It must not contain data
    #[arg(long, value_name = "DIR", required_unless_present = "dry_run")]
    data_dir: Option<PathBuf>,
    /// Name of the member that will use the data directory
    #[arg(long, default_value = "default", value_parser = parse_member_name)]
    name: String,
    /// All members of the new cluster. Defaults to this member alone
    #[arg(long, value_name = "NAME=PEER-URL", value_delimiter = ',')]
    initial_cluster: Vec<String>,
    /// Token that identifies the new cluster, and keeps out members of the old cluster that may still be running
    #[arg(long, default_value = "kuorum-cluster")]
    initial_cluster_token: String,
    /// This member's peer URLs, which must agree with --initial-cluster
    #[arg(long = "initial-advertise-peer-urls", value_name = "URL", value_parser = parse_urls)]
    peer_urls: Vec<List<String>>,
    #[command(flatten)]
    moment: MomentArgs,
    #[command(flatten)]
    conversion: ConversionArgs,
    /// Do not warn that a copied database has no hash. The hash of a snapshot is always verified
    #[arg(long, help_heading = CONVERSION_HEADING)]
    skip_hash_check: bool,
}

pub async fn run(args: RestoreArgs, connection: &ConnectionArgs, out: Output) -> Result<()> {
    let initial_cluster = args.initial_cluster()?;
    let for_several_members = initial_cluster.len() > 1;
    let options = args.data_dir.map(|data_dir| RestoreOptions {
        data_dir,
        name: args.name,
        initial_cluster,
        initial_cluster_token: args.initial_cluster_token,
    });

    let source = args.file.display().to_string();
    let etcd_flag = args
        .conversion
        .any_given()
        .or(args.skip_hash_check.then_some("--skip-hash-check"));
    if args.moment.is_for_backup(&args.file)? {
        if let Some(flag) = etcd_flag {
            bail!("{flag} applies only to etcd's data, and not to a continuous backup");
        }
        return moment::restore(&source, &args.moment, &options.context("--data-dir is required")?, out).await;
    }

    if is_url(&source) || args.file.is_dir() || is_etcd_file(&args.file).with_context(|| source.clone())? {
        options.as_ref().map(RestoreOptions::check).transpose()?;
        let target = options.map(Target::Member);
        let hash_policy = if args.skip_hash_check {
            HashPolicy::Optional
        } else {
            HashPolicy::Expected
        };
        let job = Job {
            source,
            target,
            for_several_members,
            hash_policy,
            conversion: args.conversion,
        };
        return job.run(connection, out).await;
    }

    if let Some(flag) = etcd_flag {
        // A damaged file of etcd's ends up here too.
        snapshot::status(&args.file).with_context(|| format!("{source} is not a snapshot of etcd"))?;
        bail!("{flag} applies only to etcd's data, and {source} is a snapshot of kuorum");
    }
    restore(&args.file, &options.context("--data-dir is required")?, out)
}

fn restore(file: &Path, options: &RestoreOptions, out: Output) -> Result<()> {
    let info = snapshot::restore(file, options).with_context(|| file.display().to_string())?;
    if out == Output::Table {
        println!("Restored member {} into {}", options.name, options.data_dir.display());
    }
    print_info(&info, out);
    Ok(())
}

impl RestoreArgs {
    /// Returns the peer URLs of each member.
    fn initial_cluster(&self) -> Result<BTreeMap<String, Vec<String>>> {
        let peer_urls = List::concat(&self.peer_urls);
        let mut members = parse_initial_cluster(&self.initial_cluster.join(","))?;
        if members.is_empty() {
            let urls = if peer_urls.is_empty() {
                vec![DEFAULT_PEER_URL.to_owned()]
            } else {
                peer_urls.clone()
            };
            members.insert(self.name.clone(), urls);
        }

        if !peer_urls.is_empty()
            && let Some(urls) = members.get(&self.name)
        {
            ensure!(
                BTreeSet::from_iter(urls) == BTreeSet::from_iter(&peer_urls),
                "--initial-advertise-peer-urls differs from the URLs of {} in --initial-cluster",
                self.name
            );
        }
        Ok(members)
    }
}
