//! `kuorum encryption`: creates an EncryptionConfiguration, and adds, adopts, rotates and removes its keys.
//!
//! Each command changes the file at most once, so that the operator can distribute it in between, by any means.

mod checks;
mod file;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::{Args, Subcommand, ValueEnum};
use kuorum_ctl::cli::terminal::printable;
use kuorum_ctl::{Confirmed, KubeconfigArgs, Mismatch, census};
use kuorum_encryption::census::{State, resource_name};
use kuorum_encryption::config::{Algorithm, ResourcePattern};
use kuorum_encryption::{KeyFile, Keyring};
use kuorum_kinds::registry::Registry;
use kuorum_platform::shell;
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
    /// Check that all running front-ends read and write as the file says, and count the stored values by their keys
    ///
    /// The command waits for the front-ends to load the file. It fails if a stored value cannot be read, and warns of
    /// each listed resource that the cluster does not have.
    Verify(VerifyArgs),
    /// Remove a key that no stored value needs, and with which no front-end writes
    ///
    /// The previous file is kept in the directory `replaced` beside it, for the backups that need the key.
    RemoveKey(RemoveKeyArgs),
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
    /// Algorithm of the key. Defaults to that of the key that encrypts now, or else secretbox
    #[arg(long, value_enum)]
    algorithm: Option<AlgorithmArg>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum AlgorithmArg {
    /// XSalsa20 and Poly1305, without a practical limit of writes per key
    Secretbox,
    /// AES-GCM, whose keys last for a limited number of writes
    Aesgcm,
    /// AES-CBC, which does not detect a changed value
    Aescbc,
}

impl From<AlgorithmArg> for Algorithm {
    fn from(algorithm: AlgorithmArg) -> Self {
        match algorithm {
            AlgorithmArg::Secretbox => Self::Secretbox,
            AlgorithmArg::Aesgcm => Self::AesGcm,
            AlgorithmArg::Aescbc => Self::AesCbc,
        }
    }
}

#[derive(Debug, Args)]
struct RemoveKeyArgs {
    /// The EncryptionConfiguration to change
    file: PathBuf,
    /// Name of a key or a KMS provider in the file, or `identity`
    #[arg(long, value_name = "NAME")]
    name: String,
    #[command(flatten)]
    front_ends: FrontEnds,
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
    /// If the file has no keys yet, also encrypt as the saved one does. A front-end that lacks the file then takes no
    /// traffic while another can read more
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
    /// Waits until no running front-end has a `mismatch` with the keys of the file.
    fn confirm(&self, file: &KeyFile, mismatch: fn(&Keyring, &Keyring) -> Option<Mismatch>) -> Result<Confirmed> {
        let wanted = file.keyring().clone();
        kuorum_ctl::wait_for_keys(&self.kubeconfig, self.timeout, move |own| mismatch(own, &wanted))
    }
}

fn parse_resource(text: &str) -> Result<ResourcePattern, String> {
    let text = text.trim();
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "*.-".contains(c);
    if text.is_empty() || !text.chars().all(is_allowed) {
        return Err("expected a resource such as secrets, deployments.apps or *.*".to_owned());
    }

    // A misspelt resource would leave the one that was meant unencrypted. The group of a CRD has a dot, so all
    // resources of the other groups are known without a cluster.
    let pattern = ResourcePattern::parse(text);
    if !pattern.group.contains('.') {
        let registry = Registry::builtin().map_err(|error| error.to_string())?;
        let known = registry
            .all_built_in_stored()
            .filter_map(|kind| resource_name(&kind.storage_prefix));
        if let Some(unmatched) = census::unmatched(&[&pattern], &known.collect()).pop() {
            return Err(unmatched.to_string());
        }
    }
    Ok(pattern)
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
        EncryptionCommand::RemoveKey(args) => remove_key(&args),
        EncryptionCommand::Adopt(args) => adopt(&args),
    }
}

fn init(InitArgs { file, resources }: InitArgs) -> Result<()> {
    create(&file, KeyFile::without_keys(resources).context("--resources")?.text().as_bytes())?;
    println!("Wrote {}. It encrypts nothing until you add a key, and rotate to it.", file.display());
    Ok(())
}

fn add_key(AddKeyArgs { file, name, resources, algorithm }: AddKeyArgs) -> Result<()> {
    let _lock = lock(&file)?;
    let loaded = load(&file)?;
    let name = name.map_or_else(|| unused_name(&loaded.keys), Ok)?;

    // Otherwise a second rotation under the same name would seem to succeed.
    ensure!(!loaded.keys.has_name(&name), "{} has a key named {name} already: choose another name", file.display());
    let added = loaded.keys.add_key(&name, &resources, algorithm.map(Algorithm::from));
    loaded.replace(&added.with_context(|| unchanged(&file))?)?;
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
        let confirmed = front_ends.confirm(&rotated, checks::reads).with_context(|| unchanged(&file))?;
        println!("These front-ends can read with {to}: {}.", addresses(&confirmed));
        confirmed.warn_of_stopped();
    }
    loaded.replace(&rotated)?;
    println!("Front-ends that load {} will store {}.", file.display(), write_keys(&rotated));
    Ok(())
}

fn verify(VerifyArgs { file, front_ends }: VerifyArgs) -> Result<()> {
    let Loaded { keys, .. } = load(&file)?;
    let keyring = keys.keyring();
    let confirmed = front_ends.confirm(&keys, checks::reads_and_writes)?;
    let stored = census::take(&front_ends.kubeconfig)?;

    let unmatched = census::unmatched(&keyring.patterns(), &stored.resources);
    let mut matched = keyring.patterns();
    matched.retain(|pattern| unmatched.iter().all(|other| other.pattern != **pattern));
    if matched.is_empty() {
        println!("These front-ends have the keys of the file: {}.", addresses(&confirmed));
    } else {
        println!("These front-ends store {}: {}.", describe_keys(keyring, &matched), addresses(&confirmed));
    }

    for count in &stored.counts {
        if count.state != State::Current || keyring.covers(&ResourcePattern::parse(&count.resource)) {
            println!("{}: {}", printable(&count.resource), census::describe(count, keyring));
        }
    }
    for name in &unmatched {
        eprintln!("warning: {name}");
    }
    confirmed.warn_of_stopped();
    checks::all_readable(&stored)
}

fn remove_key(RemoveKeyArgs { file, name, front_ends }: &RemoveKeyArgs) -> Result<()> {
    let _lock = lock(file)?;
    let loaded = load(file)?;
    let check = || -> Result<KeyFile> {
        let reduced = loaded.keys.remove_key(name)?;
        // The count holds only if no front-end adds a value with that key afterwards, not even one that starts again.
        front_ends.confirm(&loaded.keys, checks::has_loaded)?.check_stopped()?;
        checks::none_needs_another_key(&census::take(&front_ends.kubeconfig)?, reduced.keyring())?;
        Ok(reduced)
    };
    let reduced = check().with_context(|| unchanged(file))?;

    let copy = loaded.keep_copy()?;
    loaded.replace(&reduced)?;
    let adopt =
        shell::command(&["kuorum", "encryption", "adopt", &file.to_string_lossy(), "--from", &copy.to_string_lossy()]);
    println!(
        "Removed {}, which no stored value needs. For an earlier backup, `{adopt}` brings it back.",
        printable(name)
    );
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

fn addresses(confirmed: &Confirmed) -> String {
    printable(&confirmed.running.join(", "))
}

fn write_keys(file: &KeyFile) -> String {
    describe_keys(file.keyring(), &file.keyring().patterns())
}

fn describe_keys(keyring: &Keyring, patterns: &[&ResourcePattern]) -> String {
    let describe = |resources: &&ResourcePattern| match keyring.write_key(resources).provider.as_str() {
        kuorum_encryption::IDENTITY => format!("{resources} unencrypted"),
        provider => format!("{resources} with {provider}"),
    };
    let descriptions: Vec<String> = patterns.iter().map(describe).collect();
    printable(&descriptions.join(", "))
}

fn unchanged(file: &Path) -> String {
    format!("{} is unchanged", file.display())
}
