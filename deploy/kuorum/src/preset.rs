//! `kuorum apiserver --preset`: the defaults of a deployment whose operators write their own settings file. Flags and
//! variables would override that file, and only the parser knows what it sets.

use clap::{Command, ValueEnum};
use kuorum_apiserver_options::Config;

const NODE_RESTRICTION: &str = "NodeRestriction";

/// A deployment with defaults of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Preset {
    /// --allow-privileged=true, --controllers=*, and NodeRestriction with any authorizers unless it is disabled
    Compose,
}

/// Makes the defaults of `kuorum apiserver` depend on `--preset`.
pub fn adapt_flags(command: Command) -> Command {
    command.mut_args(|arg| match arg.get_id().as_str() {
        "allow_privileged" => arg.default_value_if("preset", "compose", "true"),
        "controllers" => arg.default_value_if("preset", "compose", "*"),
        _ => arg,
    })
}

/// Adds the preset's admission plugins. As the default of a flag, they would be lost once the operator enables another.
pub fn add_plugins(preset: Option<Preset>, config: &mut Config) {
    let mut named = config.enable_admission_plugins.iter().chain(&config.disable_admission_plugins);
    if preset == Some(Preset::Compose) && !named.any(|plugin| plugin == NODE_RESTRICTION) {
        config.enable_admission_plugins.push(NODE_RESTRICTION.to_owned());
    }
}

#[cfg(test)]
mod tests {
    use std::ffi::OsString;

    use super::*;
    use crate::cli;
    use crate::settings::Environment;

    /// Parses the command line of the front-ends in `deploy/compose.yaml`, with this file and this `.env`.
    fn front_end(flags_yaml: &str, variables: &[(&str, &str)]) -> Config {
        let compose = kuorum_schema::yaml::to_json(include_bytes!("../../compose.yaml"))
            .unwrap()
            .value;
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, flags_yaml).unwrap();

        let words = compose["x-apiserver"]["command"].as_array().unwrap().iter();
        let words = words.map(|word| {
            word.as_str()
                .unwrap()
                .replace("/settings/flags.yaml", file.path().to_str().unwrap())
        });
        let arguments = std::iter::once("kuorum".to_owned()).chain(words).map(OsString::from).collect();
        let env: Environment = variables
            .iter()
            .map(|(name, value)| ((*name).to_owned(), value.into()))
            .collect();

        let Ok(cli::Invocation { command: cli::Command::Apiserver(args), warnings }) = cli::parse(arguments, &env)
        else {
            panic!("rejected: {flags_yaml:?}");
        };
        assert!(warnings.is_empty() || !variables.is_empty(), "{flags_yaml:?}: {warnings:?}");
        args.config
    }

    #[test]
    fn a_value_in_the_file_replaces_a_default_of_compose_and_a_variable_replaces_both() {
        for (flags_yaml, is_privileged, controllers) in [
            ("", true, "*"),
            ("controllers:\nallow-privileged: ~", true, "*"),
            ("# allow-privileged: false\nexternal-hostname: controllers", true, "*"),
            ("v: 1\rallow-privileged: false\rcontrollers: -*\r", false, "-*"),
            ("\u{feff}allow_privileged: no\r\ncontrollers: []\r\n", false, ""),
            (r#"{"v": 1, "allow-privileged" : false}"#, false, "*"),
        ] {
            let config = front_end(flags_yaml, &[]);
            assert_eq!(config.allow_privileged, is_privileged, "{flags_yaml:?}");
            assert_eq!(config.controllers.join(","), controllers, "{flags_yaml:?}");
            assert_eq!(config.observability.process.flags["controllers"], controllers, "/flagz");
        }

        let config =
            front_end("allow-privileged: true", &[("KUORUM_ALLOW_PRIVILEGED", "false"), ("KUORUM_CONTROLLERS", "")]);
        assert!(!config.allow_privileged && config.controllers == ["*"]);
    }

    #[test]
    fn node_restriction_stays_on_unless_it_is_disabled() {
        for (flags_yaml, plugins) in [
            ("authorization-mode: Node,RBAC # NodeRestriction", "NodeRestriction"),
            ("authorization-config: a\nenable-admission-plugins: AlwaysPullImages", "AlwaysPullImages,NodeRestriction"),
            ("authorization-config: a\nenable-admission-plugins: [NodeRestriction]", "NodeRestriction"),
            ("disable-admission-plugins: NodeRestriction", ""),
        ] {
            assert_eq!(front_end(flags_yaml, &[]).added_admission_plugins().join(","), plugins, "{flags_yaml:?}");
        }
    }
}
