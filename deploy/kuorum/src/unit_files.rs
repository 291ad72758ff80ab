//! `kuorum unit-files`: lists the files that a systemd unit's server would read, so that the package can give them to
//! the unit's user without parsing any settings itself.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::Args;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_options::sni::SniCertKey;
use kuorum_certificates::pem;
use kuorum_schema::{Value, yaml};
use kuorum_tls::RevocationFile;
use rustls_pki_types::pem::SectionKind;

use crate::check::unit_command;
use crate::cli::{self, Command, ParseError};
use crate::command_line::usage_message;
use crate::pki::defaults;
use crate::standalone;

/// Arguments of `kuorum unit-files`.
#[derive(Debug, Args)]
pub struct UnitFilesArgs {
    /// Name of the unit, such as kuorum-storage@store-1.service
    unit: String,
}

/// What a server takes a file for, which decides whether it is secret and whether it can name other files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    /// It is secret only if it has a private key, which may share a file with its certificate.
    Plain,
    /// The configuration of admission, authorization or egress.
    Configuration,
    /// Tokens or encryption keys.
    Credentials,
    /// It may embed a key or a token.
    Kubeconfig,
}

impl Kind {
    /// Returns the kind of file that a field of such a file names.
    fn of_field(self, field: &str) -> Option<Self> {
        match (self, field) {
            (Self::Configuration, "path") => Some(Self::Configuration),
            (Self::Configuration, "kubeConfigFile") => Some(Self::Kubeconfig),
            (Self::Configuration, "caBundle" | "clientCert" | "clientKey")
            | (Self::Kubeconfig, "certificate-authority" | "client-certificate" | "client-key") => Some(Self::Plain),
            (Self::Kubeconfig, "tokenFile") => Some(Self::Credentials),
            _ => None,
        }
    }
}

/// A file that a flag or another file names.
struct Named {
    path: PathBuf,
    kind: Kind,
}

/// Whether others than the server may read a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Public,
    Secret,
}

/// Runs `kuorum unit-files`.
pub fn run(args: &UnitFilesArgs) -> Result<()> {
    let text = std::io::read_to_string(std::io::stdin()).context("read the unit from standard input")?;
    for (path, access) in list(&args.unit, &text).with_context(|| args.unit.clone())? {
        let label = match access {
            Access::Public => "public",
            Access::Secret => "secret",
        };
        println!("{label} {}", path.display());
    }
    Ok(())
}

fn list(unit: &str, text: &str) -> Result<BTreeMap<PathBuf, Access>> {
    let command = unit_command(unit, text)?;
    let invocation = cli::parse(command.arguments, &command.env).map_err(|error| match error {
        ParseError::Usage(error) => anyhow::Error::msg(usage_message(&error)),
        ParseError::Settings(error) => error,
    })?;

    let named = match invocation.command {
        Command::Apiserver(args) => of_front_end(&args.config),
        Command::Storage(args) => plain(args.config.tls_files()).collect(),
        Command::Standalone(args) => {
            let (member, front_end) = standalone::with_pki_directory(*args)?;
            let of_directory = plain(member.tls_files()).chain(plain(defaults::front_end_files(&front_end)));
            of_directory.chain(of_front_end(&front_end)).collect()
        }
        Command::Ctl(args) => plain(args.tls_files()).collect(),
        _ => bail!("it runs neither a server nor `kuorum ctl`"),
    };
    follow(named)
}

/// Returns the files that a front-end's flags name, and the revocation lists beside them.
pub fn front_end_files(config: &Config) -> Vec<PathBuf> {
    let flags = Config::augment_args(clap::Command::new("apiserver"));
    let takes_file = |flag: &&clap::Arg| flag.get_value_names().is_some_and(|names| names[0] == "FILE");
    let names = flags.get_arguments().filter(takes_file).filter_map(clap::Arg::get_long);
    let values = names
        .filter(|name| *name != "audit-log-path")
        .filter_map(|name| config.observability.process.flags.get(name));
    let paths = values.flat_map(|paths| paths.split(',')).filter(|path| !path.is_empty());
    let mut files: Vec<PathBuf> = paths.map(PathBuf::from).collect();

    let pairs = config
        .serving
        .tls_sni_cert_key
        .iter()
        .filter_map(|text| SniCertKey::parse(text).ok());
    files.extend(pairs.flat_map(|pair| [pair.cert, pair.key]));

    let lists = [
        RevocationFile::select(config.authentication.client_ca_crl_file.as_deref(), config.client_ca_file.as_deref()),
        config.storage_cafile.as_deref().map(RevocationFile::beside),
    ];
    files.extend(lists.into_iter().flatten().filter_map(RevocationFile::needed_path));
    files
}

fn of_front_end(config: &Config) -> Vec<Named> {
    let special = [
        (&config.admission_control_config_file, Kind::Configuration),
        (&config.authorization.authorization_config, Kind::Configuration),
        (&config.backends.egress_selector_config_file, Kind::Configuration),
        (&config.token_auth_file, Kind::Credentials),
        (&config.serving.encryption_provider_config, Kind::Credentials),
        (&config.audit.audit_webhook_config_file, Kind::Kubeconfig),
        (&config.authentication.authentication_token_webhook_config_file, Kind::Kubeconfig),
        (&config.authorization.authorization_webhook_config_file, Kind::Kubeconfig),
    ];
    let special = special
        .into_iter()
        .filter_map(|(path, kind)| Some(Named { path: path.clone()?, kind }));
    plain(front_end_files(config)).chain(special).collect()
}

fn plain(paths: Vec<PathBuf>) -> impl Iterator<Item = Named> {
    paths.into_iter().map(|path| Named { path, kind: Kind::Plain })
}

/// Returns the files that exist, with those that they name in turn.
fn follow(mut pending: Vec<Named>) -> Result<BTreeMap<PathBuf, Access>> {
    let mut files = BTreeMap::new();
    let mut seen = BTreeSet::new();
    while let Some(Named { path, kind }) = pending.pop() {
        // A relative path depends on the unit's working directory, and a line break would forge a line of the output.
        let is_listable = path.is_absolute() && path.to_str().is_some_and(|path| !path.contains('\n'));
        if !is_listable || !path.is_file() || !seen.insert((path.clone(), kind)) {
            continue;
        }

        let content = std::fs::read(&path).with_context(|| format!("read {}", path.display()))?;
        if matches!(kind, Kind::Configuration | Kind::Kubeconfig) {
            let document = yaml::to_json(&content).with_context(|| path.display().to_string())?;
            add_fields(&document.value, kind, path.parent().unwrap_or(&path), &mut pending);
        }

        let is_secret = matches!(kind, Kind::Credentials | Kind::Kubeconfig) || has_private_key(&content);
        let access = files.entry(path).or_insert(Access::Public);
        if is_secret {
            *access = Access::Secret;
        }
    }
    Ok(files)
}

/// Adds the files that a part of a document names. Their paths may be relative to its `directory`.
fn add_fields(part: &Value, format: Kind, directory: &Path, found: &mut Vec<Named>) {
    for item in part.as_array().into_iter().flatten() {
        add_fields(item, format, directory, found);
    }
    for (field, value) in part.as_object().into_iter().flatten() {
        match format.of_field(field).zip(value.as_str()) {
            Some((kind, path)) => found.push(Named { path: directory.join(path), kind }),
            None => add_fields(value, format, directory, found),
        }
    }
}

fn has_private_key(content: &[u8]) -> bool {
    pem::sections(content).any(|(kind, _)| {
        matches!(kind, SectionKind::PrivateKey | SectionKind::RsaPrivateKey | SectionKind::EcPrivateKey)
    })
}
