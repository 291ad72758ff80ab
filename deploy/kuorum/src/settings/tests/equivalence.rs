//! A property test: every command's settings have the same effect as flags, and as a file in any spelling.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{RngExt, SeedableRng};

use super::*;
use crate::command_line::Flag;

const SEED: u64 = 1;
const SETTINGS_PER_FILE: usize = 4;

/// Each flag gets one of these that its parser accepts. YAML takes many of them for something other than text.
const TEXTS: &[&str] = &[
    "true",
    "false",
    "no",
    "on",
    "0",
    "1",
    "010",
    "007",
    "0x1f",
    "1e3",
    "1.30",
    "1.36",
    "0.01",
    "1_000",
    "3000",
    "8000000000",
    "123456789012345678901234",
    ".inf",
    "2024-01-02",
    "12:30",
    "10s",
    "1h30m",
    "word",
    "two words",
    "it's",
    "a#b",
    "a: b",
    "*",
    "-x",
    "!x",
    "null",
    "größe",
    "/some/path",
    "a=no",
    "b=1.0",
    "/a=1000",
    "10.0.0.1",
    "::1",
    "10.0.0.0/24",
    "30000-32767",
    "https://127.0.0.1:1",
    "m=https://127.0.0.1:2",
    "v1.36.0",
    "a.crt,a.key",
    "2024-01-02T03:04:05Z",
    "TLS1.2",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
];

/// A flag with its values. Only a repeatable flag has several.
struct Setting<'a> {
    arg: &'a Arg,
    values: Vec<String>,
}

#[test]
fn flags_and_a_file_have_the_same_effect() {
    let mut root = cli::command_with_ignored_flags();
    root.build();
    let mut random = StdRng::seed_from_u64(SEED);

    for (path, command) in leaves(&root, vec!["kuorum".to_owned()]) {
        let mut flags: Vec<&Arg> = command
            .get_arguments()
            .filter(|arg| Scope(&path[1..].join(" ")).has_key(arg))
            .collect();
        flags.shuffle(&mut random);

        let mut accepted = 0;
        for chosen in flags.chunks(SETTINGS_PER_FILE) {
            let settings: Vec<Setting> = chosen.iter().filter_map(|arg| draw(arg, &mut random)).collect();
            if compare(&path, command, &settings, &mut random) {
                accepted += settings.len();
                continue;
            }

            // Some of these flags exclude each other.
            for setting in settings {
                accepted += usize::from(compare(&path, command, &[setting], &mut random));
            }
        }
        assert!(accepted * 4 >= flags.len() * 3, "{path:?} accepted only {accepted} of {} flags", flags.len());
    }
}

pub(super) fn leaves(command: &Command, path: Vec<String>) -> Vec<(Vec<String>, &Command)> {
    if !command.has_subcommands() {
        return vec![(path, command)];
    }
    command
        .get_subcommands()
        .filter(|inner| inner.get_name() != "help")
        .flat_map(|inner| leaves(inner, [path.clone(), vec![inner.get_name().to_owned()]].concat()))
        .collect()
}

/// Asserts that both forms have the same result. Returns whether the settings are valid.
fn compare(path: &[String], command: &Command, settings: &[Setting], random: &mut StdRng) -> bool {
    let flags: Vec<String> = settings.iter().flat_map(Setting::arguments).collect();
    let required = required_arguments(path, command, &flags, random);
    let text = write_file(settings, random);

    let from_flags = in_force(&[path, &required, &flags].concat());
    let from_file = with_file(&[path, &required].concat(), &encode(&text, random));

    let case = format!("{path:?} {required:?} {flags:?}\n{text}");
    match (&from_flags, &from_file) {
        (Ok(expected), Ok(actual)) => {
            let difference = actual.lines().zip(expected.lines()).find(|(file, flags)| file != flags);
            assert!(actual == expected, "{difference:?}\n{case}");
        }
        (Err(_), Err(_)) => {}
        (Ok(_), Err(error)) => panic!("only the file is rejected: {error}\n{case}"),
        (Err(error), Ok(_)) => panic!("only the flags are rejected: {error}\n{case}"),
    }
    from_flags.is_ok()
}

/// Returns the arguments that the command needs in addition to `flags`, which it names in its error.
fn required_arguments(path: &[String], command: &Command, flags: &[String], random: &mut StdRng) -> Vec<String> {
    let mut required = Vec::new();
    for _ in 0..4 {
        let Err(error) = in_force(&[path, &required, flags].concat()) else {
            break;
        };
        let Some((_, rest)) = error.split_once("required arguments were not provided:\n") else {
            break;
        };

        // A group of alternatives is shown as `<FILE|--user <NAME>>`.
        let names = rest.lines().take_while(|line| !line.is_empty());
        for name in names.filter_map(|line| line.split([' ', '<', '>', '[', ']', '|']).find(|word| !word.is_empty())) {
            let has_name = |arg: &&Arg| match arg.get_long() {
                Some(long) => name.strip_prefix("--") == Some(long),
                None => arg.get_value_names().is_some_and(|names| names[0] == name),
            };
            let arg = command.get_arguments().find(has_name).expect(name);
            required.extend(draw(arg, random).iter().flat_map(Setting::arguments).take(1));
        }
    }
    required
}

/// Returns `None` if the flag accepts none of the texts.
fn draw<'a>(arg: &'a Arg, random: &mut StdRng) -> Option<Setting<'a>> {
    let choices = arg.get_possible_values();
    let mut texts: Vec<&str> = match arg.get_long() {
        Some("feature-gates" | "runtime-config") => vec!["A=true", "B=false"],
        // Of two flags for one IP family the last counts, whereas such a list is an error at the start.
        Some("service-cluster-ip-range") => vec!["10.0.0.0/24", "fd00::/108"],
        _ if !arg.get_action().takes_values() => vec!["true"],
        _ if !choices.is_empty() => choices.iter().map(|choice| choice.get_name()).collect(),
        // Only servers read Go's other spellings of integers.
        _ if Flag { arg, value: String::new() }.is_integer() => vec!["0", "1", "010", "007", "3000", "8000000000"],
        _ => TEXTS.to_vec(),
    };
    texts.shuffle(random);

    let count = match arg.get_action() {
        ArgAction::Append => random.random_range(1..=2),
        _ => 1,
    };
    let values: Vec<String> = texts
        .into_iter()
        .map(str::to_owned)
        .filter(|text| !(arg.is_positional() && text.starts_with('-')))
        .filter(|text| Flag { arg, value: text.clone() }.validate().is_ok())
        .take(count)
        .collect();
    (!values.is_empty()).then_some(Setting { arg, values })
}

impl Setting<'_> {
    fn arguments(&self) -> Vec<String> {
        match self.arg.get_long() {
            None => self.values.clone(),
            Some(long) if !self.arg.get_action().takes_values() => vec![format!("--{long}")],
            Some(long) => self.values.iter().map(|value| format!("--{long}={value}")).collect(),
        }
    }

    /// Returns the flag's name, an alias, or either with underscores.
    fn key(&self, random: &mut StdRng) -> String {
        let mut names = self.arg.get_all_aliases().unwrap_or_default();
        names.extend(self.arg.get_long());
        let name = names.choose(random).unwrap();
        if random.random_ratio(1, 10) {
            name.replace('-', "_")
        } else {
            (*name).to_owned()
        }
    }

    /// Returns what follows the key's colon.
    fn yaml(&self, random: &mut StdRng) -> String {
        let is_repeatable = matches!(self.arg.get_action(), ArgAction::Append);
        let pairs: Option<Vec<(&str, &str)>> = self.values.iter().map(|value| value.split_once('=')).collect();
        if let Some(pairs) = pairs
            && is_repeatable
            && random.random()
        {
            let lines = pairs
                .iter()
                .map(|(key, value)| format!("\n  {key}: {}", self.scalar(value, random)));
            return lines.collect();
        }

        let items: Vec<String> = self.values.iter().map(|value| self.scalar(value, random)).collect();
        match (items.as_slice(), random.random_range(0..6)) {
            ([_], 0) => format!(" >\n  {}", self.values[0]),
            ([item], 1) => format!(" {item}   # a comment"),
            ([item], 2) => format!("\n  {item}"),
            ([item], 3 | 4) => format!(" {item}"),
            _ if random.random() => format!(" [{}]", items.join(", ")),
            _ => items.iter().map(|item| format!("\n- {item}")).collect(),
        }
    }

    fn scalar(&self, text: &str, random: &mut StdRng) -> String {
        let flag = Flag { arg: self.arg, value: String::new() };
        let takes_booleans = flag.has_type::<bool>() || ["feature-gates", "runtime-config"].contains(&flag.name());
        let spellings: &[&str] = match text {
            "true" if takes_booleans => &["true", "True", "yes", "on", "\"true\""],
            "false" if takes_booleans => &["false", "FALSE", "no", "Off", "'false'"],
            "8000000000" if flag.has_type::<u64>() => &["8000000000", "8e+09", "8_000_000_000"],
            _ => &[],
        };
        if let Some(spelling) = spellings.choose(random) {
            return (*spelling).to_owned();
        }

        // Without quotes, these words would be booleans, which as flags they are not.
        let is_yaml_boolean = takes_booleans && ["no", "on"].contains(&text);
        let needs_quotes = is_yaml_boolean
            || text == "null"
            || text.starts_with(['*', '!', ':'])
            || text.contains(": ")
            || text.contains(',');
        match random.random_range(0..6) {
            0 => format!("'{}'", text.replace('\'', "''")),
            choice if choice == 1 || needs_quotes => format!("\"{text}\""),
            _ => text.to_owned(),
        }
    }
}

fn write_file(settings: &[Setting], random: &mut StdRng) -> String {
    let start = ["", "---\n", "# a comment\n\n", "---\n# a comment\n---\n", "%YAML 1.1\n---\n"];
    let end = ["", "\n", "\n---\n", "\n...\n", "\n---\n# a comment\n"];

    let lines: Vec<String> = settings
        .iter()
        .map(|setting| format!("{}:{}", setting.key(random), setting.yaml(random)))
        .collect();
    format!("{}{}{}", start.choose(random).unwrap(), lines.join("\n"), end.choose(random).unwrap())
}

/// Saves a text as the editors of Unix and Windows do.
fn encode(text: &str, random: &mut StdRng) -> Vec<u8> {
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    match random.random_range(0..4) {
        0 => windows.into_bytes(),
        1 => windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        _ => text.as_bytes().to_vec(),
    }
}
