//! Parses the scanner's tokens into events, following libyaml's state machine.
//!
//! Return states are kept on an explicit stack, so nesting needs no recursion.

use std::borrow::Cow;
use std::collections::HashMap;

use super::error::{YamlError, parser_error};
use super::scanner::{Mark, Scanner, TokenKind};

/// A parser event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event<'t> {
    /// A document begins.
    DocumentStart,
    /// A document ends.
    DocumentEnd,
    /// The input ends.
    StreamEnd,
    /// A reference to an anchored value.
    Alias(&'t str),
    /// A scalar. If `plain`, it may resolve to a type other than string.
    Scalar { value: Cow<'t, str>, plain: bool, properties: Properties<'t> },
    /// A list begins.
    SequenceStart(Properties<'t>),
    /// A map begins.
    MappingStart(Properties<'t>),
    /// The innermost list or map ends.
    CollectionEnd,
}

/// The anchor and tag that precede a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Properties<'t> {
    /// `&anchor`
    pub anchor: Option<&'t str>,
    /// `!tag`, with its handle resolved.
    pub tag: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ParserState {
    ImplicitDocumentStart,
    DocumentStart,
    DocumentContent,
    DocumentEnd,
    BlockNode,
    BlockSequenceFirstEntry,
    BlockSequenceEntry,
    IndentlessSequenceEntry,
    BlockMappingFirstKey,
    BlockMappingKey,
    BlockMappingValue,
    FlowSequenceFirstEntry,
    FlowSequenceEntry,
    FlowSequenceEntryMappingKey,
    FlowSequenceEntryMappingValue,
    FlowSequenceEntryMappingEnd,
    FlowMappingFirstKey,
    FlowMappingKey,
    FlowMappingValue,
    FlowMappingEmptyValue,
    End,
}

/// An event and the line (from zero) on which it begins.
pub(super) type LocatedEvent<'t> = (Event<'t>, usize);

pub(super) struct Parser<'t> {
    scanner: Scanner<'t>,
    state: ParserState,
    states: Vec<ParserState>,
    /// `%TAG` directives of the document, and the two handles that are always there.
    tag_prefixes: HashMap<Cow<'t, str>, Cow<'t, str>>,
}

/// Whether a document must begin with `---`.
#[derive(Clone, Copy, PartialEq, Eq)]
enum StartMarker {
    Optional,
    Required,
}

/// An entry of a flow collection. The first follows the opening bracket, and a later one a comma.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FlowEntry {
    First,
    Later,
}

impl<'t> Parser<'t> {
    pub(super) fn new(text: &'t str) -> Self {
        Parser {
            scanner: Scanner::new(text),
            state: ParserState::ImplicitDocumentStart,
            states: Vec::new(),
            tag_prefixes: HashMap::new(),
        }
    }

    /// The next event.
    pub(super) fn next(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        match self.state {
            ParserState::ImplicitDocumentStart => self.document_start(StartMarker::Optional),
            ParserState::DocumentStart => self.document_start(StartMarker::Required),
            ParserState::DocumentContent => self.document_content(),
            ParserState::DocumentEnd => self.document_end(),
            ParserState::BlockNode => self.node(NodeContext::Block),
            ParserState::BlockSequenceFirstEntry | ParserState::BlockSequenceEntry => self.block_sequence_entry(),
            ParserState::IndentlessSequenceEntry => self.indentless_sequence_entry(),
            ParserState::BlockMappingFirstKey | ParserState::BlockMappingKey => self.block_mapping_key(),
            ParserState::BlockMappingValue => self.block_mapping_value(),
            ParserState::FlowSequenceFirstEntry => self.flow_sequence_entry(FlowEntry::First),
            ParserState::FlowSequenceEntry => self.flow_sequence_entry(FlowEntry::Later),
            ParserState::FlowSequenceEntryMappingKey => self.flow_sequence_entry_mapping_key(),
            ParserState::FlowSequenceEntryMappingValue => self.flow_sequence_entry_mapping_value(),
            ParserState::FlowSequenceEntryMappingEnd => {
                self.state = ParserState::FlowSequenceEntry;
                let (_, mark) = self.peek()?;
                Ok((Event::CollectionEnd, mark.line))
            }
            ParserState::FlowMappingFirstKey => self.flow_mapping_key(FlowEntry::First),
            ParserState::FlowMappingKey => self.flow_mapping_key(FlowEntry::Later),
            ParserState::FlowMappingValue => self.flow_mapping_value(),
            ParserState::FlowMappingEmptyValue => {
                let (_, mark) = self.peek()?;
                Ok(self.empty(ParserState::FlowMappingKey, mark))
            }
            ParserState::End => Ok((Event::StreamEnd, 0)),
        }
    }

    fn document_start(&mut self, marker: StartMarker) -> Result<LocatedEvent<'t>, YamlError> {
        if marker == StartMarker::Required {
            while self.next_is(&TokenKind::DocumentEnd)? {
                self.skip()?;
            }
        }

        let (kind, mark) = self.peek()?;
        match kind {
            TokenKind::StreamEnd => {
                self.state = ParserState::End;
                return Ok((Event::StreamEnd, mark.line));
            }
            TokenKind::VersionDirective { .. } | TokenKind::TagDirective { .. } | TokenKind::DocumentStart => {}
            _ if marker == StartMarker::Optional => {
                self.directives()?;
                self.states.push(ParserState::DocumentEnd);
                self.state = ParserState::BlockNode;
                return Ok((Event::DocumentStart, mark.line));
            }
            _ => {}
        }

        self.directives()?;
        let (kind, at) = self.peek()?;
        if *kind != TokenKind::DocumentStart {
            return Err(parser_error(at.line, "did not find expected <document start>"));
        }

        self.skip()?;
        self.states.push(ParserState::DocumentEnd);
        self.state = ParserState::DocumentContent;
        Ok((Event::DocumentStart, mark.line))
    }

    /// Reads the directives before a document.
    fn directives(&mut self) -> Result<(), YamlError> {
        self.tag_prefixes.clear();
        let mut versioned = false;
        loop {
            let (kind, mark) = self.peek()?;
            match kind {
                TokenKind::VersionDirective { .. } if versioned => {
                    return Err(parser_error(mark.line, "found duplicate %YAML directive"));
                }
                TokenKind::VersionDirective { major: 1, minor: 1 | 2 } => versioned = true,
                TokenKind::VersionDirective { .. } => {
                    return Err(parser_error(mark.line, "found incompatible YAML document"));
                }
                TokenKind::TagDirective { handle, prefix } => {
                    let handle = handle.clone();
                    let prefix = prefix.clone();
                    if self.tag_prefixes.insert(handle, prefix).is_some() {
                        return Err(parser_error(mark.line, "found duplicate %TAG directive"));
                    }
                }
                _ => break,
            }
            self.skip()?;
        }

        for (handle, prefix) in [("!", "!"), ("!!", "tag:yaml.org,2002:")] {
            self.tag_prefixes.entry(handle.into()).or_insert(prefix.into());
        }
        Ok(())
    }

    fn document_content(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        match kind {
            TokenKind::VersionDirective { .. }
            | TokenKind::TagDirective { .. }
            | TokenKind::DocumentStart
            | TokenKind::DocumentEnd
            | TokenKind::StreamEnd => {
                let state = self.pop();
                Ok(self.empty(state, mark))
            }
            _ => self.node(NodeContext::Block),
        }
    }

    fn document_end(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        if *kind == TokenKind::DocumentEnd {
            self.skip()?;
        }
        self.state = ParserState::DocumentStart;
        Ok((Event::DocumentEnd, mark.line))
    }

    /// Parses a node.
    fn node(&mut self, context: NodeContext) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        if let TokenKind::Alias(name) = *kind {
            self.state = self.pop();
            self.skip()?;
            return Ok((Event::Alias(name), mark.line));
        }

        let start = mark.line;
        let properties = self.properties()?;
        let plain_tag = properties.tag.is_none();
        let (kind, mark) = self.peek()?;

        match kind {
            TokenKind::BlockEntry if context == NodeContext::BlockPair => {
                self.state = ParserState::IndentlessSequenceEntry;
                Ok((Event::SequenceStart(properties), start))
            }
            TokenKind::Scalar { .. } => {
                self.state = self.pop();
                let token = self.scanner.next()?;
                let TokenKind::Scalar { value, plain } = token.kind else {
                    return Ok((Event::StreamEnd, start));
                };

                // The non-specific tag `!` is equivalent to no tag.
                let bare = properties.tag.as_deref() == Some("!");
                let properties = if bare { Properties { tag: None, ..properties } } else { properties };
                Ok((Event::Scalar { value, plain: (plain && plain_tag) || bare, properties }, start))
            }
            TokenKind::FlowSequenceStart => {
                self.state = ParserState::FlowSequenceFirstEntry;
                Ok((Event::SequenceStart(properties), start))
            }
            TokenKind::FlowMappingStart => {
                self.state = ParserState::FlowMappingFirstKey;
                Ok((Event::MappingStart(properties), start))
            }
            TokenKind::BlockSequenceStart if context != NodeContext::Flow => {
                self.state = ParserState::BlockSequenceFirstEntry;
                Ok((Event::SequenceStart(properties), start))
            }
            TokenKind::BlockMappingStart if context != NodeContext::Flow => {
                self.state = ParserState::BlockMappingFirstKey;
                Ok((Event::MappingStart(properties), start))
            }
            _ if properties != Properties::default() => {
                self.state = self.pop();
                Ok((Event::Scalar { value: "".into(), plain: plain_tag, properties }, start))
            }
            _ => Err(parser_error(mark.line, "did not find expected node content")),
        }
    }

    /// The anchor and the tag before a value, in either order.
    fn properties(&mut self) -> Result<Properties<'t>, YamlError> {
        let mut properties = Properties::default();
        let mut tagged = false;
        loop {
            let (kind, mark) = self.peek()?;
            match kind {
                TokenKind::Anchor(name) if properties.anchor.is_none() => properties.anchor = Some(*name),
                TokenKind::Tag { handle, suffix } if !tagged => {
                    tagged = true;
                    let prefix = if handle.is_empty() { Some("") } else { None };
                    let handle = handle.clone();
                    let suffix = suffix.clone();
                    let prefix = prefix.or_else(|| self.tag_prefixes.get(&handle).map(|prefix| &**prefix));
                    let prefix = prefix.ok_or_else(|| parser_error(mark.line, "found undefined tag handle"))?;
                    properties.tag = Some(format!("{prefix}{suffix}"));
                }
                _ => return Ok(properties),
            }
            self.skip()?;
        }
    }

    fn block_sequence_entry(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        if self.state == ParserState::BlockSequenceFirstEntry {
            self.skip()?;
        }

        let (kind, mark) = self.peek()?;
        match kind {
            TokenKind::BlockEntry => {
                self.skip()?;
                self.value_or_empty(ParserState::BlockSequenceEntry, mark, NodeContext::Block, |kind| {
                    matches!(kind, TokenKind::BlockEntry | TokenKind::BlockEnd)
                })
            }
            TokenKind::BlockEnd => self.end_collection(mark),
            _ => Err(parser_error(mark.line, "did not find expected '-' indicator")),
        }
    }

    fn indentless_sequence_entry(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        if *kind == TokenKind::BlockEntry {
            self.skip()?;
            return self.value_or_empty(ParserState::IndentlessSequenceEntry, mark, NodeContext::Block, |kind| {
                matches!(kind, TokenKind::BlockEntry | TokenKind::Key | TokenKind::Value | TokenKind::BlockEnd)
            });
        }

        self.state = self.pop();
        Ok((Event::CollectionEnd, mark.line))
    }

    fn block_mapping_key(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        if self.state == ParserState::BlockMappingFirstKey {
            self.skip()?;
        }

        let (kind, mark) = self.peek()?;
        match kind {
            TokenKind::Key => {
                self.skip()?;
                self.value_or_empty(ParserState::BlockMappingValue, mark, NodeContext::BlockPair, ends_block_pair)
            }
            TokenKind::BlockEnd => self.end_collection(mark),
            _ => Err(parser_error(mark.line, "did not find expected key")),
        }
    }

    fn block_mapping_value(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        if *kind != TokenKind::Value {
            return Ok(self.empty(ParserState::BlockMappingKey, mark));
        }
        self.skip()?;
        self.value_or_empty(ParserState::BlockMappingKey, mark, NodeContext::BlockPair, ends_block_pair)
    }

    fn flow_sequence_entry(&mut self, entry: FlowEntry) -> Result<LocatedEvent<'t>, YamlError> {
        if entry == FlowEntry::First {
            self.skip()?;
        }

        let (mut kind, mut mark) = self.peek()?;
        if *kind != TokenKind::FlowSequenceEnd && entry == FlowEntry::Later {
            if *kind != TokenKind::FlowEntry {
                return Err(parser_error(mark.line, "did not find expected ',' or ']'"));
            }
            self.skip()?;
            (kind, mark) = self.peek()?;
        }

        match kind {
            TokenKind::FlowSequenceEnd => self.end_collection(mark),
            TokenKind::Key => {
                self.skip()?;
                self.state = ParserState::FlowSequenceEntryMappingKey;
                Ok((Event::MappingStart(Properties::default()), mark.line))
            }
            _ => {
                self.states.push(ParserState::FlowSequenceEntry);
                self.node(NodeContext::Flow)
            }
        }
    }

    fn flow_sequence_entry_mapping_key(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        if matches!(kind, TokenKind::Value | TokenKind::FlowEntry | TokenKind::FlowSequenceEnd) {
            // libyaml also skips this token.
            self.skip()?;
            return Ok(self.empty(ParserState::FlowSequenceEntryMappingValue, mark));
        }

        self.states.push(ParserState::FlowSequenceEntryMappingValue);
        self.node(NodeContext::Flow)
    }

    fn flow_sequence_entry_mapping_value(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        if *kind != TokenKind::Value {
            return Ok(self.empty(ParserState::FlowSequenceEntryMappingEnd, mark));
        }

        self.skip()?;
        self.value_or_empty(ParserState::FlowSequenceEntryMappingEnd, mark, NodeContext::Flow, |kind| {
            matches!(kind, TokenKind::FlowEntry | TokenKind::FlowSequenceEnd)
        })
    }

    fn flow_mapping_key(&mut self, entry: FlowEntry) -> Result<LocatedEvent<'t>, YamlError> {
        if entry == FlowEntry::First {
            self.skip()?;
        }

        let (mut kind, mut mark) = self.peek()?;
        if *kind != TokenKind::FlowMappingEnd && entry == FlowEntry::Later {
            if *kind != TokenKind::FlowEntry {
                return Err(parser_error(mark.line, "did not find expected ',' or '}'"));
            }
            self.skip()?;
            (kind, mark) = self.peek()?;
        }

        match kind {
            TokenKind::FlowMappingEnd => self.end_collection(mark),
            TokenKind::Key => {
                self.skip()?;
                self.value_or_empty(ParserState::FlowMappingValue, mark, NodeContext::Flow, |kind| {
                    matches!(kind, TokenKind::Value | TokenKind::FlowEntry | TokenKind::FlowMappingEnd)
                })
            }
            _ => {
                self.states.push(ParserState::FlowMappingEmptyValue);
                self.node(NodeContext::Flow)
            }
        }
    }

    fn flow_mapping_value(&mut self) -> Result<LocatedEvent<'t>, YamlError> {
        let (kind, mark) = self.peek()?;
        if *kind != TokenKind::Value {
            return Ok(self.empty(ParserState::FlowMappingKey, mark));
        }

        self.skip()?;
        self.value_or_empty(ParserState::FlowMappingKey, mark, NodeContext::Flow, |kind| {
            matches!(kind, TokenKind::FlowEntry | TokenKind::FlowMappingEnd)
        })
    }

    /// Parses a node, or yields an empty one if `ends` matches the next token. Continues in `state`.
    fn value_or_empty(
        &mut self,
        state: ParserState,
        mark: Mark,
        context: NodeContext,
        ends: impl Fn(&TokenKind<'t>) -> bool,
    ) -> Result<LocatedEvent<'t>, YamlError> {
        if ends(self.peek()?.0) {
            return Ok(self.empty(state, mark));
        }
        self.states.push(state);
        self.node(context)
    }

    /// Yields an empty node, which resolves to `null`.
    fn empty(&mut self, state: ParserState, mark: Mark) -> LocatedEvent<'t> {
        self.state = state;
        (
            Event::Scalar {
                value: "".into(),
                plain: true,
                properties: Properties::default(),
            },
            mark.line,
        )
    }

    fn end_collection(&mut self, mark: Mark) -> Result<LocatedEvent<'t>, YamlError> {
        self.skip()?;
        self.state = self.pop();
        Ok((Event::CollectionEnd, mark.line))
    }

    /// Every pop has a matching push. `End` is a safe fallback in case of a bug.
    fn pop(&mut self) -> ParserState {
        self.states.pop().unwrap_or(ParserState::End)
    }

    fn peek(&mut self) -> Result<(&TokenKind<'t>, Mark), YamlError> {
        let token = self.scanner.peek()?;
        Ok((&token.kind, token.mark))
    }

    fn next_is(&mut self, kind: &TokenKind<'t>) -> Result<bool, YamlError> {
        Ok(self.peek()?.0 == kind)
    }

    fn skip(&mut self) -> Result<(), YamlError> {
        self.scanner.next().map(drop)
    }
}

fn ends_block_pair(kind: &TokenKind<'_>) -> bool {
    matches!(kind, TokenKind::Key | TokenKind::Value | TokenKind::BlockEnd)
}

/// The context of a node, which determines the allowed node kinds.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NodeContext {
    Flow,
    /// Block collections are allowed.
    Block,
    /// The key or value of a block mapping, where indentless sequences are also allowed.
    BlockPair,
}
