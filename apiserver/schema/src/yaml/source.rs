//! Reads a YAML file as its author wrote it, for the files of kuorum's own format.
//!
//! Converting to JSON loses lines, spellings such as `1.30` or `no`, tags and further documents. This reader keeps the
//! first two, and rejects the others.

use std::collections::HashMap;

use super::error::{self, YamlError};
use super::parser::{Event, LocatedEvent, Parser, Properties};
use super::scalar::{self, Scalar};
use crate::Value;

/// Limits the recursion, here and in code that walks the result.
const DEPTH_MAX: usize = 32;
/// Limits the expansion of aliases.
const NODES_MAX: usize = 100_000;
const CORE_TAG_PREFIX: &str = "tag:yaml.org,2002:";

/// A value, and the line on which it begins, from 1.
#[derive(Clone, Debug, PartialEq)]
pub struct Node {
    pub line: usize,
    pub content: Content,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Content {
    Null,
    /// `text` is the scalar as it is written, without quotes, and `value` is what YAML 1.1 takes it for.
    Scalar {
        text: String,
        value: Value,
    },
    List(Vec<Node>),
    /// The keys are distinct.
    Map(Vec<Entry>),
}

#[derive(Clone, Debug, PartialEq)]
pub struct Entry {
    pub key: String,
    /// The line of the key.
    pub line: usize,
    pub value: Node,
}

/// A part of a file that cannot take effect as it is written.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    #[error("line {line}: {problem}")]
    At { line: usize, problem: String },
    /// The file is not text.
    #[error(transparent)]
    Encoding(YamlError),
}

impl SourceError {
    pub fn at(line: usize, problem: impl Into<String>) -> Self {
        SourceError::At { line, problem: problem.into() }
    }
}

impl From<YamlError> for SourceError {
    fn from(error: YamlError) -> Self {
        match error {
            YamlError::SyntaxAt { line, problem, .. } => SourceError::at(line, format!("invalid YAML: {problem}")),
            other => SourceError::Encoding(other),
        }
    }
}

/// Reads the only document of a file that is not empty. Returns `None` if there is none.
pub fn read(yaml: &[u8]) -> Result<Option<Node>, SourceError> {
    let text = error::read(yaml)?;
    let mut reader = Reader {
        parser: Parser::new(&text),
        anchors: HashMap::new(),
        nodes: 0,
    };

    let mut found = None;
    while let (Event::DocumentStart, start) = reader.next()? {
        let first_event = reader.next()?;
        let root = reader.node(first_event, 0)?;
        let _document_end = reader.next()?;

        if root.content == Content::Null {
            continue;
        }
        if found.is_some() {
            return Err(SourceError::at(start, "a further YAML document begins here: remove its `---`"));
        }
        found = Some(root);
    }
    Ok(found)
}

impl Node {
    fn children(&self) -> Vec<&Node> {
        match &self.content {
            Content::Null | Content::Scalar { .. } => Vec::new(),
            Content::List(items) => items.iter().collect(),
            Content::Map(entries) => entries.iter().map(|entry| &entry.value).collect(),
        }
    }
}

struct Reader<'t> {
    parser: Parser<'t>,
    anchors: HashMap<&'t str, Node>,
    /// The number of nodes so far, including the copies for aliases.
    nodes: usize,
}

impl<'t> Reader<'t> {
    /// Returns the next event, with a line that counts from 1.
    fn next(&mut self) -> Result<LocatedEvent<'t>, SourceError> {
        let (event, line) = self.parser.next()?;
        Ok((event, line + 1))
    }

    /// Returns the event with which the next item begins, or `None` at the end of the collection.
    fn next_item(&mut self) -> Result<Option<LocatedEvent<'t>>, SourceError> {
        match self.next()? {
            (Event::CollectionEnd, _) => Ok(None),
            item => Ok(Some(item)),
        }
    }

    /// Reads the node that begins with `event`.
    fn node(&mut self, (event, line): LocatedEvent<'t>, depth: usize) -> Result<Node, SourceError> {
        self.count_node(line, depth)?;

        let (content, properties) = match event {
            Event::Alias(anchor) => return self.alias(anchor, line, depth),
            Event::Scalar { value, plain, properties } => (read_scalar(&value, plain, &properties, line)?, properties),
            Event::SequenceStart(properties) => (self.list(depth + 1)?, properties),
            Event::MappingStart(properties) => (self.map(depth + 1)?, properties),
            _ => return Err(SourceError::at(line, "a value is missing")),
        };
        if let Some(tag) = &properties.tag
            && !tag.starts_with(CORE_TAG_PREFIX)
        {
            return Err(SourceError::at(line, "tags are not supported: quote a value that begins with `!`"));
        }

        let node = Node { line, content };
        if let Some(anchor) = properties.anchor {
            self.anchors.insert(anchor, node.clone());
        }
        Ok(node)
    }

    fn count_node(&mut self, line: usize, depth: usize) -> Result<(), SourceError> {
        self.nodes += 1;
        if self.nodes > NODES_MAX {
            return Err(SourceError::at(line, format!("the file has more than {NODES_MAX} values")));
        }
        if depth > DEPTH_MAX {
            return Err(SourceError::at(line, format!("values are nested more than {DEPTH_MAX} levels deep")));
        }
        Ok(())
    }

    fn alias(&mut self, anchor: &str, line: usize, depth: usize) -> Result<Node, SourceError> {
        let Some(anchored) = self.anchors.get(anchor).cloned() else {
            return Err(SourceError::at(line, "the anchor is unknown: quote a value that begins with `*`"));
        };
        self.count_descendants(&anchored, line, depth)?;
        Ok(Node { line, content: anchored.content })
    }

    fn count_descendants(&mut self, node: &Node, line: usize, depth: usize) -> Result<(), SourceError> {
        for child in node.children() {
            self.count_node(line, depth + 1)?;
            self.count_descendants(child, line, depth + 1)?;
        }
        Ok(())
    }

    fn list(&mut self, depth: usize) -> Result<Content, SourceError> {
        let mut items = Vec::new();
        while let Some(event) = self.next_item()? {
            items.push(self.node(event, depth)?);
        }
        Ok(Content::List(items))
    }

    fn map(&mut self, depth: usize) -> Result<Content, SourceError> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut merged = Vec::new();
        while let Some(event) = self.next_item()? {
            let entry = self.entry(event, depth)?;
            if entry.key == "<<" {
                merged.extend(merged_entries(entry.value)?);
            } else if let Some(first) = entries.iter().find(|other| other.key == entry.key) {
                let problem = format!("{:?} is already set in line {}", entry.key, first.line);
                return Err(SourceError::at(entry.line, problem));
            } else {
                entries.push(entry);
            }
        }

        // YAML's merge key adds only the keys that the map does not have yet, wherever it stands.
        for entry in merged {
            if entries.iter().all(|other| other.key != entry.key) {
                entries.push(entry);
            }
        }
        Ok(Content::Map(entries))
    }

    fn entry(&mut self, key_event: LocatedEvent<'t>, depth: usize) -> Result<Entry, SourceError> {
        let Node { line, content } = self.node(key_event, depth)?;
        let Content::Scalar { text: key, .. } = content else {
            return Err(SourceError::at(line, "a key must be text"));
        };

        let value_event = self.next()?;
        Ok(Entry { key, line, value: self.node(value_event, depth)? })
    }
}

fn read_scalar(written: &str, plain: bool, properties: &Properties<'_>, line: usize) -> Result<Content, SourceError> {
    let resolved = scalar::resolve(written, plain, properties.tag.as_deref())
        .map_err(|_| SourceError::at(line, "the value does not have the type of its tag"))?;

    let text = match &resolved {
        Scalar::Null => return Ok(Content::Null),
        // This differs from what is written only for `!!binary`.
        Scalar::Text(text) => text.clone(),
        _ => written.to_owned(),
    };
    // JSON has no number for `.inf` and `.nan`.
    let value = resolved.into_json().unwrap_or_else(|_| Value::from(written));
    Ok(Content::Scalar { text, value })
}

/// Returns the entries of the map, or of the list of maps, that a merge key names.
fn merged_entries(source: Node) -> Result<Vec<Entry>, SourceError> {
    let maps = match source.content {
        Content::List(maps) => maps,
        _ => vec![source],
    };

    let mut all = Vec::new();
    for map in maps {
        let Content::Map(entries) = map.content else {
            return Err(SourceError::at(map.line, "`<<` needs a map or a list of maps"));
        };
        all.extend(entries);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Prints a node in flow style, with the line of each key.
    fn show(node: &Node) -> String {
        let show_entry = |entry: &Entry| format!("{}@{}: {}", entry.key, entry.line, show(&entry.value));
        match &node.content {
            Content::Null => "~".to_owned(),
            Content::Scalar { text, .. } => text.clone(),
            Content::List(items) => format!("[{}]", items.iter().map(show).collect::<Vec<_>>().join(", ")),
            Content::Map(entries) => format!("{{{}}}", entries.iter().map(show_entry).collect::<Vec<_>>().join(", ")),
        }
    }

    #[test]
    fn spellings_and_lines_are_kept() {
        for (text, expected) in [
            ("a: 1.30\nb: [no, 007, 1e3, .inf]\n\nc:", "{a@1: 1.30, b@2: [no, 007, 1e3, .inf], c@4: ~}"),
            ("---\n# comment\n---\na: 1\n...\n---\n", "{a@4: 1}"),
            ("a: &x [1]\nb: *x", "{a@1: [1], b@2: [1]}"),
            ("a: 1\n<<: [{a: 2, b: 3}, {b: 4}]", "{a@1: 1, b@2: 3}"),
            ("a: !!str 1\nb: !!binary aGk=", "{a@1: 1, b@2: hi}"),
        ] {
            assert_eq!(show(&read(text.as_bytes()).unwrap().unwrap()), expected, "{text}");
        }
        assert_eq!(read(b"# nothing\n---\n"), Ok(None));
    }

    #[test]
    fn what_would_be_lost_is_an_error_with_its_line() {
        for (text, expected) in [
            ("---\na: 1\n---\nb: 2", "line 3: a further YAML document"),
            ("a: 1\n...\nb: 2", "line 3: invalid YAML"),
            ("  a: 1\nb: 2", "line 2: invalid YAML"),
            ("{a: 1}\n{b: 2}", "line 2: invalid YAML"),
            ("a: 1\nb: 2\na: 3", "line 3: \"a\" is already set in line 1"),
            ("a: 1\nb: !include b.yaml", "line 2: tags are not supported"),
            ("a: {{ unrendered }}", "line 1: a key must be text"),
            ("a: *b", "line 1: the anchor is unknown"),
            ("a: 1\nb: \u{1b}", "line 2: invalid YAML: control characters"),
        ] {
            let error = read(text.as_bytes()).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{text}: {error}");
        }
    }

    #[test]
    fn nesting_and_aliases_are_bounded() {
        let deep = read("[".repeat(1000).as_bytes()).unwrap_err();
        assert!(deep.to_string().contains("levels deep"), "{deep}");

        let doubling: String = (1..25).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
        let large = read(format!("a0: &a0 x\n{doubling}").as_bytes()).unwrap_err();
        assert!(large.to_string().contains("more than 100000 values"), "{large}");
    }
}
