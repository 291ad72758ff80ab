//! No command of the manual deletes anything as it is printed. Its target is a variable, and `${NAME:?}` makes the shell
//! stop while that is unset or empty. A plain `"$NAMESPACE"` would mean kubectl's default namespace then, and an
//! example's name may be that of a real object.

use std::fs;
use std::path::{Path, PathBuf};

use regex::Regex;

const DELETES: &str = r"kubectl delete|helm uninstall|member remove|prefix drop|--overwrite|--volumes|(^| )rm ";

/// These commands delete only what the same page has created, or what a server creates again.
const HARMLESS: [&str; 4] = [
    "kubectl create namespace shop &&",
    "kubectl delete pod take-over",
    "kubectl delete configmap extension-apiserver-authentication",
    r#"&& rm "$NAME.tar""#,
];

fn pages(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path());
    entries
        .flat_map(|path| if path.is_dir() { pages(&path) } else { vec![path] })
        .collect()
}

#[test]
fn no_command_of_the_manual_deletes_what_the_reader_has_not_chosen() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut pages = pages(&repository.join("docs"));
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    pages.push(repository.join("README.md"));

    let deletes = Regex::new(DELETES).unwrap();
    let mut deletions = Vec::new();
    for page in pages {
        let text = fs::read_to_string(page).unwrap().replace("\\\n", " ");
        let commands = text.lines().filter_map(|line| line.trim_start().strip_prefix("$ "));
        deletions.extend(commands.filter(|command| deletes.is_match(command)).map(str::to_owned));
    }
    assert!(deletions.len() > HARMLESS.len(), "{deletions:#?}");

    deletions.retain(|command| !command.contains(":?}") && !HARMLESS.iter().any(|text| command.contains(text)));
    assert_eq!(deletions, [""; 0]);
}

#[test]
fn no_alert_prints_a_command_that_deletes() {
    let rules = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../deploy/monitoring/rules.yaml");
    let rules = fs::read_to_string(rules).unwrap();
    assert_eq!(Regex::new(DELETES).unwrap().find(&rules), None);
}
