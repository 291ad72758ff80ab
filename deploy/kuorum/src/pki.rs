//! `kuorum pki`: creates, lists and rotates a cluster's certificates.
//!
//! The cluster CA (serving and API client certificates) is separate from the store CA (members, front-ends and
//! operators), so that a certificate stolen from one gives no access to the other. Existing files are kept: `init`
//! creates only what is missing, and `rotate` reissues leaf certificates with new keys and the same subject, SANs and
//! usage.

pub mod ca;
pub mod defaults;
mod inspect;
pub mod layout;
pub mod self_signed;

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::SystemTime;

use anyhow::{Context, Result, bail, ensure};
use ca::{CertificateAuthority, Leaf, Usage};
use clap::{Args, Subcommand};
use kuorum_cli::table::Table;
use kuorum_files::{MODE_PUBLIC, MODE_SECRET};
use kuorum_proto::Prefix;
use kuorum_storage::subject;
use layout::{CertKeyPaths, FRONT_PROXY_CLIENT, Layout};
use time::{Duration, OffsetDateTime};

use crate::files::{create_private_dir, write_keeping_access};

/// The organization of a store certificate, which determines the connection's permissions.
pub const ROLE_PEER: &str = "kuorum:peer";
/// See [`ROLE_PEER`].
pub const ROLE_FRONT_END: &str = "kuorum:front-end";
/// See [`ROLE_PEER`].
pub const ROLE_OPERATOR: &str = "kuorum:operator";
/// See [`ROLE_PEER`].
pub const ROLE_BACKUP: &str = "kuorum:backup";

/// Ten years, as in kubeadm. CAs are rotated manually and rarely.
const CA_DAYS: u32 = 3650;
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
    /// Create the certificates and keys of a cluster that do not exist yet
    Init(InitArgs),
    /// Issue a front-end certificate that is confined to one --etcd-prefix
    FrontEnd(FrontEndArgs),
    /// Renew certificates with new keys, keeping their subject, SANs and key usage
    Rotate(RotateArgs),
    /// List the certificates and their expiration dates
    List(ListArgs),
}

#[derive(Debug, Args)]
struct InitArgs {
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
    /// Host name or IP address of the front-ends, added to the serving certificate. Can be repeated
    #[arg(long = "san", value_name = "HOST", value_delimiter = ',')]
    sans: Vec<String>,
    /// Name of a store member, and its host names or IP addresses. Can be repeated
    #[arg(long = "member", value_name = "NAME=HOST[,HOST...]")]
    members: Vec<MemberHosts>,
    /// Service CIDR. Its first address, that of the `kubernetes` Service, is added to the serving certificate
    #[arg(long, value_name = "CIDR", default_value = "10.0.0.0/24")]
    service_cluster_ip_range: String,
    /// Validity in days of leaf certificates
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// Replace existing certificates and keys, including the CAs
    #[arg(long)]
    overwrite: bool,
}

#[derive(Debug, Args)]
struct FrontEndArgs {
    /// Name of the cluster. The files are store/front-end-NAME.crt and store/front-end-NAME.key
    #[arg(value_parser = parse_name)]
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
    /// Renew only certificates that expire within this many days
    #[arg(long, value_name = "DAYS")]
    expiring_within: Option<u32>,
    /// Validity in days of the renewed certificates
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
}

#[derive(Debug, Args)]
struct ListArgs {
    /// Directory of certificates and keys
    #[arg(long, value_name = "DIR", default_value = "pki")]
    dir: PathBuf,
}

/// A store member and its hosts, parsed from `NAME=HOST[,HOST...]`. Loopback is always included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberHosts {
    /// The member's name, which is its certificate's common name.
    pub name: String,
    /// DNS names and addresses.
    pub hosts: Vec<String>,
}

impl FromStr for MemberHosts {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, hosts) = text.split_once('=').unwrap_or((text, ""));
        parse_name(name).map_err(|reason| format!("member {reason}"))?;
        if ["ca", "front-end", "operator"].contains(&name) {
            return Err(format!("member name {name:?} is reserved for another certificate"));
        }
        Ok(Self {
            name: name.to_owned(),
            hosts: hosts.split(',').filter(|host| !host.is_empty()).map(str::to_owned).collect(),
        })
    }
}

/// Accepts a name that becomes a file name, and so must not contain a path.
fn parse_name(name: &str) -> Result<String, String> {
    let plain = |c: char| c.is_ascii_alphanumeric() || c == '-' || c == '.' || c == '_';
    if name.is_empty() || name.starts_with('.') || !name.chars().all(plain) {
        return Err(format!("name {name:?} must consist of letters, digits, '-', '_' and '.'"));
    }
    Ok(name.to_owned())
}

/// The parameters for generating a cluster's certificates.
#[derive(Clone, Debug)]
pub struct PkiSpec {
    /// The front-ends' names and addresses, in addition to loopback and those of the `kubernetes` Service.
    pub sans: Vec<String>,
    /// Store members.
    pub members: Vec<MemberHosts>,
    /// The Service CIDRs, separated by commas.
    pub service_cluster_ip_range: String,
    /// The validity of leaf certificates, in days.
    pub days: u32,
}

/// Runs `kuorum pki`.
pub fn run(args: PkiArgs) -> Result<()> {
    match args.command {
        PkiCommand::Init(args) => {
            let spec = PkiSpec {
                sans: args.sans,
                members: args.members,
                service_cluster_ip_range: args.service_cluster_ip_range,
                days: args.days,
            };
            for path in init(&Layout::new(args.dir), &spec, args.overwrite)? {
                println!("wrote {}", path.display());
            }
            Ok(())
        }
        PkiCommand::FrontEnd(args) => {
            for path in issue_confined(&args)? {
                println!("wrote {}", path.display());
            }
            Ok(())
        }
        PkiCommand::Rotate(args) => {
            for path in rotate(&Layout::new(args.dir), args.expiring_within, args.days)? {
                println!("renewed {}", path.display());
            }
            Ok(())
        }
        PkiCommand::List(args) => list(&Layout::new(args.dir)),
    }
}

/// Creates the missing files under `layout`, or all of them with `overwrite`, and returns the paths written.
///
/// # Errors
///
/// Fails if a file cannot be written, a host name is invalid, or only one of a certificate and its key exists.
pub fn init(layout: &Layout, spec: &PkiSpec, overwrite: bool) -> Result<Vec<PathBuf>> {
    let mut written = Vec::new();
    create_private_dir(&layout.store_dir()).with_context(|| format!("create {}", layout.store_dir().display()))?;

    let cluster = ensure_ca(&layout.ca(), "kubernetes", overwrite, &mut written)?;
    let store = ensure_ca(&layout.store_ca(), "kuorum-store-ca", overwrite, &mut written)?;

    let front_proxy = ensure_ca(&layout.front_proxy_ca(), "front-proxy-ca", overwrite, &mut written)?;
    let mut leaves = vec![
        (&cluster, layout.apiserver(), serving_leaf(spec)?),
        (&cluster, layout.admin(), client_leaf("kubernetes-admin", "system:masters")),
        (&cluster, layout.kubelet_client(), client_leaf("kube-apiserver-kubelet-client", "system:masters")),
        (&front_proxy, layout.front_proxy_client(), client_leaf(FRONT_PROXY_CLIENT, "")),
        (&store, layout.front_end(), client_leaf("front-end", ROLE_FRONT_END)),
        (&store, layout.operator(), client_leaf("operator", ROLE_OPERATOR)),
    ];
    // A member may have had that name before there were backups.
    if spec.members.iter().all(|member| layout.member(&member.name).cert != layout.backup().cert) {
        leaves.push((&store, layout.backup(), client_leaf("backup", ROLE_BACKUP)));
    }
    for member in &spec.members {
        let hosts = with_loopback(member.hosts.iter().map(String::as_str));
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
            write_pair(&pair, &ca.issue(&leaf, spec.days)?, &mut written)?;
        }
    }
    let (key, public) = (layout.service_account_key(), layout.service_account_public_key());
    if overwrite || !key.exists() {
        let (key_pem, public_pem) = ca::generate_token_key_pair()?;
        write(&key, &key_pem, MODE_SECRET, &mut written)?;
        write(&public, &public_pem, MODE_PUBLIC, &mut written)?;
    }
    Ok(written)
}

/// Issues a confined front-end certificate, unless the same one exists, and returns the paths written.
fn issue_confined(args: &FrontEndArgs) -> Result<Vec<PathBuf>> {
    let prefix = args.etcd_prefix.clone().map_or_else(|| args.name.parse(), Ok).map_err(anyhow::Error::msg)?;
    ensure!(prefix.as_str() != "/", "the prefix / contains all others, and confines nothing");
    let layout = Layout::new(&args.dir);
    let (pair, organization) =
        (layout.confined_front_end(&args.name), format!("{}{prefix}", subject::PREFIX_ORGANIZATION));
    let mut written = Vec::new();
    if args.overwrite || !pair_exists(&pair)? {
        let leaf = client_leaf(&args.name, &organization);
        write_pair(&pair, &load_ca(&layout.store_ca())?.issue(&leaf, args.days)?, &mut written)?;
    } else if inspect::inspect(&read(&pair.cert)?)?.leaf.organization != Some(organization) {
        bail!("{} exists, and is not confined to {prefix}: --overwrite replaces it", pair.cert.display());
    }
    Ok(written)
}

/// Renews the leaf certificates under `layout`, or only those that expire within `expiring_within` days.
pub fn rotate(layout: &Layout, expiring_within: Option<u32>, days: u32) -> Result<Vec<PathBuf>> {
    let mut written = Vec::new();
    let now = OffsetDateTime::from(SystemTime::now());
    for (dir, ca) in [(layout.dir().to_path_buf(), layout.ca()), (layout.store_dir(), layout.store_ca())] {
        for cert in certificates_in(&dir)? {
            if cert == ca.cert || cert == layout.front_proxy_ca().cert {
                continue;
            }
            let pem = read(&cert)?;
            let info = inspect::inspect(&pem).with_context(|| format!("read {}", cert.display()))?;
            if expiring_within.is_some_and(|days| info.not_after > now + Duration::days(i64::from(days))) {
                continue;
            }
            let is_front_proxy = cert == layout.front_proxy_client().cert;
            let signer = if is_front_proxy { load_ca(&layout.front_proxy_ca())? } else { load_ca(&ca)? };
            let pair = CertKeyPaths { key: cert.with_extension("key"), cert };
            write_pair(&pair, &signer.issue(&info.leaf, days)?, &mut written)?;
        }
    }
    Ok(written)
}

/// Reissues the serving certificate if it lacks a name in `spec`. Returns whether it did.
pub fn ensure_serving_names(layout: &Layout, spec: &PkiSpec) -> Result<bool> {
    let pair = layout.apiserver();
    let mut leaf = serving_leaf(spec)?;
    let info = inspect::inspect(&read(&pair.cert)?).with_context(|| format!("read {}", pair.cert.display()))?;
    let existing: BTreeSet<&String> = info.leaf.hosts.iter().collect();
    if leaf.hosts.iter().all(|host| existing.contains(host)) {
        return Ok(false);
    }
    let added = info.leaf.hosts.iter().filter(|host| !leaf.hosts.contains(*host)).cloned().collect::<Vec<_>>();
    leaf.hosts.extend(added);
    write_pair(&pair, &load_ca(&layout.ca())?.issue(&leaf, spec.days)?, &mut Vec::new())?;
    Ok(true)
}

/// Loads the CA that signs API client certificates.
pub fn cluster_ca(layout: &Layout) -> Result<CertificateAuthority> {
    load_ca(&layout.ca())
}

/// Describes a client certificate for this user and group.
pub fn client_leaf(common_name: &str, organization: &str) -> Leaf {
    Leaf {
        common_name: common_name.to_owned(),
        organization: (!organization.is_empty()).then(|| organization.to_owned()),
        hosts: Vec::new(),
        usage: Usage::Client,
    }
}

fn list(layout: &Layout) -> Result<()> {
    let mut table = Table::new(["CERTIFICATE", "SUBJECT", "EXPIRES", "DAYS LEFT", "AUTHORITY"]);
    let now = OffsetDateTime::from(SystemTime::now());
    for dir in [layout.dir().to_path_buf(), layout.store_dir()] {
        for cert in certificates_in(&dir)? {
            let info = inspect::inspect(&read(&cert)?).with_context(|| format!("read {}", cert.display()))?;
            let subject = match &info.leaf.organization {
                Some(organization) => format!("O={organization}, CN={}", info.leaf.common_name),
                None => format!("CN={}", info.leaf.common_name),
            };
            let name = cert.strip_prefix(layout.dir()).unwrap_or(&cert).display().to_string();
            let days = (info.not_after - now).whole_days().to_string();
            table.row([name, subject, info.not_after.date().to_string(), days, info.issuer]);
        }
    }
    print!("{table}");
    Ok(())
}

fn serving_leaf(spec: &PkiSpec) -> Result<Leaf> {
    let mut hosts: Vec<String> = SERVICE_NAMES.iter().map(|name| (*name).to_owned()).collect();
    hosts.extend(with_loopback(spec.sans.iter().map(String::as_str)));
    for range in spec.service_cluster_ip_range.split(',').filter(|range| !range.is_empty()) {
        let first = first_address(range)?.to_string();
        if !hosts.contains(&first) {
            hosts.push(first);
        }
    }
    Ok(Leaf { common_name: "kube-apiserver".to_owned(), organization: None, hosts, usage: Usage::Server })
}

/// Returns the loopback names followed by `hosts`, without duplicates.
fn with_loopback<'a>(hosts: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut all: Vec<String> = Vec::new();
    for host in LOOPBACK.into_iter().chain(hosts) {
        // Canonicalize IP addresses so that duplicates are detected.
        let host = host.parse::<IpAddr>().map_or_else(|_| host.to_owned(), |address| address.to_string());
        if !all.contains(&host) {
            all.push(host);
        }
    }
    all
}

/// Returns the first host address of a CIDR, such as `10.0.0.1` for `10.0.0.0/24`.
fn first_address(range: &str) -> Result<IpAddr> {
    let (base, bits) = range.split_once('/').with_context(|| format!("{range:?} is not a CIDR"))?;
    let base: IpAddr = base.parse().with_context(|| format!("{range:?} is not a CIDR"))?;
    let bits: u32 = bits.parse().with_context(|| format!("{range:?} is not a CIDR"))?;
    Ok(match base {
        IpAddr::V4(v4) => {
            ensure!(bits <= 30, "{range:?} is too small");
            let mask = u32::MAX.checked_shl(32 - bits).unwrap_or(0);
            IpAddr::from(((u32::from(v4) & mask) + 1).to_be_bytes())
        }
        IpAddr::V6(v6) => {
            ensure!(bits <= 126, "{range:?} is too small");
            let mask = u128::MAX.checked_shl(128 - bits).unwrap_or(0);
            IpAddr::from(((u128::from(v6) & mask) + 1).to_be_bytes())
        }
    })
}

fn ensure_ca(
    pair: &CertKeyPaths,
    name: &str,
    overwrite: bool,
    written: &mut Vec<PathBuf>,
) -> Result<CertificateAuthority> {
    if overwrite || !pair_exists(pair)? {
        write_pair(pair, &CertificateAuthority::create(name, CA_DAYS)?, written)?;
    }
    load_ca(pair)
}

fn load_ca(pair: &CertKeyPaths) -> Result<CertificateAuthority> {
    CertificateAuthority::load(&read(&pair.cert)?, &read(&pair.key)?)
        .with_context(|| format!("{}", pair.cert.display()))
}

/// Whether both files of a pair exist. Having only one is an error, because regenerating the pair would orphan the
/// certificates that it signed.
fn pair_exists(pair: &CertKeyPaths) -> Result<bool> {
    if pair.cert.exists() != pair.key.exists() {
        bail!("{} and {} must both exist or both be absent", pair.cert.display(), pair.key.display());
    }
    Ok(pair.exists())
}

/// Returns the certificate files in a directory, sorted by name.
fn certificates_in(dir: &Path) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in fs::read_dir(dir).with_context(|| format!("read {}", dir.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == "crt") {
            paths.push(path);
        }
    }
    paths.sort();
    Ok(paths)
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("read {}", path.display()))
}

/// Writes the key first, so that a crash during creation leaves an incomplete pair, which the next run reports, rather
/// than a mismatched one.
fn write_pair(pair: &CertKeyPaths, issued: &ca::IssuedCertificate, written: &mut Vec<PathBuf>) -> Result<()> {
    write(&pair.key, &issued.key_pem, MODE_SECRET, written)?;
    write(&pair.cert, &issued.cert_pem, MODE_PUBLIC, written)
}

fn write(path: &Path, content: &str, mode: u32, written: &mut Vec<PathBuf>) -> Result<()> {
    write_keeping_access(path, content.as_bytes(), mode).with_context(|| format!("write {}", path.display()))?;
    written.push(path.to_path_buf());
    Ok(())
}

#[cfg(test)]
mod tests;
