//! `kuorum kubeconfig`: writes a kubeconfig, or merges one into the user's, as `kubectl config` would.

mod conflict;

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use clap::{ArgGroup, Args};
use kuorum_go_syntax::{Scheme, ServerUrl, parse_name};
use kuorum_platform::files::{MODE_SECRET, parent_of, replace};
use kuorum_platform::shell;
use kuorum_schema::yaml;
use kuorum_schema::{Map, Value, json};

use self::conflict::{Names, foreign_entry, has_other_credential};
use crate::files::{create_private_dir, keep_copy};
use crate::pki::bundle::Bundle;
use crate::pki::ca::client_leaf;
use crate::pki::directory::{load_ca, lock, read, read_replaced};
use crate::pki::embedded::{User, key_data, users};
use crate::pki::inspect::inspect;
use crate::pki::issued::record;
use crate::pki::layout::Layout;

/// Arguments of `kuorum kubeconfig`.
#[derive(Debug, Args)]
#[command(group = ArgGroup::new("file").args(["output", "merge"]).multiple(true))]
pub struct KubeconfigArgs {
    /// URL of the API server
    #[arg(long, value_name = "URL", default_value = "https://127.0.0.1:6443", value_parser = parse_server)]
    server: String,
    /// Directory of certificates and keys, as created by `kuorum pki init`
    #[arg(long, value_name = "DIR", default_value = "pki")]
    pki_dir: PathBuf,
    /// Name of the cluster and of the context in the kubeconfig
    #[arg(long, default_value = "kuorum", value_parser = parse_name)]
    name: String,
    /// Issue a client certificate for this user instead of using the administrator's
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    user: Option<String>,
    /// The one group of the user given with --user. A name with a comma needs double quotes around it, unless it is a
    /// distinguished name such as cn=dev,dc=example
    #[arg(long, value_name = "NAME", requires = "user", value_parser = parse_group)]
    group: Option<String>,
    /// Validity in days of the certificate issued with --user
    #[arg(long, default_value_t = 365, value_parser = clap::value_parser!(u32).range(1..=3650))]
    days: u32,
    /// File to write. Without this flag or --merge, the kubeconfig goes to standard output
    #[arg(long, short, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Merge into an existing kubeconfig and switch its current context. The file is --output, else the first one in
    /// $KUBECONFIG, else ~/.kube/config
    #[arg(long)]
    merge: bool,
    /// Replace an existing file, or with --merge the entries of another cluster that have the same names. If
    /// credentials would be lost, the previous file is kept as FILE.1
    #[arg(long, requires = "file")]
    overwrite: bool,
}

fn parse_server(text: &str) -> Result<String, String> {
    let url: ServerUrl = text.trim().parse()?;
    if url.scheme == Some(Scheme::Http) {
        return Err("a client certificate needs https://".to_owned());
    }
    Ok(url.with_default_scheme(Scheme::Https))
}

/// Rejects what looks like a list. Splitting it would give other rights to a group that does have a comma in its name.
fn parse_group(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }
    if text.contains(',')
        && let Some(quoted) = text.strip_circumfix('"', '"')
        && !quoted.contains('"')
    {
        return parse_name(quoted);
    }

    let is_distinguished_name = text.replace("\\,", "").split(',').all(|part| part.contains('='));
    if text.contains(',') && !is_distinguished_name {
        return Err(format!("a certificate gets one group. If this is the name of one, write '\"{text}\"'"));
    }
    parse_name(text)
}

/// The credentials of a kubeconfig user.
#[derive(Clone, Debug)]
pub struct ClientCredentials {
    /// Name of the entry under `users`.
    pub name: String,
    /// The client certificate, in PEM.
    pub cert_pem: String,
    /// The private key, in PEM.
    pub key_pem: String,
}

/// Runs `kuorum kubeconfig`.
pub fn run(args: &KubeconfigArgs) -> Result<()> {
    let layout = Layout::new(&args.pki_dir);
    let ca_pem = read(&layout.ca().cert)?;
    // The first is written, and its entries hide those of the same name in the others.
    let paths = match &args.output {
        None if args.merge => default_paths()?,
        output => Vec::from_iter(output.clone()),
    };
    // This comes first, so that a refusal leaves no certificate in the record.
    if !args.overwrite && !paths.is_empty() {
        let cas = Bundle::parse(&ca_pem).with(&read_replaced(&layout.ca().cert)?);
        paths.iter().try_for_each(|path| ensure_nothing_is_lost(args, path, &cas))?;
    }

    let client = match &args.user {
        Some(user) => issue(&layout, user, args.group.as_deref().unwrap_or_default(), args.days)?,
        None => admin(&layout, &args.name)?,
    };

    let info = inspect(&client.cert_pem).context("read the client certificate")?;
    let user = &info.leaf.common_name;
    let date = info.not_after.date();
    ensure!(
        info.time_left().is_positive(),
        "{} expired on {date}: renew it with `{}`",
        layout.admin().cert.display(),
        shell::command(&["kuorum", "pki", "rotate", "--dir", &args.pki_dir.to_string_lossy()])
    );

    if info.is_not_yet_valid() {
        eprintln!("Warning: the certificate is not yet valid: check the clock, or renew it with `kuorum pki rotate`.");
    }

    let config = build(&args.name, &args.server, &ca_pem, &client);
    match paths.first() {
        Some(path) if args.merge => {
            merge_into(path, &config, &ca_pem)?;
            println!("context {:?} is now the current one of {}", args.name, path.display());
        }
        Some(path) => write(path, &config, &ca_pem)?,
        None => print!("{}", yaml::write(&config)),
    }

    eprintln!("the certificate of {user:?} expires on {date}; `kuorum pki rotate --kubeconfig FILE` renews it");
    Ok(())
}

/// Fails if the command would replace a file, or an entry that is not from the cluster's present or earlier `cas`.
fn ensure_nothing_is_lost(args: &KubeconfigArgs, path: &Path, cas: &Bundle) -> Result<()> {
    if !path.exists() {
        return Ok(());
    }
    let file = path.display();
    ensure!(args.merge, "{file} exists: add to it with --merge, or replace it with --overwrite");

    let text = fs::read(path).with_context(|| format!("read {file}"))?;
    let existing = crate::documents::parse_kubeconfig(&text).with_context(|| file.to_string())?;
    let user = args.user.clone().unwrap_or_else(|| admin_name(&args.name));
    if let Some(entry) = foreign_entry(&existing, Names { cluster: &args.name, user: &user }, cas) {
        bail!("{file} has {entry}: choose another --name or --output, or replace it with --overwrite");
    }
    Ok(())
}

/// Issues and records a client certificate.
pub fn issue(layout: &Layout, user: &str, group: &str, days: u32) -> Result<ClientCredentials> {
    let issued = load_ca(&layout.ca())?.issue(&client_leaf(user, group), days)?;

    // The directory may be read-only, as a mounted Secret is.
    if let Err(error) = lock(layout).and_then(|_lock| record(layout.dir(), &[&issued.cert_pem])) {
        eprintln!("Warning: the certificate is not recorded, so keep a copy to revoke it with: {error:#}");
    }

    Ok(ClientCredentials {
        name: user.to_owned(),
        cert_pem: issued.cert_pem,
        key_pem: issued.key_pem,
    })
}

/// Reads the administrator's credentials from a PKI directory.
pub fn admin(layout: &Layout, cluster: &str) -> Result<ClientCredentials> {
    let pair = layout.admin();
    Ok(ClientCredentials {
        name: admin_name(cluster),
        cert_pem: read(&pair.cert)?,
        key_pem: read(&pair.key)?,
    })
}

fn admin_name(cluster: &str) -> String {
    format!("{cluster}-admin")
}

/// Builds a kubeconfig with one cluster, user and context.
pub fn build(name: &str, server: &str, ca_pem: &str, client: &ClientCredentials) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": {
            "certificate-authority-data": STANDARD.encode(ca_pem), "server": server,
        }}],
        "users": [{"name": client.name, "user": {
            "client-certificate-data": STANDARD.encode(&client.cert_pem),
            "client-key-data": key_data(&client.key_pem),
        }}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": client.name}}],
        "current-context": name,
        "preferences": {},
    })
}

/// Writes `config` at `path`, readable by its owner only. The previous file is kept if it cannot be parsed, or has a
/// credential that would be lost, other than a key that the CAs in `ca_pem` have certified.
pub fn write(path: &Path, config: &Value, ca_pem: &str) -> Result<()> {
    let cas = Bundle::parse(ca_pem);
    let remaining = users(config);
    let is_lost = |User { credentials: old, .. }: &User| {
        !cas.has_signed(&old.cert_pem) && remaining.iter().all(|user| user.credentials.key_pem != old.key_pem)
    };

    if let Ok(previous) = fs::read(path) {
        let may_lose_a_key = match crate::documents::parse_kubeconfig(&previous) {
            Ok(previous) => users(&previous).iter().any(is_lost) || loses_other_credential(&previous, config),
            Err(_) => true,
        };
        if may_lose_a_key {
            keep_copy(path, &parent_of(path))?;
        }
    }
    replace(path, yaml::write(config).as_bytes(), MODE_SECRET).with_context(|| format!("write {}", path.display()))
}

/// Whether a user has something besides an embedded certificate, such as a token, and `next` lacks that user.
fn loses_other_credential(previous: &Value, next: &Value) -> bool {
    let remaining = next["users"].as_array().map_or(&[][..], Vec::as_slice);
    let mut lost = previous["users"]
        .as_array()
        .into_iter()
        .flatten()
        .filter(|user| !remaining.contains(user));
    lost.any(has_other_credential)
}

/// Adds the entries of `config` to the file at `path`, which need not exist; entries of the same name are replaced.
fn merge_into(path: &Path, config: &Value, ca_pem: &str) -> Result<()> {
    let merged = match fs::read(path) {
        Ok(text) if text.iter().any(|byte| !byte.is_ascii_whitespace()) => {
            let existing = crate::documents::parse_kubeconfig(&text).with_context(|| path.display().to_string())?;
            merge(existing, config).with_context(|| format!("{} is not a kubeconfig", path.display()))?
        }
        Ok(_) => config.clone(),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => {
            let parent = parent_of(path);
            create_private_dir(&parent).with_context(|| format!("create {}", parent.display()))?;
            config.clone()
        }
        Err(error) => return Err(error).with_context(|| format!("read {}", path.display())),
    };
    write(path, &merged, ca_pem)
}

/// Merges the entries and the current context of `added` into `existing`.
fn merge(existing: Value, added: &Value) -> Result<Value> {
    let Value::Object(mut existing) = existing else {
        bail!("it is not a map")
    };

    for list in ["clusters", "users", "contexts"] {
        let entries = entries(&mut existing, list)?;
        for entry in added[list].as_array().into_iter().flatten() {
            match entries.iter_mut().find(|existing| existing["name"] == entry["name"]) {
                Some(existing) => *existing = with_preferences(entry.clone(), existing),
                None => entries.push(entry.clone()),
            }
        }
    }

    for key in ["apiVersion", "kind"] {
        existing.entry(key).or_insert_with(|| added[key].clone());
    }
    existing.insert("current-context".to_owned(), added["current-context"].clone());
    Ok(Value::Object(existing))
}

/// Carries over the fields that are the user's choice, and say nothing about who may do what on which server.
fn with_preferences(mut entry: Value, replaced: &Value) -> Value {
    for (part, field) in [("context", "namespace"), ("cluster", "proxy-url")] {
        if let Some(value) = replaced[part].get(field) {
            entry[part][field] = value.clone();
        }
    }
    entry
}

fn entries<'a>(config: &'a mut Map, list: &str) -> Result<&'a mut Vec<Value>> {
    let entries = config.entry(list).or_insert_with(|| json!([]));
    if entries.is_null() {
        *entries = json!([]);
    }
    entries.as_array_mut().with_context(|| format!("{list:?} is not a list"))
}

fn default_paths() -> Result<Vec<PathBuf>> {
    let listed = std::env::var_os("KUBECONFIG").unwrap_or_default();
    let listed = Vec::from_iter(std::env::split_paths(&listed).filter(|path| !path.as_os_str().is_empty()));
    if !listed.is_empty() {
        return Ok(listed);
    }
    let home = std::env::var_os("HOME").context("neither KUBECONFIG nor HOME is set: use --output FILE")?;
    Ok(vec![Path::new(&home).join(".kube").join("config")])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::ca::{CertificateAuthority, IssuedCertificate};

    fn config(name: &str, server: &str) -> Value {
        let client = ClientCredentials {
            name: format!("{name}-admin"),
            cert_pem: "cert".into(),
            key_pem: "key".into(),
        };
        build(name, server, "ca", &client)
    }

    #[test]
    fn a_comma_never_makes_a_second_group_or_goes_unnoticed() {
        for group in ["dev", "", "cn=dev,ou=groups, dc=example", r"cn=Doe\, Jane,dc=example"] {
            assert_eq!(parse_group(group).as_deref(), Ok(group));
        }
        assert_eq!(parse_group("\"Sales, Europe\"").as_deref(), Ok("Sales, Europe"));

        for list in ["dev,ops", "dev, ops", "dev,", "cn=dev,ops", "\"dev\",\"ops\""] {
            assert!(parse_group(list).unwrap_err().contains("gets one group"), "{list}");
        }
    }

    #[test]
    fn merging_keeps_other_entries_and_replaces_those_with_the_same_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("deep/config");
        merge_into(&path, &config("one", "https://a:1"), "ca").unwrap();
        merge_into(&path, &config("two", "https://b:2"), "ca").unwrap();
        merge_into(&path, &config("one", "https://c:3"), "ca").unwrap();

        let merged = crate::documents::parse_kubeconfig(&fs::read(&path).unwrap()).unwrap();
        assert_eq!(merged["current-context"], "one");
        assert_eq!(merged["clusters"].as_array().unwrap().len(), 2);
        assert_eq!(merged["clusters"][0]["cluster"]["server"], "https://c:3");
        assert_eq!(merged["users"][1]["name"], "two-admin");
    }

    #[test]
    fn merging_keeps_a_copy_of_the_key_of_another_cluster_with_the_same_name() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let [first, second] = [(); 2].map(|()| CertificateAuthority::create("ca", 1).unwrap());
        let add = |ca: &IssuedCertificate, name: &str| {
            let issued = CertificateAuthority::load(&ca.cert_pem, &ca.key_pem)
                .unwrap()
                .issue(&client_leaf("a", ""), 1);
            let IssuedCertificate { cert_pem, key_pem } = issued.unwrap();
            let client = ClientCredentials { name: name.to_owned(), cert_pem, key_pem };
            merge_into(&path, &build(name, "https://a:1", &ca.cert_pem, &client), &ca.cert_pem).unwrap();
            fs::read_dir(dir.path()).unwrap().count()
        };
        assert_eq!([add(&first, "a"), add(&first, "a"), add(&second, "b")], [1; 3]);

        let before = read(&path).unwrap();
        assert_eq!(add(&second, "a"), 2);
        assert_eq!(read(&dir.path().join("config.1")).unwrap(), before);
    }

    #[test]
    fn merging_keeps_the_chosen_namespace_and_a_copy_of_a_replaced_token() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        let new = config("a", "https://a");
        let mut old = new.clone();
        old["contexts"][0]["context"]["namespace"] = "shop".into();
        old["users"][0]["user"] = json!({"token": "only-here"});
        fs::write(&path, old.to_string()).unwrap();

        merge_into(&path, &new, "").unwrap();
        assert!(fs::read_to_string(&path).unwrap().contains("namespace: shop"));
        assert!(fs::read_to_string(dir.path().join("config.1")).unwrap().contains("only-here"));
    }

    #[test]
    fn an_invalid_kubeconfig_is_not_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config");
        for (text, expected) in [
            ("[1, 2]", "is not a kubeconfig"),
            ("clusters: 7", "is not a kubeconfig"),
            ("a: [", "is not YAML"),
            ("'", "is not YAML"),
        ] {
            fs::write(&path, text).unwrap();
            let error = merge_into(&path, &config("one", "https://a:1"), "ca").unwrap_err();
            assert!(format!("{error:#}").contains(expected), "{text}: {error:#}");
            assert_eq!(fs::read_to_string(&path).unwrap(), text);
        }
    }
}
