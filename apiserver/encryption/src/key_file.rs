//! Edits an `EncryptionConfiguration`. Every edit loads the new text as a front-end does. Except for
//! [`KeyFile::remove_key`], it fails unless that can read all that the old one could.

mod format;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use kuorum_schema::yaml;

use self::format::Format;
use crate::config::file::{ConfigFile, FileKms};
use crate::config::{Algorithm, Config, ConfigError, IDENTITY, ResourcePattern};
use crate::keyring::Keyring;

/// The algorithm of a rule's first key. Unlike AES-GCM, it has no practical limit of writes per key.
const DEFAULT_ALGORITHM: Algorithm = Algorithm::Secretbox;

/// Why a file cannot be edited. The messages never contain key material.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error("it has a further YAML document, which front-ends ignore: move that to a file of its own")]
    FurtherDocument,
    #[error("no rule lists {0}: add one whose provider is identity")]
    NoRule(String),
    #[error("no rule encrypts with a key of the file, and none stores Secrets as plaintext: name the --resources")]
    NoDefaultRule,
    #[error("there is no key or provider named {0:?}: add it, and give the file to all front-ends first")]
    UnknownName(String),
    #[error("there is no key or provider named {0:?}")]
    NothingToRemove(String),
    #[error("{0:?} is the first provider of a rule: rotate to another key, and re-encrypt")]
    StillWrites(String),
    #[error("a rule has different keys named {0:?}: add a key with a new name")]
    AmbiguousName(String),
    #[error(
        "there are two aescbc keys named {0:?}, and that algorithm cannot tell which has written a value: give the \
         front-ends the saved file itself when you restore its backup"
    )]
    CbcNamesakes(String),
    #[error("the result would be invalid: {0}")]
    InvalidResult(#[source] ConfigError),
    #[error("the result would not have all keys")]
    Incomplete,
}

/// A valid configuration, with its secrets.
pub struct KeyFile {
    rules: Vec<Rule>,
    format: Format,
    keyring: Keyring,
}

#[derive(Clone, PartialEq)]
struct Rule {
    resources: Vec<ResourcePattern>,
    /// The first entry encrypts.
    entries: Vec<Entry>,
}

/// A provider, or one of its keys. How keys are grouped into providers has no effect.
#[derive(Clone, PartialEq)]
enum Entry {
    Identity,
    Kms(FileKms),
    Key { algorithm: Algorithm, name: String, secret: Vec<u8> },
}

impl Entry {
    fn name(&self) -> &str {
        match self {
            Entry::Identity => IDENTITY,
            Entry::Kms(kms) => &kms.name,
            Entry::Key { name, .. } => name,
        }
    }

    /// Whether both decrypt the same values.
    fn is_same_key(&self, other: &Self) -> bool {
        match (self, other) {
            (Entry::Kms(own), Entry::Kms(other)) => own.name == other.name && own.endpoint == other.endpoint,
            _ => self == other,
        }
    }
}

impl KeyFile {
    /// Returns a configuration that stores these resources as plaintext.
    pub fn without_keys(resources: Vec<ResourcePattern>) -> Result<Self, EditError> {
        let rule = Rule { resources, entries: vec![Entry::Identity] };
        Self::parse(Format::Yaml.write(&[rule]).as_bytes())
    }

    pub fn parse(text: &[u8]) -> Result<Self, EditError> {
        let keyring = Keyring::of(&Config::parse(text)?);
        if yaml::documents(text).len() > 1 {
            return Err(EditError::FurtherDocument);
        }
        let rules = format::rules_of(ConfigFile::decode(text)?);
        Ok(Self { rules, format: Format::of(text), keyring })
    }

    /// Returns the content for the file. It is JSON if the original was, and has no comments.
    pub fn text(&self) -> String {
        self.format.write(&self.rules)
    }

    pub fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Whether any rule has a key or a KMS provider.
    pub fn has_keys(&self) -> bool {
        self.entries().any(|entry| *entry != Entry::Identity)
    }

    /// Whether a key or a provider has this name.
    pub fn has_name(&self, name: &str) -> bool {
        self.entries().any(|entry| entry.name() == name)
    }

    /// Adds a random key that only decrypts, to the rules that list `resources`. Without any, these are the rules that
    /// encrypt with a key of the file, and that of Secrets if it stores plaintext. Without an `algorithm`, it has
    /// that of the key that it will replace.
    pub fn add_key(
        &self,
        name: &str,
        resources: &[ResourcePattern],
        algorithm: Option<Algorithm>,
    ) -> Result<Self, EditError> {
        let mut rules = self.rules.clone();
        let mut secrets: HashMap<Algorithm, [u8; 32]> = HashMap::new();
        for index in self.select_rules(resources)? {
            let entries = &mut rules[index].entries;
            let algorithm = algorithm.unwrap_or(match entries.first() {
                Some(Entry::Key { algorithm, .. }) => *algorithm,
                _ => DEFAULT_ALGORITHM,
            });
            let secret = secrets.entry(algorithm).or_insert_with(rand::random).to_vec();
            entries.push(Entry::Key { algorithm, name: name.to_owned(), secret });
        }
        self.edited(&rules)
    }

    /// Makes the key or provider of this name encrypt, in every rule that has it.
    pub fn rotate_to(&self, name: &str) -> Result<Self, EditError> {
        if !self.has_name(name) {
            return Err(EditError::UnknownName(name.to_owned()));
        }

        let mut rules = self.rules.clone();
        for Rule { entries, .. } in &mut rules {
            let Some(position) = entries.iter().position(|entry| entry.name() == name) else {
                continue;
            };
            let chosen = entries.remove(position);
            if entries.iter().any(|other| other.name() == name && *other != chosen) {
                return Err(EditError::AmbiguousName(name.to_owned()));
            }
            entries.insert(0, chosen);
        }
        self.edited(&rules)
    }

    /// Removes the keys or the provider of this name from every rule. The caller must check that no value needs them.
    ///
    /// # Errors
    /// If there is none, or one of them encrypts.
    pub fn remove_key(&self, name: &str) -> Result<Self, EditError> {
        if !self.has_name(name) {
            return Err(EditError::NothingToRemove(name.to_owned()));
        }

        let mut rules = self.rules.clone();
        for Rule { entries, .. } in &mut rules {
            if entries.first().is_some_and(|first| first.name() == name) {
                return Err(EditError::StillWrites(name.to_owned()));
            }
            entries.retain(|entry| entry.name() != name);
        }
        self.with_rules(&rules)
    }

    /// Adds what is needed to read all that `other` can read. Everything is written as before.
    pub fn adopt(&self, other: &Self) -> Result<Self, EditError> {
        let mut merged = self.edited(&self.rules)?;
        for rule in &other.rules {
            let is_uncovered = |pattern: &&ResourcePattern| merged.keyring.applicable_rules(pattern).is_empty();
            let resources: Vec<_> = rule.resources.iter().filter(is_uncovered).cloned().collect();
            if !resources.is_empty() {
                // The adopted keys need a rule. `identity` leads it, so that these resources are still written as plaintext.
                let added = Rule { resources, entries: vec![Entry::Identity] };
                merged = merged.edited(&[merged.rules.clone(), vec![added]].concat())?;
            }
        }

        let mut rules = merged.rules.clone();
        for pattern in [merged.keyring.patterns(), other.keyring.patterns()].concat() {
            let applicable = merged.keyring.applicable_rules(pattern);
            for wanted in other.entries_for(pattern) {
                let mut present = applicable.iter().flat_map(|index| &rules[*index].entries);
                let is_present = present.any(|entry| entry.is_same_key(&wanted));
                if !is_present && let Some(index) = applicable.first() {
                    rules[*index].entries.push(wanted);
                }
            }
        }

        let merged = self.edited(&rules)?;
        merged.check_reads_all_of(other)?;
        match merged.cbc_namesake() {
            Some(name) => Err(EditError::CbcNamesakes(name)),
            None => Ok(merged),
        }
    }

    /// Finds a name that two AES-CBC keys of a resource share. A front-end tries them in turn, and since that algorithm
    /// is not authenticated, the first seems to fit about one in 256 values of the second.
    fn cbc_namesake(&self) -> Option<String> {
        for pattern in self.keyring.patterns() {
            let mut secrets = HashMap::new();
            for entry in self.entries_for(pattern) {
                if let Entry::Key { algorithm: Algorithm::AesCbc, name, secret } = entry
                    && secrets
                        .insert(name.clone(), secret.clone())
                        .is_some_and(|other| other != secret)
                {
                    return Some(name);
                }
            }
        }
        None
    }

    fn entries(&self) -> impl Iterator<Item = &Entry> {
        self.rules.iter().flat_map(|rule| &rule.entries)
    }

    /// Resources without a rule are stored as plaintext.
    fn entries_for(&self, resources: &ResourcePattern) -> Vec<Entry> {
        let rules = self.keyring.applicable_rules(resources);
        if rules.is_empty() {
            return vec![Entry::Identity];
        }
        rules.into_iter().flat_map(|index| self.rules[index].entries.clone()).collect()
    }

    /// Returns the indexes of the rules that [`Self::add_key`] changes.
    fn select_rules(&self, resources: &[ResourcePattern]) -> Result<Vec<usize>, EditError> {
        let listed = self.keyring.patterns();
        if let Some(unlisted) = resources.iter().find(|pattern| !listed.contains(pattern)) {
            return Err(EditError::NoRule(unlisted.to_string()));
        }

        let of_secrets = self
            .keyring
            .applicable_rules(&ResourcePattern::parse("secrets"))
            .first()
            .copied();
        let is_selected = |index: &usize| {
            let rule = &self.rules[*index];
            if !resources.is_empty() {
                return rule.resources.iter().any(|pattern| resources.contains(pattern));
            }
            match rule.entries.first() {
                Some(Entry::Key { .. }) => true,
                Some(Entry::Identity) => of_secrets == Some(*index),
                Some(Entry::Kms(_)) | None => false,
            }
        };

        let selected: Vec<usize> = (0..self.rules.len()).filter(is_selected).collect();
        if selected.is_empty() {
            return Err(EditError::NoDefaultRule);
        }
        Ok(selected)
    }

    fn edited(&self, rules: &[Rule]) -> Result<Self, EditError> {
        let edited = self.with_rules(rules)?;
        edited.check_reads_all_of(self)?;
        Ok(edited)
    }

    fn with_rules(&self, rules: &[Rule]) -> Result<Self, EditError> {
        let edited = Self::parse(self.format.write(rules).as_bytes()).map_err(|error| match error {
            EditError::Config(error) => EditError::InvalidResult(error),
            other => other,
        })?;
        if edited.rules != rules {
            return Err(EditError::Incomplete);
        }
        Ok(edited)
    }

    fn check_reads_all_of(&self, other: &Self) -> Result<(), EditError> {
        match self.keyring.missing_key(&other.keyring) {
            Some(_) => Err(EditError::Incomplete),
            None => Ok(()),
        }
    }
}
