//! A Pike VM over code points, for the patterns that are too large for the `regex` crate.
//!
//! That crate copies the UTF-8 automaton of a class for each repetition, so `\pL{256}` takes over 10 MB. Here a class
//! is one instruction, as in Go. A search takes at most one step per instruction for each character of the text.

use std::collections::HashMap;
use std::ops::Range;

use regex_syntax::hir::{Class, ClassUnicode, Hir, HirKind, Look, Repetition};

use super::PatternError;

/// The memory of an instruction, with its share of a search's state.
pub const INSTRUCTION_BYTES: usize = size_of::<Instruction>() + size_of::<u32>();

/// The position of an instruction in its program.
type Address = u32;

/// The last field of each instruction is where a thread continues.
#[derive(Clone, Copy, Debug)]
enum Instruction {
    Match,
    Char(char, Address),
    /// An index into the program's classes.
    Class(u32, Address),
    Look(Look, Address),
    /// Continues at both addresses. The first has priority.
    Split(Address, Address),
}

/// A compiled pattern.
#[derive(Clone, Debug, Default)]
pub struct Program {
    instructions: Vec<Instruction>,
    classes: Vec<ClassUnicode>,
    start: Address,
    /// Whether a match can only begin at the start of the text.
    is_anchored: bool,
}

impl Program {
    pub fn compile(hir: &Hir, instructions_max: usize) -> Result<Self, PatternError> {
        let mut compiler = Compiler {
            program: Program::default(),
            class_indexes: HashMap::new(),
            instructions_max,
        };
        let end = compiler.push(Instruction::Match)?;
        let start = compiler.compile(hir, end)?;
        Ok(Program {
            start,
            is_anchored: hir.properties().look_set_prefix().contains(Look::Start),
            ..compiler.program
        })
    }

    /// Returns the first `limit` matches that do not overlap.
    pub fn find_all<'t>(&self, text: &'t str, limit: usize) -> Vec<&'t str> {
        let reached = vec![0; self.instructions.len()];
        let mut search = Search { program: self, text, reached, step: 0, stack: Vec::new() };
        let mut matches = Vec::new();
        let mut from = 0;
        let mut last_end = None;

        while matches.len() < limit
            && from <= text.len()
            && let Some(found) = search.find(from)
        {
            from = found.end;
            if found.is_empty() {
                from += text[from..].chars().next().map_or(1, char::len_utf8);
            }
            // An empty match directly after another match does not count.
            if last_end.replace(found.end) != Some(found.end) {
                matches.push(&text[found]);
            }
        }
        matches
    }
}

/// Compiles from the end of the pattern to its start, so that each part knows what follows it.
struct Compiler {
    program: Program,
    /// The repetitions of a class share its ranges.
    class_indexes: HashMap<*const Class, u32>,
    instructions_max: usize,
}

type Compiled = Result<Address, PatternError>;

impl Compiler {
    fn push(&mut self, instruction: Instruction) -> Compiled {
        let address = self.program.instructions.len();
        if address >= self.instructions_max {
            return Err(PatternError::TooLarge);
        }
        self.program.instructions.push(instruction);
        Address::try_from(address).map_err(|_| PatternError::TooLarge)
    }

    /// Returns the address of code that matches `hir` and continues at `next`.
    fn compile(&mut self, hir: &Hir, next: Address) -> Compiled {
        match hir.kind() {
            HirKind::Empty => Ok(next),
            HirKind::Literal(literal) => {
                let text = String::from_utf8_lossy(&literal.0);
                text.chars()
                    .rev()
                    .try_fold(next, |next, c| self.push(Instruction::Char(c, next)))
            }
            HirKind::Class(class) => {
                let index = self.class_index(class);
                self.push(Instruction::Class(index, next))
            }
            HirKind::Look(look) if holds(*look, b"", 0).is_some() => self.push(Instruction::Look(*look, next)),
            HirKind::Look(_) => Err(PatternError::Invalid("invalid or unsupported Perl syntax".to_owned())),
            HirKind::Capture(capture) => self.compile(&capture.sub, next),
            HirKind::Repetition(repetition) => self.repetition(repetition, next),
            HirKind::Concat(parts) => parts.iter().rev().try_fold(next, |next, part| self.compile(part, next)),
            HirKind::Alternation(branches) => {
                let mut later = None;
                for branch in branches.iter().rev() {
                    let start = self.compile(branch, next)?;
                    later = Some(later.map_or(Ok(start), |later| self.push(Instruction::Split(start, later)))?);
                }
                Ok(later.unwrap_or(next))
            }
        }
    }

    fn class_index(&mut self, class: &Class) -> u32 {
        let classes = &mut self.program.classes;
        *self.class_indexes.entry(std::ptr::from_ref(class)).or_insert_with(|| {
            classes.push(match class {
                Class::Unicode(class) => class.clone(),
                // The parser allows only ASCII in a class of bytes.
                Class::Bytes(class) => class.to_unicode_class().unwrap_or_else(ClassUnicode::empty),
            });
            classes.len() as u32 - 1
        })
    }

    /// Compiles `x{2,4}` as `xx(xx?)?`, `x{2,}` as `xx+` and `x*` as `(x+)?`.
    fn repetition(&mut self, repetition: &Repetition, next: Address) -> Compiled {
        let Repetition { min, max, greedy, sub } = repetition;
        let optional = |body| {
            if *greedy {
                Instruction::Split(body, next)
            } else {
                Instruction::Split(next, body)
            }
        };

        let mut start = next;
        let mut copies = *min;
        if let Some(max) = max {
            for _ in *min..*max {
                let body = self.compile(sub, start)?;
                start = self.push(optional(body))?;
            }
        } else {
            let again = self.push(Instruction::Match)?;
            let body = self.compile(sub, again)?;
            self.program.instructions[again as usize] = optional(body);
            start = if *min == 0 { self.push(optional(body))? } else { body };
            copies = min.saturating_sub(1);
        }
        (0..copies).try_fold(start, |next, _| self.compile(sub, next))
    }
}

/// Evaluates an assertion at a byte offset. Returns `None` for those that Go lacks.
fn holds(look: Look, text: &[u8], at: usize) -> Option<bool> {
    let before = text[..at].last();
    let after = text.get(at);
    let is_word = |byte: Option<&u8>| byte.is_some_and(|byte| byte.is_ascii_alphanumeric() || *byte == b'_');
    Some(match look {
        Look::Start => before.is_none(),
        Look::End => after.is_none(),
        Look::StartLF => before.is_none_or(|byte| *byte == b'\n'),
        Look::EndLF => after.is_none_or(|byte| *byte == b'\n'),
        Look::WordAscii => is_word(before) != is_word(after),
        Look::WordAsciiNegate => is_word(before) == is_word(after),
        _ => return None,
    })
}

fn contains(class: &ClassUnicode, c: char) -> bool {
    let ranges = class.ranges();
    ranges
        .get(ranges.partition_point(|range| range.end() < c))
        .is_some_and(|range| range.start() <= c)
}

/// A possible match: its next instruction, and the byte offset at which it began.
type Thread = (Address, usize);

struct Search<'a> {
    program: &'a Program,
    text: &'a str,
    /// The last step in which a thread has reached each instruction. Later threads of that step have less priority.
    reached: Vec<u32>,
    step: u32,
    stack: Vec<Address>,
}

impl Search<'_> {
    /// Returns the leftmost match at or after the byte offset `at`.
    fn find(&mut self, mut at: usize) -> Option<Range<usize>> {
        let program = self.program;
        let mut threads = Vec::new();
        let mut survivors = Vec::new();
        let mut found = None;
        self.next_step();

        loop {
            if found.is_none() && (at == 0 || !program.is_anchored) {
                self.add(&mut threads, (program.start, at), at);
            } else if threads.is_empty() {
                return found;
            }

            self.next_step();
            let c = self.text[at..].chars().next();
            let after = at + c.map_or(0, char::len_utf8);

            for (address, start) in threads.drain(..) {
                let next = match (program.instructions[address as usize], c) {
                    (Instruction::Match, _) => {
                        found = Some(start..at);
                        break;
                    }
                    (Instruction::Char(expected, next), Some(c)) if c == expected => next,
                    (Instruction::Class(index, next), Some(c)) if contains(&program.classes[index as usize], c) => next,
                    _ => continue,
                };
                self.add(&mut survivors, (next, start), after);
            }

            if c.is_none() {
                return found;
            }
            std::mem::swap(&mut threads, &mut survivors);
            at = after;
        }
    }

    fn next_step(&mut self) {
        self.step = self.step.checked_add(1).unwrap_or_else(|| {
            self.reached.fill(0);
            1
        });
    }

    /// Adds the threads that `thread` becomes without consuming a character, in the order of their priority.
    fn add(&mut self, threads: &mut Vec<Thread>, (address, start): Thread, at: usize) {
        self.stack.push(address);
        while let Some(address) = self.stack.pop() {
            if std::mem::replace(&mut self.reached[address as usize], self.step) == self.step {
                continue;
            }

            match self.program.instructions[address as usize] {
                Instruction::Split(first, second) => self.stack.extend([second, first]),
                Instruction::Look(look, next) if holds(look, self.text.as_bytes(), at) == Some(true) => {
                    self.stack.push(next);
                }
                Instruction::Look(..) => {}
                _ => threads.push((address, start)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;
    use proptest::test_runner::RngSeed;

    use super::*;

    fn patterns() -> impl Strategy<Value = String> {
        let atoms = r"|a|b|ä|ab|.|(?s:.)|[^a]|[a-ä]|(?i:Ä)|[a&&b]|(?-u:\w)|^|$|(?m:^)|(?m:$)|(?-u:\b)".split('|');
        let counts = vec!["*", "+", "?", "*?", "+?", "??", "{2}", "{0,2}", "{1,3}?", "{2,}"];
        select(atoms.map(str::to_owned).collect::<Vec<_>>()).prop_recursive(4, 16, 2, move |part| {
            prop_oneof![
                (part.clone(), part.clone()).prop_map(|(a, b)| format!("{a}{b}")),
                (part.clone(), part.clone()).prop_map(|(a, b)| format!("({a}|{b})")),
                (part, select(counts.clone())).prop_map(|(a, count)| format!("(?:{a}){count}")),
            ]
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 2000, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        #[test]
        fn matches_are_those_of_the_regex_crate(pattern in patterns(), text in "[aabä \n😀]{0,8}") {
            let program = Program::compile(&regex_syntax::parse(&pattern).unwrap(), usize::MAX).unwrap();
            let span = |found: &str| (found.as_ptr().addr() - text.as_ptr().addr(), found.len());
            let regex = regex::Regex::new(&pattern).unwrap();
            let expected: Vec<_> = regex.find_iter(&text).map(|found| span(found.as_str())).collect();
            prop_assert_eq!(program.find_all(&text, usize::MAX).into_iter().map(span).collect::<Vec<_>>(), expected);
        }
    }
}
