//! Generates the pages in `docs/reference` from the clap definitions and the tables of metrics and feature gates.
//!
//! The test fails when a page is stale. `make docs` rewrites the pages by running it with `KUORUM_UPDATE_DOCS=1`.

use std::fs;
use std::path::{Path, PathBuf};

use clap::{Arg, Command};
use kuorum_apiserver_telemetry::monitoring::METRICS_TABLE as FRONT_END_METRICS;
use kuorum_schema::features::{Gate, Release, Support};
use kuorum_storage::METRICS_TABLE as STORE_METRICS;

const GENERATED: &str = "<!-- Generated from the code by `make docs`. Do not edit. -->";

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

fn flags_page(root: &Command) -> String {
    let about = root.get_long_about().map(ToString::to_string).unwrap_or_default();
    let mut page = format!("{GENERATED}\n# Commands and flags\n\n{}\n\n", escape(&about));
    page += "`kuorum ctl` has [its own page](ctl.md).\n";
    page += &argument_tables(root.get_arguments());

    for command in root.get_subcommands().filter(|command| command.get_name() != "ctl") {
        page += &match command.get_name() {
            "dev" => derived_section(root, command, &["apiserver"]),
            "standalone" => derived_section(root, command, &["apiserver", "storage"]),
            _ => command_sections("kuorum", command),
        };
    }
    page
}

/// The section of a command that takes the flags of `servers`. It lists only the differences.
fn derived_section(root: &Command, command: &Command, servers: &[&str]) -> String {
    let links: Vec<_> = servers
        .iter()
        .map(|name| format!("[`kuorum {name}`](#kuorum-{name})"))
        .collect();
    let theirs: Vec<_> = servers
        .iter()
        .flat_map(|name| root.find_subcommand(name).unwrap().get_arguments())
        .collect();

    let is_missing = |long: &&str| command.get_arguments().all(|arg| arg.get_long() != Some(*long));
    let missing = theirs.iter().filter_map(|arg| arg.get_long()).filter(is_missing);
    let is_inherited = |arg: &Arg| theirs.iter().any(|other| table_row(other) == table_row(arg));
    format!(
        "{}\nIt takes every flag of {}, except {}. These flags are added or have another default:\n{}",
        introduction(&format!("kuorum {}", command.get_name()), command),
        links.join(" and "),
        missing.map(|long| format!("`--{long}`")).collect::<Vec<_>>().join(", "),
        table(command.get_arguments().filter(|arg| !is_inherited(arg)))
    )
}

fn ctl_page(root: &Command) -> String {
    let ctl = root.find_subcommand("ctl").unwrap();
    let mut page = format!("{GENERATED}\n# kuorum ctl\n\n{}\n\nEvery subcommand takes these flags:\n", about(ctl));
    page += &argument_tables(ctl.get_arguments());
    page.extend(ctl.get_subcommands().map(|command| command_sections("kuorum ctl", command)));
    page
}

/// One section for `command`, or for each of its subcommands if it has any.
fn command_sections(parent: &str, command: &Command) -> String {
    let path = format!("{parent} {}", command.get_name());
    if command.has_subcommands() {
        return command
            .get_subcommands()
            .map(|subcommand| command_sections(&path, subcommand))
            .collect();
    }
    introduction(&path, command) + argument_tables(command.get_arguments()).as_str()
}

fn introduction(path: &str, command: &Command) -> String {
    let usage = command.clone().bin_name(path).render_usage().to_string();
    format!("\n## {path}\n\n{}\n\n```text\n{}\n```\n", about(command), usage.trim_start_matches("Usage: "))
}

fn about(command: &Command) -> String {
    let text = command
        .get_long_about()
        .or(command.get_about())
        .map(ToString::to_string)
        .unwrap_or_default();
    text.split("\n\n").map(sentence).collect::<Vec<_>>().join("\n\n")
}

/// One table for each help heading, in the order of `--help`.
fn argument_tables<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let mut groups: Vec<(Option<&str>, Vec<&Arg>)> = Vec::new();
    for arg in arguments.filter(|arg| !arg.is_hide_set()) {
        match groups.iter_mut().find(|(heading, _)| *heading == arg.get_help_heading()) {
            Some((_, group)) => group.push(arg),
            None => groups.push((arg.get_help_heading(), vec![arg])),
        }
    }

    let mut text = String::new();
    for (heading, group) in groups {
        text.extend(heading.map(|heading| format!("\n### {heading}\n")));
        text += &table(group.into_iter());
    }
    text
}

fn table<'a>(arguments: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = arguments.map(table_row).collect();
    format!("\n| Argument | Default | Description |\n|---|---|---|\n{rows}")
}

fn table_row(arg: &Arg) -> String {
    let longs = arg.get_long_and_visible_aliases().unwrap_or_default();
    let mut names = Vec::from_iter(arg.get_short().map(|short| format!("`-{short}`")));
    names.extend(longs.iter().map(|long| format!("`--{long}`")));
    if arg.is_positional() {
        names.push(format!("`{}`", arg.get_id().as_str().to_uppercase()));
    }

    let defaults: Vec<_> = arg.get_default_values().iter().map(|value| value.to_string_lossy()).collect();
    let default = match defaults.join(",") {
        default if default.is_empty() => default,
        default => format!("`{default}`"),
    };

    let mut description = sentence(&arg.get_help().map(ToString::to_string).unwrap_or_default());
    // clap derives a value name from the field's name; only one that gives the syntax adds information.
    for syntax in arg
        .get_value_names()
        .unwrap_or_default()
        .iter()
        .filter(|name| name.contains('='))
    {
        description += &format!(" Format: `{syntax}`.");
    }

    let values: Vec<_> = arg
        .get_possible_values()
        .iter()
        .map(|value| format!("`{}`", value.get_name()))
        .collect();
    if !values.is_empty() && arg.get_action().takes_values() {
        description += &format!(" Values: {}.", values.join(", "));
    }
    format!("| {} | {default} | {description} |\n", names.join(", "))
}

/// clap strips the final period of a help text.
fn sentence(text: &str) -> String {
    format!("{}.", escape(text.trim_end_matches('.')))
}

/// Formats the flags in a help text as code.
fn escape(text: &str) -> String {
    let word = |word: &str| {
        let flag = word.trim_end_matches(['.', ',', ')']);
        let flag = flag.trim_start_matches('(');
        if flag.starts_with("--") {
            word.replacen(flag, &format!("`{flag}`"), 1)
        } else {
            word.to_owned()
        }
    };
    text.split(' ').map(word).collect::<Vec<_>>().join(" ").replace('|', "\\|")
}

/// Name, type, labels and description of each metric in a table.
fn metrics(table: &str) -> impl Iterator<Item = [&str; 4]> {
    table.lines().map(|line| {
        line.split('\t')
            .collect::<Vec<_>>()
            .try_into()
            .unwrap_or_else(|_| panic!("expected four columns: {line}"))
    })
}

fn metrics_page() -> String {
    let mut page = format!(
        "{GENERATED}\n# Metrics\n\nFront-ends and store members serve these metrics at `/metrics`. Names and labels are \
         kube-apiserver's and etcd's; metrics that only kuorum has begin with `kuorum_`. Most series appear when \
         their first value is recorded.\n"
    );
    for (title, table) in [("Front-end", FRONT_END_METRICS), ("Store member", STORE_METRICS)] {
        page += &format!("\n## {title}\n\n| Metric | Type | Labels | Description |\n|---|---|---|---|\n");
        for [name, kind, labels, description] in metrics(table) {
            let labels: Vec<_> = labels.split_terminator(',').map(|label| format!("`{label}`")).collect();
            page += &format!("| `{name}` | {kind} | {} | {} |\n", labels.join(", "), escape(description));
        }
    }
    page
}

fn feature_gates_page() -> String {
    let mut page = format!(
        "{GENERATED}\n# Feature gates\n\nThese are the gates of each Kubernetes release, with upstream's stage and \
         default. [compatibility.md](../compatibility.md#feature-gates) explains how to set them. A setting that has no \
         effect gets a warning in the log. An empty cell means that the release does not have the gate.\n"
    );

    let releases: String = Release::all().map(|release| format!(" {release} |")).collect();
    let rule = "---|".repeat(Release::all().count() + 2);
    for (support, title, meaning) in [
        (Support::Works, "Can be turned on and off", "A gate is off while one that it requires is off."),
        (Support::Always(true), "Always on", "The feature is built, and cannot be turned off."),
        (Support::Always(false), "Always off", "The feature is not built. Its fields are dropped."),
        (Support::Elsewhere, "No effect", "These concern other components, or internals of kube-apiserver."),
    ] {
        page += &format!("\n## {title}\n\n{meaning}\n\n| Gate |{releases} Requires |\n|{rule}\n");
        page.extend(Gate::all().filter(|gate| gate.support() == support).map(gate_row));
    }
    page
}

fn gate_row(gate: Gate) -> String {
    let cell = |release| {
        let Some(spec) = gate.spec(release) else { return " |".to_owned() };
        let default = match (spec.default, spec.on_if_irreversible) {
            (true, _) => "on".to_owned(),
            (false, true) => format!("off unless `--min-compatibility-version={release}`"),
            (false, false) => "off".to_owned(),
        };
        format!(" {}, {default}{} |", spec.stage, if spec.locked { ", locked" } else { "" })
    };
    let requires: Vec<_> = gate.requires().iter().map(|required| format!("`{required}`")).collect();
    format!("| `{gate}` |{} {} |\n", Release::all().map(cell).collect::<String>(), requires.join(", "))
}

#[test]
fn pages_are_current() {
    let root = crate::cli::command();
    let directory = repository().join("docs/reference");
    let update = std::env::var_os("KUORUM_UPDATE_DOCS").is_some_and(|value| value == "1");

    for (name, page) in [
        ("flags.md", flags_page(&root)),
        ("ctl.md", ctl_page(&root)),
        ("metrics.md", metrics_page()),
        ("feature-gates.md", feature_gates_page()),
    ] {
        let path = directory.join(name);
        if !fs::read_to_string(&path).is_ok_and(|stored| stored == page) {
            assert!(update, "docs/reference/{name} is stale; run `make docs`");
            fs::write(&path, &page).unwrap();
        }
    }
}

/// The Rust source below `path`, without tests.
fn sources(path: &Path) -> Vec<String> {
    if path.file_stem().is_some_and(|name| name == "tests" || name == "target") {
        Vec::new()
    } else if path.is_dir() {
        fs::read_dir(path)
            .unwrap()
            .flat_map(|entry| sources(&entry.unwrap().path()))
            .collect()
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        let source = fs::read_to_string(path).unwrap();
        source.split("#[cfg(test)]\nmod tests {").take(1).map(str::to_owned).collect()
    } else {
        Vec::new()
    }
}

/// The tests of `/metrics` check the series that a running server has. This one also finds those of rare events.
#[test]
fn every_metric_in_the_source_has_a_description() {
    for (crates, table) in [(&["apiserver"][..], FRONT_END_METRICS), (&["storage", "raft"][..], STORE_METRICS)] {
        let mut checked = 0;
        for source in crates.iter().flat_map(|name| sources(&repository().join(name))) {
            let fragments: Vec<&str> = source.split('"').collect();
            for pair in fragments.windows(2) {
                let before = pair[0].trim_end();
                let name = pair[1];
                let kind = ["counter", "gauge", "histogram"]
                    .into_iter()
                    .find(|kind| before.strip_suffix("!(").is_some_and(|macro_name| macro_name.ends_with(kind)));

                // A name that reaches the macro through a variable is recognized by its suffix.
                let is_name = name.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_');
                if kind.is_some() || (is_name && name.ends_with("_total") && name.matches('_').count() > 1) {
                    let is_described = metrics(table).any(|[listed, listed_kind, _, description]| {
                        listed == name && kind.is_none_or(|kind| kind == listed_kind) && !description.is_empty()
                    });
                    assert!(is_described, "the metrics.tsv of {} lacks {name}, or gives it another type", crates[0]);
                    checked += 1;
                }
            }
        }
        assert!(checked > 20, "only {checked} metrics were found in {crates:?}");
    }
}
