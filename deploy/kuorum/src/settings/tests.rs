//! Tests the precedence of the sources, and what a file's spellings mean.

mod equivalence;
mod scope;
mod typed_values;

use clap::ArgAction;

use super::*;
use crate::cli::{self, ParseError};

fn command() -> Command {
    Command::new("kuorum")
        .arg(
            Arg::new("config")
                .long("config")
                .global(true)
                .value_parser(clap::value_parser!(std::path::PathBuf)),
        )
        .subcommand(
            Command::new("apiserver")
                .arg(Arg::new("port").long("secure-port").required(true))
                .arg(Arg::new("gates").long("feature-gates"))
                .arg(Arg::new("key").long("key").action(ArgAction::Append))
                .arg(Arg::new("verbose").long("verbose").action(ArgAction::SetTrue)),
        )
}

fn environment(variables: &[(&str, &str)]) -> Environment {
    variables
        .iter()
        .map(|(name, value)| ((*name).to_owned(), value.into()))
        .collect()
}

fn merged(line: &str, env: &[(&str, &str)]) -> Result<Vec<String>> {
    let arguments = line.split(' ').map(OsString::from).collect();
    let env = environment(env);
    Ok(merge_sources(command(), arguments, |name| Variable::find(&env, name), &mut Vec::new())?
        .into_iter()
        .map(|arg| arg.into_string().unwrap())
        .collect())
}

#[test]
fn flag_then_environment_then_file() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("kuorum.yaml");
    std::fs::write(&file, "secure-port: 1\nverbose: true\nfeature-gates: {A: true}\nkey: [x, z]\n").unwrap();
    let config = ("KUORUM_CONFIG", file.to_str().unwrap());

    let empty = dir.path().join("empty.yaml");
    std::fs::write(&empty, "secure-port:\nverbose: ~\n").unwrap();
    let empty = merged("kuorum apiserver", &[("KUORUM_CONFIG", empty.to_str().unwrap())]).unwrap();
    assert_eq!(empty, ["kuorum", "apiserver"], "a key without a value is not set");

    let from_file = merged("kuorum apiserver", &[config]).unwrap();
    for flag in ["--secure-port=1", "--verbose", "--feature-gates=A=true", "--key=x", "--key=z"] {
        assert!(from_file.contains(&flag.to_owned()), "{flag} in {from_file:?}");
    }
    let from_env = merged("kuorum apiserver", &[config, ("KUORUM_SECURE_PORT", "2")]).unwrap();
    assert!(from_env.contains(&"--secure-port=2".to_owned()), "{from_env:?}");
    assert!(!from_env.contains(&"--secure-port=1".to_owned()), "{from_env:?}");

    let from_flag = merged("kuorum apiserver --secure-port=3", &[config, ("KUORUM_SECURE_PORT", "2")]).unwrap();
    assert!(!from_flag.iter().any(|arg| arg.ends_with("=2") || arg.ends_with("=1")), "{from_flag:?}");
}

#[test]
fn an_overridden_setting_gets_a_warning_without_its_values() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "name: a\ninitial-cluster-token: secret\ndata-dir: a\nlog-level:\nsnapshot-count: 9")
        .unwrap();
    let path = file.path().display();
    let line = format!("etcd --config={path} --name=b --log-level=warn");
    let env = environment(&[("KUORUM_INITIAL_CLUSTER_TOKEN", "secret"), ("ETCD_DATA_DIR", "b")]);

    let Ok(invocation) = cli::parse(line.split(' ').map(OsString::from).collect(), &env) else {
        panic!("rejected: {line}");
    };

    let warning = |setting, source| format!("{setting} of {path} is ignored, because the {source} overrides it");
    let expected = [
        warning("name in line 1", "flag --name"),
        warning("data-dir in line 3", "variable ETCD_DATA_DIR"),
        warning("initial-cluster-token in line 2", "variable KUORUM_INITIAL_CLUSTER_TOKEN"),
    ];
    assert_eq!(invocation.warnings, expected);
}

#[test]
fn the_end_of_a_windows_line_is_no_part_of_a_variable() {
    let error = merged("kuorum apiserver", &[("KUORUM_KEY", "a\r")]).unwrap_err().to_string();
    assert!(error.starts_with(r#"KUORUM_KEY is "a\r", which ends with a carriage return"#), "{error}");
    assert_eq!(merged("kuorum apiserver", &[("KUORUM_KEY", "\r")]).unwrap(), ["kuorum", "apiserver"]);
}

#[test]
fn settings_are_inserted_before_the_separator() {
    let all = merged("kuorum apiserver -- x", &[("KUORUM_SECURE_PORT", "2")]).unwrap();
    assert_eq!(all, ["kuorum", "apiserver", "--secure-port=2", "--", "x"]);
}

/// Returns what is in force after parsing, or the error's message.
fn in_force(arguments: &[String]) -> Result<String, String> {
    match cli::parse(arguments.iter().map(OsString::from).collect(), &Environment::new()) {
        Ok(mut invocation) => {
            invocation.warnings.sort();
            Ok(format!("{:#?}\n{:#?}", invocation.command, invocation.warnings))
        }
        Err(ParseError::Usage(error)) => Err(error.to_string()),
        Err(ParseError::Settings(error)) => Err(format!("{error:#}")),
    }
}

fn with_file(arguments: &[String], content: &[u8]) -> Result<String, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), content).unwrap();
    in_force(&[arguments, &[format!("--config={}", file.path().display())]].concat())
}

fn words(line: &str) -> Vec<String> {
    line.split(' ').map(str::to_owned).collect()
}

#[test]
fn a_file_means_what_its_flags_mean() {
    for (command, text, flags) in [
        ("apiserver", "---\n# comment\n---\nanonymous-auth: no\n---\n", "--anonymous-auth=false"),
        ("apiserver", "oidc-client-id: 123456789012345678901234", "--oidc-client-id=123456789012345678901234"),
        ("apiserver", "oidc-required-claim: {a: no, b: 1.0}", "--oidc-required-claim=a=no --oidc-required-claim=b=1.0"),
        ("apiserver", "feature-gates: {A: on, B: No}", "--feature-gates=A=true,B=false"),
        ("apiserver", "admission-control: []", "--admission-control="),
        ("apiserver", "logging-format: json\nsecure_port: 010", "--log-format=json --secure-port=10"),
        ("apiserver", "audit-log-path: >\n  /a.log\n", "--audit-log-path=/a.log"),
        ("apiserver", "secure-port: 443.0\ngoaway-chance: 0.001", "--secure-port=443 --goaway-chance=0.001"),
        ("dev", "controllers: []", "--controllers="),
        ("storage", "name: no\ninitial-cluster-token: 007", "--name=no --initial-cluster-token=007"),
        ("storage", "quota-backend-bytes: 8e+09", "--quota-backend-bytes=8000000000"),
        ("pki init", "member: {a: [b, c], d: e}\nsan: []", "--member=a=b,c --member=d=e"),
    ] {
        let expected = in_force(&words(&format!("kuorum {command} {flags}"))).unwrap();
        assert_eq!(with_file(&words(&format!("kuorum {command}")), text.as_bytes()), Ok(expected), "{text}");
    }
}

#[test]
fn what_cannot_take_effect_is_an_error_with_its_line() {
    for (text, expected) in [
        ("---\nv: 1\n---\nencryption-provider-config: a", "line 3: a further YAML document"),
        ("v: 1\nsecure-prt: 1", "line 2: unknown key \"secure-prt\""),
        ("[1]", "line 1: expected a map"),
        ("v: 1\nanonymous-auth: 7", "line 2: invalid value '7' for anonymous-auth"),
        ("v: 1\nmax-requests-inflight: 1.000", "line 2: invalid value '1.000' for max-requests-inflight"),
        ("v: 1\nsecure-port: 70000", "line 2: invalid value '70000' for secure-port"),
        (
            "storage-servers: a:1\netcd-servers: b:1",
            "line 2: \"etcd-servers\" is \"storage-servers\", which is already",
        ),
        ("v: 1\nconfig: other.yaml", "line 2: --config can be given only on the command line"),
        ("v: 1\naudit-log-path: [a, b]", "line 2: audit-log-path takes one path"),
        ("feature-gates:\n  A: true\n  B:\n", "line 3: a part of feature-gates has no value"),
    ] {
        let error = with_file(&words("kuorum apiserver"), text.as_bytes()).unwrap_err();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn a_further_document_of_etcds_file_gets_a_warning() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = words(&format!("etcd --config-file={}", file.path().display()));

    std::fs::write(file.path(), "---\nname: a\n---\n").unwrap();
    assert!(!in_force(&line).unwrap().contains("are ignored"));

    std::fs::write(file.path(), "---\nname: a\n---\ndata-dir: b").unwrap();
    assert!(in_force(&line).unwrap().contains("are ignored: line 3"));
}
