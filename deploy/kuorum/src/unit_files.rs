//! `kuorum unit-files`: lists the files that a systemd unit's server would read, so that the package can give them to
//! the unit's user without parsing any settings itself.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::Args;
use kuorum_apiserver_options::Config;
use kuorum_certificates::pem;
use kuorum_ctl::CtlArgs;
use kuorum_schema::{Value, yaml};
use rustls_pki_types::pem::SectionKind;

use crate::check::{front_end_files, unit_command};
use crate::pki::defaults;
use crate::settings::Environment;
use crate::standalone::{self, StandaloneArgs};

/// Arguments of `kuorum unit-files`.
#[derive(Debug, Args)]
pub struct UnitFilesArgs {
    /// Name of the unit, such as kuorum-storage@store-1.service
    unit: String,
}

/// The parser of the whole command line, which knows this command too.
pub type Parser = fn(Vec<OsString>, &Environment) -> Result<Service>;

/// What a unit runs, with its settings.
pub enum Service {
    FrontEnd(Box<Config>),
    Member(Box<kuorum_storage::Config>),
    Standalone(Box<StandaloneArgs>),
    Ctl(Box<CtlArgs>),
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
pub fn run(args: &UnitFilesArgs, parser: Parser) -> Result<()> {
    let text = std::io::read_to_string(std::io::stdin()).context("read the unit from standard input")?;
    for (path, access) in list(&args.unit, &text, parser).with_context(|| args.unit.clone())? {
        let label = match access {
            Access::Public => "public",
            Access::Secret => "secret",
        };
        println!("{label} {}", path.display());
    }
    Ok(())
}

fn list(unit: &str, text: &str, parser: Parser) -> Result<BTreeMap<PathBuf, Access>> {
    let command = unit_command(unit, text)?;
    let named = match parser(command.arguments, &command.env)? {
        Service::FrontEnd(config) => of_front_end(&config),
        Service::Member(config) => plain(config.tls_files()).collect(),
        Service::Standalone(args) => {
            let (member, front_end) = standalone::with_pki_directory(*args)?;
            let of_directory = plain(member.tls_files()).chain(plain(defaults::front_end_files(&front_end)));
            of_directory.chain(of_front_end(&front_end)).collect()
        }
        Service::Ctl(args) => plain(args.tls_files()).collect(),
    };
    follow(named)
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
