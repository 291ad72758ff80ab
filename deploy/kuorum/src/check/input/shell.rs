//! Finds the servers in a shell script. It splits commands and words, and evaluates nothing: a word with an expansion
//! is unresolved.

use std::iter::Peekable;
use std::str::Chars;

use crate::check::server::{Server, Word};
use crate::drop_in::Program;

const SHELLS: [&str; 5] = ["sh", "ash", "bash", "dash", "zsh"];
const COMMAND_SEPARATORS: &str = "\n;&|()";

type Command = Vec<Word>;
type Input<'a> = Peekable<Chars<'a>>;

/// Returns the server that a command runs, or those in the script of `sh -c`.
pub fn servers_of_command(words: &[Word], origin: &str) -> Vec<Server> {
    let Some(script) = script_of(words) else {
        return Server::of_command(words, origin).into_iter().collect();
    };

    let mut commands = split(&script.text).unwrap_or_default();
    // The kubelet and systemd replace their references within single quotes too.
    for word in commands.iter_mut().flatten() {
        word.is_unresolved |= script.is_unresolved && word.text.contains(['$', '%']);
    }
    servers_of_script(&commands, origin)
}

/// Returns the servers of a script or a pasted command line, or `None` if a quotation is not closed. A line that begins
/// with a flag continues the command, and flags without a program are those of `default_program`.
pub fn servers_of_text(text: &str, default_program: Program, origin: &str) -> Option<Vec<Server>> {
    let mut commands: Vec<Command> = Vec::new();
    for line in split(text)? {
        if line[0].flag_name().is_none() {
            commands.push(line);
        } else if let Some(command) = commands.last_mut() {
            command.extend(line);
        } else {
            commands.push([vec![Word::literal(default_program.name())], line].concat());
        }
    }
    Some(servers_of_script(&commands, origin))
}

fn servers_of_script(commands: &[Command], origin: &str) -> Vec<Server> {
    let mut servers = Vec::new();
    for (position, command) in commands.iter().enumerate() {
        for mut server in servers_of_command(command, origin) {
            if position > 0 {
                server.may_inherit_from("the script");
            }
            servers.push(server);
        }
    }
    servers
}

/// Returns the script of a command such as `bash -ec SCRIPT`.
fn script_of(words: &[Word]) -> Option<&Word> {
    let is_shell = |word: &Word| word.text.rsplit('/').next().is_some_and(|name| SHELLS.contains(&name));
    let has_c = |word: &Word| word.text.starts_with('-') && !word.text.starts_with("--") && word.text.contains('c');

    let arguments = &words[words.iter().position(is_shell)?..];
    let option = arguments.iter().position(has_c)?;
    arguments[option..].iter().find(|word| !word.text.starts_with('-'))
}

/// Splits a script into its simple commands, of which none is empty, and drops comments and redirections.
fn split(script: &str) -> Option<Vec<Command>> {
    let mut input = script.chars().peekable();
    let mut commands = vec![Command::new()];

    while let Some(&next) = input.peek() {
        match next {
            ' ' | '\t' => skip(&mut input, is_blank),
            '#' => skip(&mut input, |c| c != '\n'),
            '\\' if input.clone().nth(1) == Some('\n') => {
                input.nth(1);
            }
            '<' | '>' => {
                skip(&mut input, |c| "<>&|".contains(c));
                skip(&mut input, is_blank);
                read_word(&mut input)?;
            }
            _ if COMMAND_SEPARATORS.contains(next) => {
                input.next();
                commands.push(Command::new());
            }
            _ => {
                let word = read_word(&mut input)?;
                let is_descriptor = word.text.parse::<u8>().is_ok() && matches!(input.peek(), Some('<' | '>'));
                if !is_descriptor {
                    commands.last_mut()?.push(word);
                }
            }
        }
    }

    commands.retain(|command| !command.is_empty());
    Some(commands)
}

fn read_word(input: &mut Input<'_>) -> Option<Word> {
    let ends_word = |c: char| is_blank(c) || COMMAND_SEPARATORS.contains(c) || "<>".contains(c);
    let mut word = Word::default();
    let mut is_quoted = false;

    while let Some(c) = input.next_if(|c| is_quoted || !ends_word(*c)) {
        match c {
            '"' => is_quoted = !is_quoted,
            '\'' if !is_quoted => word.text.push_str(&read_until(input, '\'')?),
            '\\' => match input.next()? {
                '\n' => {}
                other if is_quoted && !"$`\"\\".contains(other) => word.text.extend(['\\', other]),
                escaped => word.text.push(escaped),
            },
            '`' => {
                word.is_unresolved = true;
                word.text.push_str(&read_until(input, '`')?);
            }
            '$' if input
                .peek()
                .is_some_and(|next| next.is_alphanumeric() || "_({@*'".contains(*next)) =>
            {
                word.is_unresolved = true;
                word.text.push('$');
                read_brackets(input, &mut word.text)?;
            }
            _ => word.text.push(c),
        }
    }
    (!is_quoted).then_some(word)
}

fn read_until(input: &mut Input<'_>, end: char) -> Option<String> {
    let text: String = std::iter::from_fn(|| input.next_if(|c| *c != end)).collect();
    input.next().and(Some(text))
}

/// Appends the `(…)` or `{…}` that follows, if any.
fn read_brackets(input: &mut Input<'_>, text: &mut String) -> Option<()> {
    let mut depth = 0;
    while let Some(c) = input.next_if(|c| depth > 0 || "({".contains(*c)) {
        text.push(c);
        match c {
            '(' | '{' => depth += 1,
            ')' | '}' => depth -= 1,
            _ => {}
        }
    }
    (depth == 0).then_some(())
}

fn skip(input: &mut Input<'_>, is_skipped: impl Fn(char) -> bool) {
    while input.next_if(|c| is_skipped(*c)).is_some() {}
}

fn is_blank(c: char) -> bool {
    c == ' ' || c == '\t'
}
