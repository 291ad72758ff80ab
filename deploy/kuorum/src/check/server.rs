//! A server as the input describes it: its command line, its environment, and what the input leaves open.

use crate::drop_in::Program;
use crate::settings::Environment;

/// How a server is started.
#[derive(Debug)]
pub struct Server {
    pub program: Program,
    /// The file, object or process that describes it.
    pub origin: String,
    /// Without the program.
    pub arguments: Vec<Word>,
    pub env: Environment,
    /// The sources of settings that could not be read, each with the reason.
    pub unread: Vec<String>,
    /// The minor version in the tag of its image.
    pub minor_version: Option<u32>,
}

/// A word of a command line.
#[derive(Clone, Debug, Default)]
pub struct Word {
    pub text: String,
    /// Whether the kubelet, systemd or a shell would replace a part of it with an unknown value.
    pub is_unresolved: bool,
}

/// A flag, and its value if that is a separate word.
pub type Flag<'a> = &'a [Word];

impl Server {
    /// Returns the server that a command runs, directly or through a wrapper such as `go-runner`.
    pub fn of_command(words: &[Word], origin: &str) -> Option<Self> {
        let is_prefix = |word: &Word| ["exec", "env"].contains(&word.text.as_str()) || word.assignment().is_some();
        let start = words.iter().position(|word| !is_prefix(word))?;
        let position = match words[start].program() {
            Some(_) => start,
            None => words.windows(3).position(is_wrapped_program)? + 1,
        };

        let mut server = Server {
            program: words[position].program()?,
            origin: origin.to_owned(),
            arguments: words[position + 1..].to_vec(),
            env: Environment::new(),
            unread: Vec::new(),
            minor_version: None,
        };
        for word in words[..position].iter().rev() {
            if let Some((name, value)) = word.assignment() {
                server.inherit(name, (!word.is_unresolved).then_some(value));
            }
        }

        if position != start {
            server.may_inherit_from(&words[start].text);
        }
        Some(server)
    }

    /// Adds a variable unless the command sets it itself. `None` is an unknown value.
    pub fn inherit(&mut self, name: &str, value: Option<&str>) {
        if let Some(value) = value {
            self.env.entry(name.to_owned()).or_insert_with(|| value.into());
        } else if self.program == Program::Etcd && name.starts_with("ETCD_") {
            self.unread.push(format!("{name}, because its value is known only at run time"));
        }
    }

    /// Records a source of unknown variables. Only etcd takes settings from its environment.
    pub fn may_inherit_from(&mut self, source: &str) {
        if self.program == Program::Etcd {
            self.unread.push(format!("the variables that {source} may set"));
        }
    }

    pub fn flags(&self) -> impl Iterator<Item = Flag<'_>> {
        self.arguments
            .chunk_by(|word, next| word.may_take_value() && next.flag_name().is_none())
    }
}

/// Whether the middle word is a program with arguments, unlike in `mkdir /var/lib/etcd` or `--name etcd --rm`.
fn is_wrapped_program(words: &[Word]) -> bool {
    let [before, word, after] = words else { return false };
    let is_value = before.may_take_value() && !word.text.contains('/');
    word.program().is_some() && !is_value && (after.flag_name().is_some() || after.is_unresolved)
}

impl Word {
    pub fn literal(text: impl Into<String>) -> Self {
        Word { text: text.into(), is_unresolved: false }
    }

    /// Replaces the references between `open` and `close` whose value is known. `$$` stands for `$`.
    pub fn expand(text: &str, open: &str, close: char, value_of: impl Fn(&str) -> Option<String>) -> Self {
        let mut word = Word::default();
        for (index, mut rest) in text.split("$$").enumerate() {
            if index > 0 {
                word.text.push('$');
            }

            while let Some((before, reference)) = rest.split_once(open)
                && let Some((name, after)) = reference.split_once(close)
            {
                let value = value_of(name);
                word.is_unresolved |= value.is_none();
                word.text.push_str(before);
                word.text.push_str(&value.unwrap_or_else(|| format!("{open}{name}{close}")));
                rest = after;
            }
            word.text.push_str(rest);
        }
        word
    }

    /// Returns the name in `-name`, `--name` or `--name=value`.
    pub fn flag_name(&self) -> Option<&str> {
        let flag = self.text.strip_prefix('-')?.trim_start_matches('-');
        flag.split('=').next().filter(|name| name.starts_with(char::is_alphabetic))
    }

    fn may_take_value(&self) -> bool {
        self.flag_name().is_some() && !self.text.contains('=')
    }

    /// Splits `NAME=value`.
    fn assignment(&self) -> Option<(&str, &str)> {
        self.text.split_once('=').filter(|(name, _)| is_variable_name(name))
    }

    fn program(&self) -> Option<Program> {
        // Values of flags and volume mounts end in `/etcd` too.
        if self.text.contains(['=', ':']) {
            return None;
        }
        Program::from_argv0(self.text.as_ref())
    }
}

pub fn is_variable_name(text: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
}
