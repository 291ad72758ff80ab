//! `kuorum pki`: creates, lists, renews, revokes and replaces a cluster's certificates.
//!
//! The cluster CA (serving and API client certificates) is separate from the store CA (members, front-ends and
//! operators), so that a certificate stolen from one gives no access to the other. Existing files are kept: `init`
//! adds only the files and hosts that are missing.

pub mod bundle;
pub mod ca;
pub mod defaults;
pub mod directory;
pub mod embedded;
pub mod hosts;
pub mod inspect;
pub mod issued;
pub mod layout;
mod list;
pub mod names;
pub mod renew;
mod replace;
mod revoke;
mod revoked;
mod scraper;
pub mod self_signed;
mod signer;
mod users;

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use ca::{CertificateAuthority, Leaf, Usage, client_leaf};
use clap::{ArgGroup, Args, Subcommand};
use directory::{ensure_leaf, issue_leaf, load_ca, lock, pair_exists, write_leaf, write_signer};
use kuorum_go_syntax::{Host, HostPattern, List};
use kuorum_proto::Prefix;
use kuorum_storage::subject;
use layout::{CertKeyPaths, FRONT_PROXY_CLIENT, Layout};
use names::{MemberHosts, ServiceAddress, parse_file_name};
use renew::Renewal;
use replace::Phase;
pub use revoke::UnknownFingerprint;
use revoke::{Audience, Selector};
use scraper::ScraperArgs;
use signer::Signer;

use crate::files::create_private_dir;

/// The organization of a store certificate, which determines the connection's permissions.
pub const ROLE_PEER: &str = "kuorum:peer";
/// See [`ROLE_PEER`].
pub const ROLE_FRONT_END: &str = "kuorum:front-end";
/// See [`ROLE_PEER`].
pub const ROLE_OPERATOR: &str = "kuorum:operator";
/// See [`ROLE_PEER`].
pub const ROLE_BACKUP: &str = "kuorum:backup";

/// The in-cluster DNS names of the API server.
const SERVICE_NAMES: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];
const LOOPBACK: [&str; 3] = ["localhost", "127.0.0.1", "::1"];

/// Arguments of `kuorum pki`.
#[derive(Debug, Args)]
pub struct PkiArgs {
    #[command(subcommand)]
    command: PkiCommand,
}

#[derive(Debug, Subcommand)]
enum PkiCommand {
    /// Create the certificates and keys of a cluster that do not exist yet, and add hosts to those that lack them
    Init(InitArgs),
    /// Issue a front-end certificate that is confined to one --etcd-prefix
    FrontEnd(FrontEndArgs),
    /// Issue the certificates with which Prometheus reads the metrics of front-ends and members
    ///
    /// metrics.crt is in the group system:monitoring, and store/metrics.crt has no role. Existing files are kept.
    Scraper(ScraperArgs),
    /// Renew certificates with new keys, keeping their subject, SANs and key usage
    Rotate(RotateArgs),
    /// Add certificates to the revocation list, and renew those that are files of the directory
    ///
    /// Front-ends read ca.crl, and all servers read store/ca.crl. Users and fingerprints are looked up among the
    /// certificates that were issued from this directory.
    Revoke(RevokeArgs),
    /// Replace a CA or the service account key while the cluster serves, in three phases
    ///
    /// Run the phases trust, sign and retire in this order. After each, give the changed files to all servers and
    /// clients. Repeating a phase changes nothing. The old key is kept in the subdirectory `replaced`.
    Replace(ReplaceArgs),
    /// List the certificates and their expiration dates, and the users that have one
    List(ListArgs),
}

#[derive(Debug, Args)]
struct InitArgs {
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    /// Comma-separated host names, wildcards or IP addresses of the front-ends, added to the serving certificate. Can
    /// be repeated
    #[arg(long = "san", value_name = "HOST")]
    sans: Vec<List<HostPattern>>,
    /// Name of a store member, and its host names or IP addresses. Can be repeated
    #[arg(long = "member", value_name = "NAME=HOST[,HOST...]")]
    members: Vec<MemberHosts>,
    /// Service CIDR. Its first address, that of the `kubernetes` Service, is added to the serving certificate
    #[arg(long, value_name = "CIDR", default_value = "10.0.0.0/24")]
    service_cluster_ip_range: List<ServiceAddress>,
    /// Validity in days of leaf certificates
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Replace existing certificates and keys, including the CAs. The old keys are kept in the subdirectory `replaced`
    #[arg(long)]
    overwrite: bool,
}

#[derive(Debug, Args)]
struct FrontEndArgs {
    /// Name of the cluster. The files are store/front-end-NAME.crt and store/front-end-NAME.key
    #[arg(value_parser = parse_file_name)]
    name: String,
    /// The only prefix that the certificate may read, write and watch. Defaults to /NAME
    #[arg(long, value_name = "PREFIX")]
    etcd_prefix: Option<Prefix>,
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    /// Validity in days of the certificate
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Replace an existing certificate of this name
    #[arg(long)]
    overwrite: bool,
}

#[derive(Debug, Args)]
struct RotateArgs {
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    /// Renew only certificates that expire within this many days, or are not yet valid
    #[arg(long, value_name = "DAYS")]
    expiring_within: Option<u32>,
    /// Also replace the certificates that another CA has issued. They are kept in the subdirectory `replaced`
    #[arg(long, conflicts_with = "expiring_within")]
    overwrite: bool,
    /// Validity in days of the renewed certificates
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    #[command(flatten)]
    kubeconfigs: Kubeconfigs,
}

#[derive(Debug, Args)]
#[command(group = ArgGroup::new("certificates").required(true).multiple(true))]
struct RevokeArgs {
    /// Certificate (PEM), or a kubeconfig that embeds the certificate of one user
    #[arg(value_name = "FILE", group = "certificates")]
    files: Vec<PathBuf>,
    /// Revoke all recorded certificates of this user, including those from before a renewal. Can be repeated
    #[arg(long = "user", value_name = "NAME", group = "certificates")]
    users: Vec<String>,
    /// SHA-256 fingerprint of a recorded certificate, which audit events show as X509SHA256. Can be repeated
    #[arg(long = "fingerprint", value_name = "HEX", group = "certificates")]
    #[arg(value_parser = Selector::parse_fingerprint)]
    fingerprints: Vec<Selector>,
    /// Serial number of a certificate, in hexadecimal. Begin it with 0x if it could be decimal. Can be repeated
    #[arg(long = "serial", value_name = "HEX", group = "certificates")]
    #[arg(value_parser = Selector::parse_serial)]
    serials: Vec<Selector>,
    /// Apply --user, and a --serial that is not recorded, to the store instead of the API
    #[arg(long)]
    store: bool,
    /// Do not print which files to copy where, for a script that distributes them itself
    #[arg(long)]
    omit_steps: bool,
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    /// Validity in days of the renewed certificates
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
}

#[derive(Debug, Args)]
struct ReplaceArgs {
    /// What to replace
    #[arg(value_name = "SIGNER", value_enum, required = true)]
    signers: Vec<Signer>,
    /// The state to reach
    #[arg(long, value_name = "PHASE", value_enum)]
    phase: Phase,
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    /// Validity in days of the certificates that the new CA issues. A kubeconfig gets no more days than it has left
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    #[command(flatten)]
    kubeconfigs: Kubeconfigs,
}

#[derive(Debug, Args)]
struct ListArgs {
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    #[command(flatten)]
    kubeconfigs: Kubeconfigs,
}

#[derive(Debug, Args)]
struct Kubeconfigs {
    /// Include the cluster CA's certificates that this kubeconfig embeds. Can be repeated
    #[arg(long = "kubeconfig", value_name = "FILE")]
    paths: Vec<PathBuf>,
}

/// The parameters for generating a cluster's certificates.
#[derive(Clone, Debug)]
pub struct PkiSpec {
    /// The front-ends' names and addresses, in addition to loopback and those of the `kubernetes` Service.
    pub sans: Vec<HostPattern>,
    /// Store members.
    pub members: Vec<MemberHosts>,
    /// One for each Service CIDR.
    pub service_addresses: Vec<ServiceAddress>,
    /// The validity of leaf certificates, in days.
    pub days: u32,
}

impl InitArgs {
    fn spec(&self) -> Result<PkiSpec> {
        let mut names = BTreeSet::new();
        if let Some(repeated) = self.members.iter().find(|member| !names.insert(&member.name)) {
            bail!("--member {} is given twice: name all of its hosts in one flag", repeated.name);
        }

        Ok(PkiSpec {
            sans: List::concat(&self.sans),
            members: self.members.clone(),
            service_addresses: self.service_cluster_ip_range.clone().into(),
            days: self.days,
        })
    }
}

/// Runs `kuorum pki`.
pub fn run(args: PkiArgs) -> Result<()> {
    let print = |verb: &str, paths: Vec<PathBuf>| paths.iter().for_each(|path| println!("{verb} {}", path.display()));
    match args.command {
        PkiCommand::Init(args) => {
            let layout = Layout::new(&args.dir);
            let spec = args.spec()?;
            let existing = if args.overwrite {
                ExistingFiles::Overwrite
            } else {
                ExistingFiles::Keep
            };
            print("wrote", init(&layout, &spec, existing)?);
            print("wrote", hosts::add_missing(&layout, &spec)?);
        }
        PkiCommand::FrontEnd(args) => print("wrote", issue_confined(&args)?),
        PkiCommand::Scraper(args) => print("wrote", scraper::issue(&Layout::new(args.dir), args.days)?),
        PkiCommand::Rotate(RotateArgs { dir, expiring_within, overwrite, days, kubeconfigs }) => {
            let renewal = match expiring_within {
                Some(days) => Renewal::ExpiringWithin(days),
                None if overwrite => Renewal::AlsoForeign,
                None => Renewal::All,
            };
            print("renewed", renew::rotate(&Layout::new(dir), &kubeconfigs.paths, renewal, days)?);
        }
        PkiCommand::Revoke(args) => {
            let files = args.files.into_iter().map(Selector::File);
            let users = args.users.into_iter().map(Selector::User);
            let selectors: Vec<_> = files.chain(users).chain(args.fingerprints).chain(args.serials).collect();
            let audience = if args.store { Audience::Members } else { Audience::FrontEnds };
            let mut report = revoke::revoke(&Layout::new(args.dir), &selectors, audience, args.days)?;
            if args.omit_steps {
                report.steps.clear();
            }
            report.print();
        }
        PkiCommand::Replace(ReplaceArgs { signers, phase, dir, days, kubeconfigs }) => {
            let layout = Layout::new(dir);
            for &signer in &signers {
                print("wrote", replace::replace(&layout, signer, phase, &kubeconfigs.paths, days)?);
                println!("{}", phase.describe(signer));
            }

            if signers.contains(&Signer::ClusterCa) {
                let users = replace::users_left_out(&layout, &kubeconfigs.paths)?;
                if !users.is_empty() {
                    eprintln!("Warning: {}", phase.warning_for(&users));
                }
            }
        }
        PkiCommand::List(args) => list::list(&Layout::new(args.dir), &args.kubeconfigs.paths)?,
    }
    Ok(())
}

/// What [`init`] does with the files that it finds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum ExistingFiles {
    Keep,
    Overwrite,
}

/// Creates the files under `layout`, and returns the paths written.
///
/// # Errors
///
/// Fails if a file cannot be written, if only one of a certificate and its key exists, or if a signer was lost.
pub fn init(layout: &Layout, spec: &PkiSpec, existing: ExistingFiles) -> Result<Vec<PathBuf>> {
    let overwrite = existing == ExistingFiles::Overwrite;
    let mut written = Vec::new();
    create_private_dir(&layout.store_dir()).with_context(|| format!("create {}", layout.store_dir().display()))?;
    let _lock = lock(layout)?;
    if !overwrite {
        ensure_no_signer_is_lost(layout)?;
    }

    let cluster = ensure_ca(layout, Signer::ClusterCa, overwrite, &mut written)?;
    let store = ensure_ca(layout, Signer::StoreCa, overwrite, &mut written)?;
    let front_proxy = ensure_ca(layout, Signer::FrontProxyCa, overwrite, &mut written)?;
    let mut leaves = vec![
        (&cluster, layout.apiserver(), serving_leaf(spec)),
        (&cluster, layout.admin(), client_leaf("kubernetes-admin", "system:masters")),
        (&cluster, layout.kubelet_client(), client_leaf("kube-apiserver-kubelet-client", "system:masters")),
        (&front_proxy, layout.front_proxy_client(), client_leaf(FRONT_PROXY_CLIENT, "")),
        (&store, layout.front_end(), client_leaf("front-end", ROLE_FRONT_END)),
        (&store, layout.operator(), client_leaf("operator", ROLE_OPERATOR)),
    ];

    // A member may have had that name before there were backups.
    if spec
        .members
        .iter()
        .all(|member| layout.member(&member.name).cert != layout.backup().cert)
    {
        leaves.push((&store, layout.backup(), client_leaf("backup", ROLE_BACKUP)));
    }

    for member in &spec.members {
        let hosts = with_loopback(&[], &member.hosts);
        let leaf = Leaf {
            common_name: member.name.clone(),
            organization: Some(ROLE_PEER.to_owned()),
            hosts,
            usage: Usage::Both,
        };
        leaves.push((&store, layout.member(&member.name), leaf));
    }

    for (ca, pair, leaf) in leaves {
        if overwrite || !pair_exists(&pair)? {
            write_leaf(&pair, &ca.issue(&leaf, spec.days)?, ca, &mut written)?;
        }
    }

    let tokens = Signer::ServiceAccountKey.paths(layout);
    if overwrite || !tokens.key.exists() {
        write_signer(&tokens, &Signer::ServiceAccountKey.create()?, &mut written)?;
    }
    revoke::create_lists(layout, &mut written)?;
    Ok(written)
}

/// Fails if a signer's key is missing beside a file that was made with it. A new key would invalidate all that the lost
/// one has signed, and the directory's other files would not match it.
fn ensure_no_signer_is_lost(layout: &Layout) -> Result<()> {
    for (signer, evidence) in [
        (Signer::ClusterCa, layout.admin().cert),
        (Signer::StoreCa, layout.operator().cert),
        (Signer::FrontProxyCa, layout.front_proxy_client().cert),
        (Signer::ServiceAccountKey, layout.service_account_public_key()),
    ] {
        let CertKeyPaths { cert, key } = signer.paths(layout);
        // A CA's certificate without its key is usual on a server, and has an error of its own.
        let is_there = key.exists() || (signer.is_ca() && cert.exists());
        ensure!(
            is_there || !evidence.exists(),
            "{} is missing, although {} exists: put it back, or replace all certificates and keys with \
             `kuorum pki init --overwrite`",
            key.display(),
            evidence.display()
        );
    }
    Ok(())
}

/// Issues a confined front-end certificate, unless the same one exists, and returns the paths written.
fn issue_confined(args: &FrontEndArgs) -> Result<Vec<PathBuf>> {
    let prefix = args
        .etcd_prefix
        .clone()
        .map_or_else(|| args.name.parse(), Ok)
        .map_err(anyhow::Error::msg)?;
    ensure!(prefix.as_str() != "/", "the prefix / contains all others, and confines nothing");

    let layout = Layout::new(&args.dir);
    let _lock = lock(&layout)?;
    let pair = layout.confined_front_end(&args.name);
    let leaf = client_leaf(&args.name, &format!("{}{prefix}", subject::PREFIX_ORGANIZATION));
    let signer = layout.store_ca();
    let mut written = Vec::new();
    if args.overwrite {
        issue_leaf(&pair, &leaf, &signer, args.days, &mut written)?;
    } else if ensure_leaf(&pair, &leaf, &signer, args.days, &mut written)? != leaf.organization {
        bail!("{} exists, and is not confined to {prefix}: --overwrite replaces it", pair.cert.display());
    }
    Ok(written)
}

fn serving_leaf(spec: &PkiSpec) -> Leaf {
    let service_addresses = spec.service_addresses.iter().map(|address| Host::Address(address.0).into());
    let hosts: Vec<HostPattern> = spec.sans.iter().cloned().chain(service_addresses).collect();
    Leaf {
        common_name: "kube-apiserver".to_owned(),
        organization: None,
        hosts: with_loopback(&SERVICE_NAMES, &hosts),
        usage: Usage::Server,
    }
}

/// Returns `names`, the loopback names and `hosts`, without duplicates.
fn with_loopback(names: &[&str], hosts: &[HostPattern]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let all = names
        .iter()
        .copied()
        .chain(LOOPBACK)
        .chain(hosts.iter().map(HostPattern::as_str));
    all.filter(|host| seen.insert(*host)).map(str::to_owned).collect()
}

fn ensure_ca(
    layout: &Layout,
    signer: Signer,
    overwrite: bool,
    written: &mut Vec<PathBuf>,
) -> Result<CertificateAuthority> {
    let pair = signer.paths(layout);
    if overwrite || !pair_exists(&pair)? {
        write_signer(&pair, &signer.create()?, written)?;
    }
    load_ca(&pair)
}

#[cfg(test)]
mod tests;
