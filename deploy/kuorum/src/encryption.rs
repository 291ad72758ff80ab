//! `kuorum encryption`: creates an EncryptionConfiguration, and adds, adopts and rotates its keys.
//!
//! Each command changes the file at most once, so that the operator can distribute it in between, by any means.

mod file;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand};
use kuorum_ctl::KubeconfigArgs;
use kuorum_ctl::cli::terminal::printable;
use kuorum_encryption::config::ResourcePattern;
use kuorum_encryption::{Difference, KeyFile, Keyring};
use kuorum_kinds::registry::Registry;
use time::OffsetDateTime;
use time::macros::format_description;

use self::file::{Loaded, create, load, lock};

/// Arguments of `kuorum encryption`.
#[derive(Debug, Args)]
pub struct EncryptionArgs {
    #[command(subcommand)]
    command: EncryptionCommand,
}

#[derive(Debug, Subcommand)]
enum EncryptionCommand {
    /// Create an EncryptionConfiguration without keys. An existing file is never replaced
    Init(InitArgs),
    /// Add a random key that does not encrypt yet, and print its name
    ///
    /// Give the file to all front-ends afterwards, and then run `rotate`.
    AddKey(AddKeyArgs),
    /// Make a key encrypt, once all running front-ends confirm that they can read with it
    ///
    /// Give the file to all front-ends afterwards, and then run `verify`. Earlier keys stay in the file. Repeating the
    /// command changes nothing.
    Rotate(RotateArgs),
    /// Wait until all running front-ends confirm that they read and write as the file says
    Verify(VerifyArgs),
    /// Add the keys of a saved file, so that its cluster's backups can be read
    ///
    /// The adopted keys only decrypt. A file that does not exist yet becomes a copy of the saved one.
    Adopt(AdoptArgs),
}

#[derive(Debug, Args)]
struct InitArgs {
    /// The EncryptionConfiguration to create
    file: PathBuf,
    /// Comma-separated resources that its keys will encrypt, such as `secrets,configmaps` or `*.*`
    #[arg(long, value_name = "RESOURCE", value_delimiter = ',', default_value = "secrets")]
    #[arg(value_parser = parse_resource)]
    resources: Vec<ResourcePattern>,
}

#[derive(Debug, Args)]
struct AddKeyArgs {
    /// The EncryptionConfiguration to change
    file: PathBuf,
    /// Name of the key, which must be new. Defaults to key-DATE-TIME
    #[arg(long, value_name = "NAME", value_parser = parse_name)]
    name: Option<String>,
    /// Add the key to the rules that list these comma-separated resources. Defaults to the rules that encrypt with a
    /// key of the file, and that of Secrets if it stores plaintext
    #[arg(long, value_name = "RESOURCE", value_delimiter = ',', value_parser = parse_resource)]
    resources: Vec<ResourcePattern>,
}

#[derive(Debug, Args)]
struct RotateArgs {
    /// The EncryptionConfiguration to change
    file: PathBuf,
    /// Name of a key or a KMS provider in the file, or `identity`
    #[arg(long, value_name = "NAME")]
    to: String,
    /// Do not ask the front-ends, because none is running or you have checked their files
    #[arg(long)]
    skip_front_end_check: bool,
    #[command(flatten)]
    front_ends: FrontEnds,
}

#[derive(Debug, Args)]
struct VerifyArgs {
    /// The EncryptionConfiguration that the front-ends should have
    file: PathBuf,
    #[command(flatten)]
    front_ends: FrontEnds,
}

#[derive(Debug, Args)]
struct AdoptArgs {
    /// The EncryptionConfiguration to change or create
    file: PathBuf,
    /// The saved EncryptionConfiguration, which is only read
    #[arg(long, value_name = "FILE")]
    from: PathBuf,
    /// If the file has no keys yet, also encrypt as the saved one does. All front-ends must then get the file at once
    #[arg(long)]
    encrypt: bool,
}

/// How the front-ends are asked for their keys.
#[derive(Debug, Args)]
struct FrontEnds {
    #[command(flatten)]
    kubeconfig: KubeconfigArgs,
    /// How long to wait for the front-ends to load the file
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = kuorum_go_syntax::parse_duration)]
    timeout: Duration,
}

impl FrontEnds {
    /// Waits until no front-end has a `problem` with the keys of the file, and lists their addresses.
    fn confirm(self, file: &KeyFile, problem: fn(&Keyring, &Keyring) -> Option<String>) -> Result<String> {
        let wanted = file.keyring().clone();
        let addresses = kuorum_ctl::wait_for_keys(&self.kubeconfig, self.timeout, move |own| problem(own, &wanted))?;
        Ok(printable(&addresses.join(", ")))
    }
}

fn parse_resource(text: &str) -> Result<ResourcePattern, String> {
    let text = text.trim();
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "*.-".contains(c);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err("expected a resource such as secrets, deployments.apps or *.*".to_owned());
    }

    // A misspelt resource would leave the one that was meant unencrypted. Only those of the core group are all known.
    if !text.contains(['.', '*']) {
        let registry = Registry::builtin().map_err(|error| error.to_string())?;
        if registry.known_resource("", "v1", text).is_none() {
            return Err("expected the plural of a core resource, such as secrets, or RESOURCE.GROUP".to_owned());
        }
    }
    Ok(ResourcePattern::parse(text))
}

/// The name becomes part of every stored value, where a colon ends it.
fn parse_name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if text.is_empty() || text == kuorum_encryption::IDENTITY || !text.chars().all(is_allowed) {
        return Err("expected letters, digits, '-', '_' and '.', other than `identity`".to_owned());
    }
    Ok(text.to_owned())
}

/// Runs `kuorum encryption`.
pub fn run(args: EncryptionArgs) -> Result<()> {
    match args.command {
        EncryptionCommand::Init(args) => init(args),
        EncryptionCommand::AddKey(args) => add_key(args),
        EncryptionCommand::Rotate(args) => rotate(args),
        EncryptionCommand::Verify(args) => verify(args),
        EncryptionCommand::Adopt(args) => adopt(&args),
    }
}

fn init(InitArgs { file, resources }: InitArgs) -> Result<()> {
    create(&file, KeyFile::without_keys(resources).context("--resources")?.text().as_bytes())?;
    println!("Wrote {}. It encrypts nothing until you add a key, and rotate to it.", file.display());
    Ok(())
}

fn add_key(AddKeyArgs { file, name, resources }: AddKeyArgs) -> Result<()> {
    let _lock = lock(&file)?;
    let loaded = load(&file)?;
    let name = name.map_or_else(|| unused_name(&loaded.keys), Ok)?;

    // Otherwise a second rotation under the same name would seem to succeed.
    ensure!(!loaded.keys.has_name(&name), "{} has a key named {name} already: choose another name", file.display());
    loaded.replace(&loaded.keys.add_key(&name, &resources).with_context(|| unchanged(&file))?)?;
    println!("{name}");
    Ok(())
}

fn unused_name(keys: &KeyFile) -> Result<String> {
    let mut time = OffsetDateTime::now_utc();
    loop {
        let name = time.format(format_description!("key-[year][month][day]-[hour][minute][second]"))?;
        if !keys.has_name(&name) {
            return Ok(name);
        }
        time += time::Duration::SECOND;
    }
}

fn rotate(RotateArgs { file, to, skip_front_end_check, front_ends }: RotateArgs) -> Result<()> {
    let _lock = lock(&file)?;
    let loaded = load(&file)?;
    let rotated = loaded.keys.rotate_to(&to).with_context(|| unchanged(&file))?;

    if !skip_front_end_check {
        let addresses = front_ends.confirm(&rotated, read_problem).with_context(|| unchanged(&file))?;
        println!("These front-ends can read with {to}: {addresses}.");
    }
    loaded.replace(&rotated)?;
    println!("Front-ends that load {} will store {}.", file.display(), write_keys(&rotated));
    Ok(())
}

fn verify(VerifyArgs { file, front_ends }: VerifyArgs) -> Result<()> {
    let Loaded { keys, .. } = load(&file)?;
    let addresses =
        front_ends.confirm(&keys, |own, wanted| read_problem(own, wanted).or(write_problem(own, wanted)))?;
    println!("These front-ends store {}: {addresses}.", write_keys(&keys));
    Ok(())
}

fn adopt(AdoptArgs { file, from, encrypt }: &AdoptArgs) -> Result<()> {
    let _lock = lock(file)?;
    let saved = load(from)?;
    if file.symlink_metadata().is_err() {
        create(file, &saved.text)?;
        println!("Copied {} to {}, which stores {}.", from.display(), file.display(), write_keys(&saved.keys));
        return Ok(());
    }

    let own = load(file)?;
    let merged = if *encrypt && !own.keys.has_keys() {
        saved.keys.adopt(&own.keys)
    } else {
        own.keys.adopt(&saved.keys)
    };
    let merged = merged.with_context(|| unchanged(file))?;

    own.replace(&merged)?;
    println!("{} has all keys of {}, and stores {}.", file.display(), from.display(), write_keys(&merged));
    Ok(())
}

/// Describes a key that only one of a front-end and the file has.
fn read_problem(own: &Keyring, wanted: &Keyring) -> Option<String> {
    // This comes first, because giving the file to that front-end would lose the key.
    if let Some(Difference { resources, key }) = wanted.missing_key(own) {
        return Some(format!("reads {resources} with {key}, which this file lacks"));
    }
    let Difference { resources, key } = own.missing_key(wanted)?;
    Some(format!("cannot read {resources} with {key}"))
}

fn write_problem(own: &Keyring, wanted: &Keyring) -> Option<String> {
    let Difference { resources, key } = own.other_write_key(wanted)?;
    Some(format!("still stores {resources} with {key}"))
}

fn write_keys(file: &KeyFile) -> String {
    let keyring = file.keyring();
    let describe = |resources: &ResourcePattern| format!("{resources} with {}", keyring.write_key(resources));
    let descriptions: Vec<String> = keyring.patterns().into_iter().map(describe).collect();
    printable(&descriptions.join(", "))
}

fn unchanged(file: &Path) -> String {
    format!("{} is unchanged", file.display())
}
