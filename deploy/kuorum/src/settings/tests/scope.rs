//! Tests which flags the environment sets.

use super::equivalence::leaves;
use super::*;

fn parsed(line: &str, env: &[(&str, &str)]) -> cli::Invocation {
    match cli::parse(line.split(' ').map(OsString::from).collect(), &environment(env)) {
        Ok(invocation) => invocation,
        Err(ParseError::Usage(error)) => panic!("{error}"),
        Err(ParseError::Settings(error)) => panic!("{error:#}"),
    }
}

#[test]
fn no_variable_sets_a_switch_of_a_command_that_is_no_service() {
    let mut root = cli::command();
    root.build();

    let mut switches = Vec::new();
    for (path, command) in leaves(&root, Vec::new()) {
        let path = path.join(" ");
        if ["dev", "standalone", "apiserver", "storage", "ctl backup run"].contains(&path.as_str()) {
            continue;
        }
        let is_set = |arg: &&Arg| !arg.get_action().takes_values() && Scope(&path).has_variable(arg);
        switches.extend(command.get_arguments().filter(is_set).map(|arg| format!("{path} {arg}")));
    }

    assert_eq!(switches, [""; 0]);
}

/// Compose's service `ctl` names the keys that way.
#[test]
fn every_command_that_reads_the_history_takes_the_keys_from_the_environment() {
    for command in ["deleted", "history cm/a", "recover cm/a"] {
        let invocation = parsed(&format!("kuorum ctl {command}"), &[("KUORUM_ENCRYPTION_PROVIDER_CONFIG", "/keys")]);
        assert!(format!("{:?}", invocation.command).contains("/keys"), "{command}");
    }
}

#[test]
fn a_variable_that_would_turn_off_a_check_gets_a_warning() {
    let invocation = parsed("kuorum ctl snapshot save a --data-dir=b", &[("KUORUM_SKIP_LOG", "true")]);

    assert!(format!("{:?}", invocation.command).contains("skip_log: false"));
    assert_eq!(invocation.warnings, ["KUORUM_SKIP_LOG is ignored: give this command --skip-log instead"]);
}

#[test]
fn a_members_environment_names_the_target_of_a_restore_but_not_the_source_of_a_snapshot() {
    let env = [("KUORUM_DATA_DIR", "/member"), ("KUORUM_CACERT", "/ca.crt")];

    let save = parsed("kuorum ctl snapshot save a", &env);
    let settings = format!("{:?}", save.command);
    assert!(settings.contains("/ca.crt") && !settings.contains("/member"), "{settings}");
    assert!(save.warnings.is_empty(), "{:?}", save.warnings);

    assert!(format!("{:?}", parsed("kuorum ctl snapshot restore a", &env).command).contains("/member"));
}

#[test]
fn a_file_that_the_environment_names_sets_no_more_than_the_environment() {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(file.path(), "skip-front-end-check: true").unwrap();
    let path = file.path().to_str().unwrap();
    let line = "kuorum ctl reencrypt --encryption-provider-config=a";

    let error = cli::parse(words(line).iter().map(OsString::from).collect(), &environment(&[("KUORUM_CONFIG", path)]));
    let Err(ParseError::Settings(error)) = error else {
        panic!("the file was accepted")
    };
    assert!(format!("{error:#}").contains("--skip-front-end-check can be given only on the command line"));

    let named = parsed(&format!("{line} --config={path}"), &[]);
    assert!(format!("{:?}", named.command).contains("skip_front_end_check: true"));
}

#[test]
fn a_backups_file_cannot_take_a_location_over_at_every_start() {
    let error = with_file(&words("kuorum ctl backup run a"), b"take-over: true").unwrap_err();
    assert!(error.contains("--take-over can be given only on the command line"), "{error}");
}
