//! Checks a server's command line with the parser and the validation of the server itself.

use std::ffi::OsString;
use std::path::PathBuf;

use kuorum_apiserver::server;
use kuorum_apiserver_options::Config;
use kuorum_schema::features::Release;
use kuorum_schema::messages::with_causes;

use super::input::Server;
use super::report::Report;
use super::report::Severity::{Blocker, NotChecked, Warning};
use crate::settings::Environment;

/// The parser of the whole command line, which knows this command too.
pub type Parser = fn(Vec<OsString>, &Environment) -> Result<Parsed, String>;

/// A server's command line.
pub struct Parsed {
    pub settings: Settings,
    /// What the server would log about it.
    pub warnings: Vec<String>,
    /// The files that it would read.
    pub files: Vec<PathBuf>,
}

pub enum Settings {
    FrontEnd(Box<Config>),
    Member(Box<kuorum_storage::Config>),
}

/// Checks all that does not depend on the release. Returns the settings of a front-end, without the refused flags.
pub fn check(server: &Server, parse: Parser, report: &mut Report) -> Option<Config> {
    let source = server.program.name();
    let Parsed { settings, warnings, files } = parse_accepted(server, parse, report)?;
    warnings.iter().for_each(|warning| report.add(Warning, source, warning));
    let config = match settings {
        Settings::FrontEnd(config) => *config,
        Settings::Member(config) => {
            config.validate().unwrap_or_else(|error| report.add(Blocker, source, with_causes(&error.into())));
            return None;
        }
    };
    let checked = server::check::flags(&config).and_then(|()| {
        let Some(missing) = files.iter().find(|file| !file.exists()) else {
            return server::check::files(config.clone());
        };
        let message = format!("the files of its flags, because {} is not on this machine", missing.display());
        report.add(NotChecked, source, message);
        Ok(())
    });
    checked.unwrap_or_else(|error| report.add(Blocker, source, error));
    Some(config)
}

/// A flag, and its value if that is a separate word.
type Flag<'a> = &'a [String];

/// Parses the command line without the flags that the server refuses, and reports those.
fn parse_accepted(server: &Server, parse: Parser, report: &mut Report) -> Option<Parsed> {
    let source = server.program.name();
    let parse = |flags: &[Flag<'_>]| {
        let words = flags.concat().into_iter().map(OsString::from);
        parse(std::iter::once(source.into()).chain(words).collect(), &server.env)
    };

    let all: Vec<Flag<'_>> = server.arguments.chunk_by(|_, next| !next.starts_with('-')).collect();
    let known = with_known_values(server, &all, report);
    if let Ok(parsed) = parse(&known) {
        return Some(parsed);
    }

    // The parser stops at its first error, so only adding the flags one by one finds all errors.
    let mut accepted = Vec::new();
    let mut parsed = parse(&accepted).map_err(|error| report.add(Blocker, source, error)).ok()?;
    for flag in known {
        let add = |added: &[_]| {
            let flags = [&accepted[..], added].concat();
            parse(&flags).map(|parsed| (flags, parsed))
        };
        // Some flags require each other, such as a certificate and its key.
        let add_with_partner = || all.iter().find_map(|partner| add(&[*partner, flag]).ok());

        match add(&[flag]).or_else(|error| add_with_partner().ok_or(error)) {
            Ok(extended) => (accepted, parsed) = extended,
            Err(error) => report.add(Blocker, source, error),
        }
    }
    Some(parsed)
}

/// Leaves out the flags whose values only the kubelet knows, and reports those.
fn with_known_values<'a>(server: &Server, flags: &[Flag<'a>], report: &mut Report) -> Vec<Flag<'a>> {
    let source = server.program.name();
    let mut known = Vec::new();
    for flag in flags {
        let is_used = |name: &&String| flag.iter().any(|word| word.contains(&format!("$({name})")));
        match server.unknown_variables.iter().find(is_used) {
            Some(name) => report.add(NotChecked, source, format!("{}, because the kubelet sets {name}", flag[0])),
            None => known.push(*flag),
        }
    }
    known
}

/// Checks the gates and APIs under `release`, or else under that of the server's image.
pub fn check_features(server: &Server, config: &Config, release: Option<Release>, report: &mut Report) {
    let source = server.program.name();
    let of_image = server.minor_version.map(Release::nearest);
    if let Some((minor, nearest)) =
        server.minor_version.zip(of_image).filter(|(minor, to)| *minor != u32::from(to.minor()))
    {
        let severity = if nearest == Release::LATEST { Blocker } else { Warning };
        report.add(
            severity,
            source,
            format!("kuorum does not implement Kubernetes 1.{minor}; the nearest is {nearest}"),
        );
    }
    let release = config.emulated_version.or(of_image).or(release).unwrap_or(Release::LATEST);
    let (Ok(gates), Ok(apis)) = (config.gates(), config.apis()) else { return };
    let unbuilt = gates.unbuilt(release);
    for warning in gates.warnings(release) {
        let is_needed = unbuilt.iter().any(|gate| warning.split(' ').any(|word| word == gate.name()));
        report.add(if is_needed { Blocker } else { Warning }, source, warning);
    }
    apis.warnings(gates.apply(release)).iter().for_each(|warning| report.add(Warning, source, warning));
}
