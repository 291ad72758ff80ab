//! Checks a server's command line with the parser and the validation of the server itself.

use std::ffi::OsString;
use std::fmt::Display;
use std::path::PathBuf;

use clap::Args;
use kuorum_apiserver::server;
use kuorum_apiserver_options::Config;
use kuorum_apiserver_options::sni::SniCertKey;
use kuorum_schema::features::Release;
use kuorum_schema::messages::with_causes;
use kuorum_tls::{GrpcClient, KeyPair, RevocationFile};
use nix::unistd::{AccessFlags, access};

use super::defaults;
use super::report::Report;
use super::report::Severity::{Blocker, NotChecked, Warning};
use super::server::{Flag, Server};
use crate::settings::Environment;

/// The parser of the whole command line, which knows this command too.
pub type Parser = fn(Vec<OsString>, &Environment) -> Result<Parsed, Refusal>;

/// Why a command line does not parse.
pub enum Refusal {
    /// No further flag would make it valid.
    Invalid(String),
    /// A flag lacks another that it requires, such as a certificate its key.
    Incomplete(String),
    /// A configuration file cannot be read on this machine.
    Unreadable(String),
}

/// A server's command line.
pub struct Parsed {
    pub settings: Settings,
    /// What the server would log about it.
    pub warnings: Vec<String>,
}

pub enum Settings {
    FrontEnd(Box<Config>),
    Member(Box<kuorum_storage::Config>),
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

/// Checks all that does not depend on the release. Returns the settings, without the refused flags.
pub fn check(server: &Server, parser: Parser, report: &mut Report) -> Option<Settings> {
    let source = server.program.name();
    let mut check = Check { server, source, parser, report, is_partial: false };

    let flags = check.resolved_flags();
    let Parsed { settings, warnings } = check.parse_accepted(&flags)?;
    for warning in warnings {
        check.report.add(Warning, source, warning);
    }

    match &settings {
        Settings::FrontEnd(config) => {
            if let Err(error) = check.front_end(Config::clone(config)) {
                check.refuse(error);
            }
        }
        Settings::Member(config) => {
            if !check.is_partial {
                defaults::check_member(config, check.report);
            }
            if let Err(error) = check.member(config) {
                check.refuse(with_causes(&error));
            }
        }
    }
    Some(settings)
}

/// The check of one server.
struct Check<'a> {
    server: &'a Server,
    source: &'static str,
    parser: Parser,
    report: &'a mut Report,
    /// Whether some settings are unknown. The others may then be invalid only for lack of those.
    is_partial: bool,
}

impl<'a> Check<'a> {
    /// Returns the flags whose values are known, and reports all other settings.
    fn resolved_flags(&mut self) -> Vec<Flag<'a>> {
        let server = self.server;
        let (unresolved, resolved): (Vec<_>, Vec<_>) =
            server.flags().partition(|flag| flag.iter().any(|word| word.is_unresolved));
        self.is_partial = !unresolved.is_empty() || !server.unread.is_empty();

        for unread in &server.unread {
            self.skip(unread);
        }
        for flag in unresolved {
            let name = flag[0].text.split('=').next().unwrap_or_default();
            self.skip(format!("{name}, because its value is known only at run time: use --pid"));
        }
        resolved
    }

    /// Parses the command line without the flags that the server refuses, and reports those.
    fn parse_accepted(&mut self, flags: &[Flag<'a>]) -> Option<Parsed> {
        let mut result = self.parse(flags);
        // Without any flag, only the environment can be at fault.
        if matches!(result, Err(Refusal::Invalid(_))) && self.parse(&[]).is_ok() {
            let accepted = self.accepted_flags(flags);
            result = self.parse(&accepted);
        }

        match result {
            Ok(parsed) => return Some(parsed),
            Err(Refusal::Invalid(error)) => self.report.add(Blocker, self.source, error),
            Err(Refusal::Incomplete(error)) => self.refuse(error),
            Err(Refusal::Unreadable(error)) => self.skip(format!("its configuration file: {error}")),
        }

        self.skip("its other settings, which depend on that");
        None
    }

    /// The parser stops at its first error, so only adding the flags one by one finds all errors.
    fn accepted_flags(&mut self, flags: &[Flag<'a>]) -> Vec<Flag<'a>> {
        let mut accepted = Vec::new();
        for flag in flags {
            accepted.push(*flag);
            if let Err(Refusal::Invalid(error)) = self.parse(&accepted) {
                accepted.pop();
                self.report.add(Blocker, self.source, error);
            }
        }
        accepted
    }

    fn parse(&self, flags: &[Flag<'_>]) -> Result<Parsed, Refusal> {
        let words = flags.iter().copied().flatten().map(|word| word.text.as_str());
        let arguments = std::iter::once(self.source).chain(words).map(OsString::from).collect();
        (self.parser)(arguments, &self.server.env)
    }

    fn front_end(&mut self, config: Config) -> anyhow::Result<()> {
        server::check::flags(&config)?;
        if config.authentication.service_account_signing_endpoint.is_some() {
            self.skip("--service-account-signing-endpoint, because the signer is not called");
        }

        let files = front_end_files(&config);
        if self.can_read(&files) {
            if let (Some(ca), Some(certificate), Some(key)) =
                (&config.storage_cafile, &config.storage_certfile, &config.storage_keyfile)
                && !config.storage_urls()?.iter().any(|url| url.starts_with("http://"))
            {
                GrpcClient::load(ca, &KeyPair::from_files(certificate, key))?;
            }
            server::check::files(config)?;
            files.iter().for_each(|file| self.report.add_file(file));
        }
        Ok(())
    }

    fn member(&mut self, config: &kuorum_storage::Config) -> anyhow::Result<()> {
        config.validate()?;

        let files = config.tls_files();
        if self.can_read(&files) {
            config.check_tls_files()?;
            files.iter().for_each(|file| self.report.add_file(file));
        }
        Ok(())
    }

    /// Returns whether all files are readable here, and reports the first that is not.
    fn can_read(&mut self, files: &[PathBuf]) -> bool {
        let Some(file) = files.iter().find(|file| access(file.as_path(), AccessFlags::R_OK).is_err()) else {
            return true;
        };

        let problem = if file.try_exists().unwrap_or(true) {
            "is not readable"
        } else {
            "is not on this machine"
        };
        self.skip(format!("the files of its flags, because {} {problem}", file.display()));
        false
    }

    /// Reports that the server would not start with the known settings.
    fn refuse(&mut self, error: impl Display) {
        if self.is_partial {
            self.skip(format!("whether it starts. With the known settings alone, it would not: {error}"));
        } else {
            self.report.add(Blocker, self.source, error);
        }
    }

    fn skip(&mut self, what: impl Display) {
        self.report.add(NotChecked, self.source, what);
    }
}

/// Checks the gates and APIs under `release`, or else under that of the server's image.
pub fn check_features(server: &Server, config: &Config, release: Option<Release>, report: &mut Report) {
    let source = server.program.name();
    let of_image = server.minor_version.map(Release::nearest);
    if let Some((minor, nearest)) = server
        .minor_version
        .zip(of_image)
        .filter(|(minor, to)| *minor != u32::from(to.minor()))
    {
        let severity = if nearest == Release::LATEST { Blocker } else { Warning };
        report.add(
            severity,
            source,
            format!("kuorum does not implement Kubernetes 1.{minor}; the nearest is {nearest}"),
        );
    }

    let release = config.emulated_version.or(of_image).or(release).unwrap_or(Release::LATEST);
    if let Err(warning) = config.min_compatibility(release) {
        report.add(Warning, source, warning);
    }

    let (Ok(gates), Ok(apis)) = (config.gates(), config.apis()) else {
        return;
    };

    let unbuilt = gates.unbuilt(release);
    for warning in gates.warnings(release) {
        let is_needed = unbuilt.iter().any(|gate| warning.split(' ').any(|word| word == gate.name()));
        report.add(if is_needed { Blocker } else { Warning }, source, warning);
    }

    apis.warnings(config.features(release))
        .iter()
        .for_each(|warning| report.add(Warning, source, warning));
}
